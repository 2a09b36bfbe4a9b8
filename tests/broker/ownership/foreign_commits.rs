//! A member yields to another client's commit, and rejoins its group.

use std::time::Duration;

use keyway_tests::event_log::Kind;
use keyway_tests::proxy::{OFFSET_FETCH, Proxy};
use keyway_tests::world::{Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};
use rdkafka::producer::Producer as _;

use crate::STEP_TIMEOUT;
use crate::non_member::open_transaction;

#[test]
fn dynamic_member_yields_and_rejoins() {
    Protocol::ALL
        .into_iter()
        .for_each(|protocol| yield_and_rejoin(protocol, false));
}

#[test]
fn static_member_yields_and_rejoins() {
    Protocol::ALL
        .into_iter()
        .for_each(|protocol| yield_and_rejoin(protocol, true));
}

fn yield_and_rejoin(protocol: Protocol, is_static: bool) {
    println!("{protocol}");
    let world = World::new(2);
    world.fill(20, 20);
    world.fail(|partition, offset| (partition, offset) == (0, 3));
    let proxy = Proxy::start(world.cluster);
    let mut member = world
        .member("only")
        .protocol(protocol)
        .property("bootstrap.servers", &proxy.address())
        .with(|builder| {
            builder
                .lease(Duration::from_secs(6))
                .retry_delay(10 * WAIT_TIMEOUT)
        });
    if is_static {
        member = member.property("group.instance.id", "only");
    }
    let member = member.start();
    world.until_committed(19);

    // A keep-alive that has passed its check would overwrite the commit, so one waits before its check.
    let other = open_transaction(&world, 10);
    proxy.hold(Some(OFFSET_FETCH));
    wait::until("a keep-alive", WAIT_TIMEOUT, || {
        proxy.has_held().then_some(())
    });
    other
        .commit_transaction(STEP_TIMEOUT)
        .expect("the transaction commits");
    proxy.hold(None);

    world.until("the rejoin", |seen| {
        count::at_least(seen.count(Kind::Assigned, "only"), 4)
    });
    world.fill(2, 2);
    world.until_finished(21);
    member.end();
    assert_eq!(world.committed_holes(), [(11, 0), (11, 0)]);
    assert_eq!(
        world.seen(|seen| seen.count(Kind::Start, "only")),
        22,
        "a record ran twice"
    );
}
