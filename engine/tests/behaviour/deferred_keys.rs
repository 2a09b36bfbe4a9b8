//! Key isolation: `defer_keys`, and ordering by tenant.

mod by_default;
mod hooks;
mod same_lane;

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::testing::{TestEngine, TestRecord};
use keyway::{
    Builder, Causal, Circuit, CommitMode, DeferredStatus, KeySelector, MapFormat, Ordering,
    Outcome, Output, Record, Route, StopReason, TopicPartition,
};
use serde_json::json;

use super::status_helpers::{MINUTE, assert_json_contains, json_of, metric, problem_kinds};
use super::world::{SECOND, base_builder, committed_offset, echo, engine, output_values};

const BUFFER: usize = 200;
/// Ten buffers of the bad key's records, and as many of others.
const RECORDS: i64 = 4_000;

/// A handler for which keys that begin with `bad` fail during an outage.
#[derive(Clone, Default)]
struct Service {
    is_healed: Arc<AtomicBool>,
    done: Arc<Mutex<Vec<i64>>>,
}

impl Service {
    fn handle(&self, record: &Record) -> Outcome {
        if record.key().is_some_and(|key| key.starts_with(b"bad")) && !self.is_healed.load(Relaxed)
        {
            return Outcome::Failed("the outage lasts".into());
        }
        self.done
            .lock()
            .expect("not poisoned")
            .push(record.offset());
        Outcome::Done
    }

    fn builder(&self) -> Builder {
        let service = self.clone();
        deferring().handler(move |record: &Record| service.handle(record))
    }

    /// Returns an engine after 30 s of the outage.
    fn stuck(&self, change: impl FnOnce(Builder) -> Builder) -> TestEngine {
        let mut engine = engine(change(self.builder()));
        feed(&mut engine).advance(30 * SECOND);
        engine
    }

    fn heal(&self) {
        self.is_healed.store(true, Relaxed);
    }

    fn done(&self) -> Vec<i64> {
        self.done.lock().expect("not poisoned").clone()
    }

    /// Asserts that every record was done once, and those at even offsets in order.
    #[track_caller]
    fn assert_all_done_once(&self) {
        let mut done = self.done();
        assert!(done.iter().filter(|offset| *offset % 2 == 0).is_sorted());
        done.sort_unstable();
        assert_eq!(done, Vec::from_iter(0..RECORDS));
    }
}

fn deferring() -> Builder {
    base_builder()
        .defer_keys(true)
        .partition_buffer(BUFFER)
        .retry_delay(SECOND)
}

/// Feeds records whose value is their offset. Those at even offsets have the key `bad`.
fn feed(engine: &mut TestEngine) -> &mut TestEngine {
    for offset in 0..RECORDS {
        let key = if offset % 2 == 0 {
            "bad".to_owned()
        } else {
            format!("key-{}", offset % 100)
        };
        engine.feed_record(
            TestRecord::new("t", 0)
                .key(key)
                .value(offset.to_string())
                .timestamp(1),
        );
    }
    engine
}

fn deferred(engine: &mut TestEngine) -> Option<DeferredStatus> {
    engine.status().partitions[0].deferred.clone()
}

#[test]
fn stuck_key_stalls_its_partition_if_off() {
    let service = Service::default();
    let mut engine = service.stuck(|builder| builder.defer_keys(false));
    assert!(service.done().len() <= BUFFER);
    assert_eq!(deferred(&mut engine), None);
}

#[test]
fn catch_up_read_skips_wakes() {
    let service = Service::default();
    let mut engine = service.stuck(|builder| builder);
    engine.feed_record(
        TestRecord::new("t", 0)
            .key("bad")
            .header("keyway.wake", "17"),
    );
    engine.feed_record(TestRecord::new("t", 0).key("bad").value("last"));
    engine.advance(SECOND);
    assert!(deferred(&mut engine).is_some());
    service.heal();
    engine.advance(MINUTE);
    let done = service.done();
    assert_eq!(
        (done.contains(&RECORDS), done.last()),
        (false, Some(&(RECORDS + 1)))
    );
    assert_eq!(committed_offset(&engine, 0), Some(RECORDS + 2));
}

