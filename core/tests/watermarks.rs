//! The high and the low watermark: which partitions are paused, and in which order they resume.

use std::time::Duration;

use keyway_core::PartitionSlot;
use keyway_offsets::Offset;

use crate::back_pressure::{keys, records};
use crate::support::{Fixture, pool};

const STEP: Duration = Duration::from_millis(100);

/// The partitions below this have a backlog, and this one is live.
const LIVE: u32 = 6;

/// Completes one record, unless only those of `stuck` partitions run.
fn step(fixture: &mut Fixture, stuck: u32) {
    if let Some(slot) = (stuck..LIVE).find(|slot| !fixture.running_of(*slot).is_empty()) {
        fixture.done_at(slot, &fixture.running_of(slot)[..1]);
    }
    fixture.advance_clock(STEP);
    fixture.store_commit_if_in_flight();
}

/// Fills the buffers from the first three partitions, and waits for the drain. The `stuck` ones have one key, whose call hangs.
fn draining(stuck: u32) -> Fixture {
    let mut config = pool(1 + stuck);
    config.buffers.total_records = 10_000;
    let mut fixture = Fixture::with_partitions(config, LIVE + 1);
    fixture.attempt_duration = STEP;
    for slot in 0..=LIVE {
        let end = Offset::new(if slot < LIVE { 1_000_000 } else { 5 }).expect("an offset");
        fixture
            .core
            .log_end_fetched(PartitionSlot(slot), end, fixture.now);
    }
    fixture.advance_clock(STEP);
    for slot in 0..3 {
        let keys = if slot < stuck {
            vec!["k".to_owned(); 2_000]
        } else {
            keys(2_000)
        };
        fixture.arrive_at(slot, &records(&keys, 0));
    }
    assert!(fixture.core.is_full() && fixture.paused.is_empty());
    (0..10).for_each(|_| step(&mut fixture, stuck));
    fixture
}

/// Returns the number of buffered records when the first partition resumes.
fn until_refill(fixture: &mut Fixture, stuck: u32) -> usize {
    let is_refilling = |_| {
        step(fixture, stuck);
        !fixture.resumed.is_empty()
    };
    assert!((0..6_000).any(is_refilling));
    fixture.core.load().0
}

#[test]
fn backlogs_pause_together() {
    let mut fixture = draining(0);
    assert_eq!(fixture.paused, Vec::from_iter((0..LIVE).map(PartitionSlot)));
    assert!(!fixture.core.is_full());
    fixture.arrive_at(LIVE, &records(&keys(5), 0));
    for part in fixture.core.status().partitions {
        assert_eq!([part.paused, part.awaits_refill], [part.slot.0 < LIVE; 2]);
    }
}

#[test]
fn longest_waiting_resume_first() {
    let mut fixture = draining(0);
    assert!(until_refill(&mut fixture, 0).abs_diff(2_000) <= 1);
    assert_eq!(fixture.resumed, [PartitionSlot(3)]);
    fixture.arrive_at(3, &records(&keys(10), 0));
    assert_eq!(fixture.resumed, [3, 4, 5].map(PartitionSlot));
}

#[test]
fn stuck_records_raise_the_low_watermark() {
    let mut fixture = draining(1);
    assert!(until_refill(&mut fixture, 1).abs_diff(2_000 + 4_000 / 3) <= 1);
}

#[test]
fn idle_workers_need_no_refill() {
    let mut fixture = draining(0);
    fixture
        .core
        .set_concurrency(keyway_core::RouteId(0), 10_000, fixture.now);
    step(&mut fixture, 0);
    assert_eq!(fixture.resumed, [3, 4, 5].map(PartitionSlot));
}
