//! Members with a failure ledger, which a supervisor restarts: a record that kills them becomes the only dead letter, and
//! unrelated kills make none.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use keyway_tests::cluster::Cluster;
use keyway_tests::command::{Running, run_json};
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::random::{Random, number, seed};
use keyway_tests::wait;
use keyway_tests::world::Protocol;

use crate::fleet::WAIT_TIMEOUT;

const PARTITIONS: usize = 4;

/// The max number of crashes for each poison record.
const MAX_CRASHES: usize = 6;

/// A group, its records and its processes.
struct Group {
    cluster: &'static Cluster,
    name: String,
    topic: String,
    dead: String,
    records: usize,
    arguments: Vec<String>,
    folder: tempfile::TempDir,
    logs: Vec<PathBuf>,
}

impl Group {
    fn new(records: usize, poison: &[usize], arguments: &[&str]) -> Self {
        let cluster = Cluster::start();
        let [name, topic, dead] = ["group", "topic", "dead"].map(|prefix| cluster.unique(prefix));
        cluster.create_topic(&topic, PARTITIONS as i32, &[]);
        cluster.create_topic(&dead, 1, &[]);
        let record = |n: usize| {
            let value = if poison.contains(&n) {
                "poison"
            } else {
                "good"
            };
            (
                Some((n % PARTITIONS) as i32),
                Some(format!("key-{}", n % 160)),
                value,
            )
        };
        cluster.produce(&topic, (0..records).map(record));
        let own = [
            ("brokers", cluster.bootstrap()),
            ("group", &name),
            ("topic", &topic),
            ("dead", &dead),
        ];
        let own = own.map(|(name, value)| format!("{name}={value}"));
        let arguments = own
            .into_iter()
            .chain(arguments.iter().map(ToString::to_string))
            .collect();
        let folder = tempfile::tempdir().expect("a temporary directory");
        Self {
            cluster,
            name,
            topic,
            dead,
            records,
            arguments,
            folder,
            logs: Vec::new(),
        }
    }

    fn start(&mut self, member: usize) -> Running {
        let log = self.folder.path().join(self.logs.len().to_string());
        let mut arguments = self.arguments.clone();
        arguments.push(format!("events={}", log.display()));
        // A static member need not wait for its predecessor's session, except under the consumer protocol.
        if arguments.contains(&"static=true".to_owned()) {
            arguments.push(format!("group.instance.id=member-{member}"));
        }
        self.logs.push(log);
        let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
        Running::program(Path::new(env!("CARGO_BIN_EXE_fault-member")), &arguments)
    }

    fn is_committed(&self) -> bool {
        let committed = self.cluster.committed(&self.name, &self.topic);
        committed.iter().map(|its| its.offset.max(0)).sum::<i64>() == self.records as i64
    }

    /// Returns the numbers of the records that a handler has finished, or that are dead letters.
    fn done(&self) -> BTreeSet<usize> {
        let logs = self.logs.iter().filter(|log| log.exists());
        let events = logs.flat_map(|log| EventLog::read(log).events);
        let done = events.filter(|event| event.kind == Kind::Done);
        let number = |partition, offset| offset as usize * PARTITIONS + partition as usize;
        done.filter_map(|event| Some(number(event.partition, event.offset?.get())))
            .collect()
    }

    fn dead_values(&self) -> Vec<Vec<u8>> {
        let letters = self.cluster.read(&self.dead).into_iter();
        letters.filter_map(|letter| letter.value).collect()
    }
}

/// Runs `members` processes until all records are committed.
fn assert_only_poison_is_dead(members: usize, poison: &[usize], arguments: &[&str]) {
    let case = format!("{members} members, {poison:?}, {arguments:?}");
    let arguments = [arguments, &["work=2", "transaction.timeout.ms=4000"]].concat();
    let mut group = Group::new(2_400, poison, &arguments);
    let mut running: Vec<_> = (0..members).map(|member| group.start(member)).collect();
    let mut crashes = 0;
    // Each wait is for one crash.
    while let Some(member) = wait::until(&case, WAIT_TIMEOUT, || {
        let crashed = running.iter_mut().position(|its| its.ended().is_some());
        (crashed.is_some() || group.is_committed()).then_some(crashed)
    }) {
        crashes += 1;
        assert!(
            crashes <= MAX_CRASHES * poison.len(),
            "{case}: {crashes} crashes"
        );
        running[member] = group.start(member);
    }
    println!("{case}: {crashes} crashes");
    let dead = group.dead_values();
    assert!(dead.iter().all(|value| value == b"poison"), "{case}");
    assert_eq!(dead.len(), poison.len(), "{case}");
    assert_eq!(group.done().len(), group.records, "{case}");
}

