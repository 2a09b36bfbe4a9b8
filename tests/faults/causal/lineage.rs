//! A group that follows lineages, under SIGKILLs and rebalances: no record starts before one of its ancestors is done.
//!
//! ```text
//!   ORDERS --relay--> unread --relay---------------> EFFECTS --batches--> CLOSINGS
//!      |                 |-----fold-------------------^ ^
//!      |                 '-----copies headers-----------|
//!      '------dead letters------------------------------'
//! ```
//!
//! The group consumes the topics in capitals. Each value lists the record's true ancestors, so the oracle reads no causal
//! header.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use keyway::causality::{CausalClock, Channel, HEADER, LINEAGE_HEADER, Position};
use keyway::{
    Builder, Causal, DeadLetters, Engine, Failure, Keyway, Outcome, Output, Record, StartAt,
};
use keyway_stages::{Application, Message, Running, Stage, State, Step, Topic, Utf8};
use keyway_tests::cluster::{Cluster, Received};
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::random::{Random, number, seed};
use keyway_tests::wait;
use keyway_tests::world::Protocol;

use super::chains::{Forum, PARTITIONS};
use super::members::Members;
use super::producer::SyncProducer;
use super::{FAULTS_PER_ROUND, Fault, MEMBERS, Mode, SetOnDrop, inject_fault};
use crate::fleet::{WAIT_TIMEOUT, sleep_millis};

const DEAD_LETTER_HEADER: &str = "keyway.dlq.offset";

/// The records that the group consumes for each order: itself, four effects, and a closing for each of those.
const RECORDS_PER_ORDER: usize = 9;

/// A record's unique name and the names of its ancestors, written as `name ancestor ancestor ..`.
#[derive(Clone, Debug)]
struct Trace {
    name: String,
    ancestors: BTreeSet<String>,
}

impl Trace {
    fn parse(value: &[u8], is_dead_letter: bool) -> Self {
        let text = std::str::from_utf8(value).expect("UTF-8");
        let mut names = text.split_whitespace().map(str::to_owned);
        let trace = Self {
            name: names.next().expect("a name"),
            ancestors: names.collect(),
        };
        // A dead letter has the value of its record.
        if is_dead_letter {
            trace.child("letter")
        } else {
            trace
        }
    }

    fn of(record: &Record) -> Self {
        let is_dead_letter = record
            .header(DEAD_LETTER_HEADER)
            .expect("readable")
            .is_some();
        Self::parse(record.value().expect("a value"), is_dead_letter)
    }

    fn child(&self, service: &str) -> Self {
        let name = format!("{service}:{}", self.name);
        Self {
            name,
            ancestors: BTreeSet::new(),
        }
        .after(self)
    }

    fn after(mut self, other: &Self) -> Self {
        self.ancestors
            .extend(other.ancestors.iter().chain([&other.name]).cloned());
        self
    }

    fn text(&self) -> String {
        let names = [&self.name].into_iter().chain(&self.ancestors);
        Vec::from_iter(names.map(String::as_str)).join(" ")
    }

    /// Returns this record as an output with a key of its own, so that key order hides no violation.
    fn to(&self, topic: &str) -> Output {
        Output::to(topic).key(self.name.clone()).value(self.text())
    }
}

