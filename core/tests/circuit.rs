//! The circuit breaker: when it opens and closes, which records it stops, and which failures are not counted.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::support::{Fixture, at, batches, pinned, pool};
use keyway_core::{
    BatchConfig, CircuitPolicy, CircuitState, Config, Exhausted, PartitionSlot, RetryPolicy, Shape,
    Verdict,
};

const SECOND: Duration = Duration::from_secs(1);
const OPEN_TIME: Duration = Duration::from_secs(10);

/// Opens when half of the last eight attempts have failed, with a minimum of four attempts.
const POLICY: CircuitPolicy = CircuitPolicy {
    share: 0.5,
    of_last: 8,
    at_least: 4,
    window: Duration::from_secs(60),
    open_for: OPEN_TIME,
    longest: Duration::from_secs(35),
    probes: 1,
};

fn with_circuit(config: Config<u64>) -> Fixture {
    with_circuit_then(config, Exhausted::Skip)
}

fn with_circuit_then(mut config: Config<u64>, exhausted: Exhausted) -> Fixture {
    config.routes[0].circuit = Some(POLICY);
    config.routes[0].retry = RetryPolicy {
        attempts: NonZeroU32::new(3),
        exhausted,
        ..RetryPolicy::fixed(SECOND)
    };
    // As in the engine, an open time that the user has chosen is not cut short.
    config.routes[0].has_early_probes = false;
    Fixture::new(config)
}

fn keys(offsets: std::ops::Range<i64>) -> Vec<(i64, String)> {
    offsets.map(|offset| (offset, offset.to_string())).collect()
}

/// Delivers records, each with its own key.
fn arrive(fixture: &mut Fixture, offsets: std::ops::Range<i64>) {
    let keys = keys(offsets);
    let records: Vec<_> = keys
        .iter()
        .map(|(offset, key)| (*offset, key.as_str()))
        .collect();
    fixture.arrive(&records);
}

/// Returns a fixture in which four records have failed in sequence. The fourth failure has opened the breaker.
fn with_open_breaker(config: Config<u64>) -> Fixture {
    open_breaker(with_circuit(config))
}

fn open_breaker(mut fixture: Fixture) -> Fixture {
    arrive(&mut fixture, 0..4);
    for offset in 0..4 {
        assert!(fixture.circuit_states.is_empty());
        fixture.fail(&[offset]);
    }
    assert!(is_open(&fixture));
    fixture
}

fn is_open(fixture: &Fixture) -> bool {
    matches!(breaker_state(fixture), CircuitState::Open { .. })
}

fn breaker_state(fixture: &Fixture) -> CircuitState {
    fixture.core.status().routes[0]
        .circuit
        .expect("the route has a circuit breaker")
}

// Opening the breaker.

#[test]
fn opens_at_failure_rate_and_min_attempts() {
    let mut fixture = with_circuit(pool(64));
    arrive(&mut fixture, 0..40);
    for offset in 0..3 {
        fixture.fail(&[offset]);
    }
    assert_eq!(
        breaker_state(&fixture),
        CircuitState::Closed,
        "three attempts are below the minimum"
    );
    let mut fixture = with_circuit(pool(64));
    arrive(&mut fixture, 0..40);
    for offset in 0..20 {
        fixture.done(&[offset]);
    }
    for offset in 20..23 {
        fixture.fail(&[offset]);
    }
    assert_eq!(
        breaker_state(&fixture),
        CircuitState::Closed,
        "only three of the last eight attempts failed"
    );
    fixture.fail(&[23]);
    assert!(is_open(&fixture));
    assert_eq!(fixture.core.counters().circuits_opened, 1);
}

#[test]
fn old_and_unstarted_attempts_are_ignored() {
    let mut fixture = with_circuit(pool(64));
    arrive(&mut fixture, 0..8);
    for offset in 0..3 {
        fixture.fail(&[offset]);
    }
    fixture.advance_clock(POLICY.window + SECOND);
    for offset in 3..6 {
        fixture.fail(&[offset]);
    }
    fixture.return_unstarted(&[6]);
    assert_eq!(breaker_state(&fixture), CircuitState::Closed);
    fixture.fail(&[7]);
    assert!(is_open(&fixture));
}

