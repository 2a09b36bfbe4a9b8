//! A partition that a member does not read is named, whatever the reason, and one without an owner gets one.

mod environment;
mod repairs;
mod restarts;

use std::time::Duration;

use keyway::__private::{Level, Verdict};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::{Status, Trouble, TroubleKind};
use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::command::{JsonOutput, run_json};
use keyway_tests::proxy::{OFFSET_COMMIT, Proxy};
use keyway_tests::world::{Member, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

const NODES: usize = 3;

fn three_brokers(config: Config<'_>) -> Cluster {
    // A busy machine must not move leaders.
    let properties = [
        config.properties,
        &[("broker.session.timeout.ms", "600000")],
    ]
    .concat();
    Cluster::with(Config {
        nodes: NODES,
        properties: &properties,
        ..config
    })
}

/// Returns a producer whose transaction is open in this partition, and does not time out.
fn open_transaction(world: &World<'_>, partition: i32) -> BaseProducer {
    let mut client = world.cluster.client();
    client.set("transactional.id", world.cluster.unique("hanging"));
    client.set("transaction.timeout.ms", "600000");
    let producer: BaseProducer = client.create().expect("a producer");
    producer
        .init_transactions(WAIT_TIMEOUT)
        .expect("transactions are initialized");
    producer.begin_transaction().expect("a transaction begins");
    let record = BaseRecord::to(&world.topic)
        .partition(partition)
        .key("k")
        .payload("v");
    producer.send(record).expect("the record is queued");
    producer
        .flush(WAIT_TIMEOUT)
        .expect("the record is acknowledged");
    producer
}

fn until_trouble(member: &Member, kind: TroubleKind) -> Trouble {
    wait::until(kind.name(), WAIT_TIMEOUT + Duration::from_secs(90), || {
        member
            .status()
            .troubles
            .iter()
            .find(|it| it.kind == kind)
            .cloned()
    })
}

fn run_until_idle(world: &World<'_>, proxy: &Proxy) -> JsonOutput {
    let (brokers, topic, group) = (proxy.address(), &world.topic, world.cluster.unique("job"));
    let arguments = format!(
        "run -b {brokers} -G {group} -t {topic} -X group.protocol=classic --handler noop --until-idle 1s"
    );
    run_json(&Vec::from_iter(arguments.split(' ')))
}

fn verdict(status: &Status) -> Verdict {
    Verdict::of_member(status, &status.health)
}

fn names_broker(status: &Status, node: usize) -> bool {
    let (verdict, broker) = (
        verdict(status),
        format!("no response from broker {}", node + 1),
    );
    verdict.level != Level::Good && verdict.explanation.contains(&broker)
}

fn is_well(status: &Status) -> bool {
    status.troubles.is_empty() && status.idle_for.is_some()
}

#[test]
fn partitions_missed_by_stale_metadata_get_an_owner() {
    let modes = [Protocol::Cooperative, Protocol::Range]
        .map(|protocol| [(protocol, false), (protocol, true)]);
    let run = |(protocol, is_static)| {
        let world = World::new(3);
        world.fill(100, 10);
        let proxy = Proxy::start(world.cluster);
        proxy.hide_during_joins(&world.topic, 1);
        let mut member = world.member("m").protocol(protocol);
        if is_static {
            member = member.property("group.instance.id", "m");
        }
        let member = member
            .property("bootstrap.servers", &proxy.address())
            .property("topic.metadata.refresh.interval.ms", "300000")
            .start();
        world.until_finished(100);
        member.until("the trouble has ended", is_well);
        member.end();
    };
    std::thread::scope(|scope| {
        for mode in modes.concat() {
            scope.spawn(move || run(mode));
        }
    });
}

#[test]
fn until_idle_waits_for_unowned_partitions() {
    let world = World::new(3);
    world.fill(100, 10);
    let proxy = Proxy::start(world.cluster);
    proxy.hide_during_joins(&world.topic, 1);
    let run = run_until_idle(&world, &proxy);
    assert_eq!(
        (run.code, run.json["records"].as_u64()),
        (0, Some(100)),
        "{}",
        run.stderr
    );
    assert!(
        run.stderr.contains("partitions have no owner"),
        "{}",
        run.stderr
    );
}

#[test]
#[ignore = "brokers, large"]
fn until_idle_fails_if_no_repair_helps() {
    let world = World::new(3);
    world.fill(100, 10);
    let proxy = Proxy::start(world.cluster);
    proxy.hide_during_joins(&world.topic, usize::MAX);
    let run = run_until_idle(&world, &proxy);
    assert_eq!(run.code, 1, "{}", run.stderr);
    assert!(
        run.stderr
            .contains("partitions 0, 1, 2 to no member, so records may be left"),
        "{}",
        run.stderr
    );
}

#[test]
#[ignore = "brokers, large"]
fn unreachable_coordinator_is_named() {
    let cluster = three_brokers(Config::default());
    let (world, proxy) = (World::on(&cluster, 3, &[]), Proxy::start(&cluster));
    let start = |name| {
        let member = world.member(name).short_session();
        member
            .property("bootstrap.servers", &proxy.address())
            .start()
    };
    let evicted = start("evicted");
    world.fill(3, 3);
    world.until_committed(3);
    let commits = proxy.responses(OFFSET_COMMIT);
    let node = (0..NODES).max_by_key(|node| commits[*node]).expect("nodes");

    proxy.disconnect_only([node]);
    let members = [evicted, start("new")];
    for member in &members {
        wait::until(
            "the broker's id",
            WAIT_TIMEOUT + Duration::from_secs(90),
            || names_broker(&member.status(), node).then_some(()),
        );
    }
    proxy.disconnect_only([]);
    world.fill(3, 3);
    world.until_finished(6);
    for member in &members {
        member.until("the member has recovered", is_well);
    }
}

#[test]
fn added_partitions_get_an_owner_before_the_next_refresh() {
    let world = World::new(2);
    let members = ["a", "b"].map(|name| {
        let member = world.member(name).protocol(Protocol::Cooperative);
        member
            .property("topic.metadata.refresh.interval.ms", "3600000")
            .start()
    });
    for member in &members {
        member.until_assigned(1);
    }
    world.cluster.add_partitions(&world.topic, 4);
    for member in &members {
        member.until_assigned(2);
        member.until("the trouble has ended", is_well);
    }
}

#[test]
fn hanging_transaction_is_named() {
    let world = World::new(2);
    let member = world.member("m").start();
    world.fill(10, 10);
    world.until_finished(10);
    let producer = open_transaction(&world, 1);
    world.produce([(Some(1), Some("later"), "v")]);

    let trouble = until_trouble(&member, TroubleKind::OpenTransaction);
    assert_eq!(
        (&trouble.partitions[..], trouble.behind),
        (&[1][..], Some(2))
    );
    producer
        .abort_transaction(WAIT_TIMEOUT)
        .expect("the transaction aborts");
    world.until_finished(11);
    member.until("the trouble has ended", is_well);
}

#[test]
#[ignore = "brokers, large"]
fn partitions_of_an_unreachable_broker_are_named() {
    let cluster = three_brokers(Config::default());
    let (world, proxy) = (World::on(&cluster, 6, &[]), Proxy::start(&cluster));
    let member = world
        .member("m")
        .property("bootstrap.servers", &proxy.address())
        .start();
    world.fill(60, 60);
    world.until_committed(60);
    let commits = proxy.responses(OFFSET_COMMIT);
    let node = (0..NODES).min_by_key(|node| commits[*node]).expect("nodes");
    let led = Vec::from_iter(
        (0..6).filter(|number| cluster.leader(&world.topic, *number) == Some(node + 1)),
    );

    proxy.disconnect_only([node]);
    until_trouble(&member, TroubleKind::NotFetched);
    member.until("exactly its partitions are unknown", |status| {
        let mut parts = status.partitions.iter();
        status
            .troubles
            .first()
            .is_some_and(|it| it.partitions == led)
            && parts.all(|part| part.caught_up != led.contains(&part.partition.partition))
    });
    assert_eq!(member.status().idle_for, None);
    world.fill(60, 60);
    proxy.disconnect_only([]);
    world.until_finished(120);
    member.until("the trouble has ended", is_well);
}

/// librdkafka fails a whole request for log end offsets if one of its partitions has no leader.
#[test]
#[ignore = "brokers, large"]
fn leaderless_partitions_taint_no_others() {
    let cluster = Cluster::with(Config {
        nodes: NODES,
        ..Config::default()
    });
    let (world, topic) = (World::on(&cluster, 1, &[]), cluster.unique("unreplicated"));
    cluster.create_topic_with_replicas(&topic, 3, 1, &[]);
    let member = world.member("m").topics(&[&topic]).start();
    member.until("all are caught up", |status| {
        count::exactly(status.partitions.len(), 3) && is_well(status)
    });
    let node = cluster.leader(&topic, 1).expect("a leader");

    cluster.kill_node(node);
    // By then the other partitions would have missed their probes too.
    let is_old = |trouble: &&Trouble| trouble.lasting >= Duration::from_secs(70);
    let partitions = wait::until("a lasting trouble", 2 * WAIT_TIMEOUT, || {
        Some(
            member
                .status()
                .troubles
                .iter()
                .find(is_old)?
                .partitions
                .clone(),
        )
    });
    assert_eq!(partitions, [1]);
    cluster.start_node(node);
    member.until("the trouble has ended", is_well);
}