#[test]
fn other_keys_pass_a_stuck_key() {
    let service = Service::default();
    let mut engine = service.stuck(|builder| builder);
    assert_eq!(service.done().len() as i64, RECORDS / 2);
    assert_eq!(
        (engine.buffered(), committed_offset(&engine, 0)),
        (1, Some(0))
    );
    assert!(
        engine
            .committed("t", 0)
            .expect("a commit")
            .metadata
            .chars()
            .count()
            < 20
    );
    assert_eq!(
        metric(&mut engine, "keyway_catch_up_bytes_total "),
        0.0,
        "a failing key causes no reads"
    );

    service.heal();
    engine.advance(30 * SECOND);
    service.assert_all_done_once();
    let commit = engine.committed("t", 0).expect("a commit");
    assert_eq!((commit.offset, &*commit.metadata), (RECORDS, ""));
    assert_eq!(deferred(&mut engine), None);
}

/// The stuck keys open the circuit breaker, and the healthy records that would close it lie behind their burst.
#[test]
fn burst_of_stuck_keys_passes_the_breaker() {
    // 150 keys are more than an open breaker's early probes.
    for (keys, partitions, buffer) in [(7, 1, BUFFER), (12, 3, BUFFER), (150, 1, 1_500)] {
        let service = Service::default();
        let mut engine = engine(
            service
                .builder()
                .partition_buffer(buffer)
                .circuit(Circuit::default()),
        );
        for number in 0..2_100 * partitions {
            let key = match number / partitions {
                ..2_000 => format!("bad-{}", number / partitions % keys),
                _ => format!("key-{number}"),
            };
            engine.feed_record(TestRecord::new("t", number % partitions).key(key));
        }
        engine.advance(MINUTE);
        assert!(metric(&mut engine, "keyway_circuits_opened_total ") > 0.0);
        assert_eq!(service.done().len() as i32, 100 * partitions, "{keys} keys");

        service.heal();
        engine.advance(5 * MINUTE);
        assert_eq!(service.done().len() as i32, 2_100 * partitions);
        assert_eq!(deferred(&mut engine), None);
    }
}

#[test]
fn status_counts_unread_records() {
    let mut engine = Service::default().stuck(|builder| builder);
    let status = json_of(&mut engine, "/status");
    assert_json_contains(
        &status["totals"],
        json!({"remaining": 2_000, "keys_deferred": 1, "behind_failures": 1_999}),
    );
    assert_json_contains(
        &status["partitions"][0]["deferred"],
        json!({"keys": 1, "keys_limit": 50, "remaining": 2_000}),
    );
    assert_eq!(
        metric(&mut engine, "keyway_keys_deferred{topic=\"t\"}"),
        1.0
    );
    assert_eq!(
        metric(&mut engine, "keyway_records_deferred{topic=\"t\"}"),
        2_000.0
    );
    assert_eq!(engine.status().idle_for, None);
}

#[test]
fn old_records_put_retention_at_risk() {
    const DAY: Duration = Duration::from_secs(86_400);
    let mut engine = Service::default().stuck(|builder| builder.retry_delay(DAY));
    engine.advance(3 * DAY);
    assert_eq!(problem_kinds(&mut engine), ["key_fails"]);
    engine.advance(DAY);
    assert_eq!(
        problem_kinds(&mut engine),
        ["retention_at_risk", "key_fails"]
    );
    let used = metric(
        &mut engine,
        "keyway_deferred_retention_used_ratio{topic=\"t\"}",
    );
    assert!((used - 4.0 / 7.0).abs() < 0.01, "{used}");
}

#[test]
fn restart_resumes_from_the_key_offset() {
    type Change = fn(Builder) -> Builder;
    let changes: [Change; 4] = [
        |builder| builder,
        |builder| builder.defer_keys(false),
        |builder| builder.map_format(MapFormat::Java),
        |builder| builder.ordering(Ordering::Unordered),
    ];
    for change in changes {
        let service = Service::default();
        let mut engine = service.stuck(|builder| builder);
        engine
            .crash()
            .restart_as(change(service.builder()))
            .expect("valid settings");
        engine.advance(MINUTE);
        assert_eq!(
            deferred(&mut engine).map(|keys| keys.remaining),
            Some(2_000)
        );
        assert!(metric(&mut engine, "keyway_catch_up_bytes_total ") < 100.0);
        service.heal();
        engine.advance(MINUTE);
        service.assert_all_done_once();
    }
}

