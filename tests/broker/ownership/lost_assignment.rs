//! Under the consumer protocol, a member recovers the partitions of a heartbeat response that it never received.

use keyway_tests::count;
use keyway_tests::proxy::Proxy;
use keyway_tests::world::{Member, Protocol, World};

fn start(world: &World<'_>, name: &str, proxy: &Proxy) -> Member {
    world
        .member(name)
        .property("bootstrap.servers", &proxy.address())
        .property("session.timeout.ms", "60000")
        .protocol(Protocol::Consumer)
        .start()
}

#[test]
#[ignore = "brokers"]
fn new_member_recovers() {
    let world = World::new(3);
    let proxy = Proxy::start(world.cluster);
    proxy.drop_next_assignment();
    let member = start(&world, "only", &proxy);
    member.until_assigned(3);
    assert!(proxy.has_dropped_assignment());
    world.fill(30, 3);
    world.until_committed(30);
    member.end();
}

/// The member sees neither a rebalance event nor a new partition count.
#[test]
#[ignore = "brokers"]
fn settled_member_recovers() {
    let world = World::new(4);
    let proxies = [(); 2].map(|()| Proxy::start(world.cluster));
    let leaving = start(&world, "leaving", &proxies[0]);
    leaving.until_assigned(4);
    let staying = start(&world, "staying", &proxies[1]);
    staying.until("the audit", |status| {
        count::exactly(status.partitions.len(), 2) && status.idle_for.is_some()
    });
    proxies[1].drop_next_assignment();
    leaving.end();
    staying.until_assigned(4);
    assert!(proxies[1].has_dropped_assignment());
    world.fill(40, 4);
    world.until_committed(40);
    staying.end();
}
