//! A member process that crashes at each critical point in turn. Nothing is lost, and no committed record runs again.

use std::time::Duration;

use keyway_tests::cluster::Cluster;
use keyway_tests::crash_point::{CrashPoint, Point};
use keyway_tests::wait;
use keyway_tests::world::Protocol;

use crate::fleet::{Fleet, WAIT_TIMEOUT};

#[test]
#[ignore = "faults"]
fn range() {
    killed_at_each_point(Protocol::Range);
}

#[test]
#[ignore = "faults"]
fn cooperative() {
    killed_at_each_point(Protocol::Cooperative);
}

#[test]
#[ignore = "faults"]
fn consumer_protocol() {
    killed_at_each_point(Protocol::Consumer);
}

/// If the restored hole map were ignored (mutant `RestoredMapIgnored`), complete records would run again. If fetching
/// resumed where the consumer last fetched, and not at the lowest incomplete offset, only some records would
/// finish.
fn killed_at_each_point(protocol: Protocol) {
    let mut fleet = Fleet::new(Cluster::start(), protocol, Duration::from_millis(10));
    let (survivor, victim) = (fleet.add_slot(), fleet.add_slot());
    fleet.start_survivor(survivor);
    for (round, at) in (1..).zip(Point::ALL) {
        let time = match at {
            Point::BeforeHandler | Point::AfterHandler => 40,
            Point::BeforeCommit | Point::AfterCommit => 6,
            _ => 2,
        };
        fleet.feed(800);
        start_and_crash(&mut fleet, survivor, victim, CrashPoint { at, time });
        let kills = fleet.kills();
        assert_eq!(kills, round, "the member crashed at {at:?}");
    }
    fleet.until_all_finished();
    // Records that the crashed member finished but did not commit must run again.
    fleet.until_all_committed();
    fleet.send_sigterm(survivor);
    fleet.until_ended(survivor);
    let stats = fleet.verify();
    assert_eq!(
        (stats.finished, stats.kills),
        (fleet.produced_count(), Point::ALL.len()),
        "{stats:?}"
    );
}

/// Starts a member that crashes at the given point, and waits for the crash.
pub(crate) fn start_and_crash(
    fleet: &mut Fleet<'_>,
    survivor: usize,
    victim: usize,
    crash_at: CrashPoint,
) {
    fleet.start(victim, Some(crash_at));
    if crash_at.at == Point::Revoked {
        wait::until("both members own partitions", WAIT_TIMEOUT, || {
            (fleet.is_owned_by(&[survivor, victim]) || fleet.is_dead(victim)).then_some(())
        });
        // Enough members join that every existing one must give up partitions.
        let extras = [fleet.add_slot(), fleet.add_slot()];
        extras.iter().for_each(|&extra| fleet.start(extra, None));
        fleet.until_dead(victim);
        extras.iter().for_each(|&extra| fleet.end(extra));
    } else {
        fleet.feed_until_dead(victim);
    }
}
