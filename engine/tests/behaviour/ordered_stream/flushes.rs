//! Pipelines that say which rows they are writing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake};
use std::time::Duration;

use futures_util::FutureExt as _;
use keyway::__private::test_kit;
use keyway::testing::TestRecord;
use keyway::{Ack, Builder, DeadLetters, Exhausted, Failure, Flush, Outcome, Rate, Record, Retry};

use super::{Pipeline, failed};
use crate::streams::{one_attempt_builder, poll};
use crate::world::{SECOND, base_builder, committed_offset, engine};

fn begin(rows: Vec<(Record, Ack)>) -> Flush {
    Flush::new(rows.into_iter().map(|(_, ack)| ack))
}

impl Pipeline {
    /// Starts a pipeline that has made one flush, in another partition.
    fn with_flushes(builder: Builder) -> Self {
        let mut pipeline = Self::start(builder, "");
        pipeline.engine.feed("t", 9, "first", "").advance(SECOND);
        begin(pipeline.gather()).finish(());
        pipeline
    }

    /// Feeds records with different keys, each after a gap.
    fn feed_unique(&mut self, records: u16, gap: u32) {
        for key in 0..records {
            let record = test_kit::after_gap(TestRecord::new("t", 0), gap);
            self.engine.feed_record(record.key(key.to_be_bytes()));
        }
    }
}

/// Flushes on request and once a second, until partition 0 is committed up to `end`. Returns each flush's offsets.
fn flush_until(
    pipeline: &mut Pipeline,
    end: i64,
    mut write: impl FnMut(&[i64], Duration) -> Outcome,
) -> Vec<Vec<i64>> {
    let (mut flushes, mut rows) = (Vec::new(), Vec::new());
    for step in 1..3_000 {
        rows.extend(pipeline.gather());
        if (pipeline.wants_flush() || step % 10 == 0) && !rows.is_empty() {
            let offsets = Vec::from_iter(rows.iter().map(|(record, _)| record.offset()));
            begin(std::mem::take(&mut rows)).finish(write(&offsets, pipeline.engine.now()));
            flushes.push(offsets);
        }
        if committed_offset(pipeline.engine.advance(SECOND / 10), 0) == Some(end) {
            return flushes;
        }
    }
    panic!("a stall after {} flushes", flushes.len());
}

fn with_dead_letters(attempts: u32) -> Builder {
    let retry = Retry::every(SECOND).attempts(attempts, Exhausted::DeadLetter);
    let dead_letters = DeadLetters::headers("dead");
    base_builder().retry(retry).dead_letters(dead_letters)
}

#[test]
fn failed_flush_gives_up_only_its_bad_rows() {
    let failures = [
        Failure::give_up("bad"),
        Failure::dead_letter("bad"),
        "bad".into(),
    ];
    for (failure, keys) in failures.iter().flat_map(|it| [(it, 3_u8), (it, 200)]) {
        for (is_ordered, attempts) in [(true, 1), (true, 3), (false, 2)] {
            let builder = with_dead_letters(attempts).concurrency(200);
            let (builder, records) = if is_ordered {
                builder.ordered_stream()
            } else {
                builder.stream()
            };
            let mut pipeline = Pipeline {
                engine: engine(builder),
                records,
            };
            pipeline
                .engine
                .feed_all("t", 0, (0..200_u8).map(|n| ([n % keys], [n])));
            let mut written = Vec::new();
            flush_until(&mut pipeline, 200, |rows, _| {
                if rows.contains(&77) || rows.contains(&150) {
                    return failure.clone().into();
                }
                written.extend_from_slice(rows);
                Outcome::Done
            });
            let dead = pipeline.engine.dead_letters().iter();
            let mut dead = Vec::from_iter(dead.map(|it| it.value.as_ref().expect("a value")[0]));
            dead.sort_unstable();
            written.sort_unstable();
            written.dedup();
            assert_eq!(
                (dead, written.len()),
                (vec![77, 150], 198),
                "{failure:?}, {keys} keys"
            );
        }
    }
}

#[test]
fn results_apply_to_their_rows() {
    let mut pipeline = Pipeline::start(base_builder(), "abab");
    let results = vec![Outcome::Done, failed(), Outcome::Skip, Outcome::Done];
    begin(pipeline.gather()).finish(results);
    assert_eq!(pipeline.finish(), [(1, 2), (3, 1)]);
}

#[test]
fn wrong_number_of_results_completes_nothing() {
    let mut pipeline = Pipeline::start(one_attempt_builder(), "ab");
    begin(pipeline.gather()).finish(vec![Outcome::Done]);
    assert_eq!(pipeline.finish(), [(0, 1), (1, 1)]);
}

