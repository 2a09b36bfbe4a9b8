//! A fold of `keyway-stages` in processes that are killed at each critical point, and whose partitions move, also during a
//! restore. States, outputs and dead letters are those of a plain replay.

mod shop;
#[path = "../member/sum.rs"]
mod sum;

use std::time::SystemTime;

use keyway_tests::doom::{Doom, Point};
use keyway_tests::world::Protocol;

use self::shop::{Kept, Life, PARTITIONS, Seat, Shop};
use crate::crew::PATIENCE;

fn small(faults: fn(&mut Shop, Protocol, Kept) -> Life, protocol: Protocol, kept: Kept) {
    let mut shop = Shop::new(100, 400);
    let last = faults(&mut shop, protocol, kept);
    shop.finish(last);
    shop.judge();
}

#[test]
fn killed_at_each_point_with_state_in_memory() {
    small(killed_at_each_point, Protocol::Range, Kept::InMemory);
}

#[test]
fn killed_at_each_point_with_state_in_fjall() {
    small(killed_at_each_point, Protocol::Cooperative, Kept::InFjall);
}

#[test]
fn rebalanced_under_range() {
    small(rebalanced, Protocol::Range, Kept::InFjall);
}

#[test]
fn rebalanced_under_cooperative() {
    small(rebalanced, Protocol::Cooperative, Kept::InMemory);
}

#[test]
fn rebalanced_under_the_consumer_protocol() {
    small(rebalanced, Protocol::Consumer, Kept::InFjall);
}

/// One group goes through all faults, under each protocol with each store.
#[test]
#[ignore = "takes minutes"]
fn a_million_records_over_ten_thousand_keys() {
    const PHASES: u64 = 12;
    let mut shop = Shop::new(10_000, 5_000);
    let mut phase = 0;
    for protocol in Protocol::ALL {
        for kept in [Kept::InMemory, Kept::InFjall] {
            for faults in [killed_at_each_point, rebalanced] {
                phase += 1;
                while shop.fed < 1_000_000 * phase / PHASES {
                    shop.feed();
                }
                shop.redeploy();
                let last = faults(&mut shop, protocol, kept);
                shop.finish(last);
            }
        }
    }
    shop.judge();
    println!("{} records: all is as in a plain replay", shop.fed);
}

/// Lets one process after another die, and prints the time from each death to the next record. Returns the last process.
fn killed_at_each_point(shop: &mut Shop, protocol: Protocol, kept: Kept) -> Life {
    // The consumer protocol refuses a static member until the session of its last process is over.
    let is_static = protocol != Protocol::Consumer;
    let seat = Seat {
        name: "one",
        protocol,
        kept,
        is_static,
    };
    let tell = |death: Option<(Point, SystemTime)>, life: &Life| {
        if let Some(((at, died), next)) = death.zip(life.marked("working")) {
            let took = next.duration_since(died).unwrap_or_default();
            println!("{protocol}, {kept:?}, {at:?}: {took:.1?} from SIGKILL to the next record");
        }
    };
    let mut death = None;
    for at in Point::OF_FOLDS {
        // Mostly in the second transaction of the process.
        let time = match at {
            Point::AfterHandler => shop.portion * 3 / 2,
            Point::AfterOffsets => shop.portion * 3 / 2 / sum::BAD_EVERY,
            Point::WithinSends => 4 * PARTITIONS,
            Point::WithinRestore => PARTITIONS - 1,
            _ => PARTITIONS + 2,
        };
        let mut life = shop.start(seat, Some(Doom { at, time }));
        let died = shop.feed_until(&mut life, "dying");
        tell(death.replace((at, died)), &life);
        assert_eq!(life.running.join(PATIENCE).code(), None, "killed at {at:?}");
        if matches!(at, Point::WithinSends | Point::AfterOffsets) {
            assert!(shop.is_in_a_transaction(), "{at:?}");
        }
    }
    let mut last = shop.start(seat, None);
    shop.feed_until(&mut last, "working");
    tell(death, &last);
    // Each key once more, which shows the state that this process has restored.
    shop.feed();
    last
}

/// Moves partitions between two members: during a restore, while records run, and back to a store that is behind. Returns the last
/// process.
fn rebalanced(shop: &mut Shop, protocol: Protocol, kept: Kept) -> Life {
    let [one, other] = ["one", "other"].map(|name| Seat {
        name,
        protocol,
        kept,
        is_static: false,
    });
    let at_work = |shop: &mut Shop, seat| {
        let mut life = shop.start(seat, None);
        shop.feed_until(&mut life, "working");
        shop.feed();
        life
    };
    at_work(shop, other).end();
    shop.feed();

    let mut restoring = shop.start_gated(one, None);
    shop.feed_until(&mut restoring, "restoring");
    // Takes partitions from a member that restores, changes their state, and gives them back.
    at_work(shop, other).end();
    assert_eq!(restoring.marked("working"), None);
    restoring.open_gate();
    shop.feed_until(&mut restoring, "working");

    let last = at_work(shop, other);
    restoring.end();
    shop.feed();
    last
}
