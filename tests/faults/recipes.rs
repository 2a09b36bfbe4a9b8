//! The manual's recipes for stages, on a backlog, in a process that is killed twice on the way.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keyway::__private::crc32_partition_of;
use keyway::partition_of;
use keyway_stages::WAKE_HEADER;
use keyway_tests::cluster::{Cluster, Received, Record, set_session_timeout};
use keyway_tests::command::Running;
use keyway_tests::world::Protocol;
use keyway_tests::{count, wait};

use crate::fleet::{WAIT_TIMEOUT, backlog, default_protocol};

const PARTITIONS: u32 = 3;
const KEYS: usize = 997;

/// Returns a record of the backlog: one per millisecond, from an hour ago.
fn record(start: i64, number: usize, value: String) -> Record {
    let key = format!("key-{}", number % KEYS);
    let partition = partition_of(key.as_bytes(), PARTITIONS);
    Record {
        timestamp: Some(start + number as i64),
        ..Record::from((Some(partition), Some(key), value))
    }
}

fn text(bytes: &Option<Vec<u8>>) -> &str {
    std::str::from_utf8(bytes.as_deref().unwrap_or_default()).expect("text")
}

struct Fixture {
    cluster: &'static Cluster,
    recipe: &'static str,
    name: String,
    start: i64,
    directory: tempfile::TempDir,
}

impl Fixture {
    /// Creates the sources. The application creates its other topics.
    fn new(recipe: &'static str, sources: &[&str], stages: &[&str]) -> Self {
        let cluster = Cluster::start();
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("after 1970");
        let fixture = Self {
            cluster,
            recipe,
            name: cluster.unique("recipe"),
            start: now.as_millis() as i64 - 3_600_000,
            directory: tempfile::tempdir().expect("a directory"),
        };
        for source in sources {
            cluster.create_topic(&fixture.topic(source), PARTITIONS as i32, &[]);
        }
        for stage in stages.iter().filter(|_| Protocol::consumer_is_default()) {
            set_session_timeout(
                &cluster.client(),
                &fixture.topic(stage),
                Duration::from_secs(6),
            );
        }
        fixture
    }

    fn topic(&self, name: &str) -> String {
        format!("{}.{name}", self.name)
    }

    /// Starts the application. It kills itself once a stage has started `kill_after` records.
    fn start(&self, kill_after: Option<usize>) -> Running {
        let mut arguments = vec![
            format!("brokers={}", self.cluster.bootstrap()),
            format!("protocol={}", default_protocol()),
            format!("recipe={}", self.recipe),
            format!("application={}", self.name),
            format!("transactional.id={}", self.name),
        ];
        arguments.extend(kill_after.map(|records| format!("kill-after={records}")));
        let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
        let log = File::create(self.directory.path().join("log")).expect("a file");
        Running::program_logged(
            Path::new(env!("CARGO_BIN_EXE_fault-member")),
            &arguments,
            log,
        )
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).expect("the log")
    }

    /// Runs the application until each of the `sinks` has its number of records, with two SIGKILLs on the way. Returns
    /// those records.
    fn run<const N: usize>(&self, sinks: [(&str, usize); N]) -> [Vec<Received>; N] {
        for _ in 0..2 {
            let status = self.start(Some(backlog() / 4)).join(WAIT_TIMEOUT);
            assert_eq!(status.code(), None, "{}", self.log());
        }
        let mut member = self.start(None);
        let outputs = sinks.map(|(sink, count)| {
            let topic = self.topic(sink);
            wait::until(
                &format!("{count} records in `{sink}`"),
                WAIT_TIMEOUT,
                || {
                    assert!(member.ended().is_none(), "{}", self.log());
                    let is_worth_reading = count::at_least(
                        self.cluster.end_offsets(&topic).iter().sum::<i64>(),
                        count,
                    );
                    is_worth_reading
                        .then(|| self.cluster.read(&topic))
                        .filter(|records| count::at_least(records.len(), count))
                },
            )
        });
        member.kill();
        outputs
    }
}