#[test]
fn conflicting_settings_stop_the_member() {
    type Change = fn(Builder) -> Builder;
    let changes: [(Change, &str); 5] = [
        (
            |builder| builder.ordering(Ordering::Partition),
            "orders by partition",
        ),
        (|builder| builder.lane_by(|_| 0), "orders with `lane_by`"),
        (
            |builder| builder.order_by(KeySelector::KeyPrefix("/".into())),
            "orders by key prefix up to \"/\"",
        ),
        (
            |builder| builder.causal(Causal::default()),
            "uses causal delivery",
        ),
        (
            |builder| {
                builder
                    .defer_keys(false)
                    .prepare(|_, partition| partition.ready())
            },
            "has state hooks, and `defer_keys` is off",
        ),
    ];
    for (change, expected) in changes {
        let service = Service::default();
        let mut engine = service.stuck(|builder| builder);
        let (commit, attempts) = (engine.committed("t", 0), engine.attempts().len());
        engine
            .crash()
            .restart_as(change(service.builder()))
            .expect("valid settings");
        engine.advance(MINUTE);
        match engine.ended() {
            Some(Err(StopReason::DeferredKeys { conflict, .. })) => assert_eq!(conflict, expected),
            other => panic!("{expected}: {other:?}"),
        }
        assert_eq!(
            (engine.committed("t", 0), engine.attempts().len()),
            (commit, attempts)
        );
    }
}

#[test]
fn other_keys_pass_a_slow_key() {
    let done = Service::default();
    done.heal();
    let service = done.clone();
    let mut engine = engine(deferring().async_handler(move |record: Record| {
        let service = service.clone();
        async move {
            if record.key() == Some(b"bad") {
                tokio::time::sleep(SECOND / 10).await;
            }
            service.handle(&record)
        }
    }));
    feed(&mut engine).advance(2 * SECOND);
    assert_eq!(
        done.done().iter().filter(|offset| *offset % 2 == 1).count() as i64,
        RECORDS / 2
    );
    // The key itself never waits for a read.
    engine.advance(199 * SECOND);
    done.assert_all_done_once();
}

#[test]
fn catch_up_obeys_its_rate_limit() {
    let service = Service::default();
    let mut engine = service.stuck(|builder| builder.catch_up_rate(1_024));
    service.heal();
    engine.advance(10 * SECOND);
    let fetched = metric(&mut engine, "keyway_catch_up_bytes_total ");
    assert!((8_000.0..=13_000.0).contains(&fetched), "{fetched}");
    assert!(deferred(&mut engine).is_some_and(|keys| keys.rate_limited));
    engine.advance(MINUTE);
    service.assert_all_done_once();
}

#[test]
fn pause_and_drain_stop_catch_up_reads() {
    let service = Service::default();
    let mut engine = service.stuck(|builder| builder);
    let partition = [TopicPartition::new("t", 0)];
    service.heal();
    engine.pause(&partition).advance(MINUTE);
    assert_eq!(metric(&mut engine, "keyway_catch_up_bytes_total "), 0.0);
    engine.resume(&partition);
    assert!(
        engine
            .drain(MINUTE)
            .expect("a graceful shutdown")
            .all_committed
    );
    assert!((service.done().len() as i64) < RECORDS);
    engine.restart().advance(MINUTE);
    service.assert_all_done_once();
}

#[test]
fn rejected_outputs_are_written_once_and_in_order() {
    let mut engine = engine(
        deferring()
            .commit_mode(CommitMode::Transactional(SECOND / 10))
            .handler(echo),
    );
    engine.refuse_outputs_where(|output| output.value.as_deref() == Some(b"10"));
    feed(&mut engine).advance(MINUTE);
    assert_eq!(
        (engine.outputs().len() as i64, committed_offset(&engine, 0)),
        (RECORDS / 2 + 5, Some(10))
    );
    engine
        .crash()
        .restart()
        .refuse_outputs(false)
        .abort_transactions(2)
        .advance(2 * MINUTE);
    let service = Service::default();
    let values = output_values(&engine).into_iter();
    *service.done.lock().expect("not poisoned") = values
        .map(|value| value.parse().expect("an offset"))
        .collect();
    service.assert_all_done_once();
}

#[test]
fn keyed_state_counts_each_record_once() {
    let count = |count: &mut i64, record: &Record| {
        *count += 1;
        Output::to("out").key_of(record).value(count.to_string())
    };
    let builder = deferring().commit_mode(CommitMode::Transactional(SECOND / 10));
    let mut engine = engine(builder.route(Route::keyed(|_| Ok(0), count)));
    engine.refuse_outputs_where(|output| output.value.as_deref() == Some(b"50"));
    feed(&mut engine).advance(MINUTE);
    assert!(deferred(&mut engine).is_some());
    engine.refuse_outputs(false).advance(2 * MINUTE);
    let counts = engine
        .outputs()
        .iter()
        .filter(|output| output.key.as_deref() == Some(b"bad"));
    let expected = (1..=RECORDS / 2).map(|count| Some(count.to_string().into_bytes()));
    assert!(counts.map(|output| output.value.clone()).eq(expected));
}