#[test]
fn failed_batch_counts_as_one_attempt() {
    let config = batches(Shape::Pool { concurrency: 1 }, BatchConfig::default());
    let mut fixture = with_circuit(config);
    arrive(&mut fixture, 0..8);
    let batch = fixture.running();
    assert_eq!(batch.len(), 8);
    fixture.fail_batch(&batch);
    assert_eq!(
        breaker_state(&fixture),
        CircuitState::Closed,
        "one attempt is below the minimum of four"
    );
}

// Behaviour of an open breaker.

// If the open breaker stopped nothing (`Mutant::CircuitIgnored`), the fifth record would run at once.
#[test]
fn open_breaker_blocks_starts_and_retries() {
    for config in [pool(4), pinned(4)] {
        let mut fixture = with_open_breaker(config);
        arrive(&mut fixture, 4..8);
        fixture.advance_clock(SECOND);
        fixture.advance_clock(SECOND);
        assert_eq!(fixture.running(), [0_i64; 0]);
        assert!(!fixture.core.is_idle(), "a probe is still scheduled");
        assert_eq!(fixture.core.counters().failed, 4);
    }
}

#[test]
fn other_routes_are_unaffected() {
    let mut config = pool(4);
    config.routes.push(config.routes[0].clone());
    let mut fixture = with_open_breaker(config);
    let other = fixture.core.add_partition(keyway_core::RouteId(1));
    let other = other.expect("a slot");
    fixture.epochs.push(keyway_core::Epoch::NONE);
    fixture.assign(other.0, Some(0), None);
    fixture.arrive_at(other.0, &[(0, "a")]);
    assert_eq!(fixture.running_of(other.0), [0]);
}

#[test]
fn opening_takes_back_queued_work() {
    let mut fixture = with_circuit(pinned(1));
    fixture.warm_up(0, 640);
    arrive(&mut fixture, 640..656);
    assert_eq!(fixture.running().len(), 16);
    for offset in 640..644 {
        fixture.fail(&[offset]);
    }
    assert!(is_open(&fixture));
    assert_eq!(fixture.take_backs.len(), 1);
    let queued: Vec<i64> = (645..656).collect();
    fixture.take_back(&queued);
    assert_eq!(
        fixture.running(),
        [644],
        "record 644 is already in the handler"
    );
    fixture.done(&[644]);
    assert!(
        is_open(&fixture),
        "a call that started before the opening is ignored"
    );
}

#[test]
fn drain_waits_only_for_timely_probe() {
    let mut fixture = with_open_breaker(pool(4));
    fixture.with(|core, now| core.begin_drain(now));
    fixture.advance_clock(SECOND);
    assert!(fixture.core.is_drained(fixture.now.after(SECOND)));
    assert!(!fixture.core.is_drained(fixture.now.after(OPEN_TIME)));
}

#[test]
fn stop_does_not_wait_for_probes() {
    let mut fixture = with_open_breaker(pool(4));
    fixture.advance_clock(SECOND);
    fixture.core.begin_stop();
    assert!(fixture.core.is_all_quiet());
    fixture.advance_clock(OPEN_TIME);
    assert_eq!(fixture.running(), [0_i64; 0]);
}

// Behaviour of a half-open breaker.

#[test]
fn successful_probe_closes_breaker() {
    for config in [pool(4), pinned(4)] {
        let mut fixture = with_open_breaker(config);
        arrive(&mut fixture, 4..8);
        fixture.advance_clock(OPEN_TIME - Duration::from_millis(1));
        assert_eq!(fixture.running(), [0_i64; 0]);
        assert_eq!(
            fixture.core.next_deadline(),
            fixture.now.after(Duration::from_millis(1))
        );
        fixture.advance_clock(Duration::from_millis(1));
        assert_eq!(fixture.running().len(), 1);
        assert_eq!(breaker_state(&fixture), CircuitState::HalfOpen);
        let probe = fixture.running();
        fixture.done(&probe);
        assert_eq!(breaker_state(&fixture), CircuitState::Closed);
        assert!(fixture.running().len() >= 4);
        assert!(matches!(
            fixture.circuit_states.as_slice(),
            [CircuitState::Open { .. }, CircuitState::Closed]
        ));
    }
}

