//! A `keyway-stages` fold in processes that are killed at each critical point, and that rebalance, also during a
//! restore. States, outputs and dead letters must match a sequential replay.

pub(crate) mod fixture;
#[path = "../member/sum.rs"]
mod sum;

use std::time::SystemTime;

use keyway_tests::crash_point::{CrashPoint, Point};
use keyway_tests::world::Protocol;

use self::fixture::{Fixture, Identity, PARTITIONS, Process, StoreKind};
use crate::fleet::WAIT_TIMEOUT;

fn run_small(
    faults: fn(&mut Fixture<'_>, Protocol, StoreKind) -> Process,
    protocol: Protocol,
    store: StoreKind,
) {
    let mut fixture = Fixture::new(100, 400);
    let last = faults(&mut fixture, protocol, store);
    fixture.finish(last);
    fixture.assert_matches_replay();
}

#[test]
#[ignore = "faults"]
fn killed_at_each_point_with_state_in_memory() {
    run_small(killed_at_each_point, Protocol::Range, StoreKind::Memory);
}

#[test]
#[ignore = "faults"]
fn killed_at_each_point_with_state_in_fjall() {
    let protocol = if Protocol::consumer_is_default() {
        Protocol::Consumer
    } else {
        Protocol::Cooperative
    };
    run_small(killed_at_each_point, protocol, StoreKind::Fjall);
}

#[test]
#[ignore = "faults"]
fn rebalanced_under_range() {
    run_small(rebalanced, Protocol::Range, StoreKind::Fjall);
}

#[test]
#[ignore = "faults"]
fn rebalanced_under_cooperative() {
    run_small(rebalanced, Protocol::Cooperative, StoreKind::Memory);
}

#[test]
#[ignore = "faults"]
fn rebalanced_under_consumer_protocol() {
    run_small(rebalanced, Protocol::Consumer, StoreKind::Fjall);
}

/// One group goes through all faults, with each protocol and each store.
#[test]
#[ignore = "long"]
fn a_million_records_over_ten_thousand_keys() {
    const PHASES: u64 = 12;
    let mut fixture = Fixture::new(10_000, 5_000);
    let mut phase = 0;
    for protocol in Protocol::ALL {
        for store in [StoreKind::Memory, StoreKind::Fjall] {
            for faults in [killed_at_each_point, rebalanced] {
                phase += 1;
                while fixture.records_produced < 1_000_000 * phase / PHASES {
                    fixture.feed();
                }
                fixture.redeploy();
                let last = faults(&mut fixture, protocol, store);
                fixture.finish(last);
            }
        }
    }
    fixture.assert_matches_replay();
    println!(
        "{} records match the sequential replay",
        fixture.records_produced
    );
}

/// Crashes one process at each point, and prints the time from each crash to the next record. Returns the last process.
fn killed_at_each_point(
    fixture: &mut Fixture<'_>,
    protocol: Protocol,
    store: StoreKind,
) -> Process {
    // The consumer protocol rejects a static member until its previous process's session has expired.
    let is_static = protocol != Protocol::Consumer;
    let identity = Identity {
        name: "one",
        protocol,
        store,
        is_static,
    };
    let print_recovery = |crash: Option<(Point, SystemTime)>, process: &Process| {
        if let Some(((at, crashed_at), next)) = crash.zip(process.marker_time("working")) {
            let took = next.duration_since(crashed_at).unwrap_or_default();
            println!("{protocol}, {store:?}, {at:?}: {took:.1?} from SIGKILL to the next record");
        }
    };
    let mut crash = None;
    for at in Point::OF_FOLDS {
        // How many times the process reaches the crash point before it crashes. These counts mostly fall in its second
        // transaction.
        let time = match at {
            Point::AfterHandler => fixture.batch * 3 / 2,
            Point::AfterOffsets => fixture.batch * 3 / 2 / sum::BAD_EVERY,
            Point::WithinSends => 4 * PARTITIONS,
            Point::WithinRestore => PARTITIONS - 1,
            _ => PARTITIONS + 2,
        };
        let mut process = fixture.start(identity, Some(CrashPoint { at, time }));
        let crashed_at = fixture.feed_until(&mut process, "dying");
        print_recovery(crash.replace((at, crashed_at)), &process);
        assert_eq!(
            process.running.join(WAIT_TIMEOUT).code(),
            None,
            "killed at {at:?}"
        );
        if matches!(at, Point::WithinSends | Point::AfterOffsets) {
            assert!(fixture.is_in_a_transaction(), "{at:?}");
        }
    }
    let mut last = fixture.start(identity, None);
    fixture.feed_until(&mut last, "working");
    print_recovery(crash, &last);
    // One more record per key, which exposes the state that this process restored.
    fixture.feed();
    last
}

/// Moves partitions between two members: during a restore, with records in flight, and back to a stale store. Returns
/// the last process.
fn rebalanced(fixture: &mut Fixture<'_>, protocol: Protocol, store: StoreKind) -> Process {
    let [one, other] = ["one", "other"].map(|name| Identity {
        name,
        protocol,
        store,
        is_static: false,
    });
    let start_working = |fixture: &mut Fixture<'_>, identity| {
        let mut process = fixture.start(identity, None);
        fixture.feed_until(&mut process, "working");
        fixture.feed();
        process
    };
    start_working(fixture, other).end();
    fixture.feed();

    let mut restoring = fixture.start_with_blocked_restore(one, None);
    fixture.feed_until(&mut restoring, "restoring");
    // The other member takes partitions from the restoring member, changes their state, and leaves.
    start_working(fixture, other).end();
    assert_eq!(restoring.marker_time("working"), None);
    restoring.open_gate();
    fixture.feed_until(&mut restoring, "working");

    let last = start_working(fixture, other);
    restoring.end();
    fixture.feed();
    last
}
