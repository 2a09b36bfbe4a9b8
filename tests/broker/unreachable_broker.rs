//! A member depends on its coordinator and on the leaders of its partitions, and on no other broker.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use keyway::{Causal, NotReady, Reason, Status};
use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::proxy::simulated::SimulatedCluster;
use keyway_tests::proxy::{FETCH, OFFSET_COMMIT, Proxy};
use keyway_tests::world::{CLEAN, Member, MemberBuilder, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

/// It gives a keep-alive commit every 2 s.
const LEASE: Duration = Duration::from_secs(6);

const NODES: usize = 3;

fn quiet_member(world: &World<'_>, name: &str, proxy: &Proxy) -> MemberBuilder {
    // Causal delivery needs topic ids at each assignment.
    let member = world
        .member(name)
        .with(|builder| builder.lease(LEASE).causal(Causal::default()));
    member
        .property("bootstrap.servers", &proxy.address())
        .property("session.timeout.ms", "60000")
        // Each refresh gives librdkafka another controller, so keep the default.
        .property("topic.metadata.refresh.interval.ms", "300000")
}

fn is_lease_expired(status: &Status) -> bool {
    let mut reasons = status.health.not_ready.iter();
    reasons.any(|why| matches!(why, NotReady::LeaseExpired { .. }))
}

/// Waits for commits that take two leases, during which the lease must hold.
#[track_caller]
fn until_kept_alive(member: &Member, proxy: &Proxy) {
    let commits = || proxy.responses(OFFSET_COMMIT).iter().sum::<usize>();
    let before = commits();
    wait::until("keep-alive commits", WAIT_TIMEOUT, || {
        assert!(!is_lease_expired(&member.status()));
        count::at_least(commits(), before + 6).then_some(())
    });
}

fn busiest_node(proxy: &Proxy, api_key: i16) -> usize {
    let responses = proxy.responses(api_key);
    (0..NODES)
        .max_by_key(|node| responses[*node])
        .expect("nodes")
}

/// Makes a node unreachable for a quiet member. Returns true if the member does not need that node.
fn run_without(world: &World<'_>, node: usize) -> bool {
    let proxy = Proxy::start(world.cluster);
    let name = format!("without-{node}");
    let member = quiet_member(world, &name, &proxy).start();
    let until_finished = || world.until_finished(world.produced().len());
    world.fill(1, 1);
    world.until_committed(world.produced().len());
    member.until("a topic id", |status| {
        status.partitions.iter().any(|part| part.identified)
    });
    let [coordinator, leader] = [OFFSET_COMMIT, FETCH].map(|key| busiest_node(&proxy, key));

    proxy.disconnect_only([node]);
    if node == coordinator {
        member.until("the lease expires", is_lease_expired);
    } else {
        until_kept_alive(&member, &proxy);
    }
    world.fill(1, 1);
    let is_unrelated = node != coordinator && node != leader;
    if is_unrelated {
        until_finished();
    } else if node != leader {
        member.until("the record waits", |status| status.buffered == 1);
        assert_eq!(world.seen(|seen| seen.started_by(&name).len()), 1);
    }
    proxy.disconnect_only(is_unrelated.then_some(node));
    until_finished();
    member.end();

    if is_unrelated {
        for start in 0..3 {
            let next = quiet_member(world, &format!("{name}-{start}"), &proxy).start();
            world.fill(1, 1);
            until_finished();
            next.end();
        }
    }
    world.verify(&CLEAN);
    is_unrelated
}

#[test]
#[ignore = "brokers, large"]
fn each_broker_in_turn_is_unreachable() {
    let cluster = Cluster::with(Config {
        nodes: NODES,
        // A busy machine must not move leaders.
        properties: &[("broker.session.timeout.ms", "600000")],
        ..Config::default()
    });
    // A new topic or group may have another leader or coordinator, so the nodes take turns in one group.
    let world = World::on(&cluster, 1, &[]);
    let mut unrelated = 0;
    for node in 0..NODES {
        unrelated += usize::from(run_without(&world, node));
    }
    assert!(unrelated > 0);
}

/// Each assignment has new clients. Only the first ones may wait for the cross-check with a broker that is down.
#[test]
#[ignore = "costs"]
fn preparations_try_an_unresponsive_broker_last() {
    const PARTITIONS: usize = 48;
    const PER_ASSIGNMENT: usize = 8;
    const CROSS_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
    let world = World::new(PER_ASSIGNMENT as i32);
    let cluster = SimulatedCluster::start(world.cluster, NODES as u8);
    cluster.take_down(2);
    let (sender, durations) = mpsc::channel();
    let member = world.member("only").with(|builder| {
        builder.prepare(move |_, preparation| {
            let sender = sender.clone();
            preparation.spawn(move |preparation| {
                let start = Instant::now();
                let range = preparation.log_range(preparation.partition());
                sender.send(start.elapsed()).expect("the test is running");
                range.map(drop).map_err(Reason::of)
            });
        })
    });
    let member = member
        .property("bootstrap.servers", &cluster.address())
        .start();
    let mut waited = 0;
    for prepared in 0..PARTITIONS {
        if prepared > 0 && prepared.is_multiple_of(PER_ASSIGNMENT) {
            let partitions = (prepared + PER_ASSIGNMENT) as i32;
            world.cluster.add_partitions(&world.topic, partitions);
        }
        let took = durations.recv_timeout(WAIT_TIMEOUT).expect("a preparation");
        waited += usize::from(took >= CROSS_CHECK_TIMEOUT);
    }
    assert!((1..=PARTITIONS / 3).contains(&waited), "{waited}");
    member.end();
}

/// A broker responds to the requests of a connection in order, and the coordinator has a connection of its own.
#[test]
fn long_fetch_wait_keeps_the_lease() {
    let world = World::new(1);
    world.fill(1, 1);
    let proxy = Proxy::start(world.cluster);
    let member = quiet_member(&world, "only", &proxy)
        .property("socket.timeout.ms", "60000")
        .property("fetch.wait.max.ms", "8000");
    let member = member.start();
    world.until_finished(1);
    member.until("a topic id", |status| {
        status.partitions.iter().any(|part| part.identified)
    });
    until_kept_alive(&member, &proxy);
    member.end();
}

#[test]
fn member_asks_only_for_its_topics() {
    let (world, other) = (World::new(2), World::new(1));
    let proxy = Proxy::start(world.cluster);
    let member = world
        .member("only")
        .property("bootstrap.servers", &proxy.address())
        .with(|it| it.start_at(keyway::StartAt::Latest))
        .start();
    wait::until(
        "the group's partitions are counted and audited",
        WAIT_TIMEOUT,
        || {
            let status = member.answer("GET", "/status").body;
            let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
            (count::exactly(&status["group_partitions"], 2)
                && status["ownership"]["state"] == "complete")
                .then_some(())
        },
    );
    let has_listed = [&world, &other].map(|its| proxy.has_listed(&its.topic));
    assert_eq!(has_listed, [true, false]);
    member.end();
}