#[test]
fn overloaded_flush_is_one_rejection() {
    let mut pipeline = Pipeline::start(one_attempt_builder(), "");
    pipeline.feed_unique(1_000, 0);
    begin(pipeline.gather()).finish(Failure::overloaded_for(5 * SECOND, "429"));
    pipeline.engine.run().advance(SECOND * 49 / 10);
    assert!(pipeline.gather().is_empty() && !pipeline.wants_flush());
    let flushes = flush_until(&mut pipeline, 1_000, |_, _| Outcome::Done);
    assert_eq!(Vec::from_iter(flushes.iter().map(Vec::len)), [1_000]);
    assert_eq!(pipeline.engine.status().overloaded, 1);
}

#[test]
fn flushes_shrink_to_a_quota() {
    let mut pipeline = Pipeline::start(one_attempt_builder(), "");
    pipeline.feed_unique(2_000, 0);
    let flushes = flush_until(&mut pipeline, 2_000, |rows, _| match rows.len() {
        ..=100 => Outcome::Done,
        _ => Failure::overloaded("429").into(),
    });
    let accepted = flushes.iter().map(Vec::len).filter(|rows| *rows <= 100);
    assert_eq!(accepted.sum::<usize>(), 2_000);
    assert!(
        flushes.len() <= 3 * 2_000 / 100,
        "{} flushes",
        flushes.len()
    );
}

/// The store takes one write a second, of any size.
#[test]
fn quota_on_requests_keeps_flushes_large() {
    for failure in [
        Failure::overloaded("429"),
        Failure::overloaded_for(SECOND, "429"),
    ] {
        let mut pipeline = Pipeline::start(one_attempt_builder().partition_buffer(200), "");
        pipeline.feed_unique(2_000, 0);
        let mut next_write_at = Duration::ZERO;
        flush_until(&mut pipeline, 2_000, |_, now| {
            if now < next_write_at {
                return failure.clone().into();
            }
            next_write_at = now + SECOND;
            Outcome::Done
        });
        assert!(
            pipeline.engine.now() <= 23 * SECOND,
            "{:?}",
            pipeline.engine.now()
        );
    }
}

#[test]
fn failing_table_slows_no_other() {
    let mut pipeline = Pipeline::start(base_builder(), "abcdef");
    for _ in 0..5 {
        pipeline.engine.feed("t", 1, "healthy", "").run();
        let rows = pipeline.gather().into_iter();
        let (healthy, mut first): (_, Vec<_>) = rows.partition(|(it, _)| it.partition() == 1);
        assert_eq!(first.len(), 6);
        let second = first.split_off(3);
        begin(first).finish(failed());
        begin(healthy).finish(());
        begin(second).finish(failed());
        pipeline.engine.advance(20 * SECOND);
    }
    pipeline.feed_unique(1_000, 0);
    assert_eq!(pipeline.gather().len(), 1_006);
}

#[test]
fn failing_flushes_shrink_with_unlimited_attempts() {
    let has_bad_row = |rows: &[i64]| rows.len() > 1 && rows.contains(&77);
    let times_out = |rows: &[i64]| rows.len() > 200;
    for fails in [has_bad_row, times_out] {
        let mut pipeline = Pipeline::start(base_builder().retry_delay(SECOND / 2), "");
        pipeline.feed_unique(1_000, 0);
        let write = |rows: &[i64], _| if fails(rows) { failed() } else { Outcome::Done };
        flush_until(&mut pipeline, 1_000, write);
        let took = pipeline.engine.now();
        assert!(took <= 40 * SECOND, "{took:?}");
    }
}

#[test]
fn outage_with_plain_errors_leaves_flushes_large() {
    let mut pipeline = Pipeline::start(base_builder().retry_delay(SECOND / 2), "");
    pipeline.feed_unique(1_000, 0);
    let mut accepted = 0;
    flush_until(&mut pipeline, 1_000, |_, now| {
        if now < 120 * SECOND {
            return failed();
        }
        accepted += 1;
        Outcome::Done
    });
    assert!(accepted <= 20, "{accepted} flushes");
}

#[test]
fn store_that_rejects_everything_gets_few_flushes() {
    let mut pipeline = Pipeline::start(one_attempt_builder(), "");
    pipeline.feed_unique(500, 0);
    let mut flushes = 0;
    while pipeline.engine.now() < 60 * SECOND {
        let rows = pipeline.gather();
        flushes += u32::from(!rows.is_empty());
        begin(rows).finish(Failure::overloaded("429"));
        pipeline.engine.advance(SECOND / 10);
    }
    assert!((10..=20).contains(&flushes), "{flushes}");
    let flushes = flush_until(&mut pipeline, 500, |_, _| Outcome::Done);
    assert_eq!(flushes.concat().len(), 500);
    assert!(flushes.len() <= 12, "{} flushes", flushes.len());
}

#[test]
fn lost_ack_does_not_stop_smaller_flushes() {
    let mut pipeline = Pipeline::start(base_builder(), "ab");
    begin(pipeline.gather()).finish(Failure::give_up("bad"));
    let lost = pipeline.gather();
    assert_eq!((lost.len(), pipeline.wants_flush()), (1, true));
    assert_eq!(pipeline.gather().len(), 1);
}

