//! Riders: their sources, and that hole map and rider come from the same snapshot.

use std::time::Duration;

use crate::support::{COMMIT_INTERVAL, Fixture, at, map, pool};
use keyway_core::{
    CommitAnswer, CommitReason, Missing, PartitionSlot, PlannedRider, RiderSource, Verdict,
};
use keyway_rider::{CellState, Rider, StateCell, StateFault, Update};

/// A rider state that sums the updates of all records.
#[derive(Clone)]
struct Sum(u64);

impl CellState for Sum {
    type Update = u64;

    fn apply(&mut self, update: &u64) {
        assert!(*update != 13, "thirteen");
        self.0 += update;
    }

    fn encode(&self, _: usize) -> Result<Option<Vec<u8>>, String> {
        Ok(Some(self.0.to_be_bytes().to_vec()))
    }
}

fn with_state() -> Fixture {
    let mut config = pool(64);
    config.riders = RiderSource::State;
    let mut fixture = Fixture::unassigned(config, 1);
    fixture.rider_state = Some(StateCell::new(Sum(0)));
    fixture.assign(0, Some(0), None);
    fixture
}

fn done_with(fixture: &mut Fixture, offset: i64, update: Update) {
    fixture.report(0, &[offset], false, |_| Verdict::DoneWith(update.clone()));
}

