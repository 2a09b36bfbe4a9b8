//! Waves between the lone calls of suspects.

use std::collections::BTreeSet;
use std::time::Duration;

use keyway::testing::TestEngine;
use keyway::{Builder, Rate, Record};
use keyway_offsets::Limits;
use keyway_rider::guaranteed_bytes;

use super::{MAX_CRASHES, Process, STEP, feed, has_poison, is_committed};
use crate::crashes::{dead_values, stored_ledger, stored_rider, with_dead_letters};
use crate::status_helpers::problem_kinds;
use crate::world::{SECOND, base_builder, engine};

/// Feeds records with unique keys. Those with the numbers in `poison` crash the process.
fn feed_unique(engine: &mut TestEngine, partitions: usize, records: usize, poison: &[usize]) {
    for number in 0..records {
        let value = if poison.contains(&number) {
            format!("poison {number}")
        } else {
            format!("good {number}")
        };
        engine.feed("t", (number % partitions) as i32, number.to_string(), value);
    }
}

fn suspects(engine: &TestEngine) -> usize {
    let ledger = stored_ledger(engine).expect("a ledger");
    ledger.marks.suspects.len()
}

#[test]
fn waves_run_between_lone_calls() {
    // Half of the time is 25 calls for each worker. Beside 128 suspects, a partition's wave has 96 records.
    for case @ (batch, concurrency, partitions, call_time, kills, min_done) in [
        (Some(1_000), 1, 6, SECOND / 2, 3, 13_000),
        (Some(500), 2, 1, 2 * SECOND, 3, 2_000),
        (Some(100), 1, 3, SECOND / 5, 4, 1_600),
        (Some(20), 4, 12, SECOND, 5, 1_300),
        (None, 64, 3, SECOND / 5, 3, 1_000),
        (None, 32, 2, SECOND, 4, 500),
    ] {
        let process = Process::default();
        process.state().call_time = Some(call_time);
        let builder = process.builder(with_dead_letters(), batch);
        let mut engine = engine(builder.concurrency(concurrency));
        feed_unique(&mut engine, partitions, 3 * min_done, &[]);
        for _ in 0..kills {
            engine.advance(call_time * 3 / 2);
            process.kill(&mut engine);
        }
        for _ in 0..50 * call_time.as_millis() / STEP.as_millis() {
            engine.hold_commits(true).advance(STEP);
            engine.hold_commits(false).run();
        }
        let done = engine.status().completed as usize;
        assert!(done >= min_done, "{case:?}: {done}");
        assert!(problem_kinds(&mut engine).contains(&"crash_loop"));
        assert_eq!(dead_values(&engine), [""; 0]);
    }
}

#[test]
fn slow_waves_only_double_the_search() {
    for slow in [STEP, 5 * STEP, 30 * STEP] {
        let builder = base_builder().remember_failures().concurrency(64);
        let mut engine = engine(builder.async_handler(move |record: Record| {
            let is_slow = record.offset() > 200 && record.offset() % 50 == 0;
            tokio::time::sleep(if is_slow { slow } else { STEP })
        }));
        feed_unique(&mut engine, 1, 10_000, &[]);
        for _ in 0..3 {
            engine.advance(STEP / 2).crash();
        }
        let lone_calls = suspects(engine.advance(STEP / 2)) as u32;
        assert!(lone_calls >= 64);
        engine.advance(2 * (lone_calls * STEP + slow));
        assert_eq!(suspects(&engine), 0, "{slow:?}");
    }
}

/// One poison record is in the first wave, and the others in later ones.
fn assert_poison_is_found(builder: Builder, batch: Option<usize>, call_time: Duration) {
    let process = Process::crashed_by(has_poison);
    process.state().call_time = Some(call_time);
    let mut engine = engine(process.builder(builder, batch));
    let poison = [7, 40, 299];
    feed_unique(&mut engine, 2, 300, &poison);
    let mut causes = Vec::new();
    for _ in 0..20_000 {
        engine.advance(call_time / 2);
        if process.state().has_crashed {
            causes.extend(process.state().in_flight.clone());
            process.kill(&mut engine);
        } else if process.state().done.len() + BTreeSet::from_iter(dead_values(&engine)).len()
            == 300
        {
            break;
        }
    }
    let poison = BTreeSet::from(poison.map(|number| format!("poison {number}")));
    assert_eq!(BTreeSet::from_iter(dead_values(&engine)), poison);
    assert_eq!(process.state().done.len(), 297);
    let first = causes.iter().filter(|value| *value == "poison 7").count();
    assert!(first <= MAX_CRASHES, "{batch:?}, {call_time:?}: {first}");
    assert!(process.state().crashes <= MAX_CRASHES * poison.len());
}

#[test]
fn poison_is_found_between_waves() {
    for batch in [None, Some(5), Some(1_000)] {
        assert_poison_is_found(with_dead_letters(), batch, 2 * STEP);
    }
}

/// Each wave outlasts `stuck_after`, and the minute after which crashes are forgotten.
#[test]
fn slow_waves_keep_the_suspects() {
    let builder = with_dead_letters().stuck_after(100 * SECOND);
    assert_poison_is_found(builder, None, 70 * SECOND);
}

#[test]
fn rate_limited_waves_yield_to_suspects() {
    let builder = with_dead_letters().rate(Rate::per_second(2));
    assert_poison_is_found(builder, None, SECOND / 5);
}

#[test]
fn search_ends_if_every_wave_crashes() {
    let process = Process::crashed_by(|values| values.len() > 4);
    let mut engine = engine(process.builder(with_dead_letters(), None));
    feed_unique(&mut engine, 1, 1_000, &[]);
    process.supervise(&mut engine, |engine| suspects(engine) > 0);
    process.supervise(&mut engine, |_| process.state().crashes > MAX_CRASHES);
    let marks = stored_ledger(&engine).expect("a ledger").marks;
    assert!((marks.crashes as usize) < MAX_CRASHES, "{marks:?}");
    assert_eq!(dead_values(&engine), [""; 0]);
}

#[test]
fn lone_calls_do_not_wait_for_empty_waves() {
    let process = Process::default();
    let mut engine = engine(process.builder(base_builder(), Some(100)));
    feed(&mut engine, 10, &[]);
    for _ in 0..3 {
        engine.advance(STEP).crash();
    }
    assert_eq!(suspects(engine.advance(STEP)), 10);
    assert!(is_committed(engine.advance(31 * 2 * STEP), 10));
}

#[test]
fn full_ledger_fits_the_guaranteed_rider() {
    let process = Process::default();
    let mut engine = engine(process.builder(base_builder(), Some(1_000)).concurrency(1));
    feed_unique(&mut engine, 1, 5_000, &[]);
    for _ in 0..4 {
        engine.advance(3 * STEP).crash();
    }
    assert_eq!(suspects(engine.advance(STEP)), 224);
    let bytes = stored_rider(&engine).bytes().expect("a rider").len();
    assert!(bytes <= guaranteed_bytes(&Limits::default()), "{bytes}");
}
