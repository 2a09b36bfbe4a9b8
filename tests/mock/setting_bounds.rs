//! Starts an engine with the minimum and the maximum of every builder setting, and completes a record with each.
//!
//! Needs the wall clock: extreme values must not overflow real timers, thread pools or librdkafka.

use std::time::Duration;

use keyway::{
    BuildError, Builder, Circuit, CommitMode, DeadLetters, Exhausted, Failure, Outcome, Rate,
    Record, Retry,
};

use keyway_tests::wait;

use crate::world::{Run, WAIT_TIMEOUT, World};

type BuilderChange = fn(Builder) -> Builder;

const ZERO_DURATION: Duration = Duration::ZERO;
const MILLISECOND: Duration = Duration::from_millis(1);

/// The minimum and the maximum of each setting, in the setting's own unit. Many are limited only by their type.
const SETTING_BOUNDS: &[(&str, BuilderChange, BuilderChange)] = &[
    (
        "memory_budget",
        |b| b.memory_budget(16 << 20),
        |b| b.memory_budget(usize::MAX),
    ),
    (
        "partition_buffer",
        |b| b.partition_buffer(1),
        |b| b.partition_buffer(usize::MAX),
    ),
    (
        "commit_interval",
        |b| b.commit_interval(ZERO_DURATION),
        |b| b.commit_interval(Duration::MAX),
    ),
    (
        "commit_mode",
        |b| b.commit_mode(CommitMode::Transactional(MILLISECOND)),
        |b| b.commit_mode(CommitMode::Transactional(Duration::MAX)),
    ),
    (
        "commit_timeout",
        |b| b.commit_timeout(Duration::from_millis(100)),
        |b| b.commit_timeout(Duration::MAX),
    ),
    (
        "revoke_wait",
        |b| b.revoke_wait(ZERO_DURATION),
        |b| b.revoke_wait(Duration::from_millis(149_999)),
    ),
    (
        "record_limit",
        |b| b.record_limit(1),
        |b| b.record_limit(u64::MAX),
    ),
    (
        "rate",
        |b| b.rate(Rate::per_second(1)),
        |b| b.rate(Rate::per_second(10_000_000)),
    ),
    (
        "topic_rate",
        |b| b.topic_rate(Rate::per_second(1)),
        |b| b.topic_rate(Rate::per_second(10_000_000)),
    ),
    (
        "key_rate",
        |b| b.key_rate(Rate::per_second(1)),
        |b| b.key_rate(Rate::per_second(10_000_000)),
    ),
    (
        "metadata_limit",
        |b| b.metadata_limit(0),
        |b| b.metadata_limit(usize::MAX),
    ),
    (
        "metadata_threshold",
        |b| b.metadata_threshold(f64::MIN_POSITIVE),
        |b| b.metadata_threshold(1.0),
    ),
    (
        "max_window",
        |b| b.max_window(1),
        |b| b.max_window(u64::MAX),
    ),
    (
        "stuck_after",
        |b| b.stuck_after(Duration::from_millis(100)),
        |b| b.stuck_after(Duration::MAX),
    ),
    (
        "replace_stuck",
        |b| b.replace_stuck(0),
        |b| b.replace_stuck(u32::MAX),
    ),
    (
        "retry_delay",
        |b| b.retry_delay(ZERO_DURATION),
        |b| b.retry_delay(Duration::MAX),
    ),
    (
        "retry",
        |b| {
            b.retry(
                Retry::exponential(ZERO_DURATION)
                    .up_to(ZERO_DURATION)
                    .jitter(0.0)
                    .attempts(1, Exhausted::Hold),
            )
        },
        |b| {
            let longest = Retry::exponential(Duration::MAX)
                .factor(f64::MAX)
                .jitter(1.0);
            b.retry(longest.attempts(u32::MAX, Exhausted::Skip))
        },
    ),
    (
        "circuit",
        |b| {
            let min = Circuit::default()
                .share(f64::MIN_POSITIVE)
                .at_least(1)
                .of_last(1);
            b.circuit(
                min.window(MILLISECOND)
                    .open_for(MILLISECOND)
                    .up_to(MILLISECOND)
                    .probes(1),
            )
        },
        |b| {
            let max = Circuit::default()
                .share(1.0)
                .of_last(100_000)
                .at_least(100_000);
            let max = max
                .window(Duration::MAX)
                .up_to(Duration::MAX)
                .open_for(Duration::MAX);
            b.circuit(max.probes(u32::MAX))
        },
    ),
    (
        "dead_letters",
        |b| b.dead_letters(DeadLetters::headers("d")),
        |b| b.dead_letters(DeadLetters::headers("d".repeat(249))),
    ),
    (
        "supplier_timeout",
        |b| b.supplier_timeout(Duration::from_nanos(1)).rider(|_| None),
        |b| b.supplier_timeout(Duration::MAX).rider(|_| None),
    ),
    (
        "rider_refresh",
        |b| b.rider(|_| None).rider_refresh(Duration::from_millis(10)),
        |b| b.rider(|_| None).rider_refresh(Duration::MAX),
    ),
];