#[test]
fn failed_probe_doubles_open_time() {
    let mut fixture = with_open_breaker(pool(4));
    for open in [10, 20, 35, 35] {
        fixture.advance_clock(Duration::from_secs(open) - Duration::from_millis(1));
        assert_eq!(fixture.running(), [0_i64; 0]);
        fixture.advance_clock(Duration::from_millis(1));
        let probe = fixture.running();
        assert_eq!(probe.len(), 1);
        fixture.fail(&probe);
        assert!(is_open(&fixture));
    }
    fixture.advance_clock(Duration::from_secs(35));
    let probe = fixture.running();
    fixture.done(&probe);
    // The next opening starts from the initial open time again.
    fixture.running().iter().for_each(|at| fixture.done(&[*at]));
    fixture.advance_clock(POLICY.window);
    arrive(&mut fixture, 4..8);
    (4..8).for_each(|offset| fixture.fail(&[offset]));
    let until = fixture.now.after(OPEN_TIME);
    assert_eq!(breaker_state(&fixture), CircuitState::Open { until });
}

#[test]
fn earlier_calls_are_not_probes() {
    let mut fixture = with_circuit(pool(8));
    arrive(&mut fixture, 0..6);
    for offset in 0..4 {
        fixture.fail(&[offset]);
    }
    assert!(is_open(&fixture));
    assert_eq!(
        fixture.running(),
        [4, 5],
        "both records started before the breaker opened"
    );
    fixture.advance_clock(OPEN_TIME);
    let probe: Vec<i64> = fixture.running().into_iter().filter(|at| *at < 4).collect();
    assert_eq!(probe.len(), 1);
    fixture.done(&[4]);
    assert_eq!(breaker_state(&fixture), CircuitState::HalfOpen);
    fixture.fail(&[5]);
    assert_eq!(breaker_state(&fixture), CircuitState::HalfOpen);
    fixture.done(&probe);
    assert_eq!(breaker_state(&fixture), CircuitState::Closed);
}

#[test]
fn unstarted_or_hanging_probe_is_replaced() {
    let mut fixture = with_open_breaker(pool(4));
    fixture.advance_clock(OPEN_TIME);
    let probe = fixture.running();
    fixture.return_unstarted(&probe);
    assert_eq!(fixture.running().len(), 1, "a replacement probe runs");
    // The probe hangs.
    fixture.advance_clock(2 * OPEN_TIME);
    assert_eq!(fixture.running().len(), 2);
}

#[test]
fn multiple_probes_decide_together() {
    let mut config = pool(8);
    config.routes[0].circuit = Some(CircuitPolicy {
        probes: 3,
        ..POLICY
    });
    let mut fixture = Fixture::new(config);
    arrive(&mut fixture, 0..4);
    (0..4).for_each(|offset| fixture.fail(&[offset]));
    fixture.advance_clock(OPEN_TIME);
    let probes = fixture.running();
    assert_eq!(probes.len(), 3);
    fixture.fail(&probes[..1]);
    fixture.done(&probes[1..2]);
    assert_eq!(breaker_state(&fixture), CircuitState::HalfOpen);
    fixture.done(&probes[2..]);
    assert_eq!(
        breaker_state(&fixture),
        CircuitState::Closed,
        "one failure in three is below the rate"
    );
}

