//! By default, a healthy key is deferred only if it blocks other keys, which have overtaken it, while workers are idle.

use std::time::Duration;

use keyway_core::{KeyDeferral, PartitionSlot};
use keyway_offsets::KeySelector;

use crate::support::{Fixture, pool};

const BUFFER: usize = 400;
const ROUNDS: i64 = 400;

/// Each round takes one call, and appends this many records to the log.
const RATE: i64 = 5;

/// Key 0 has `HOT` of each round's records.
fn key_of<const HOT: i64>(offset: i64) -> i64 {
    if offset % RATE < HOT { 0 } else { offset }
}

/// Returns whether a key was deferred, and the max latency of the other keys in rounds.
fn run<const HOT: i64>(workers: u32, buffer: usize) -> (bool, i64) {
    let mut config = pool(workers);
    config.buffers.partition_records = buffer;
    config.hash_key = |_, offset| {
        let key = key_of::<HOT>(*offset as i64).to_string();
        Some(KeySelector::hash(key.as_bytes()))
    };
    config.routes[0].keys = Some((KeySelector::Key, KeyDeferral::IfBlocked));
    let mut fixture = Fixture::unassigned(config, 1);
    fixture.attempt_duration = Duration::from_millis(50);
    fixture.assign(0, Some(0), None);
    fixture.core.permit_deferral(PartitionSlot(0), true);
    let (mut position, mut has_deferred, mut latency) = (0, false, 0);
    for round in 1..=ROUNDS {
        if !fixture.is_paused(0) {
            fixture.arrive_range(0, position..RATE * round, key_of::<HOT>);
            position = fixture
                .not_accepted
                .pop()
                .map_or(RATE * round, |(_, first)| first);
        }
        let done = fixture.finish_calls().into_iter().map(|(_, offset)| offset);
        let oldest = done
            .filter(|offset| key_of::<HOT>(*offset) != 0)
            .fold(position, i64::min);
        latency = latency.max(round - oldest / RATE);
        has_deferred |= fixture.core.slots_with_deferred_keys().len() > 0;
    }
    assert_eq!(fixture.paused.is_empty(), buffer > BUFFER);
    (has_deferred, latency)
}

#[test]
fn overloaded_key_delays_no_other() {
    let (has_deferred, latency) = run::<3>(16, BUFFER);
    assert!(has_deferred && latency <= 10, "{latency} rounds");
}

#[test]
fn key_stays_until_partition_is_blocked() {
    assert_eq!(run::<3>(16, 3 * BUFFER), (false, 1));
}

#[test]
fn key_stays_while_workers_are_busy() {
    assert!(!run::<1>(2, BUFFER).0);
}

#[test]
fn burst_stays() {
    assert!(!run::<RATE>(16, BUFFER).0);
}