/// Fails the records of the key `bad`, unless their value is `fixed`.
fn fails_until_fixed(builder: Builder) -> Builder {
    builder.handler(|record: &Record| match (record.key(), record.value()) {
        (Some(b"bad"), value) if value != Some(b"fixed") => Err("it is broken"),
        _ => Ok(()),
    })
}

#[test]
fn newest_record_supersedes_a_far_behind_one() {
    for was_deferred_before in [false, true] {
        let builder = || fails_until_fixed(deferring().max_window(RECORDS as u64 + 1_000));
        let first = if was_deferred_before {
            builder()
        } else {
            builder().latest_wins()
        };
        let mut engine = engine(first);
        engine.feed("t", 0, "bad", "broken");
        engine.feed_all("t", 0, (1..RECORDS).map(|key| (key.to_string(), "")));
        engine.advance(MINUTE);
        if was_deferred_before {
            assert!(deferred(&mut engine).is_some());
            engine
                .crash()
                .restart_as(builder().latest_wins())
                .expect("valid settings")
                .advance(MINUTE);
        }
        engine
            .feed_all("t", 0, [("bad", "still broken"), ("bad", "fixed")])
            .advance(MINUTE);
        assert_eq!(
            committed_offset(&engine, 0),
            Some(RECORDS + 2),
            "{was_deferred_before}"
        );
    }
}

#[test]
fn tenant_takes_one_key_offset() {
    for selector in [
        KeySelector::Header("tenant".into()),
        KeySelector::KeyPrefix("/".into()),
    ] {
        let service = Service::default();
        let mut engine = engine(service.builder().order_by(selector));
        for offset in 0..RECORDS {
            let tenant = if offset % 2 == 0 {
                "bad".to_owned()
            } else {
                format!("tenant-{}", offset % 100)
            };
            let record = TestRecord::new("t", 0).key(format!("{tenant}/{offset}"));
            // The last header of a name counts.
            engine.feed_record(
                record
                    .header("tenant", offset.to_string())
                    .header("tenant", tenant),
            );
        }
        engine.advance(30 * SECOND);
        assert_eq!(service.done().len() as i64, RECORDS / 2);
        assert_eq!(deferred(&mut engine).map(|keys| keys.keys), Some(1));
        service.heal();
        engine.crash().restart().advance(MINUTE);
        service.assert_all_done_once();
    }
}

#[test]
fn invalid_settings_are_rejected() {
    let error = |builder| {
        TestEngine::new(builder)
            .map(drop)
            .expect_err("invalid settings")
            .to_string()
    };
    let builder = || Service::default().builder();
    assert!(error(builder().order_by(KeySelector::Header("".into()))).contains("order_by"));
    assert!(error(builder().catch_up_rate(0)).contains("catch_up_rate"));
    let keyed =
        Route::keyed(|_| Ok(0), |_: &mut i32, _| ()).order_by(KeySelector::Header("tenant".into()));
    assert!(error(deferring().route(keyed)).contains("`keyed` needs each key in order"));
}

/// Key offsets take half of the map. They must not be spent on keys whose holes take less.
#[test]
fn too_many_stuck_keys_stall_no_earlier() {
    for keys in [12, 18, 64, 200] {
        let [without, with] = [false, true].map(|defers| {
            let service = Service::default();
            let builder = service
                .builder()
                .defer_keys(defers)
                .partition_buffer(20_000);
            let mut engine = engine(builder.metadata_limit(512).retry_delay(MINUTE));
            for offset in 0..20_000_u64 {
                let random = BuildHasherDefault::<DefaultHasher>::new().hash_one(offset);
                let key = match random % 10 {
                    0 => format!("bad-{}", random / 10 % keys),
                    _ => format!("key-{}", random / 10 % 256),
                };
                engine.feed_record(TestRecord::new("t", 0).key(key));
                // The map fills over many reviews.
                if offset % 100 == 0 {
                    engine.advance(SECOND / 10);
                }
            }
            engine.advance(10 * SECOND);
            service.done().len()
        });
        // This limit has space for 20 key offsets.
        let min = if keys < 20 { 17_900 } else { without };
        assert!(with >= min, "{keys} keys: {with} of {without}");
    }
}