/// Starts the services, except the fold.
fn start_services(
    cluster: &Cluster,
    [orders, effects, closings, unread, _]: &[String; 5],
) -> Vec<Engine> {
    let plain = |topic: &str| {
        let builder = Keyway::builder(cluster.client()).group(cluster.unique("service"));
        builder.topics([topic]).start_at(StartAt::Earliest)
    };
    let writer =
        |topic| plain(topic).causal(Causal::default().write_lineage().dead_letters_settle());
    let relay = |from, to: &str, service: &'static str, keeps_key: bool| {
        let to = to.to_owned();
        writer(from).handler(move |record: &Record| {
            let output = Trace::of(record)
                .child(service)
                .to(&to)
                .headers_of(record)
                .expect("readable");
            if keeps_key {
                output.key_of(record)
            } else {
                output
            }
        })
    };
    let to = closings.clone();
    let batches = writer(effects)
        .batch_max(5)
        .batch_handler(move |records: Vec<Record>| {
            let inputs = Vec::from_iter(records.iter().map(Trace::of));
            let closing = |input: &Trace| {
                inputs
                    .iter()
                    .fold(input.child("batch"), Trace::after)
                    .to(&to)
            };
            Vec::from_iter(
                inputs
                    .iter()
                    .map(|input| Outcome::Send(vec![closing(input)])),
            )
        });
    let rejects = writer(orders)
        .dead_letters(DeadLetters::headers(effects.as_str()))
        .handler(|_: &Record| Outcome::Failed(Failure::dead_letter("rejected")));
    let builders = [
        relay(orders, unread, "hidden", true),
        relay(unread, effects, "relay", false),
        batches,
        rejects,
        copy_headers(plain(unread), cluster.topic_id(unread), effects),
    ];
    let start = |builder: Builder| builder.build().expect("valid").start().expect("started");
    builders.into_iter().map(start).collect()
}

/// Sends as a causal member of 0.1.3 does that copies its input's headers: with a new stamp beside the old lineage.
fn copy_headers(builder: Builder, from: keyway::causality::TopicId, to: &str) -> Builder {
    let (clock, to) = (Mutex::new(CausalClock::new()), to.to_owned());
    builder.handler(move |record: &Record| {
        let channel = Channel::from_kafka(from, record.partition()).expect("a partition");
        let position = Position::new(record.offset()).expect("an offset");
        let headers = || {
            record
                .headers()
                .expect("readable")
                .map(|it| (it.name_bytes(), it.value()))
        };
        let mut clock = clock.lock().expect("no panic");
        clock
            .observe(channel, position, headers())
            .expect("a valid stamp");
        let copied = headers().filter(|(name, _)| *name != HEADER.as_bytes());
        Trace::of(record)
            .child("copy")
            .to(&to)
            .headers(copied)
            .header(HEADER, clock.stamp())
    })
}

/// Starts a fold whose output also depends on the previous record of its key.
fn start_fold(cluster: &Cluster, from: &str, to: &str) -> Running {
    const FROM: Topic<Utf8, Utf8> = Topic::new("from", Utf8, Utf8);
    const TO: Topic<Utf8, Utf8> = Topic::new("to", Utf8, Utf8);
    const PREVIOUS: State<Utf8> = State::new("previous", Utf8);
    let changelog = cluster.unique("previous");
    cluster.create_topic(&changelog, PARTITIONS, &[("cleanup.policy", "compact")]);
    let names = BTreeMap::from([
        ("from", from.to_owned()),
        ("to", to.to_owned()),
        ("previous", changelog),
    ]);
    let step = |previous: String, message: Message<String, String>| {
        let mut output = Trace::parse(message.value.as_bytes(), false).child("fold");
        if !previous.is_empty() {
            output = output.after(&Trace::parse(previous.as_bytes(), false));
        }
        Step::to(message.value).send(TO.send(output.name.clone(), output.text()))
    };
    Application::named(cluster.unique("fold"))
        .topic_names(move |name| names[name].clone())
        .causal(Causal::default())
        .stage(Stage::named("fold").fold(FROM, PREVIOUS, step).sink(TO))
        .start(&cluster.client())
        .expect("the fold starts")
}

/// Writes orders until `stop` is set, and returns their number.
fn write_orders(cluster: &Cluster, topic: &str, stop: &AtomicBool) -> usize {
    const KEYS: usize = 23;
    let producer = SyncProducer::new(cluster);
    let mut count = 0;
    while count < 40 || !stop.load(Ordering::Relaxed) {
        let key = count % KEYS;
        producer.write(
            topic,
            key as i32 % PARTITIONS,
            (&key.to_string(), &format!("order{count}")),
            None,
        );
        count += 1;
        sleep_millis(100);
    }
    count
}

