//! A supplier that is a pure function of its context: the manual's stream time, and what it relies on.

mod supplier;

use std::sync::atomic::{AtomicI64, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use keyway::testing::{TestEngine, TestRecord};
use keyway::{Builder, Causal, CommitMode, Failure, Outcome, Record, Rider, RiderContext};

use self::supplier::{stream_time, time_of};
use super::world::{SECOND, base_builder, echo, engine};

fn service() -> Builder {
    base_builder().handler(|_: &Record| ()).rider(stream_time)
}

fn record(partition: i32, key: &str, timestamp: i64) -> TestRecord {
    TestRecord::new("t", partition)
        .key(key)
        .timestamp(timestamp)
}

fn stored_rider(engine: &TestEngine, partition: i32) -> Rider {
    engine.committed("t", partition).expect("a commit").rider
}

fn stored_time(engine: &TestEngine, partition: i32) -> Option<i64> {
    time_of(&stored_rider(engine, partition))
}

#[test]
fn each_partition_keeps_its_time_through_idle_restarts() {
    let mut engine = engine(service());
    engine
        .feed_record(record(0, "a", 1_000))
        .feed_record(record(1, "b", 9_000))
        .advance(2 * SECOND);
    engine
        .crash()
        .advance(2 * SECOND)
        .restart()
        .advance(2 * SECOND);
    engine.revoke("t", 0).assign("t", 0).advance(2 * SECOND);
    engine.stop(SECOND).expect("a graceful shutdown");
    assert_eq!(
        [0, 1].map(|partition| stored_time(&engine, partition)),
        [Some(1_000), Some(9_000)]
    );
}

#[test]
fn time_ignores_late_and_future_records() {
    let mut engine = engine(service());
    for (timestamp, expected) in [
        (5_000, 5_000),
        (4_000, 5_000),
        (i64::MAX, 5_000),
        (6_000, 6_000),
    ] {
        engine
            .feed_record(record(0, "a", timestamp))
            .advance(2 * SECOND);
        assert_eq!(stored_time(&engine, 0), Some(expected), "after {timestamp}");
    }
}

#[test]
fn time_stops_at_the_first_incomplete_record() {
    for mode in [
        CommitMode::default(),
        CommitMode::Transactional(SECOND / 10),
    ] {
        let first_stuck = Arc::new(AtomicI64::new(0));
        let from = Arc::clone(&first_stuck);
        let builder = service().commit_mode(mode).handler(move |record: &Record| {
            if record.offset() % 700 == 3 && record.offset() >= from.load(Relaxed) {
                Outcome::Failed(Failure::retry_after(SECOND, "not yet"))
            } else {
                Outcome::Done
            }
        });
        let mut engine = engine(builder);
        for number in 0..2_000 {
            engine.feed_record(record(0, &number.to_string(), 10_000 + number));
            if number % 100 == 0 {
                engine.advance(SECOND);
            }
        }
        for (stuck, expected) in [(3, 10_003), (703, 10_703), (1_403, 11_403), (2_000, 11_999)] {
            first_stuck.store(stuck, Relaxed);
            engine.advance(5 * SECOND);
            assert_eq!(stored_time(&engine, 0), Some(expected), "{mode:?}");
        }
    }
}

/// The input is sorted, and one key falls far behind the others.
#[test]
fn no_record_is_older_than_the_restored_time() {
    type Setup = fn(Builder) -> Builder;
    let setups: [(&str, Setup); 5] = [
        ("plain", |builder| builder),
        ("transactional", |builder| {
            builder.commit_mode(CommitMode::Transactional(SECOND / 10))
        }),
        ("causal", |builder| builder.causal(Causal::default())),
        ("ledger", Builder::remember_failures),
        ("small buffers", |builder| builder.partition_buffer(200)),
    ];
    for (name, setup) in setups {
        let (restored, late) = (Arc::new(AtomicI64::new(0)), Arc::new(AtomicU32::new(0)));
        let restores = Arc::clone(&restored);
        let builder = base_builder()
            .rider(stream_time)
            .on_assigned(move |assigned| {
                restores.store(time_of(&assigned.rider).unwrap_or(0), Relaxed);
            })
            .async_handler_with(
                (Arc::clone(&restored), Arc::clone(&late)),
                |(restored, late), record: Record| async move {
                    late.fetch_add(
                        u32::from(record.timestamp() < Some(restored.load(Relaxed))),
                        Relaxed,
                    );
                    tokio::time::sleep(SECOND / 20).await;
                },
            );
        let mut engine = engine(setup(builder));
        for number in 0..2_000 {
            let key = if number % 5 == 0 { 0 } else { number };
            engine.feed_record(record(0, &key.to_string(), 1_000 * (number + 1)));
        }
        engine.advance(5 * SECOND).restart().advance(SECOND);
        let after_restart = restored.load(Relaxed);
        engine.advance(4 * SECOND).crash().advance(SECOND);
        let after_crash = restored.load(Relaxed);
        assert!(
            0 < after_restart && after_restart < after_crash && after_crash < 2_000_000,
            "{name}"
        );
        engine.advance(60 * SECOND).restart().advance(SECOND);
        assert_eq!(
            (late.load(Relaxed), restored.load(Relaxed)),
            (0, 2_000_000),
            "{name}"
        );
    }
}

/// Returns a builder whose supplier delegates to `supply` with the number of the call, and the contexts of its calls.
fn with_recorded_supplier(
    supply: impl Fn(usize, &RiderContext) -> Option<Vec<u8>> + Send + Sync + 'static,
) -> (Builder, impl Fn() -> Vec<RiderContext>) {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&calls);
    let builder = base_builder().handler(echo).rider(move |context| {
        let mut calls = recorded.lock().expect("lock");
        calls.push(context.clone());
        let number = calls.len() - 1;
        drop(calls);
        supply(number, context)
    });
    (builder, move || calls.lock().expect("lock").clone())
}

