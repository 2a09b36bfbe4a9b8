//! Pipelined outputs: a lane continues at once, completes in order, and is rewound when an output fails.

use keyway_core::{Config, PartitionSlot};

use crate::support::{Fixture, RETRY_DELAY, at, pinned, pool};

const SLOT: PartitionSlot = PartitionSlot(0);

/// Runs the records 0 to 4 of one key, of which 3 has no outputs. None is acknowledged.
fn five_in_pipeline(config: Config<u64>) -> Fixture {
    let mut fixture = Fixture::new(config);
    fixture.arrive_range(0, 0..5, |_| 0);
    for offset in 0..5 {
        fixture.stage(&[offset], if offset == 3 { 0 } else { 100 });
    }
    assert_eq!(fixture.offsets_being_sent(), [0, 1, 2, 4]);
    fixture
}

/// Runs what the core dispatches, and acknowledges its outputs. Returns each offset with its attempt.
fn finish_all(fixture: &mut Fixture) -> Vec<(i64, u32)> {
    let mut runs = Vec::new();
    while let Some(&offset) = fixture.running().first() {
        runs.push((offset, fixture.attempt(offset)));
        fixture.stage(&[offset], 100);
        fixture.ack_pipelined(&[offset]);
    }
    assert!(fixture.core.is_empty());
    runs
}

#[test]
fn records_complete_in_lane_order() {
    for config in [pool(4), pinned(2)] {
        let mut fixture = five_in_pipeline(config);
        fixture.ack_pipelined(&[1, 4]);
        assert_eq!(fixture.core.counters().completed, 0);
        fixture.ack_pipelined(&[0]);
        assert_eq!(
            (fixture.core.counters().completed, fixture.core.base(SLOT)),
            (2, at(2))
        );
        fixture.ack_pipelined(&[2]);
        assert!(fixture.core.is_empty());
    }
}

#[test]
fn rejection_rewinds_after_the_last_response() {
    for config in [pool(4), pinned(2)] {
        let mut fixture = five_in_pipeline(config);
        fixture.fail_outputs(1);
        fixture.ack_pipelined(&[0, 2]);
        fixture.advance_clock(RETRY_DELAY);
        assert_eq!(
            (fixture.running(), fixture.core.base(SLOT)),
            (vec![], at(1))
        );
        fixture.fail_outputs(4);
        fixture.advance_clock(RETRY_DELAY);
        assert_eq!(finish_all(&mut fixture), [(1, 2), (2, 1), (3, 1), (4, 1)]);
    }
}

#[test]
fn dropped_outputs_use_no_attempt() {
    for config in [pool(4), pinned(2)] {
        let mut fixture = five_in_pipeline(config);
        fixture.ack_pipelined(&[0]);
        fixture.hold_back_outputs(2);
        fixture.fail_outputs(1);
        fixture.hold_back_outputs(4);
        fixture.advance_clock(RETRY_DELAY);
        assert_eq!(finish_all(&mut fixture), [(1, 2), (2, 1), (3, 1), (4, 1)]);
        let counters = fixture.core.counters();
        assert_eq!((counters.failed, counters.sent), (1, 5));
    }
}

#[test]
fn reruns_count_as_sent_once() {
    // Record 3 has outputs only if it runs again.
    for (rejected, before_reruns, total) in [(0, 0, 5), (1, 1, 5), (2, 2, 5), (4, 3, 4)] {
        let mut fixture = five_in_pipeline(pool(4));
        let mut others = vec![0, 1, 2, 4];
        others.retain(|offset| *offset != rejected);
        fixture.ack_pipelined(&others);
        fixture.fail_outputs(rejected);
        assert_eq!(fixture.core.counters().sent, before_reruns);
        fixture.advance_clock(RETRY_DELAY);
        finish_all(&mut fixture);
        let counters = fixture.core.counters();
        assert_eq!((counters.sent, counters.completed), (total, 5));
    }
}

#[test]
fn only_a_send_behind_another_follows() {
    let mut fixture = five_in_pipeline(pool(4));
    let follows = |fixture: &Fixture| {
        Vec::from_iter(
            fixture
                .outputs_in_flight
                .values()
                .map(|sending| sending.follows),
        )
    };
    assert_eq!(follows(&fixture), [false, true, true, true]);
    fixture.fail_outputs(0);
    for offset in [1, 2, 4] {
        fixture.hold_back_outputs(offset);
    }
    fixture.advance_clock(RETRY_DELAY);
    fixture.stage(&[0], 100);
    assert_eq!(follows(&fixture), [false]);
}

#[test]
fn waiting_record_completes_in_order() {
    let mut fixture = five_in_pipeline(pool(4));
    fixture.arrive_range(0, 5..6, |_| 0);
    fixture.send(&[5], 100);
    fixture.arrive_range(0, 6..7, |_| 0);
    fixture.ack_pipelined(&[0, 1, 2, 5]);
    assert_eq!(
        (fixture.running(), fixture.core.counters().completed),
        (vec![], 4)
    );
    fixture.fail_outputs(4);
    fixture.advance_clock(RETRY_DELAY);
    assert_eq!(finish_all(&mut fixture), [(4, 2), (5, 1), (6, 1)]);
}

#[test]
fn backlogged_lane_stops_running_ahead() {
    let mut fixture = five_in_pipeline(pool(4));
    let at = fixture.outputs_in_flight[&(0, 4)].at;
    fixture.core.outputs_backlogged(&[at]);
    fixture.arrive_range(0, 5..7, |offset| i64::from(offset == 6));
    assert_eq!(fixture.running(), [6], "only the other key");
    fixture.ack_pipelined(&[0, 1, 2, 4]);
    assert_eq!(fixture.running(), [5, 6]);
}

#[test]
fn next_assignment_waits_for_old_outputs() {
    let mut fixture = five_in_pipeline(pool(4));
    fixture.with(|core, _| core.revoked(SLOT));
    fixture.assign(0, Some(0), None);
    fixture.arrive_range(0, 0..2, |_| 0);
    fixture.ack_pipelined(&[0, 1, 2]);
    assert_eq!(
        (fixture.running(), fixture.core.base(SLOT)),
        (vec![], at(0))
    );
    fixture.ack_pipelined(&[4]);
    assert_eq!(finish_all(&mut fixture), [(0, 1), (1, 1)]);
}
