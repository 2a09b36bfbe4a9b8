//! Senders with `per_key` and their reader, both under SIGKILLs and rebalances: no record starts before its full past.
//!
//! ```text
//!   ORDERS --relay, keyed by merchant--> unread --senders--> EFFECTS
//! ```
//!
//! The reader consumes the topics in capitals, in no key order. An effect's past is the orders of all records of its merchant
//! in `unread`, up to its input. The oracle computes that from the logs, and reads no causal header.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use keyway::{Keyway, Output, Record};
use keyway_tests::cluster::{Cluster, Received};
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::random::{Random, number, seed};
use keyway_tests::wait;
use keyway_tests::world::Protocol;

use super::chains::{Forum, PARTITIONS};
use super::members::Members;
use super::{Fault, MEMBERS, Mode, SetOnDrop, inject_fault};
use crate::fleet::{WAIT_TIMEOUT, sleep_millis};

const MERCHANTS: u64 = 300;

/// Enough for a sender to forget keys.
const MIN_ORDERS: u64 = 14_000;

const ORDERS_PER_BURST: u64 = 200;

fn order_of(record: &Received) -> u64 {
    let text = String::from_utf8_lossy(record.value.as_deref().expect("a value"));
    text.parse().expect("a number")
}

/// Writes orders until `stop` is set, and returns their number.
fn write_orders(cluster: &Cluster, topic: &str, stop: &AtomicBool) -> u64 {
    let mut count = 0;
    while count < MIN_ORDERS || !stop.load(Ordering::Relaxed) {
        let order = |it: u64| {
            (
                Some(it as i32 % PARTITIONS),
                Some(it.to_string()),
                it.to_string(),
            )
        };
        cluster.produce(topic, (count..count + ORDERS_PER_BURST).map(order));
        count += ORDERS_PER_BURST;
        sleep_millis(if stop.load(Ordering::Relaxed) { 0 } else { 400 });
    }
    count
}

/// Checks each effect's first start against the first completion of all orders in its past.
fn check_order(cluster: &Cluster, [orders, effects, unread]: [&str; 3], log: &EventLog) {
    let first = |kind, topic: &str| {
        let mut times = BTreeMap::new();
        for event in log
            .events
            .iter()
            .filter(|it| it.kind == kind && it.topic == topic)
        {
            let place = (event.partition, event.offset.expect("an offset").get());
            let time = times.entry(place).or_insert(event.ns);
            *time = event.ns.min(*time);
        }
        let records = cluster.read(topic).into_iter();
        Vec::from_iter(records.map(|it| (order_of(&it), times[&(it.partition, it.offset)])))
    };
    let done_at = BTreeMap::from_iter(first(Kind::Done, orders));
    let (mut by_merchant, mut past_done_at) = (BTreeMap::new(), BTreeMap::new());
    for record in cluster.read(unread) {
        let (order, latest) = (
            order_of(&record),
            by_merchant.entry(record.key).or_insert(0),
        );
        *latest = done_at[&order].max(*latest);
        past_done_at.entry(order).or_insert(*latest);
    }
    let started = first(Kind::Start, effects);
    let early = started
        .iter()
        .filter(|(order, ns)| *ns < past_done_at[order]);
    assert_eq!(
        early.count(),
        0,
        "early starts among {} effects",
        started.len()
    );
    assert!(log.count(Kind::Held) > 0, "no record had to wait");
}

fn run_round(seed: u64) {
    let mut random = Random::of(seed);
    let protocol = random.pick(Protocol::selected());
    let is_transactional = seed % 2 == 1;
    println!("KEYWAY_FAULT_SEED={seed} KEYWAY_FAULT_ROUNDS=1: {protocol:?}");
    let forum = Forum::new(Cluster::start());
    let (cluster, [orders, effects, _, unread, _]) = (forum.cluster, &forum.topics.names);
    let to = unread.clone();
    let relay = Keyway::builder(cluster.client())
        .group(cluster.unique("relay"))
        .topics([orders])
        .stamp_outputs()
        .handler(move |order: &Record| {
            let merchant = Random::of(order.offset() as u64 * 7 + order.partition() as u64)
                .below(0..MERCHANTS);
            Output::copy_of(order, to.as_str()).map(|copy| copy.key(merchant.to_string()))
        });
    let relay = relay.build().expect("valid").start().expect("started");
    let mode = Mode {
        is_transactional,
        ..Mode::default()
    };
    let mut senders = Members::new(&forum, protocol, mode, &mut random);
    (senders.topics, senders.output) = (vec![unread.clone()], effects.clone());
    senders.arguments = vec!["--per-key".to_owned()];
    let mut reader = Members::new(&forum, protocol, Mode::default(), &mut random);
    reader.topics = vec![orders.clone(), effects.clone()];
    reader.arguments = vec!["--ordering=unordered".to_owned()];
    for members in [&mut senders, &mut reader] {
        members.arguments.push("--concurrency=64".to_owned());
        for _ in 0..MEMBERS {
            let slot = members.add_slot();
            members.start(slot);
        }
        members.until_balanced();
    }
    let stop = AtomicBool::new(false);
    let count = thread::scope(|scope| {
        let stop_writer = SetOnDrop(&stop);
        let writer = scope.spawn(|| write_orders(cluster, orders, &stop));
        for fault in [
            Fault::KillAndRestart { slot: 0, at: 1_000 },
            Fault::choose_random(&mut random),
        ] {
            for members in [&mut senders, &mut reader] {
                inject_fault(members, fault);
                members.until_balanced();
            }
        }
        drop(stop_writer);
        writer.join().expect("the writer does not panic") as usize
    });
    senders.until_all_done(count);
    senders.end();
    relay.stop(WAIT_TIMEOUT);
    wait::until_ended(&relay, WAIT_TIMEOUT).expect("the relay stops cleanly");
    reader.until_all_done(count + cluster.read(effects).len());
    reader.end();
    let logs = reader.processes().map(|it| EventLog::read(&it.events));
    check_order(cluster, [orders, effects, unread], &EventLog::merge(logs));
}

#[test]
#[ignore = "faults"]
fn no_effect_starts_before_its_keys_history() {
    let first = seed("KEYWAY_FAULT_SEED");
    (first..first + number("KEYWAY_FAULT_ROUNDS").unwrap_or(1)).for_each(run_round);
}
