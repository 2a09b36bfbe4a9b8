//! Seeded faults of the environment, on three brokers behind a proxy. An observer outside the proxy knows what was produced.
//! No record stays unhandled for two minutes without a member that says why, and everything recovers without a restart.

use std::collections::HashSet;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use keyway::__private::Level;
use keyway::{NotReady, Status, TroubleKind};
use keyway_tests::cluster::{Cluster, PROTECTED, READER, Resource};
use keyway_tests::proxy::Proxy;
use keyway_tests::random::{Random, number, seed};
use keyway_tests::world::{Member, Protocol, WAIT_TIMEOUT, World};
use rdkafka::producer::Producer as _;

use super::{NODES, is_well, names_broker, open_transaction, three_brokers, verdict};

const MAX_UNNAMED: Duration = Duration::from_secs(120);
const PARTITIONS: i32 = 6;
const WRITE_INTERVAL: Duration = Duration::from_secs(5);

/// Each sample is of another status snapshot.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(400);

/// A fault is harmless if this many rounds of writes were handled after it began.
const HARMLESS_ROUNDS: usize = 6;

/// About half of what is written.
const QUOTA_BYTES_PER_SECOND: f64 = 6_000.0;
const VALUE_BYTES: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    UnreachableBroker,
    HangingTransaction,
    StaleMetadata,
    Quota,
    AddedPartitions,
    Restart,
    SlowBrokers,
    RevokedAcl,
}

const FAULTS: [Fault; 8] = [
    Fault::UnreachableBroker,
    Fault::HangingTransaction,
    Fault::StaleMetadata,
    Fault::Quota,
    Fault::AddedPartitions,
    Fault::Restart,
    Fault::SlowBrokers,
    Fault::RevokedAcl,
];

/// Returns true if the status names this fault as the reason for unread records. `node` is the unreachable broker.
fn names(status: &Status, fault: Fault, node: usize) -> bool {
    let has = |kind| {
        status
            .troubles
            .iter()
            .any(|it| it.kind == kind && !it.partitions.is_empty())
    };
    let mut reasons = status.health.not_ready.iter();
    match fault {
        Fault::UnreachableBroker => has(TroubleKind::NotFetched) || names_broker(status, node),
        Fault::RevokedAcl => reasons.any(|it| matches!(it, NotReady::Denied { .. })),
        Fault::HangingTransaction => has(TroubleKind::OpenTransaction),
        Fault::Quota => has(TroubleKind::FetchThrottled),
        // These must pass without help.
        Fault::StaleMetadata | Fault::AddedPartitions | Fault::Restart | Fault::SlowBrokers => {
            false
        }
    }
}

/// Writes to every partition until the fault is named or has proved harmless. Returns true if it was named.
fn observe(
    world: &World<'_>,
    members: &[Member],
    fault: Fault,
    is_named: impl Fn(&Status) -> bool,
) -> bool {
    let mut rounds = Vec::new();
    loop {
        let partitions = 0..world.cluster.partitions(&world.topic);
        let records = partitions.map(|number| {
            (
                Some(number),
                Some(number.to_string()),
                "v".repeat(VALUE_BYTES),
            )
        });
        rounds.push((world.produce(records), Instant::now()));
        thread::sleep(WRITE_INTERVAL);
        let unhandled = world.seen(|seen| {
            let mut rounds = rounds.iter();
            rounds.position(|(records, _)| {
                records
                    .iter()
                    .any(|it| seen.starts(it.partition, it.offset) == 0)
            })
        });
        if members.iter().any(|member| is_named(&member.status())) {
            return true;
        }
        if unhandled.unwrap_or(rounds.len()) >= HARMLESS_ROUNDS && fault != Fault::Quota {
            return false;
        }
        let age = unhandled.map_or(Duration::ZERO, |round| rounds[round].1.elapsed());
        assert!(
            age < MAX_UNNAMED,
            "{fault:?} is not named: {:#?}",
            members[0].status()
        );
    }
}

/// Asserts that members are `good` in 95 % of the samples while records are handled, though a tenth of them fail once.
fn assert_good_with_retries(world: &World<'_>, members: &[Member], seed: u64) {
    const SAMPLES: usize = 20;
    let failed = Mutex::new(HashSet::new());
    world.fail(move |partition, offset| {
        (offset as u64 + partition as u64 + seed).is_multiple_of(10)
            && failed.lock().expect("no panic").insert((partition, offset))
    });
    let mut not_good = Vec::new();
    for _ in 0..SAMPLES {
        world.fill(30, 30);
        thread::sleep(SAMPLE_INTERVAL);
        let verdicts = members.iter().map(|member| verdict(&member.status()));
        not_good.extend(verdicts.filter(|it| it.level != Level::Good));
        world.until_finished(world.produced().len());
    }
    assert!(
        not_good.len() * 20 <= SAMPLES * members.len(),
        "seed {seed}: {not_good:#?}"
    );
}

