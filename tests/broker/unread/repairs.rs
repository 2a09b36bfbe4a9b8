//! Repairs of unowned partitions in groups of several members.

use std::time::Duration;

use keyway::TroubleKind;
use keyway_tests::event_log::Kind;
use keyway_tests::proxy::simulated::SimulatedCluster;
use keyway_tests::proxy::{JOIN_GROUP, Proxy, SYNC_GROUP};
use keyway_tests::world::{Member, MemberBuilder, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

/// Configures a member that confirms a gap after 10 s.
fn quick_member(world: &World<'_>, name: &str, protocol: Protocol) -> MemberBuilder {
    let member = world.member(name).protocol(protocol);
    member
        .property("topic.metadata.refresh.interval.ms", "300000")
        .with(|it| it.revoke_wait(Duration::from_secs(1)))
}

/// Waits until the member has reported a gap of this age, and calls `check` all the while.
fn until_gap_lasts(member: &Member, age: Duration, check: impl Fn()) {
    wait::until("a lasting gap", age + WAIT_TIMEOUT, || {
        check();
        let status = member.status();
        let mut troubles = status.troubles.iter();
        troubles
            .any(|it| it.kind == TroubleKind::Unowned && it.lasting >= age)
            .then_some(())
    });
}

#[test]
#[ignore = "brokers"]
fn slow_revoke_pauses_no_other_member() {
    let world = World::new(3);
    let member = |name| quick_member(&world, name, Protocol::Cooperative);
    let slow = member("slow")
        .with(|it| it.revoke_wait(Duration::from_secs(140)))
        .start();
    slow.until_assigned(3);
    let broker = SimulatedCluster::start(world.cluster, 1);
    let bystander = member("bystander")
        .property("bootstrap.servers", &broker.address())
        .start();
    bystander.until_assigned(1);
    let held = world.seen(|seen| seen.held_by("slow"));
    world.hold(move |partition, _| held.contains(&partition));
    world.fill(3, 3);
    world.until("the slow calls", |seen| {
        count::exactly(seen.started_by("slow").len(), 2)
    });

    let revokes = world.seen(|seen| seen.count(Kind::Revoked, "slow"));
    let new = member("new").start();
    world.until("the slow revoke", |seen| {
        seen.count(Kind::Revoked, "slow") > revokes
    });
    let joins = || broker.usage().requests_of(JOIN_GROUP);
    let before = joins();
    until_gap_lasts(&bystander, Duration::from_secs(40), || {
        assert_eq!(
            joins(),
            before,
            "a rebalance would wait for the slow member"
        );
        assert_eq!(bystander.status().health.not_ready, []);
    });
    world.fill(3, 3);
    world.until_committed(2);
    world.release();
    new.until_assigned(1);
    world.until_finished(6);
}

/// Runs `test` on groups whose leader does not see the world's topic, which the three other members read.
fn with_gap(test: fn(&World<'_>, &Proxy, &Member)) {
    let run = |protocol| {
        let (world, old) = (World::new(2), World::new(4));
        let proxy = Proxy::start(world.cluster);
        proxy.hide_during_joins(&world.topic, usize::MAX);
        let member = |name| {
            quick_member(&world, name, protocol)
                .property("session.timeout.ms", "15000")
                .property("max.poll.interval.ms", "15000")
        };
        let leader = member("leader").topics(&[&old.topic]);
        let leader = leader
            .property("bootstrap.servers", &proxy.address())
            .start();
        leader.until_assigned(4);
        let members = ["a", "b", "c"].map(|name| member(name).start());
        for member in &members {
            wait::until("the audit finds the gap", WAIT_TIMEOUT, || {
                let status: serde_json::Value =
                    serde_json::from_str(&member.answer("GET", "/status").body).expect("JSON");
                (status["ownership"]["state"] == "incomplete").then_some(())
            });
        }
        test(&world, &proxy, &members[0]);
    };
    std::thread::scope(|scope| {
        for protocol in [Protocol::Range, Protocol::Cooperative] {
            scope.spawn(move || run(protocol));
        }
    });
}

#[test]
#[ignore = "brokers"]
fn lasting_gap_causes_at_most_three_rebalances() {
    with_gap(|_, proxy, member| {
        let before = proxy.responses(SYNC_GROUP)[0];
        let rebalances = || proxy.responses(SYNC_GROUP)[0] - before;
        until_gap_lasts(member, Duration::from_secs(120), || {
            assert!(rebalances() <= 3);
        });
        assert!(rebalances() > 0);
    });
}

#[test]
#[ignore = "brokers"]
fn followers_repair_a_gap() {
    with_gap(|world, proxy, _| {
        proxy.hide_during_joins(&world.topic, 0);
        world.fill(2, 2);
        world.until_finished(2);
    });
}
