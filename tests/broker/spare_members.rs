//! A member for which no partition is left, like the new pod of a rolling update.

use keyway::group::{Group, OpenTransactions};
use keyway_tests::proxy::{JOIN_GROUP, Proxy};
use keyway_tests::world::{Member, MemberBuilder, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

use crate::in_parallel;

/// Starts a member, and waits until it has joined without a partition.
fn start_spare(spare: MemberBuilder) -> Member {
    let spare = spare.start();
    spare.until("it is ready and idle", |status| {
        status.health.not_ready.is_empty() && status.idle_for.is_some()
    });
    spare
}

fn start_owner(world: &World<'_>, protocol: Protocol) -> Member {
    let owner = world.member("owner").protocol(protocol).start();
    owner.until_assigned(1);
    owner
}

/// Its session outlasts each wait of these tests, so only a `LeaveGroup` request removes it.
fn with_long_session(world: &World<'_>, protocol: Protocol) -> MemberBuilder {
    let spare = world.member("spare").protocol(protocol);
    match protocol {
        Protocol::Consumer => spare,
        _ => spare.property("session.timeout.ms", "290000"),
    }
}

fn members(world: &World<'_>) -> usize {
    let mut client = world.cluster.client();
    client.set("group.id", &world.group);
    let group = Group::open(&client, WAIT_TIMEOUT, OpenTransactions::LookPast);
    let state = group.and_then(|group| group.state());
    state.expect("the group's state").members
}

#[track_caller]
fn until_members(world: &World<'_>, expected: usize) {
    wait::until("the group's members", WAIT_TIMEOUT, || {
        count::exactly(members(world), expected).then_some(())
    });
}

#[test]
fn spare_member_becomes_ready() {
    in_parallel(Protocol::ALL, |protocol| {
        let world = World::new(1);
        let owner = start_owner(&world, protocol);
        let spare = start_spare(world.member("spare").protocol(protocol));
        owner.end();
        world.fill(10, 10);
        spare.until_completed(10);
        spare.end();
    });
}

#[test]
fn spare_member_leaves_its_group() {
    in_parallel(Protocol::ALL, |protocol| {
        let world = World::new(1);
        let owner = start_owner(&world, protocol);
        // An eager assignor may give the partition to either.
        let second = with_long_session(&world, protocol).start();
        until_members(&world, 2);
        second.until("it is ready", |status| status.health.not_ready.is_empty());
        second.end();
        until_members(&world, 1);
        owner.end();
    });
}

#[test]
fn static_spare_member_stays() {
    let world = World::new(1);
    let owner = start_owner(&world, Protocol::Cooperative);
    let spare = with_long_session(&world, Protocol::Cooperative);
    start_spare(spare.property("group.instance.id", "spare")).end();
    assert_eq!(members(&world), 2);
    owner.end();
}

/// librdkafka postpones an unsubscribe during a rebalance, and can't send one without brokers.
#[test]
fn spare_member_stops_without_a_response() {
    in_parallel([false, true], |is_rebalancing| {
        let world = World::new(1);
        let (owner, proxy) = (
            start_owner(&world, Protocol::Cooperative),
            Proxy::start(world.cluster),
        );
        let spare = world.member("spare").protocol(Protocol::Cooperative);
        let spare = start_spare(spare.property("bootstrap.servers", &proxy.address()));
        if is_rebalancing {
            proxy.hold(Some(JOIN_GROUP));
            owner.end();
            wait::until("a join", WAIT_TIMEOUT, || proxy.has_held().then_some(()));
        } else {
            proxy.set_disconnected(true);
        }
        assert!(spare.end().all_committed);
        proxy.hold(None);
    });
}