#[test]
fn upload_is_no_reason_for_another_flush() {
    let mut pipeline = Pipeline::with_flushes(base_builder().partition_buffer(100));
    pipeline.feed_unique(1_000, 0);
    let rows = pipeline.gather();
    assert!(pipeline.wants_flush());
    let upload = begin(rows);
    pipeline.engine.feed("t", 1, "live", "");
    let mut rows = pipeline.gather();
    assert!(rows.len() == 1 && !pipeline.wants_flush());
    upload.finish(());
    rows.extend(pipeline.gather());
    assert!(pipeline.wants_flush());
}

#[test]
fn partial_flush_is_followed_by_a_request() {
    let mut pipeline = Pipeline::with_flushes(base_builder().partition_buffer(100));
    pipeline.feed_unique(1_000, 0);
    let mut rows = pipeline.gather();
    assert!(pipeline.wants_flush() && !pipeline.wants_flush());
    begin(rows.split_off(95)).finish(());
    assert!(pipeline.gather().is_empty() && pipeline.wants_flush());
}

#[test]
fn full_hole_map_flushes_unless_throttled_or_retried() {
    let mut pipeline = Pipeline::with_flushes(base_builder().retry_delay(SECOND));
    pipeline.feed_unique(100, 5_500);
    let rows = pipeline.gather();
    assert_eq!((rows.len(), pipeline.wants_flush()), (10, true));
    begin(rows).finish(Failure::unavailable("down"));
    pipeline.engine.advance(2 * SECOND);
    let retries = pipeline.gather();
    assert!(!retries.is_empty() && !pipeline.wants_flush());

    let mut pipeline = Pipeline::with_flushes(base_builder().rate(Rate::per_second(1)));
    pipeline.feed_unique(100, 5_500);
    let mut rows = Vec::new();
    while !pipeline.wants_flush() {
        assert!(pipeline.engine.advance(SECOND).now() < 20 * SECOND);
        rows.extend(pipeline.gather());
    }
    assert_eq!(rows.len(), 10);
}

#[test]
fn deferred_key_catches_up_without_the_timer() {
    let builder = base_builder().partition_buffer(100).retry_delay(SECOND);
    let mut pipeline = Pipeline::with_flushes(builder);
    pipeline.engine.feed_all("t", 0, [("a", ""); 1_000]);
    while pipeline.engine.now() < 120 * SECOND {
        begin(pipeline.gather()).finish(Failure::unavailable("down"));
        pipeline.engine.advance(SECOND);
    }
    let status = pipeline.engine.status();
    assert!(status.partitions.iter().any(|it| it.deferred.is_some()));
    begin(pipeline.gather()).finish(());
    let (mut rows, mut written) = (Vec::new(), 0);
    for _ in 0..300 {
        rows.extend(pipeline.gather());
        if pipeline.wants_flush() {
            written += rows.len();
            begin(std::mem::take(&mut rows)).finish(());
        }
        pipeline.engine.advance(SECOND / 10);
    }
    assert!(written >= 900, "{written}");
}

#[test]
fn revoke_requests_only_what_it_waits_for() {
    let mut pipeline = Pipeline::with_flushes(base_builder().revoke_wait(10 * SECOND));
    pipeline.engine.feed("t", 0, "a", "").feed("t", 1, "b", "");
    let (revoked, kept) = pipeline
        .gather()
        .into_iter()
        .partition(|(it, _)| it.partition() == 0);
    let (_hanging, _gathered): (_, Vec<_>) = (begin(revoked), kept);
    let (mut requested, woken) = (
        Box::pin(pipeline.records.flush_requested()),
        Arc::<Woken>::default(),
    );
    let waker = Arc::clone(&woken).into();
    assert!(
        requested
            .poll_unpin(&mut Context::from_waker(&waker))
            .is_pending()
    );
    let began = pipeline.engine.now();
    assert_eq!(pipeline.engine.revoke("t", 0).now(), began + 10 * SECOND);
    assert!(!woken.0.load(Ordering::Relaxed));
    pipeline.engine.revoke("t", 1);
    assert!(woken.0.load(Ordering::Relaxed));
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn lost_ack_ends_with_its_assignment() {
    for is_lost in [false, true] {
        let mut pipeline = Pipeline::start(base_builder(), "aa");
        let late = pipeline.gather();
        if is_lost {
            pipeline.engine.lose("t", 0);
        } else {
            pipeline.engine.revoke("t", 0);
        }
        pipeline.engine.assign("t", 0);
        let again = pipeline.gather();
        assert_eq!(again.len(), 2);
        // The new rows have the places of the old ones.
        begin(late).finish(());
        assert_eq!(pipeline.engine.commit().status().completed, 0);
        assert!(poll(&mut pipeline.records).is_pending());
        begin(again).finish(());
        assert_eq!(committed_offset(pipeline.engine.commit(), 0), Some(2));
    }
}
