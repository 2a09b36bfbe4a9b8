//! A stream whose keys go on while earlier records await their acknowledgements.

mod flushes;
mod scenario;
mod search;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use keyway::testing::TestEngine;
use keyway::{
    Ack, Builder, Circuit, CommitMode, DeadLetters, Exhausted, Failure, Outcome, Output, Rate,
    Record, RecordStream, Retry, Route, StopReason,
};

use super::status_helpers::{assert_conflict, json_of};
use super::streams::{one_attempt_builder, poll};
use super::world::{SECOND, base_builder, committed_offset, engine};

struct Pipeline {
    engine: TestEngine,
    records: RecordStream,
}

impl Pipeline {
    /// Feeds one record for each character of `keys`.
    fn start(builder: Builder, keys: &str) -> Self {
        let (builder, records) = builder.ordered_stream();
        let mut engine = engine(builder);
        engine
            .feed_all("t", 0, keys.bytes().map(|key| ([key], "")))
            .run();
        Self { engine, records }
    }

    fn next(&mut self) -> Option<(Record, Ack)> {
        match poll(&mut self.records) {
            Poll::Ready(next) => next,
            Poll::Pending => None,
        }
    }

    fn gather(&mut self) -> Vec<(Record, Ack)> {
        self.engine.run();
        std::iter::from_fn(|| self.next()).collect()
    }

    /// Flushes once a second. Returns the offset and the attempt of each delivery.
    fn flush_with(
        &mut self,
        flushes: u32,
        mut outcome: impl FnMut(&Record) -> Outcome,
    ) -> Vec<(i64, u32)> {
        let mut delivered = Vec::new();
        for _ in 0..flushes {
            for (record, ack) in self.gather() {
                delivered.push((record.offset(), record.attempt()));
                ack.finish(outcome(&record));
            }
            self.engine.advance(SECOND);
        }
        delivered
    }

    fn finish(&mut self) -> Vec<(i64, u32)> {
        self.flush_with(10, |_| Outcome::Done)
    }

    fn wants_flush(&mut self) -> bool {
        self.engine.run();
        self.records.flush_requested().now_or_never().is_some()
    }
}

fn failed() -> Outcome {
    Outcome::Failed("rejected".into())
}

#[test]
fn key_continues_and_commit_waits() {
    let mut pipeline = Pipeline::start(base_builder(), &"a".repeat(100));
    let mut gathered = pipeline.gather();
    assert!(
        gathered
            .iter()
            .map(|(record, _)| record.offset())
            .eq(0..100)
    );
    let (_, late) = gathered.remove(40);
    gathered.into_iter().rev().for_each(|(_, ack)| ack.done());
    assert_eq!(committed_offset(pipeline.engine.commit(), 0), Some(40));
    late.done();
    assert_eq!(committed_offset(pipeline.engine.commit(), 0), Some(100));
}

#[test]
fn nack_repeats_the_later_records_of_its_key() {
    for (nack, attempt) in [
        (failed(), 2),
        (Outcome::Failed(Failure::retry_after(SECOND, "later")), 2),
        (Outcome::Failed(Failure::unavailable("down")), 1),
        (Outcome::Postpone(SECOND), 1),
    ] {
        let mut pipeline = Pipeline::start(base_builder(), "aabaa");
        for (record, ack) in pipeline.gather().into_iter().rev() {
            ack.finish(if [1, 4].contains(&record.offset()) {
                nack.clone()
            } else {
                Outcome::Done
            });
        }
        assert_eq!(
            pipeline.finish(),
            [(1, attempt), (3, 1), (4, 1)],
            "{nack:?}"
        );
        assert_eq!(committed_offset(&pipeline.engine, 0), Some(5));
    }
}

