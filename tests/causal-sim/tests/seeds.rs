//! Runs the default seeds: none may violate an invariant, and every event must occur. `KEYWAY_SIM_SEED` sets another first
//! seed.

use keyway_causal_sim::{CausalSim, Event};
use keyway_sim::driver::{Budget, Simulation, assert_deterministic, check_seeds};

/// The minimum counts of the events that matter most for correctness.
const MIN_COUNTS: &[(Event, u64)] = &[
    (Event::Held, 4_000),
    (Event::Freed, 1_500),
    (Event::ForeignRead, 2_000),
    (Event::ForeignFreed, 300),
    (Event::OwnChannelHeld, 1_000),
    (Event::UncommittedLocalCause, 800),
    (Event::OutOfScopeCause, 500),
    (Event::Overlapped, 800),
    (Event::Sent, 800),
    (Event::SentWhileOtherRan, 100),
    (Event::RanAhead, 40),
    (Event::DroppedBehindFailure, 3),
    (Event::SendBlocked, 20),
    (Event::ShardLost, 50),
    (Event::MapStripped, 20),
    (Event::PartialStore, 100),
    (Event::StoredLate, 30),
    (Event::CrashedDirty, 200),
    (Event::Evicted, 100),
    (Event::RevokedDirty, 200),
    (Event::RemainingRestored, 150),
    (Event::Moved, 1_000),
    (Event::SkippedComplete, 30),
    (Event::DoneDespitePoison, 1_000),
    (Event::StartedBeforeStamp, 2_000),
    (Event::ForeignMapFreed, 100),
    (Event::LineageCopied, 300),
    (Event::LineageFull, 40),
    (Event::KeyHadHistory, 1_000),
    (Event::KeyInherited, 1_000),
    (Event::SentInTransaction, 600),
    (Event::RolledBack, 40),
    (Event::RejectedAgain, 80),
    (Event::RejectedInSlowStart, 300),
    (Event::CauseShed, 1),
];

#[test]
fn invariants_hold_and_all_events_occur() {
    // Takes a few seconds in a debug build.
    check_seeds::<CausalSim>(Budget::Seeds(600), MIN_COUNTS);
}

/// A shard is lost from a commit just above a transaction marker. A change to the random draws needs a new seed for this.
#[test]
fn restored_shard_names_a_record() {
    assert_eq!(CausalSim::simulate(292_948_984, 900, false).err(), None);
}

#[test]
fn same_seed_gives_same_run() {
    assert_deterministic::<CausalSim>();
}