fn play(cluster: &Cluster, seed: u64) {
    let mut random = Random::of(seed);
    let fault = FAULTS[seed as usize % FAULTS.len()];
    let protocol = match fault {
        // Only a classic member computes assignments.
        Fault::StaleMetadata => random.pick(&[Protocol::Range, Protocol::Cooperative]),
        _ => random.pick(&[Protocol::Range, Protocol::Cooperative, Protocol::Consumer]),
    };
    // Under the consumer protocol, one slow response can stop a static member: see `docs/brokers.md`.
    let is_static = random.below(0..2) == 0 && protocol != Protocol::Consumer;
    println!(
        "KEYWAY_FAULT_SEED={seed} KEYWAY_FAULT_ROUNDS=1: {fault:?}, {protocol:?}, static: {is_static}"
    );
    let world = World::on(cluster, PARTITIONS, &[]);
    cluster.grant(Resource::Topic(&world.topic));
    cluster.grant(Resource::Group(&world.group));
    // Brokers apply metadata in order, so one that serves a later topic has the ACLs. Under KIP-848 a denial is fatal.
    cluster.create_topic(&cluster.unique("later"), NODES as i32, &[]);
    let round_trip = if fault == Fault::SlowBrokers {
        random.below(50..300)
    } else {
        0
    };
    let proxy = Proxy::with_round_trip(cluster, Duration::from_millis(round_trip));
    let start = |name: &str| {
        let member = world
            .member(name)
            .protocol(protocol)
            .property("bootstrap.servers", &proxy.address());
        let member = READER
            .iter()
            .fold(member, |member, (name, value)| member.property(name, value))
            .property("client.id", &world.group)
            .property("topic.metadata.refresh.interval.ms", "300000");
        if is_static {
            member.property("group.instance.id", name)
        } else {
            member
        }
        .start()
    };
    if fault == Fault::StaleMetadata {
        proxy.hide_during_joins(&world.topic, 1);
    }
    let mut members = vec![start("a")];
    if fault != Fault::StaleMetadata {
        members.push(start("b"));
        members
            .iter()
            .for_each(|member| member.until_assigned(PARTITIONS as usize / 2));
    }
    let (mut transaction, node) = (None, random.below(0..NODES as u64) as usize);
    match fault {
        Fault::UnreachableBroker => proxy.disconnect_only([node]),
        Fault::RevokedAcl => cluster.revoke(Resource::Topic(&world.topic)),
        Fault::HangingTransaction => {
            transaction = Some(open_transaction(
                &world,
                random.below(0..PARTITIONS as u64) as i32,
            ));
        }
        Fault::Quota => cluster.set_quota(
            &world.group,
            "consumer_byte_rate",
            QUOTA_BYTES_PER_SECOND / NODES as f64,
        ),
        Fault::AddedPartitions => {
            cluster.add_partitions(&world.topic, PARTITIONS + random.below(1..4) as i32);
        }
        Fault::Restart => {
            members.remove(1).end();
            members.push(start("b"));
        }
        Fault::StaleMetadata | Fault::SlowBrokers => {}
    }
    let is_named = observe(&world, &members, fault, |status| names(status, fault, node));
    println!("seed {seed}: named: {is_named}");

    proxy.disconnect_only([]);
    cluster.grant(Resource::Topic(&world.topic));
    if fault == Fault::Quota {
        cluster.set_quota(&world.group, "consumer_byte_rate", 1e9);
    }
    if let Some(producer) = transaction {
        producer
            .abort_transaction(WAIT_TIMEOUT)
            .expect("the transaction aborts");
    }
    world.until_finished(world.produced().len());
    for member in &members {
        member.until("the member has recovered", |status| {
            is_well(status) && verdict(status).level == Level::Good
        });
    }
    assert_good_with_retries(&world, &members, seed);
    for member in members {
        member.end();
    }
}

// check: soak
#[test]
#[ignore = "brokers, large"]
fn unread_records_are_named_and_recover() {
    let cluster = &three_brokers(PROTECTED);
    let first = seed("KEYWAY_FAULT_SEED");
    let rounds = number("KEYWAY_FAULT_ROUNDS").unwrap_or(FAULTS.len() as u64);
    thread::scope(|scope| {
        for seed in first..first + rounds {
            scope.spawn(move || play(cluster, seed));
        }
    });
}