#[test]
fn dropped_rider_is_still_the_latest() {
    let (builder, calls) = with_recorded_supplier(|number, context| match number {
        0 => Some(vec![7; context.max_bytes + 1]),
        _ => Some(context.rider.bytes()?[..1].to_vec()),
    });
    let mut engine = engine(builder);
    engine.feed("t", 0, "k", "v").advance(10 * SECOND);
    assert_eq!(calls()[0].rider, Rider::None);
    assert_eq!(stored_rider(&engine, 0), Rider::Present(vec![7]));
}

#[test]
fn aborted_transaction_takes_its_rider_back() {
    let (builder, calls) =
        with_recorded_supplier(|_, context| Some(context.offset.to_be_bytes().to_vec()));
    let mut engine = engine(builder.commit_mode(CommitMode::Transactional(SECOND / 10)));
    engine.feed("t", 0, "k", "v").advance(2 * SECOND);
    let before = calls().len();
    engine
        .abort_transactions(2)
        .feed("t", 0, "k", "v")
        .advance(10 * SECOND);
    let latest = Vec::from_iter(calls()[before..].iter().map(|call| time_of(&call.rider)));
    assert_eq!(
        (latest, stored_time(&engine, 0)),
        (vec![Some(1); 3], Some(2))
    );
}

#[test]
fn failed_supplier_is_retried_while_idle() {
    for mode in [
        CommitMode::default(),
        CommitMode::Transactional(SECOND / 10),
    ] {
        for failures in [1, 4] {
            let failures_left = AtomicU32::new(failures);
            let (builder, calls) = with_recorded_supplier(move |_, context| {
                let count_down = |left: u32| left.checked_sub(1);
                let fails = (context.partition.partition, context.offset) == (0, 1)
                    && failures_left
                        .try_update(Relaxed, Relaxed, count_down)
                        .is_ok();
                assert!(!fails, "no rider yet");
                stream_time(context)
            });
            let mut engine = engine(builder.commit_mode(mode));
            engine
                .feed_record(record(0, "a", 1_000))
                .feed_record(record(1, "b", 9_000))
                .advance(300 * SECOND);
            assert_eq!(stored_time(&engine, 0), Some(1_000), "{mode:?}");
            let count = |partition| {
                calls()
                    .iter()
                    .filter(|call| (call.partition.partition, call.offset) == (partition, 1))
                    .count() as u32
            };
            assert_eq!((count(0), count(1)), (failures + 1, 1), "{mode:?}");
        }
    }
}

#[test]
fn broken_supplier_is_retried_once_a_minute() {
    let (builder, calls) = with_recorded_supplier(|_, _| Some(Vec::new()));
    let mut engine = engine(builder);
    engine.feed("t", 0, "k", "v");
    let mut called_at = Vec::new();
    for second in 0..200 {
        let before = calls().len();
        engine.advance(SECOND);
        called_at.extend((calls().len() > before).then_some(second));
    }
    let backoffs = Vec::from_iter(called_at.windows(2).map(|pair| pair[1] - pair[0]));
    assert!(backoffs.ends_with(&[4, 8, 16, 32, 60, 60]), "{backoffs:?}");
    let before = calls().len();
    engine.advance(600 * SECOND);
    assert_eq!(calls().len() - before, 10);
}