#[test]
#[ignore = "faults"]
fn rekeying_keeps_order_and_copying_keeps_metadata() {
    const POISON: usize = 5_000;
    let fixture = Fixture::new("rekey", &["source"], &["handler", "fold", "copy"]);
    let value = |number: usize| {
        if number == POISON {
            "poison".to_owned()
        } else {
            number.to_string()
        }
    };
    let records = (0..backlog()).map(|number| {
        record(fixture.start, number, value(number))
            .header("origin", Some(number.to_string().as_bytes()))
            .header("null", None)
    });
    let placed = fixture.cluster.produce(&fixture.topic("source"), records);
    let unblocked = placed
        .iter()
        .enumerate()
        .filter(|(number, _)| *number < POISON || number % KEYS != POISON % KEYS);
    let expected = BTreeSet::from_iter(unblocked.map(|(_, at)| (at.partition, at.offset)));

    let [rekeyed, folded, copy] = fixture.run([
        ("rekeyed", expected.len()),
        ("folded", expected.len()),
        ("copy", backlog()),
    ]);
    for outputs in [rekeyed, folded] {
        let (mut latest, mut found) = (BTreeMap::new(), BTreeSet::new());
        for output in &outputs {
            let (partition, offset) = text(&output.value).split_once(' ').expect("a position");
            let (partition, offset): (i32, i64) = (
                partition.parse().expect("a number"),
                offset.parse().expect("a number"),
            );
            let before = latest.insert((output.partition, partition), offset);
            assert!(
                before < Some(offset),
                "{before:?} has overtaken {offset} of partition {partition}"
            );
            found.insert((partition, offset));
        }
        assert!(found == expected, "{} of {}", found.len(), expected.len());
    }
    let contents = |records: Vec<Received>| {
        Vec::from_iter(records.into_iter().map(|record| {
            (
                record.partition,
                record.key,
                record.value,
                record.timestamp,
                record.headers,
            )
        }))
    };
    let by_partition = |mut records: Vec<Received>| {
        records.sort_by_key(|record| (record.partition, record.offset));
        contents(records)
    };
    assert!(by_partition(copy) == by_partition(fixture.cluster.read(&fixture.topic("source"))));
}

#[test]
#[ignore = "faults"]
fn join_finds_each_orders_latest_earlier_customer() {
    let fixture = Fixture::new("join", &["customers", "orders"], &["merging", "joining"]);
    // Each customer exists from the start, and is renamed now and then. Names and orders are record numbers.
    let (customers, orders): (Vec<_>, Vec<_>) =
        (0..backlog()).partition(|number| *number < KEYS || number % 3 == 0);
    for (topic, numbers) in [("orders", &orders), ("customers", &customers)] {
        let records = numbers
            .iter()
            .map(|number| record(fixture.start, *number, number.to_string()));
        fixture.cluster.produce(&fixture.topic(topic), records);
    }
    let name_of = |order: usize| {
        (order % KEYS..order)
            .step_by(KEYS)
            .rfind(|number| customers.binary_search(number).is_ok())
    };
    let expected = BTreeSet::from_iter(
        orders
            .iter()
            .map(|order| format!("{order} for {}", name_of(*order).expect("a customer"))),
    );

    let [joined] = fixture.run([("joined", orders.len())]);
    let found = BTreeSet::from_iter(joined.iter().map(|record| text(&record.value).to_owned()));
    assert_eq!(
        (
            joined.len(),
            found.difference(&expected).count(),
            found.len()
        ),
        (orders.len(), 0, orders.len())
    );
}

#[test]
fn manual_has_the_tested_join() {
    let (_, code) = include_str!("member/join.rs")
        .split_once("\n\n")
        .expect("a module comment");
    assert!(include_str!("../../docs/stages.md").contains(&code.replace("pub(crate) ", "")));
}

#[test]
#[ignore = "faults"]
fn backlog_writes_at_most_two_records_per_wake() {
    let fixture = Fixture::new("wakes", &["source"], &["visits"]);
    let source = fixture.topic("source");
    fixture.cluster.produce(
        &source,
        (0..backlog()).map(|number| record(fixture.start, number, "click".into())),
    );
    let [visits] = fixture.run([("visits", KEYS)]);
    let clicks: usize = visits
        .iter()
        .map(|visit| text(&visit.value).parse::<usize>().expect("a count"))
        .sum();
    assert_eq!((visits.len(), clicks), (KEYS, backlog()));

    let mut wakes = BTreeMap::<_, usize>::new();
    for record in fixture.cluster.read(&source) {
        *wakes.entry(record.key).or_default() += record
            .headers
            .iter()
            .filter(|(name, _)| name == WAKE_HEADER)
            .count();
    }
    println!(
        "{} wake records for {KEYS} wakes",
        wakes.values().sum::<usize>()
    );
    assert!(
        wakes.values().all(|count| (1..=2).contains(count)),
        "{:?}",
        wakes.values().max()
    );
    assert!(!fixture.log().contains("partitioner"), "{}", fixture.log());
}

#[test]
#[ignore = "faults"]
fn mixed_partitioners_give_a_warning_that_names_the_setting() {
    let fixture = Fixture::new("wakes", &["source"], &[]);
    let records = (0..backlog()).map(|number| {
        let mut record = record(fixture.start, number, "click".into());
        if number % 2 == 0 {
            record.partition = record
                .key
                .as_deref()
                .map(|key| crc32_partition_of(key, PARTITIONS));
        }
        record
    });
    fixture.cluster.produce(&fixture.topic("source"), records);
    let member = fixture.start(None);
    let is_warning =
        |line: &str| line.contains("WARN") && line.contains("`partitioner=murmur2_random`");
    wait::until("the warning", WAIT_TIMEOUT, || {
        fixture.log().lines().any(is_warning).then_some(())
    });
    member.kill();
}
