//! Keep-alive commits: when they are planned, and what their results change.

use std::time::Duration;

use keyway_core::{CommitAnswer, KeepAlive, PartitionSlot};

use crate::support::{COMMIT_BACKOFF, COMMIT_INTERVAL, Fixture, pinned};

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);
const SLOT: PartitionSlot = PartitionSlot(0);

/// Returns a fixture whose partitions have each had the initial keep-alive commit that follows an assignment.
fn fixture(partitions: u32) -> Fixture {
    let mut config = pinned(2);
    config.keep_alive_interval = Some(KEEP_ALIVE_INTERVAL);
    let mut fixture = Fixture::with_partitions(config, partitions);
    assert_eq!(
        fixture
            .keep_alive_after(Duration::ZERO, CommitAnswer::Stored)
            .len(),
        partitions as usize
    );
    fixture
}

fn with_topic_ids(partitions: u32) -> Fixture {
    let mut fixture = fixture(partitions);
    (0..partitions).for_each(|slot| fixture.core.topic_identified(PartitionSlot(slot)));
    fixture
}

impl Fixture {
    /// Advances the clock, and responds to the keep-alive that is then due. Returns the keep-alive's partition slots.
    fn keep_alive_after(&mut self, delay: Duration, result: CommitAnswer) -> Vec<u32> {
        self.advance_clock(delay);
        let Some(keep_alive) = self.keep_alive.take() else {
            return Vec::new();
        };
        self.finish_keep_alive(&keep_alive, result);
        keep_alive
            .partitions
            .iter()
            .map(|(slot, _)| slot.0)
            .collect()
    }

    fn finish_keep_alive(&mut self, keep_alive: &KeepAlive, result: CommitAnswer) {
        let results = vec![result; keep_alive.partitions.len()];
        self.with(|core, now| core.keep_alive_finished(keep_alive, &results, now));
    }

    fn complete(&mut self, offset: i64) {
        self.arrive(&[(offset, "a")]);
        self.done(&[offset]);
    }
}

#[test]
fn only_quiet_partitions_are_kept_alive() {
    let mut fixture = with_topic_ids(2);
    assert_eq!(
        fixture.keep_alive_after(8 * SECOND, CommitAnswer::Stored),
        [0; 0]
    );
    fixture.complete(0);
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(
        fixture.keep_alive_after(2 * SECOND, CommitAnswer::Stored),
        [1]
    );
    let counters = fixture.core.counters();
    assert_eq!((counters.plans, counters.commits), (1, 1));
}

#[test]
fn hourly_without_a_topic_id() {
    let mut fixture = fixture(1);
    assert_eq!(
        fixture.keep_alive_after(3599 * SECOND, CommitAnswer::Stored),
        [0; 0]
    );
    assert_eq!(fixture.keep_alive_after(SECOND, CommitAnswer::Repeat), [0]);
    assert_eq!(
        fixture.keep_alive_after(3599 * SECOND, CommitAnswer::Stored),
        [0; 0]
    );
    fixture.with(|core, now| core.last_keep_alive(now));
    assert_eq!(fixture.keep_alive.take(), None);
}

#[test]
fn failure_is_retried_and_dirties_nothing() {
    let mut fixture = with_topic_ids(1);
    assert_eq!(
        fixture.keep_alive_after(KEEP_ALIVE_INTERVAL, CommitAnswer::Repeat),
        [0]
    );
    for result in [CommitAnswer::Unknown, CommitAnswer::Denied] {
        assert_eq!(fixture.keep_alive_after(SECOND, result), [0]);
        assert!(fixture.core.is_all_clean() && fixture.core.due_commits().next().is_none());
    }
    assert!(fixture.plans.is_empty());
    assert_eq!(
        fixture.keep_alive_after(SECOND, CommitAnswer::Stored),
        [0; 0]
    );
}

#[test]
fn commit_and_revoke_wait_for_keep_alive() {
    let mut fixture = with_topic_ids(1);
    fixture.advance_clock(KEEP_ALIVE_INTERVAL);
    let keep_alive = fixture.keep_alive.take().expect("due");
    assert!(!fixture.core.is_settled(SLOT));
    fixture.complete(0);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert!(fixture.plans.is_empty());
    fixture.finish_keep_alive(&keep_alive, CommitAnswer::Stored);
    assert_eq!(fixture.planned_map().base().get(), 1);
}

#[test]
fn unknown_result_repeats_next_commit() {
    let mut fixture = with_topic_ids(1);
    assert_eq!(
        fixture.keep_alive_after(KEEP_ALIVE_INTERVAL, CommitAnswer::Unknown),
        [0]
    );
    fixture.complete(0);
    fixture.respond(CommitAnswer::Stored);
    assert!(
        !fixture.core.is_all_clean(),
        "the keep-alive may still be applied late"
    );
    fixture.advance_clock(COMMIT_BACKOFF);
    fixture.respond(CommitAnswer::Stored);
    assert!(fixture.core.is_all_clean());
}

#[test]
fn skipped_while_stored_commit_is_unknown() {
    let mut fixture = with_topic_ids(1);
    fixture.complete(0);
    fixture.respond(CommitAnswer::Unknown);
    assert_eq!(
        fixture.keep_alive_after(KEEP_ALIVE_INTERVAL, CommitAnswer::Stored),
        [0; 0]
    );
}

#[test]
fn stop_sends_final_keep_alive() {
    let mut fixture = with_topic_ids(1);
    fixture.advance_clock(5 * SECOND);
    fixture.with(|core, now| core.last_keep_alive(now));
    let keep_alive = fixture.keep_alive.take().expect("the final keep-alive");
    assert!(fixture.core.is_keeping_alive());
    fixture.finish_keep_alive(&keep_alive, CommitAnswer::Repeat);
    fixture.with(|core, now| core.last_keep_alive(now));
    assert_eq!(
        fixture.keep_alive_after(KEEP_ALIVE_INTERVAL, CommitAnswer::Stored),
        [0; 0]
    );
}

#[test]
fn lease_renewal_rotates_partitions() {
    let mut config = pinned(2);
    config.keep_alive_interval = Some(KEEP_ALIVE_INTERVAL);
    config.lease = Some(3 * KEEP_ALIVE_INTERVAL);
    let mut fixture = Fixture::with_partitions(config, 2);
    (0..2).for_each(|slot| fixture.core.topic_identified(PartitionSlot(slot)));
    assert_eq!(
        fixture.keep_alive_after(Duration::ZERO, CommitAnswer::Stored),
        [0, 1]
    );
    assert_eq!(fixture.keep_alive_after(SECOND, CommitAnswer::Denied), [0]);
    assert_eq!(fixture.keep_alive_after(SECOND, CommitAnswer::Stored), [1]);
}
