//! A group that only consumes works through a backlog of orders and payments, and is killed twice on the way.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use keyway::causality::{CausalClock, Channel, HEADER, Position, TopicId};
use keyway_tests::cluster::{Cluster, Produced, Record};
use keyway_tests::command::Running;
use keyway_tests::event_log::{Event, EventLog, Kind};
use keyway_tests::wait;

use crate::fleet::{WAIT_TIMEOUT, backlog, default_protocol, new_group};

const PARTITIONS: i32 = 3;

struct Shop {
    cluster: &'static Cluster,
    group: String,
    orders: String,
    payments: String,
    directory: tempfile::TempDir,
}

impl Shop {
    fn new() -> Self {
        let cluster = Cluster::start();
        let group = new_group(cluster, default_protocol());
        let [orders, payments] = ["orders", "payments"].map(|name| {
            let topic = format!("{group}.{name}");
            cluster.create_topic(&topic, PARTITIONS, &[]);
            topic
        });
        let directory = tempfile::tempdir().expect("a directory");
        Self {
            cluster,
            group,
            orders,
            payments,
            directory,
        }
    }

    fn start(&self, events: &Path, kill_after: Option<usize>) -> Running {
        let mut arguments = vec![
            format!("brokers={}", self.cluster.bootstrap()),
            format!("protocol={}", default_protocol()),
            format!("group={}", self.group),
            format!("topic={},{}", self.orders, self.payments),
            format!("events={}", events.display()),
            "work=0".to_owned(),
            "causal=true".to_owned(),
        ];
        arguments.extend(kill_after.map(|records| format!("kill-after={records}")));
        let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
        Running::program(Path::new(env!("CARGO_BIN_EXE_fault-member")), &arguments)
    }

    fn is_committed(&self, topic: &str) -> bool {
        let committed = self.cluster.committed(&self.group, topic);
        committed.iter().map(|commit| commit.offset).sum::<i64>()
            == self.cluster.end_offsets(topic).iter().sum::<i64>()
    }

    /// Consumes both topics, with two SIGKILLs on the way. Returns the events of each process.
    fn consume(&self) -> [Vec<Event>; 3] {
        let logs = ["first", "second", "last"].map(|name| self.directory.path().join(name));
        for log in &logs[..2] {
            let status = self.start(log, Some(backlog() / 4)).join(WAIT_TIMEOUT);
            assert_eq!(status.code(), None, "the member stopped before its kill");
        }
        let mut member = self.start(&logs[2], None);
        wait::until("the backlog is committed", WAIT_TIMEOUT, || {
            assert_eq!(member.ended(), None);
            (self.is_committed(&self.orders) && self.is_committed(&self.payments)).then_some(())
        });
        member.kill();
        logs.map(|log| EventLog::read(&log).events)
    }
}

fn record(number: usize) -> Record {
    Record::from((None, Some(number.to_string()), "v"))
}

fn record_sent(clock: &mut CausalClock, topic: TopicId, sent: Produced) {
    let channel = Channel::new(topic, sent.partition as u32).expect("a valid partition");
    clock.record_sent(channel, Position::new(sent.offset).expect("a valid offset"));
}

/// Returns the keys of the topic's events of one kind, with their indices.
fn keys<'e>(
    events: &'e [Event],
    topic: &'e str,
    kind: Kind,
) -> impl Iterator<Item = (&'e [u8], usize)> {
    let matching = events
        .iter()
        .zip(0..)
        .filter(move |(event, _)| event.kind == kind && event.topic == topic);
    matching.map(|(event, index)| (event.key.as_deref().expect("a key"), index))
}

#[test]
#[ignore = "faults"]
fn payment_never_overtakes_its_order() {
    let (shop, pairs) = (Shop::new(), backlog() / 2);
    let (mut clock, topic) = (CausalClock::new(), shop.cluster.topic_id(&shop.orders));
    let orders = shop.cluster.produce(&shop.orders, (0..pairs).map(record));
    let payments = orders.into_iter().enumerate().map(|(number, order)| {
        record_sent(&mut clock, topic, order);
        record(number).header(HEADER, Some(&clock.stamp()))
    });
    shop.cluster.produce(&shop.payments, payments);

    let (mut ordered, mut paid) = (BTreeSet::new(), BTreeSet::new());
    let processes = shop.consume();
    for events in &processes {
        // An order that runs again after a kill was not committed, so its payment must wait again.
        for (key, _) in keys(events, &shop.orders, Kind::Start) {
            ordered.remove(key);
        }
        let done = BTreeMap::from_iter(keys(events, &shop.orders, Kind::Done));
        for (key, start) in keys(events, &shop.payments, Kind::Start) {
            let is_in_order =
                ordered.contains(key) || done.get(key).is_some_and(|done| *done < start);
            assert!(is_in_order, "{:?} has overtaken its order", events[start]);
        }
        ordered.extend(done.into_keys());
        paid.extend(keys(events, &shop.payments, Kind::Done).map(|(key, _)| key));
    }
    assert_eq!(paid.len(), pairs);
}

#[test]
#[ignore = "faults"]
fn consumer_passes_headers_of_700_topics() {
    let (shop, mut clock) = (Shop::new(), CausalClock::new());
    for number in 1..=700_u128 {
        let topic = TopicId::new(number.to_be_bytes()).expect("not zero");
        record_sent(
            &mut clock,
            topic,
            Produced {
                partition: 0,
                offset: 4_711,
            },
        );
    }
    let payments = (0..backlog()).map(|number| match number % 500 {
        0 => record(number).header(HEADER, Some(&clock.stamp())),
        _ => record(number),
    });
    shop.cluster.produce(&shop.payments, payments);

    let processes = shop.consume();
    let done = processes
        .iter()
        .flat_map(|events| keys(events, &shop.payments, Kind::Done));
    assert_eq!(
        BTreeSet::from_iter(done.map(|(key, _)| key)).len(),
        backlog()
    );
}
