//! Attempt counts and retry times across rebalances and restarts.

use std::time::Duration;

use keyway::testing::TestEngine;
use keyway::{Builder, Circuit, CommitMode, Exhausted, Failure, Record, Retry};

use super::{ATTEMPTS, dead_values, stored_ledger, with_dead_letters};
use crate::status_helpers::{MINUTE, problem_kinds};
use crate::world::{SECOND, base_builder, engine};

const HOUR: Duration = Duration::from_secs(3_600);

fn handle(record: &Record) -> Result<(), Failure> {
    match record.value() {
        Some(b"bad") => Err("invalid".into()),
        Some(b"locked") => Err(Failure::retry_after(HOUR, "locked")),
        _ => Ok(()),
    }
}

type Interruption = fn(&mut TestEngine);

const REBALANCE: Interruption = |engine| _ = engine.revoke("t", 0).assign("t", 0);
const RESTART: Interruption = |engine| _ = engine.restart();

/// Returns the interruptions that attempts survive, each with a member that may have a ledger.
fn cases(builder: fn() -> Builder) -> [(TestEngine, Interruption); 4] {
    let transactional = builder().commit_mode(CommitMode::Transactional(SECOND));
    [
        (builder(), REBALANCE),
        (builder().remember_failures(), REBALANCE),
        (builder().remember_failures(), RESTART),
        (transactional.remember_failures(), RESTART),
    ]
    .map(|(builder, interrupt)| (engine(builder.handler(handle)), interrupt))
}

fn numbers_of(engine: &TestEngine, offset: i64) -> Vec<u32> {
    let attempts = engine.attempts().into_iter();
    attempts
        .filter(|its| its.id.offset == offset)
        .map(|its| its.number)
        .collect()
}

#[test]
fn record_gets_exactly_its_attempts() {
    for bad_keys in [1, 30] {
        for (mut engine, interrupt) in cases(with_dead_letters) {
            for key in 0..bad_keys {
                engine.feed("t", 0, key.to_string(), "bad");
            }
            for step in 0..15 {
                engine
                    .feed("t", 0, step.to_string(), "good")
                    .advance(SECOND * 17 / 10);
                interrupt(&mut engine);
            }
            for offset in 0..bad_keys {
                assert_eq!(numbers_of(&engine, offset), Vec::from_iter(1..=ATTEMPTS));
            }
            assert_eq!(dead_values(&engine).len(), bad_keys as usize);
        }
    }
}

#[test]
fn retry_after_is_kept() {
    for (mut engine, interrupt) in cases(base_builder) {
        engine
            .feed("t", 0, "k", "locked")
            .feed("t", 0, "k", "behind");
        for _ in 0..3 {
            interrupt(engine.advance(MINUTE));
        }
        engine.advance(56 * MINUTE);
        assert_eq!(problem_kinds(&mut engine), ["key_fails"]);
        assert_eq!(engine.order_of("k"), [0]);
        assert_eq!(numbers_of(engine.advance(MINUTE + 2 * SECOND), 0), [1, 2]);
    }
}

#[test]
fn record_on_hold_runs_once_more() {
    let builder = || base_builder().retry(Retry::exponential(SECOND).attempts(3, Exhausted::Hold));
    for (mut engine, interrupt) in cases(builder) {
        interrupt(engine.feed("t", 0, "k", "bad").advance(MINUTE));
        assert_eq!(numbers_of(engine.advance(MINUTE), 0), [1, 2, 3, 3]);
        assert_eq!(problem_kinds(&mut engine), ["on_hold"]);
    }
}

#[test]
fn refunded_attempts_stay_refunded() {
    // With dead letters, the probes of a new owner would use attempts.
    const RETRY: Retry = Retry::exponential(SECOND).attempts(5, Exhausted::Hold);
    for (mut engine, interrupt) in cases(|| base_builder().retry(RETRY).circuit(Circuit::default()))
    {
        engine
            .feed_all("t", 0, (0..19).map(|key| (key.to_string(), "bad")))
            .run();
        engine.feed("t", 0, "last", "bad").advance(3 * SECOND);
        interrupt(&mut engine);
        engine.advance(30 * SECOND);
        assert!(engine.attempts().iter().all(|its| its.number == 1));
    }
}

#[test]
fn committed_attempts_survive_a_crash() {
    let mut engine = engine(with_dead_letters().remember_failures().handler(handle));
    engine
        .feed("t", 0, "k", "bad")
        .advance(5 * SECOND)
        .crash()
        .advance(MINUTE);
    assert_eq!(numbers_of(&engine, 0), Vec::from_iter(1..=ATTEMPTS));
}

#[test]
fn restart_without_ledger_starts_from_one() {
    let mut engine = engine(with_dead_letters().handler(handle));
    engine
        .feed("t", 0, "k", "bad")
        .advance(2 * SECOND)
        .restart()
        .run();
    assert_eq!(numbers_of(&engine, 0), [1, 2, 1]);
}

#[test]
fn ledger_has_the_records_closest_to_their_last_attempt() {
    let mut engine = engine(with_dead_letters().remember_failures().handler(handle));
    engine.feed_all("t", 0, (0..300).map(|key| (key.to_string(), "locked")));
    engine.feed("t", 0, "k", "bad").advance(5 * SECOND);
    let attempts = stored_ledger(&engine).expect("a ledger").attempts;
    assert_eq!((attempts[0].offset.get(), attempts[0].count), (300, 3));
    assert!(attempts.len() >= 100, "{}", attempts.len());
}