#[test]
fn engine_works_at_min_and_max() {
    let world = World::of(1);
    world.produce(1, 1);
    let mut broken = Vec::new();
    for (setting, min, max) in SETTING_BOUNDS {
        for (end, change) in [("least", min), ("most", max)] {
            let group = format!("{setting}-{end}");
            let builder = world.builder().group(&group).handler(|_: &Record| ());
            let run = Run::of(change(builder));
            let end = wait::try_until(WAIT_TIMEOUT, || {
                let is_done = run.seen.done().len() == 1;
                is_done.then_some(None).or(run.engine.ended().map(Some))
            });
            match end {
                Some(None) => drop(run.stop()),
                Some(Some(Ok(report))) if report.records == 1 => {}
                early => broken.push((group, early)),
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Tries the maximum concurrency of each kind of handler.
#[test]
fn engine_works_at_max_concurrency() {
    let world = World::of(1);
    world.produce(1, 1);
    for (number, change) in [
        (|b| b.async_handler(|_: Record| async {}).concurrency(1)) as BuilderChange,
        |b| b.async_handler(|_: Record| async {}).concurrency(1_000_000),
        |b| b.async_handler(|_: Record| async {}).timeout(Duration::MAX),
        |b| b.handler(|_: &Record| ()).concurrency(4_096),
        |b| {
            b.batch_handler(|_| ())
                .batch_max(1)
                .batch_bytes(0)
                .batch_wait(ZERO_DURATION)
        },
        |b| {
            b.batch_handler(|_| ())
                .batch_max(usize::MAX)
                .batch_bytes(usize::MAX)
        },
    ]
    .into_iter()
    .enumerate()
    {
        println!("{number}");
        let run = Run::of(change(world.builder().group(format!("calls-{number}"))));
        run.until_done(1);
        run.stop();
    }
}

#[test]
fn out_of_range_error_names_setting() {
    let world = World::of(1);
    for (setting, change) in [
        (
            "memory_budget",
            (|b| b.memory_budget((16 << 20) - 1)) as BuilderChange,
        ),
        ("concurrency", |b| b.concurrency(4_097)),
        ("rate", |b| b.rate(Rate::per_second(10_000_001))),
        ("commit_timeout", |b| {
            b.commit_timeout(Duration::from_millis(99))
        }),
        ("revoke_wait", |b| b.revoke_wait(Duration::from_secs(150))),
    ] {
        let result = change(world.builder().handler(|_: &Record| ())).build();
        match result {
            Err(BuildError::OutOfRange { setting: named, .. }) => assert_eq!(named, setting),
            other => panic!("{setting}: {other:?}"),
        }
    }
}

/// Durations passed to a running engine have no upper limit either: users write `Duration::MAX` for "no timeout".
#[test]
fn running_engine_accepts_duration_max() {
    let world = World::of(1);
    world.produce(2, 2);
    let run = world.start(|builder| {
        builder.handler(|record: &Record| match record.offset() {
            0 => Outcome::Failed(Failure::retry_after(Duration::MAX, "again")),
            _ => Outcome::Done,
        })
    });
    run.until_done(1);
    run.engine.commit(Duration::MAX).expect("stored");
    run.engine.drain(Duration::MAX);
    assert_eq!(run.engine.wait().expect("a graceful shutdown").records, 1);
}