/// Checks every start against the first completion of each ancestor.
fn check_order(records: &[(&str, Received)], log: &EventLog) {
    let has = |record: &Received, name| record.headers.iter().any(|header| header.0 == name);
    let (mut traces, mut with_lineage) = (BTreeMap::new(), BTreeMap::new());
    for (topic, record) in records {
        let trace = Trace::parse(
            record.value.as_deref().expect("a value"),
            has(record, DEAD_LETTER_HEADER),
        );
        let service = trace
            .name
            .split_once(':')
            .map_or("order", |(service, _)| service);
        *with_lineage.entry(service.to_owned()).or_insert(true) &= has(record, LINEAGE_HEADER);
        traces.insert((*topic, record.partition, record.offset), trace);
    }
    for service in ["relay", "batch", "letter", "copy", "fold"] {
        assert!(
            with_lineage[service],
            "an output of `{service}` has no lineage"
        );
    }
    let events = |kind| {
        let of_kind = log.events.iter().filter(move |event| event.kind == kind);
        of_kind.map(|it| {
            (
                &traces[&(
                    &*it.topic,
                    it.partition,
                    it.offset.expect("an offset").get(),
                )],
                it.ns,
            )
        })
    };
    let mut done_at = BTreeMap::new();
    for (trace, ns) in events(Kind::Done) {
        let first = done_at.entry(&trace.name).or_insert(ns);
        *first = ns.min(*first);
    }
    for (trace, ns) in events(Kind::Start) {
        for ancestor in trace
            .ancestors
            .iter()
            .filter(|name| !name.starts_with("hidden:"))
        {
            assert!(
                done_at[ancestor] <= ns,
                "{} started before {ancestor} was done",
                trace.name
            );
        }
    }
    assert!(log.count(Kind::Held) > 0, "no record had to wait");
}

fn run_round(seed: u64, is_transactional: bool) {
    let mut random = Random::of(seed);
    let protocol = random.pick(Protocol::selected());
    let mut faults =
        Vec::from_iter((1..FAULTS_PER_ROUND).map(|_| Fault::choose_random(&mut random)));
    faults.push(Fault::KillAndRestart {
        slot: 0,
        at: random.below(0..1_500),
    });
    println!("KEYWAY_FAULT_SEED={seed} KEYWAY_FAULT_ROUNDS=1: {protocol:?}, {faults:?}");
    let forum = Forum::new(Cluster::start());
    let (cluster, names) = (forum.cluster, &forum.topics.names);
    let services = start_services(cluster, names);
    let fold = start_fold(cluster, &names[3], &names[1]);
    let mode = Mode {
        is_transactional,
        has_lineages: true,
        ..Mode::default()
    };
    let mut members = Members::new(&forum, protocol, mode, &mut random);
    for _ in 0..MEMBERS {
        let slot = members.add_slot();
        members.start(slot);
    }
    members.until_balanced();
    let stop = AtomicBool::new(false);
    let orders = thread::scope(|scope| {
        let stop_writer = SetOnDrop(&stop);
        let writer = scope.spawn(|| write_orders(cluster, &names[0], &stop));
        for fault in faults {
            inject_fault(&mut members, fault);
            members.until_balanced();
        }
        drop(stop_writer);
        writer.join().expect("the writer does not panic")
    });
    members.until_all_done(orders * RECORDS_PER_ORDER);
    members.end();
    fold.stop(WAIT_TIMEOUT);
    for service in &services {
        service.stop(WAIT_TIMEOUT);
    }
    wait::until("the services to stop", WAIT_TIMEOUT, || fold.ended())
        .expect("the fold stops cleanly");
    let consumed = forum.topics.consumed().iter();
    let records = consumed.flat_map(|topic| {
        cluster
            .read(topic)
            .into_iter()
            .map(|record| (topic.as_str(), record))
    });
    let logs = members
        .processes()
        .map(|process| EventLog::read(&process.events));
    check_order(&Vec::from_iter(records), &EventLog::merge(logs));
}

fn run_rounds(is_transactional: bool) {
    let first = seed("KEYWAY_FAULT_SEED");
    for seed in first..first + number("KEYWAY_FAULT_ROUNDS").unwrap_or(1) {
        run_round(seed, is_transactional);
    }
}

#[test]
#[ignore = "faults"]
fn no_effect_starts_before_an_ancestor() {
    run_rounds(false);
}

#[test]
#[ignore = "faults"]
fn transactions_start_no_effect_before_an_ancestor() {
    run_rounds(true);
}