/// Returns the rider state of the first partition in the latest commit plan.
fn planned_sum(fixture: &Fixture) -> u64 {
    match &fixture.last_plan().partitions[0].rider {
        PlannedRider::State(state) => {
            let bytes = state.encode(100).ok().flatten().expect("a rider");
            u64::from_be_bytes(bytes.try_into().expect("8 bytes"))
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn state_offset_and_map_share_a_snapshot() {
    let mut fixture = with_state();
    fixture.commit_first_record();
    fixture.arrive(&[(1, "a"), (2, "b"), (3, "c")]);
    done_with(&mut fixture, 2, Update::new(20_u64));
    fixture.advance_clock(COMMIT_INTERVAL);
    // A record that completes while a commit is in flight affects only the next commit's offset, hole map and rider
    // state.
    done_with(&mut fixture, 1, Update::new(10_u64));
    assert_eq!(
        (planned_sum(&fixture), fixture.planned_map()),
        (20, &map(1, 2, &[1]))
    );
    fixture.respond(CommitAnswer::Stored);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(
        (planned_sum(&fixture), fixture.planned_map().base()),
        (30, at(3))
    );
}

#[test]
fn stale_update_is_dropped() {
    let mut fixture = with_state();
    fixture.commit_first_record();
    fixture.arrive(&[(1, "a")]);
    fixture.core.revoked(PartitionSlot(0));
    fixture.rider_state = Some(StateCell::new(Sum(5)));
    fixture.assign(0, Some(1), None);
    done_with(&mut fixture, 1, Update::new(10_u64));
    fixture.arrive(&[(1, "a")]);
    done_with(&mut fixture, 1, Update::new(1_u64));
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(planned_sum(&fixture), 6);
}

#[test]
fn lost_state_is_reported_once() {
    let mut fixture = with_state();
    fixture.commit_first_record();
    fixture.arrive(&[(1, "a"), (2, "b"), (3, "c")]);
    done_with(&mut fixture, 1, Update::new(13_u64));
    done_with(&mut fixture, 2, Update::new(1_u64));
    assert_eq!(fixture.states_lost, [(1, StateFault::Panicked)]);
    fixture.advance_clock(COMMIT_INTERVAL);
    let rider = &fixture.last_plan().partitions[0].rider;
    assert_eq!(*rider, PlannedRider::Marker(Missing::StateLost));
    assert_eq!(
        fixture.planned_map().base(),
        at(3),
        "the records are still complete"
    );
}

#[test]
fn update_without_state_is_reported() {
    let mut fixture = Fixture::new(pool(64));
    fixture.commit_first_record();
    fixture.arrive(&[(1, "a")]);
    done_with(&mut fixture, 1, Update::new(1_u64));
    assert_eq!(fixture.states_lost, [(1, StateFault::Lost)]);
}

#[test]
fn missing_supplier_writes_marker() {
    for (rider, planned) in [
        (Rider::None, PlannedRider::Nothing),
        (Rider::Dropped, PlannedRider::Marker(Missing::NoSupplier)),
        (Rider::Unreadable, PlannedRider::Marker(Missing::NoSupplier)),
        (
            Rider::Present(vec![1]),
            PlannedRider::Marker(Missing::NoSupplier),
        ),
    ] {
        let mut fixture = Fixture::with_gate(pool(4), keyway_core::OpenGate, 1);
        fixture.restored_rider = rider;
        fixture.assign(0, Some(0), None);
        for offset in 0..2 {
            fixture.arrive(&[(offset, "a")]);
            fixture.done(&[offset]);
            fixture.advance_clock(COMMIT_INTERVAL);
            assert_eq!(fixture.last_plan().partitions[0].rider, planned);
            fixture.respond(CommitAnswer::Stored);
        }
    }
}

const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

#[test]
fn idle_partitions_refresh_their_riders() {
    let mut config = pool(64);
    config.riders = RiderSource::Supplier {
        refresh: Some(REFRESH_INTERVAL),
    };
    let mut fixture = Fixture::with_partitions(config, 2);
    fixture.commit_first_record();
    assert_eq!(
        fixture.core.next_deadline(),
        fixture.now.after(REFRESH_INTERVAL)
    );
    fixture.advance_clock(REFRESH_INTERVAL);
    let plan = fixture.last_plan();
    assert_eq!(
        (plan.reason, plan.partitions.len()),
        (CommitReason::Refresh, 2)
    );
    assert!(plan.partitions.iter().all(|part| part.rider_only));
    assert_eq!(plan.partitions[0].rider, PlannedRider::Ask);
    let commits = fixture.core.counters().commits;
    fixture.respond(CommitAnswer::Unchanged);
    assert_eq!(fixture.core.counters().commits, commits, "nothing was sent");
    assert!(fixture.core.is_all_clean());

    // A request in flight may overwrite the next owner's commit, so the partition is kept until the response arrives.
    fixture.advance_clock(REFRESH_INTERVAL);
    assert!(fixture.core.is_all_committed());
    assert!(!fixture.core.is_clean(PartitionSlot(0)) && !fixture.core.is_all_clean());
    // A commit without a response may still be applied late, so even an idle partition must be committed again.
    fixture.respond(CommitAnswer::Unknown);
    assert!(!fixture.core.is_all_committed());
}

#[test]
fn refresh_is_independent_of_commits() {
    let mut config = pool(64);
    config.commit.interval = 100 * REFRESH_INTERVAL;
    config.riders = RiderSource::Supplier {
        refresh: Some(REFRESH_INTERVAL),
    };
    let mut fixture = Fixture::with_partitions(config.clone(), 2);
    fixture.commit_first_record();
    fixture.arrive(&[(1, "a")]);
    fixture.done(&[1]);
    fixture.advance_clock(REFRESH_INTERVAL);
    let plan = fixture.last_plan();
    let slots: Vec<u32> = plan.partitions.iter().map(|part| part.slot.0).collect();
    assert_eq!(
        (plan.reason, slots),
        (CommitReason::Refresh, vec![1]),
        "the dirty partition waits for its own commit"
    );
    fixture.respond(CommitAnswer::Unchanged);

    // With a commit interval of zero, commits run back to back, and riders must still be refreshed.
    config.commit.interval = Duration::ZERO;
    let mut fixture = Fixture::with_partitions(config, 2);
    let (mut refreshed, mut offset) = (0, 0);
    for _ in 0..100 {
        fixture.arrive(&[(offset, "a")]);
        fixture.done(&[offset]);
        offset += 1;
        if fixture.core.commit_in_flight().is_some() {
            let plan = fixture.last_plan();
            refreshed += usize::from(plan.partitions.iter().any(|part| part.slot.0 == 1));
            fixture.arrive(&[(offset, "a")]);
            fixture.done(&[offset]);
            offset += 1;
            fixture.respond(CommitAnswer::Stored);
        }
        fixture.now = fixture.now.after(REFRESH_INTERVAL / 10);
    }
    assert!(
        (8..=12).contains(&refreshed),
        "{refreshed} refreshes in ten intervals"
    );
}

#[test]
fn final_commit_calls_supplier_again() {
    let mut config = pool(64);
    config.riders = RiderSource::Supplier { refresh: None };
    let mut fixture = Fixture::with_partitions(config, 2);
    fixture.commit_first_record();
    assert!(fixture.core.is_all_clean());
    fixture.core.revoking(PartitionSlot(0));
    assert!(!fixture.core.is_clean(PartitionSlot(0)));
    let plan = |fixture: &mut Fixture, reason| {
        fixture.with(|core, now| core.commit_now(reason, None, now))
    };
    plan(&mut fixture, CommitReason::Revoke);
    assert_eq!(fixture.last_plan().partitions.len(), 1);
    assert!(fixture.last_plan().partitions[0].rider_only);
    // After a retriable error the commit is repeated.
    fixture.respond(CommitAnswer::Repeat);
    assert!(!fixture.core.is_clean(PartitionSlot(0)));
    fixture.advance_clock(crate::support::COMMIT_BACKOFF);
    plan(&mut fixture, CommitReason::Revoke);
    fixture.respond(CommitAnswer::Unchanged);
    assert!(fixture.core.is_clean(PartitionSlot(0)));
    fixture.core.begin_last_commit();
    fixture.core.begin_last_commit();
    assert!(!fixture.core.is_all_clean());
    plan(&mut fixture, CommitReason::Shutdown);
    let slots: Vec<u32> = fixture
        .last_plan()
        .partitions
        .iter()
        .map(|part| part.slot.0)
        .collect();
    assert_eq!(slots, [1], "partition 0 has already had its final rider");
    fixture.respond(CommitAnswer::Stored);
    assert!(fixture.core.is_all_clean());
}

#[test]
fn refresh_is_off_by_default() {
    for riders in [
        RiderSource::None,
        RiderSource::State,
        RiderSource::Supplier { refresh: None },
    ] {
        let mut config = pool(64);
        config.riders = riders;
        let mut fixture = Fixture::new(config);
        fixture.commit_first_record();
        fixture.advance_clock(REFRESH_INTERVAL * 1_000);
        assert!(fixture.plans.is_empty(), "{riders:?}");
    }
}