#[test]
#[ignore = "faults"]
fn stack_overflow_is_traced_to_its_record() {
    assert_only_poison_is_dead(
        1,
        &[401, 902],
        &[
            "poison=overflow",
            "protocol=range",
            "static=true",
            "with=transactions,rider",
            "causal=true",
        ],
    );
}

#[test]
#[ignore = "faults"]
fn poison_moves_between_members() {
    assert_only_poison_is_dead(
        2,
        &[1_503],
        &["poison=abort", "protocol=consumer", "with=batches"],
    );
}

#[test]
#[ignore = "long"]
fn poison_is_found_beside_each_feature() {
    let features = [
        "with=",
        "with=batches",
        "with=transactions",
        "with=deferral",
        "with=rider",
        "causal=true",
        "with=batches,transactions,deferral,rider",
    ];
    for (round, protocol) in Protocol::selected().iter().enumerate() {
        thread::scope(|scope| {
            for (index, feature) in features.into_iter().enumerate() {
                let death = ["poison=abort", "poison=overflow", "poison=kill"][(index + round) % 3];
                // The second record of each pair has a slow key, which is deferred.
                let poison = [[401, 1_605], [1_284, 1_285]][index % 2];
                let protocol = format!("protocol={protocol}");
                scope.spawn(move || {
                    let members = 2 - usize::from((index + round) % 3 == 2);
                    assert_only_poison_is_dead(members, &poison, &[death, &protocol, feature]);
                });
            }
        });
    }
}

#[test]
#[ignore = "faults"]
fn inspect_names_the_record_while_no_member_stays_up() {
    let arguments = ["poison=kill", "protocol=range", "static=true", "work=2"];
    let mut group = Group::new(400, &[201], &arguments);
    for _ in 0..5 {
        assert!(!group.start(0).join(WAIT_TIMEOUT).success());
    }
    let brokers = group.cluster.bootstrap();
    let shown = run_json(&[
        "group",
        "inspect",
        "--brokers",
        brokers,
        "--group",
        &group.name,
        "--timeout",
        "60s",
    ]);
    let ledger = &shown.json["partitions"][1]["rider"]["sections"]["failure_ledger"];
    let expected = serde_json::json!({"offset": 50, "crashes_alone": 1, "blamed": false});
    assert_eq!(ledger["suspects"][0], expected, "{shown:?}");
    assert_eq!(
        (&ledger["running"][0], &ledger["alone"]),
        (&50.into(), &true.into())
    );
}

// check: soak
#[test]
#[ignore = "faults"]
fn unrelated_kills_make_no_dead_letter() {
    let (kills, seed) = (
        number("KEYWAY_FAULT_ROUNDS").unwrap_or(5),
        seed("KEYWAY_FAULT_SEED"),
    );
    println!("KEYWAY_FAULT_SEED={seed} KEYWAY_FAULT_ROUNDS={kills}");
    let mut random = Random::of(seed);
    // Four workers finish at most 200 records in the mean half second before a kill.
    let arguments = ["poison=kill", "protocol=range", "static=true", "work=10"];
    let mut group = Group::new(240 * kills as usize, &[], &arguments);
    for _ in 0..kills {
        let member = group.start(0);
        let log = group.logs.last().expect("a log");
        wait::until("an assignment", WAIT_TIMEOUT, || {
            (log.exists() && EventLog::read(log).count(Kind::Assigned) > 0).then_some(())
        });
        thread::sleep(Duration::from_millis(random.below(0..1_000)));
        member.kill();
    }
    let _last = group.start(0);
    wait::until("all records", WAIT_TIMEOUT, || {
        group.is_committed().then_some(())
    });
    assert!(group.dead_values().is_empty());
    assert_eq!(group.done().len(), group.records);
}
