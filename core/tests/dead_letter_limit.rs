//! The dead-letter rate limit: exceeding it opens the circuit breaker, and no record is given up until a probe
//! succeeds.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::support::{Fixture, pinned, pool};
use keyway_core::{CircuitState, Config, Exhausted, LetterBound, RetryPolicy, Verdict};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Returns a fixture that may write two dead letters a minute, and gives a record up after its third attempt.
fn with_dead_letter_limit(mut config: Config<u64>) -> Fixture {
    config.routes[0].retry = RetryPolicy {
        attempts: NonZeroU32::new(3),
        exhausted: Exhausted::DeadLetter,
        ..RetryPolicy::fixed(SECOND)
    };
    config.routes[0].dead_letter_rate = Some(LetterBound {
        letters: 2,
        per: MINUTE,
    });
    Fixture::new(config)
}

/// Delivers records, each with its own key.
fn arrive(fixture: &mut Fixture, offsets: std::ops::Range<i64>) {
    let keys: Vec<_> = offsets.map(|offset| (offset, offset.to_string())).collect();
    let records: Vec<_> = keys
        .iter()
        .map(|(offset, key)| (*offset, key.as_str()))
        .collect();
    fixture.arrive(&records);
}

fn give_up(fixture: &mut Fixture, offset: i64) {
    fixture.report(0, &[offset], false, |payload| Verdict::GiveUp { payload });
}

fn breaker_state(fixture: &Fixture) -> CircuitState {
    fixture.core.status().routes[0]
        .circuit
        .expect("the route has a circuit breaker")
}

// Without the limit, six dead letters are written.
#[test]
fn exceeding_the_limit_opens_breaker() {
    for config in [pool(4), pinned(4)] {
        let mut fixture = with_dead_letter_limit(config);
        let until = fixture.now.after(5 * SECOND);
        arrive(&mut fixture, 0..6);
        give_up(&mut fixture, 0);
        fixture.dead_letter(1);
        assert_eq!(breaker_state(&fixture), CircuitState::Closed);
        let running = fixture.running();
        give_up(&mut fixture, running[0]);
        let held = CircuitState::TooManyLetters { until: Some(until) };
        assert_eq!(
            (breaker_state(&fixture), &fixture.circuit_states),
            (held, &vec![held])
        );
        for offset in &running[1..] {
            fixture.dead_letter(*offset);
        }
        assert_eq!(fixture.dead_letters_in_flight(), [(0, 1), (1, 1)]);
        fixture.ack_dead_letter(0);
        fixture.ack_dead_letter(1);
        assert_eq!(fixture.running(), [0_i64; 0]);
        assert_eq!(fixture.core.counters().dead_letters, 2);
        assert!(
            !fixture.core.is_empty(),
            "the other records are still buffered"
        );
    }
}

#[test]
fn only_a_successful_probe_resumes_the_route() {
    for config in [pool(4), pinned(4)] {
        let mut fixture = with_dead_letter_limit(config);
        arrive(&mut fixture, 0..6);
        for offset in 0..3 {
            fixture.dead_letter(offset);
        }
        while let Some(offset) = fixture.running().first().copied() {
            fixture.dead_letter(offset);
        }
        fixture.advance_clock(MINUTE);
        for _ in 0..6 {
            let probe = fixture.running();
            assert_eq!(probe.len(), 1);
            assert_eq!(
                breaker_state(&fixture),
                CircuitState::TooManyLetters { until: None }
            );
            assert_eq!(fixture.attempt(probe[0]), 1, "no attempt is used");
            give_up(&mut fixture, probe[0]);
            fixture.advance_clock(4 * SECOND);
            assert_eq!(fixture.running(), [0_i64; 0]);
            fixture.advance_clock(SECOND);
        }
        assert_eq!(fixture.dead_letters_in_flight(), [(0, 1), (1, 1)]);
        let probe = fixture.running();
        fixture.done(&probe);
        assert_eq!(breaker_state(&fixture), CircuitState::Closed);
        fixture.advance_clock(SECOND);
        for offset in fixture.running() {
            fixture.dead_letter(offset);
        }
        assert_eq!(
            fixture.dead_letters_in_flight().len(),
            4,
            "two more dead letters are allowed in the next period"
        );
        assert!(matches!(
            breaker_state(&fixture),
            CircuitState::TooManyLetters { .. }
        ));
    }
}

#[test]
fn over_limit_records_wait_for_next_period() {
    let mut fixture = with_dead_letter_limit(pool(1));
    arrive(&mut fixture, 0..8);
    (0..3).for_each(|offset| fixture.dead_letter(offset));
    fixture.advance_clock(Duration::from_millis(100));
    fixture.done(&[7]);
    (3..6).for_each(|offset| fixture.dead_letter(offset));
    fixture.done(&[6]);
    assert_eq!(breaker_state(&fixture), CircuitState::Closed);
    fixture.advance_clock(MINUTE - SECOND);
    assert_eq!(
        (
            fixture.dead_letters_in_flight().len(),
            fixture.running().len()
        ),
        (2, 0)
    );
    fixture.advance_clock(SECOND);
    for _ in 0..2 {
        fixture.dead_letter(fixture.running()[0]);
    }
    assert_eq!(fixture.dead_letters_in_flight().len(), 4);
}

#[test]
fn slow_dead_letters_keep_breaker_closed() {
    let mut fixture = with_dead_letter_limit(pool(4));
    for offset in 0..6 {
        arrive(&mut fixture, offset..offset + 1);
        for _ in 0..2 {
            fixture.fail(&[offset]);
            fixture.advance_clock(SECOND);
        }
        assert_eq!(fixture.attempt(offset), 3);
        fixture.fail(&[offset]);
        fixture.ack_dead_letter(offset);
        fixture.advance_clock(MINUTE / 2);
        assert_eq!(breaker_state(&fixture), CircuitState::Closed);
    }
    assert_eq!(fixture.core.counters().dead_letters, 6);
}
