//! A zombie member: a process that is paused for longer than its session, and resumes after another member has taken
//! over its partitions.

use std::time::Duration;

use keyway_tests::cluster::Cluster;
use keyway_tests::event_log::Kind;
use keyway_tests::world::Protocol;
use keyway_tests::{count, wait};

use crate::fleet::{Fleet, WAIT_TIMEOUT};

#[test]
#[ignore = "faults"]
fn zombie_cannot_commit_under_range() {
    assert_zombie_cannot_commit(Protocol::Range);
}

#[test]
#[ignore = "faults"]
fn zombie_cannot_commit_under_cooperative() {
    assert_zombie_cannot_commit(Protocol::Cooperative);
}

#[test]
#[ignore = "faults"]
fn zombie_cannot_commit_under_consumer_protocol() {
    assert_zombie_cannot_commit(Protocol::Consumer);
}

/// The process is paused with finished but uncommitted records. The other member then finishes and commits everything.
/// If the resumed process could commit, it would move the committed offsets back.
fn assert_zombie_cannot_commit(protocol: Protocol) {
    let mut fleet = Fleet::new(Cluster::start(), protocol, Duration::from_millis(10));
    let (paused, other) = (fleet.add_slot(), fleet.add_slot());
    fleet.feed(1_600);
    fleet.start(paused, None);
    fleet.start_survivor(other);
    fleet.until_owned_by(&[paused, other]);
    let (starts, owned) = (
        fleet.log(paused).count(Kind::Start),
        fleet.owned_partitions(paused),
    );
    fleet.feed(1_600);
    wait::until(
        "the member to be paused is processing",
        WAIT_TIMEOUT,
        || count::more_than(fleet.log(paused).count(Kind::Start), starts + 20).then_some(()),
    );
    fleet.pause(paused);

    fleet.until_owned_by(&[other]);
    fleet.until_all_finished();
    fleet.until_all_committed();
    fleet.resume(paused);
    wait::until(
        "the zombie reports its lost partitions",
        WAIT_TIMEOUT,
        || count::at_least(fleet.log(paused).count(Kind::Lost), owned).then_some(()),
    );
    // The zombie rejoins and gets a share of the partitions.
    fleet.until_owned_by(&[paused, other]);
    assert_eq!(
        fleet.committed(),
        fleet.log_end_offsets(),
        "no committed offset moved back"
    );
    fleet.feed(400);
    fleet.until_all_finished();
    for slot in [paused, other] {
        fleet.send_sigterm(slot);
    }
    for slot in [paused, other] {
        fleet.until_ended(slot);
    }
    let stats = fleet.verify();
    assert_eq!((stats.finished, stats.kills), (3_600, 1), "{stats:?}");
}