#[test]
fn bad_record_becomes_a_dead_letter() {
    for (nack, deliveries) in [
        (failed(), 3),
        (Outcome::Failed(Failure::retry_after(SECOND, "later")), 3),
        (Outcome::Failed(Failure::give_up("bad")), 1),
    ] {
        let retry = Retry::every(SECOND).attempts(3, Exhausted::DeadLetter);
        let mut pipeline = Pipeline::start(
            base_builder()
                .retry(retry)
                .dead_letters(DeadLetters::headers("dead")),
            "aaa",
        );
        let delivered = pipeline.flush_with(20, |record| {
            if record.offset() == 1 {
                nack.clone()
            } else {
                Outcome::Done
            }
        });
        assert_eq!(
            delivered.iter().filter(|(offset, _)| *offset == 1).count(),
            deliveries,
            "{nack:?}"
        );
        assert_eq!(
            (delivered.last(), pipeline.engine.dead_letters().len()),
            (Some(&(2, 1)), 1)
        );
        assert_eq!(committed_offset(&pipeline.engine, 0), Some(3));
    }
}

#[test]
fn outage_uses_no_attempt() {
    let mut pipeline = Pipeline::start(one_attempt_builder(), "aaa");
    pipeline.flush_with(600, |_| Outcome::Failed(Failure::unavailable("down")));
    assert_eq!(pipeline.finish(), [(0, 1), (1, 1), (2, 1)]);
}

#[test]
fn overloaded_row_waits_only_for_its_delay() {
    let mut pipeline = Pipeline::start(one_attempt_builder(), "a");
    let (_, ack) = pipeline.next().expect("a row");
    ack.finish(Outcome::Failed(Failure::overloaded_for(SECOND / 10, "429")));
    pipeline.engine.advance(SECOND / 2);
    assert_eq!(pipeline.gather().len(), 1);
}

#[test]
fn overloads_shrink_flushes_to_a_quota() {
    let mut pipeline = Pipeline::start(one_attempt_builder(), "");
    let records = (0..200_u8).map(|key| ([key], ""));
    pipeline.engine.feed_all("t", 0, records);
    while committed_offset(&pipeline.engine, 0) != Some(200) {
        let rows = pipeline.gather();
        let outcome = match rows.len() {
            ..=20 => Outcome::Done,
            _ => Outcome::Failed(Failure::overloaded("429")),
        };
        for (_, ack) in rows {
            ack.finish(outcome.clone());
        }
        assert!(pipeline.engine.advance(SECOND / 5).now() < 300 * SECOND);
    }
}

#[test]
fn queued_records_do_not_pass_a_nack() {
    let mut pipeline = Pipeline::start(base_builder(), "aaa");
    drop(pipeline.next());
    assert_eq!(pipeline.finish(), [(0, 2), (1, 1), (2, 1)]);
}

#[test]
fn withdrawn_records_use_no_attempt() {
    let withdrawals: [fn(&mut Pipeline); 3] = [
        |pipeline| {
            pipeline.engine.revoke("t", 0).assign("t", 0);
            assert_eq!(pipeline.engine.now(), Duration::ZERO);
        },
        |pipeline| {
            let yielded = pipeline.next();
            pipeline.engine.lose("t", 0).assign("t", 0);
            drop(yielded);
        },
        |pipeline| {
            let yielded = pipeline.next();
            pipeline.engine.hold_commits(true).advance(40 * SECOND);
            assert!(pipeline.gather().is_empty(), "the lease has expired");
            drop(yielded);
            pipeline.engine.run().hold_commits(false);
        },
    ];
    for withdraw in withdrawals {
        let mut pipeline = Pipeline::start(one_attempt_builder().lease(30 * SECOND), "aaa");
        withdraw(&mut pipeline);
        assert_eq!(pipeline.finish(), [(0, 1), (1, 1), (2, 1)]);
    }
}

#[test]
fn dropped_stream_skips_nothing() {
    let mut pipeline = Pipeline::start(one_attempt_builder(), "aab");
    let yielded = pipeline.next();
    drop((pipeline.records, yielded));
    let ended = pipeline.engine.advance(SECOND).ended();
    assert!(
        matches!(&ended, Some(Ok(report)) if report.records == 0),
        "{ended:?}"
    );
}