#[test]
fn batch_probe_has_one_record() {
    let config = batches(Shape::Pool { concurrency: 4 }, BatchConfig::default());
    let mut fixture = with_circuit(config);
    for offset in 0..4 {
        arrive(&mut fixture, offset..offset + 1);
        fixture.fail_batch(&[offset]);
    }
    assert!(is_open(&fixture));
    arrive(&mut fixture, 4..8);
    fixture.advance_clock(OPEN_TIME);
    let batch = fixture.running();
    assert_eq!(batch, [7]);
    arrive(&mut fixture, 8..9);
    assert_eq!(fixture.running(), batch);
    fixture.done(&batch);
    assert_eq!(breaker_state(&fixture), CircuitState::Closed);
    assert!(fixture.running().len() > 1);
}

#[test]
fn hanging_probe_does_not_delay_closing() {
    let mut fixture = with_open_breaker(pool(4));
    fixture.advance_clock(OPEN_TIME);
    let hanging = fixture.running()[0];
    fixture.advance_clock(2 * OPEN_TIME);
    let second = fixture.running().into_iter().find(|at| *at != hanging);
    fixture.done(&[second.expect("another probe")]);
    assert_eq!(breaker_state(&fixture), CircuitState::Closed);
}

#[test]
fn dead_lettered_probe_is_inconclusive() {
    let mut fixture = with_open_breaker(pool(4));
    fixture.advance_clock(OPEN_TIME);
    fixture.dead_letter(fixture.running()[0]);
    assert_eq!(breaker_state(&fixture), CircuitState::HalfOpen);
    assert_eq!(fixture.running().len(), 1, "a replacement probe runs");
}

#[test]
fn taken_back_probe_is_replaced() {
    let mut fixture = with_open_breaker(pinned(4));
    fixture.advance_clock(OPEN_TIME);
    fixture.take_back(&fixture.running());
    assert_eq!(fixture.running().len(), 1);
}

// Distinguishing bad records from an outage.

/// Fails the probe that begins after `pause`, and returns its offset.
fn fail_next_probe(fixture: &mut Fixture, pause: Duration) -> i64 {
    fixture.advance_clock(pause);
    let probe = fixture.running();
    assert_eq!(probe.len(), 1);
    fixture.fail(&probe);
    probe[0]
}

#[test]
fn probes_sample_newest_and_spread_lanes() {
    let mut fixture = with_open_breaker(pool(4));
    arrive(&mut fixture, 4..1_000);
    let probes = [(); 5].map(|()| fail_next_probe(&mut fixture, POLICY.longest));
    // The third probe samples all lanes, including the newest, which has failed.
    assert_eq!(probes, [999, 618, 999, 998, 238]);
}

#[test]
fn early_probes_are_bounded() {
    let mut config = pool(4);
    config.routes[0].circuit = Some(POLICY);
    config.routes[0].has_early_probes = true;
    let mut fixture = Fixture::new(config);
    arrive(&mut fixture, 0..4);
    (0..4).for_each(|offset| fixture.fail(&[offset]));
    let until = fixture.now.after(OPEN_TIME);
    arrive(&mut fixture, 4..1_000);
    let pause = Duration::from_millis(100);
    let probes = (0..64).map(|_| fail_next_probe(&mut fixture, pause));
    let probes: std::collections::BTreeSet<i64> = probes.collect();
    assert!(
        probes.len() == 64 && probes.first() > Some(&3),
        "{probes:?}"
    );
    fixture.advance_clock(SECOND);
    assert_eq!(fixture.running(), [0_i64; 0]);
    assert_eq!(breaker_state(&fixture), CircuitState::Open { until });
}

#[test]
fn isolated_retries_do_not_open_breaker() {
    let mut fixture = with_circuit(pool(8));
    arrive(&mut fixture, 0..3);
    for good in 3..6 {
        (0..3).for_each(|offset| fixture.fail(&[offset]));
        fixture.warm_up(good, 1);
        fixture.advance_clock(SECOND);
    }
    assert!(fixture.circuit_states.is_empty());
    assert_eq!(fixture.skipped, [(0, 3), (1, 3), (2, 3)]);
}

