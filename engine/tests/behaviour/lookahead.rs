//! Records that are queued ahead of an async handler's calls delay nothing that an operator or a failure triggers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyway::{Builder, Circuit, Rate, Record, TopicPartition};

use super::cluster::TestEngine;
use super::world::{base_builder, engine};

const CONCURRENCY: usize = 8;
const CALL: Duration = Duration::from_millis(1);

/// Returns an engine in the middle of a backlog in partition 0. Its calls fail while the flag is set.
fn busy_engine(keys: usize, configure: fn(Builder) -> Builder) -> (TestEngine, Arc<AtomicBool>) {
    let is_down = Arc::<AtomicBool>::default();
    let flag = Arc::clone(&is_down);
    let builder = base_builder().async_handler(move |_: Record| {
        let is_down = Arc::clone(&is_down);
        async move {
            tokio::time::sleep(CALL).await;
            if is_down.load(Ordering::Relaxed) {
                Err("down")
            } else {
                Ok(())
            }
        }
    });
    let mut engine = engine(configure(builder.concurrency(CONCURRENCY as u32)));
    engine.assign("t", 1);
    for number in 0..2_000 {
        engine.feed("t", 0, format!("key {}", number % keys), "");
    }
    engine.advance(20 * CALL);
    (engine, flag)
}

/// Returns how many attempts start from the beginning of `event` until 20 calls later.
fn starts_after(engine: &mut TestEngine, event: impl FnOnce(&mut TestEngine)) -> usize {
    let before = engine.attempts().len();
    event(engine);
    engine.advance(20 * CALL).attempts().len() - before
}

#[test]
fn queued_records_do_not_count_as_running() {
    let (mut engine, _) = busy_engine(2_000, |builder| builder);
    let status = engine.status();
    assert_eq!((status.calls(), status.running), (CONCURRENCY, CONCURRENCY));
    assert_eq!(
        status
            .partitions
            .iter()
            .map(|part| part.running)
            .sum::<usize>(),
        status.running
    );
}

/// Otherwise a busy engine could look idle between a dispatch and the start of its calls.
#[test]
fn records_for_free_workers_count_as_running() {
    let (mut engine, is_down) = busy_engine(1, |builder| builder);
    is_down.store(true, Ordering::Relaxed);
    let attempts = engine.advance(2 * CALL).outcomes();
    let (failed, _) = attempts.last().expect("a failed attempt");
    engine.retry_now(failed).expect("the record is failing");
    // The retry is dispatched with the key's next records.
    let status = engine.status();
    assert_eq!((status.calls(), status.running), (0, CONCURRENCY));
}

#[test]
fn nothing_starts_after_a_pause() {
    let (mut engine, _) = busy_engine(100, |builder| builder);
    let partition = [TopicPartition::new("t", 0)];
    assert_eq!(
        starts_after(&mut engine, |engine| _ = engine.pause(&partition)),
        0
    );
    engine.resume(&partition).advance(1_000 * CALL);
    assert_eq!((engine.attempts().len(), engine.buffered()), (2_000, 0));
}

#[test]
fn nothing_starts_after_a_revoke() {
    let (mut engine, _) = busy_engine(100, |builder| builder);
    assert_eq!(
        starts_after(&mut engine, |engine| _ = engine.revoke("t", 0)),
        0
    );
    assert!(!engine.is_assigned("t", 0));
}

#[test]
fn new_rate_applies_to_queued_records() {
    let (mut engine, _) = busy_engine(100, |builder| builder);
    let limit = |engine: &mut TestEngine| {
        engine
            .limits()
            .set_rate(Rate::per_second(10))
            .expect("a valid rate");
    };
    assert_eq!(starts_after(&mut engine, limit), 1);
}

#[test]
fn lower_concurrency_applies_after_the_calls_in_flight() {
    let (mut engine, _) = busy_engine(100, |builder| builder);
    engine
        .limits()
        .set_concurrency(2)
        .expect("a valid concurrency");
    assert_eq!(engine.advance(CALL).running(), 2);
}

#[test]
fn nothing_starts_after_the_breaker_opens() {
    let (mut engine, is_down) = busy_engine(100, |builder| {
        builder.circuit(Circuit::default().open_for(Duration::from_secs(60)))
    });
    is_down.store(true, Ordering::Relaxed);
    let is_open = |engine: &mut TestEngine| {
        engine
            .status()
            .health
            .not_ready
            .iter()
            .any(|why| why.name() == "circuit_open")
    };
    assert!((0..20).any(|_| is_open(engine.advance(CALL))));
    assert_eq!(starts_after(&mut engine, |_| {}), 0);
}

#[test]
fn quiet_partition_waits_for_one_call() {
    let (mut engine, _) = busy_engine(100, |builder| builder);
    engine.feed("t", 1, "quiet", "").advance(CALL);
    assert_eq!(engine.order_of("quiet"), [0]);
}