#[test]
fn only_full_buffers_request_a_flush() {
    let small = || base_builder().partition_buffer(100);
    for (builder, records, wants_flush) in [
        (small(), 50, false),
        (small(), 1_000, true),
        (small().rate(Rate::per_second(5)), 1_000, false),
    ] {
        let mut pipeline = Pipeline::start(builder, &"ab".repeat(records / 2));
        let gathered = pipeline.gather();
        assert!((1..=100).contains(&gathered.len()), "{}", gathered.len());
        assert_eq!(pipeline.wants_flush(), wants_flush, "{records} records");
    }
}

/// A pipeline may upload only its largest table at each request, so the last flush need not free a buffer.
#[test]
fn uploads_can_overlap() {
    let rate = Rate::per_second(100_000);
    for builder in [base_builder(), base_builder().rate(rate)] {
        let mut pipeline = Pipeline::start(builder.partition_buffer(100), &"ab".repeat(500));
        pipeline.engine.advance(SECOND);
        let _uploading = pipeline.gather();
        assert!(pipeline.wants_flush());
        pipeline.engine.feed("t", 1, "c", "");
        let _live = pipeline.gather();
        assert!(pipeline.wants_flush());
    }
}

#[test]
fn hole_map_bounds_the_unacknowledged_records() {
    let builder = base_builder()
        .memory_budget(4 << 30)
        .partition_buffer(60_000);
    let mut pipeline = Pipeline::start(builder, &"ab".repeat(35_000));
    let gathered = pipeline.gather();
    assert_eq!((gathered.len(), pipeline.wants_flush()), (54_158, true));
}

#[test]
fn keys_end_on_their_newest_records() {
    for seed in 0..40 {
        let mut random = fastrand::Rng::with_seed(seed);
        let keys = String::from_iter((0..300).map(|_| random.char('a'..='e')));
        let builder = base_builder()
            .retry_delay(SECOND)
            .partition_buffer(random.usize(20..400))
            .defer_keys(random.bool());
        let mut pipeline = Pipeline::start(builder, &keys);
        let (mut rows, mut written) = (BTreeMap::new(), BTreeSet::new());
        while committed_offset(&pipeline.engine, 0) != Some(300) {
            assert!(pipeline.engine.now() < 600 * SECOND, "seed {seed} stalls");
            let mut acks = Vec::new();
            for (record, ack) in pipeline.gather() {
                let outcome = match random.u8(..40) {
                    0 => failed(),
                    1 => Outcome::Failed(Failure::unavailable("down")),
                    _ => {
                        rows.insert(record.key().expect("a key")[0], record.offset());
                        written.insert(record.offset());
                        Outcome::Done
                    }
                };
                acks.push((ack, outcome));
            }
            match random.u8(..20) {
                0 => _ = pipeline.engine.crash().restart(),
                1 => _ = pipeline.engine.lose("t", 0).assign("t", 0),
                _ => {}
            }
            random.shuffle(&mut acks);
            for (ack, outcome) in acks {
                ack.finish(outcome);
            }
            pipeline.engine.advance(SECOND);
        }
        assert_eq!(
            (rows, written.len()),
            (keys.bytes().zip(0..).collect(), 300),
            "seed {seed}"
        );
    }
}

#[test]
fn outputs_stop_the_engine() {
    let mut pipeline = Pipeline::start(base_builder(), "a");
    pipeline.flush_with(1, |_| Output::to("out").into());
    let ended = pipeline.engine.ended();
    assert!(
        matches!(&ended, Some(Err(StopReason::Handler { reason, .. })) if reason.contains("takes no outputs")),
        "{ended:?}"
    );
}