// Without `FailureKind::Flaky`, a dependency that serves one call in four would exhaust the attempts of most records.
#[test]
fn overloaded_dependency_exhausts_no_record() {
    let mut config = pool(4);
    config.routes[0].circuit = Some(CircuitPolicy::default());
    config.routes[0].retry = RetryPolicy {
        attempts: NonZeroU32::new(5),
        exhausted: Exhausted::Skip,
        ..RetryPolicy::fixed(SECOND)
    };
    let mut fixture = Fixture::new(config);
    arrive(&mut fixture, 0..400);
    let mut calls = 0;
    while fixture.core.counters().completed < 300 {
        for offset in fixture.running() {
            calls += 1;
            match calls % 4 {
                0 => fixture.done(&[offset]),
                _ => fixture.fail(&[offset]),
            }
        }
        fixture.advance_clock(Duration::from_millis(20));
    }
    assert_eq!(fixture.skipped, []);
}

#[test]
fn repeated_failures_open_breaker() {
    let mut fixture = with_circuit(pool(8));
    arrive(&mut fixture, 0..2);
    for _ in 0..2 {
        (0..2).for_each(|offset| fixture.fail(&[offset]));
        fixture.advance_clock(SECOND);
    }
    assert!(is_open(&fixture));
}

/// Returns a fixture in which four records have failed again after these successes, and the first of them twice.
fn after_failures_beside(successes: i64, exhausted: Exhausted) -> Fixture {
    let mut fixture = open_breaker(with_circuit_then(pool(8), exhausted));
    arrive(&mut fixture, 4..5);
    fixture.advance_clock(OPEN_TIME);
    fixture.done(&[4]);
    for offset in 5..4 + successes {
        arrive(&mut fixture, offset..offset + 1);
        fixture.done(&[offset]);
    }
    (0..4).for_each(|offset| fixture.fail(&[offset]));
    fixture.advance_clock(SECOND);
    fixture.fail(&[0]);
    fixture
}

#[test]
fn blockage_opens_breaker_at_last_attempt() {
    let mut fixture = after_failures_beside(12, Exhausted::Skip);
    (1..4).for_each(|offset| fixture.fail(&[offset]));
    assert!(!is_open(&fixture));
    fixture.advance_clock(SECOND);
    fixture.fail(&[0]);
    assert!(is_open(&fixture));
    assert_eq!(fixture.skipped, [(0, 3)]);
}

#[test]
fn one_success_among_many_failures_is_no_blockage() {
    assert!(is_open(&after_failures_beside(1, Exhausted::Skip)));
}

#[test]
fn failure_after_success_is_not_refunded() {
    let mut fixture = after_failures_beside(1, Exhausted::Hold);
    assert!(is_open(&fixture));
    (1..4).for_each(|offset| fixture.return_unstarted(&[offset]));
    fixture.advance_clock(OPEN_TIME);
    fixture.done(&fixture.running());
    let attempts = fixture.running().into_iter().map(|at| fixture.attempt(at));
    assert_eq!(attempts.collect::<Vec<_>>(), [2, 2, 2]);
}

#[test]
fn tolerates_1000_failures_after_closing() {
    let mut fixture = with_open_breaker(pool(4));
    fixture.advance_clock(OPEN_TIME);
    while let Some(offset) = fixture.running().first().copied() {
        fixture.done(&[offset]);
    }
    let mut failed = 0;
    while !is_open(&fixture) {
        arrive(&mut fixture, 4 + failed..5 + failed);
        fixture.fail(&[4 + failed]);
        failed += 1;
    }
    assert_eq!(
        failed,
        3 + 1_000,
        "the first two failures are below the failure rate"
    );
}

// Failures that do not count toward the retry limit.

