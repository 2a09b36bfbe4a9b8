//! A process that is paused for longer than its session. It continues after other members have got its partitions.

use std::time::Duration;

use keyway_tests::cluster::Cluster;
use keyway_tests::event_log::Kind;
use keyway_tests::wait;
use keyway_tests::world::Protocol;

use crate::crew::{Crew, PATIENCE};

#[test]
fn it_commits_nothing_of_what_others_have_range() {
    a_paused_process_commits_nothing(Protocol::Range);
}

#[test]
fn it_commits_nothing_of_what_others_have_cooperative() {
    a_paused_process_commits_nothing(Protocol::Cooperative);
}

#[test]
fn it_commits_nothing_of_what_others_have_consumer_protocol() {
    a_paused_process_commits_nothing(Protocol::Consumer);
}

/// The process is paused in the middle of its work, with finished records that are not committed yet. The other member
/// finishes and commits everything. When the first one continues, its commit would set the committed offsets back.
fn a_paused_process_commits_nothing(protocol: Protocol) {
    let mut crew = Crew::new(Cluster::start(), protocol, Duration::from_millis(10));
    let (paused, other) = (crew.seat(), crew.seat());
    crew.feed(1_600);
    crew.start(paused, None);
    crew.start(other, None);
    crew.until_held_by(&[paused, other]);
    let (starts, had) = (crew.log(paused).count(Kind::Start), crew.held(paused));
    crew.feed(1_600);
    wait::until("work of its own", PATIENCE, || {
        (crew.log(paused).count(Kind::Start) > starts + 20).then_some(())
    });
    crew.pause(paused);

    crew.until_held_by(&[other]);
    crew.until_all_finished();
    crew.until_all_committed();
    crew.resume(paused);
    wait::until("its partitions lost", PATIENCE, || {
        (crew.log(paused).count(Kind::Lost) >= had).then_some(())
    });
    // It is a member again, and has its share of what is new.
    crew.until_held_by(&[paused, other]);
    assert_eq!(crew.committed(), crew.ends(), "nothing was set back");
    crew.feed(400);
    crew.until_all_finished();
    for seat in [paused, other] {
        crew.ask_to_end(seat);
    }
    for seat in [paused, other] {
        crew.until_ended(seat);
    }
    let tally = crew.judge();
    assert_eq!((tally.finished, tally.kills), (3_600, 1), "{tally:?}");
}