#[test]
fn conflicts_are_rejected() {
    for builder in [
        base_builder().topic("other", Route::handler(|_| ())),
        base_builder().commit_mode(CommitMode::Transactional(SECOND)),
        base_builder().circuit(Circuit::default()),
        base_builder().remember_failures(),
    ] {
        assert_conflict(builder.ordered_stream().0, "ordered_stream");
    }
}

#[test]
fn key_catches_up_after_a_nack_without_the_timer() {
    let mut pipeline = Pipeline::start(base_builder().retry_delay(SECOND), &"a".repeat(1_000));
    pipeline.flush_with(1, |_| failed());
    let (_, retry) = pipeline.next().expect("a retry");
    assert!(!pipeline.wants_flush());
    retry.done();
    let mut gathered = pipeline.gather();
    let mut flushes = Vec::new();
    while pipeline.wants_flush() {
        flushes.push(gathered.len());
        gathered.into_iter().for_each(|(_, ack)| ack.done());
        gathered = pipeline.gather();
    }
    assert_eq!(
        (flushes, gathered.len()),
        (vec![2, 4, 8, 16, 32, 64, 128, 256], 489)
    );
}

#[test]
fn gathering_is_healthy_until_the_flush_is_overdue() {
    let mut pipeline = Pipeline::start(base_builder(), &"ab".repeat(1_000));
    let _gathered = pipeline.gather();
    let mut verdict_after =
        |seconds| json_of(pipeline.engine.advance(seconds * SECOND), "/status")["verdict"].take();
    let [early, _, late] = [90_u32, 300, 90].map(&mut verdict_after);
    assert!(
        early["level"] == "good" && late["level"] == "bad",
        "{early} {late}"
    );
    assert!(late.to_string().contains("flush_requested"), "{late}");
    let overdue = verdict_after(240);
    assert!(
        overdue["level"] == "bad" && overdue["cause"] == "ack_overdue",
        "{overdue}"
    );
}

#[test]
fn lost_ack_is_named() {
    let mut pipeline = Pipeline::start(base_builder().stuck_after(10 * SECOND), "abc");
    let mut rows = pipeline.gather();
    let (_, lost) = rows.remove(1);
    rows.into_iter().for_each(|(_, ack)| ack.done());
    let mut status_after = |seconds| {
        for _ in 0..seconds {
            pipeline.engine.feed("t", 0, "a", "");
            pipeline.flush_with(1, |_| Outcome::Done);
        }
        json_of(&mut pipeline.engine, "/status")
    };
    assert_eq!(status_after(19)["verdict"]["level"], "good");
    let status = status_after(4);
    let (verdict, trouble) = (&status["verdict"], &status["troubles"][0]);
    assert!(
        verdict["level"] == "warn" && verdict["cause"] == "ack_overdue",
        "{verdict}"
    );
    assert!(
        trouble["offset"] == 1 && trouble["key"].is_null(),
        "{trouble}"
    );
    lost.done();
    assert_eq!(status_after(1)["verdict"]["level"], "good");
    assert_eq!(pipeline.engine.status().stuck, 0);
}

#[test]
fn slow_pipeline_has_no_overdue_ack() {
    let mut pipeline = Pipeline::start(base_builder().stuck_after(10 * SECOND), &"ab".repeat(30));
    while let Some((_, ack)) = pipeline.next() {
        ack.done();
        assert_eq!(pipeline.engine.advance(SECOND).status().troubles, []);
    }
    assert_eq!(committed_offset(&pipeline.engine, 0), Some(60));
}

#[test]
fn timer_of_five_minutes_raises_nothing() {
    let mut pipeline = Pipeline::start(base_builder(), "a");
    let mut uploading = Vec::new();
    for minute in 1..=16 {
        pipeline.engine.feed("t", 0, "a", "").advance(60 * SECOND);
        assert_eq!(pipeline.engine.status().troubles, []);
        let next = if minute % 5 == 0 {
            pipeline.gather()
        } else {
            Vec::new()
        };
        std::mem::replace(&mut uploading, next)
            .into_iter()
            .for_each(|(_, ack)| ack.done());
    }
}