// If failed probes counted as attempts (`Mutant::NothingForgiven`), a record's third failure would exhaust its retries.
#[test]
fn probes_never_exhaust_a_record() {
    let mut fixture = with_circuit(pool(4));
    arrive(&mut fixture, 0..4);
    (0..4).for_each(|offset| fixture.fail(&[offset]));
    for _ in 0..10 {
        fixture.advance_clock(Duration::from_secs(35));
        let probe = fixture.running();
        assert_eq!(probe.len(), 1);
        assert_eq!(fixture.attempt(probe[0]), 1, "no attempt was used");
        fixture.fail(&probe);
    }
    assert!(fixture.skipped.is_empty());
    assert_eq!(
        fixture.core.counters().failed,
        14,
        "the `failed` counter still includes the probes"
    );
}

#[test]
fn only_opening_failures_are_refunded() {
    let mut fixture = with_circuit(pool(4));
    arrive(&mut fixture, 0..1);
    // Two failures of record 0, too far apart to open the breaker.
    fixture.fail(&[0]);
    fixture.advance_clock(2 * POLICY.window);
    fixture.fail(&[0]);
    fixture.advance_clock(2 * POLICY.window);
    assert_eq!(fixture.attempt(0), 3);
    fixture.return_unstarted(&[0]);
    arrive(&mut fixture, 1..5);
    for offset in [1, 2, 3, 4] {
        fixture.fail(&[offset]);
        if is_open(&fixture) {
            break;
        }
    }
    assert!(is_open(&fixture));
    fixture.advance_clock(OPEN_TIME);
    let mut attempts = Vec::new();
    let probe = fixture.running();
    fixture.done(&probe);
    for offset in fixture.running() {
        if offset > 0 {
            attempts.push(fixture.attempt(offset));
        }
    }
    assert!(!attempts.is_empty() && attempts.iter().all(|attempt| *attempt == 1));
}

#[test]
fn record_exhausted_earlier_is_given_up() {
    let mut fixture = with_circuit(pool(4));
    arrive(&mut fixture, 0..1);
    for _ in 0..2 {
        fixture.fail(&[0]);
        fixture.advance_clock(2 * POLICY.window);
    }
    fixture.fail(&[0]);
    assert_eq!(fixture.skipped, [(0, 3)]);
    assert_eq!(breaker_state(&fixture), CircuitState::Closed);
}

#[test]
fn in_flight_failures_are_not_counted() {
    let mut fixture = with_circuit(pool(8));
    arrive(&mut fixture, 0..5);
    (0..4).for_each(|offset| fixture.fail(&[offset]));
    assert!(is_open(&fixture));
    fixture.fail(&[4]);
    fixture.advance_clock(OPEN_TIME);
    let probe = fixture.running();
    fixture.done(&probe);
    for offset in fixture.running() {
        assert_eq!(fixture.attempt(offset), 1);
    }
}

#[test]
fn refunded_attempt_frees_its_start() {
    let mut fixture = with_circuit(pool(8));
    fixture.with(|core, _| core.limit_starts(4));
    arrive(&mut fixture, 0..6);
    assert_eq!(fixture.running(), [0, 1, 2, 3]);
    (0..4).for_each(|offset| fixture.fail(&[offset]));
    fixture.advance_clock(OPEN_TIME);
    let mut done = 0;
    while let Some(offset) = fixture.running().first().copied() {
        fixture.done(&[offset]);
        done += 1;
    }
    assert_eq!(done, 4, "no record past the fourth is completed");
}

// The breaker across rebalances.

#[test]
fn revoked_probe_still_closes_breaker() {
    let mut fixture = with_open_breaker(pool(4));
    fixture.advance_clock(OPEN_TIME);
    let probe = fixture.running();
    fixture.core.revoked(PartitionSlot(0));
    fixture.assign(0, Some(0), None);
    fixture.arrive(&[(0, "a"), (1, "b")]);
    assert_eq!(fixture.running(), probe, "the probe is still running");
    fixture.report(0, &probe, false, |_| Verdict::Done);
    assert_eq!(breaker_state(&fixture), CircuitState::Closed);
    assert_eq!(fixture.running(), [0, 1]);
    assert_eq!(fixture.core.base(PartitionSlot(0)), at(0));
}
