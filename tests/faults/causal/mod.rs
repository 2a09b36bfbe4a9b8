//! Causal delivery while members crash, leave and join. No effect runs before its cause, no record waits forever, and
//! every output's causal header names all its causes.
//!
//! Three members of a group consume three topics, to which two producers write causal chains: questions, answers,
//! answers to answers, and answers to the members' own outputs.

mod backlog;
pub(crate) mod chains;
// check: consumer-protocol
mod key_histories;
// check: consumer-protocol
mod lineage;
pub(crate) mod members;
pub(crate) mod oracle;
mod producer;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use keyway_tests::cluster::Cluster;
use keyway_tests::event_log::EventLog;
use keyway_tests::random::{Random, number, seed};
use keyway_tests::world::Protocol;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::{Offset, TopicPartitionList};

use self::chains::{Forum, PARTITIONS, Topics};
use self::members::Members;
use self::oracle::{Observations, RoundStats, Snapshot, StoredCommit, check};
use crate::fleet::{now_nanos, sleep_millis};

const MEMBERS: usize = 3;

/// Faults per round.
const FAULTS_PER_ROUND: usize = 3;

/// The minimum number of records from each producer.
const MIN_RECORDS: usize = 150;

/// Milliseconds between two reads of the group's commits.
const POLL_MILLIS: u64 = 20;

/// An injected fault. All times are in milliseconds.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// Kills a member with SIGKILL after `at`, and replaces it after `downtime_millis`.
    Kill {
        slot: usize,
        at: u64,
        downtime_millis: u64,
    },
    /// Kills a member, and replaces it before the group notices.
    KillAndRestart { slot: usize, at: u64 },
    /// Stops a member with SIGTERM after `at`, and replaces it after `downtime_millis`.
    Leave {
        slot: usize,
        at: u64,
        downtime_millis: u64,
    },
    /// An extra member joins, and leaves after `stay_millis`.
    ExtraMember { stay_millis: u64 },
}

impl Fault {
    fn choose_random(random: &mut Random) -> Fault {
        let slot = random.below(0..MEMBERS as u64) as usize;
        let (at, downtime_millis) = (random.below(0..1_500), random.below(0..3_000));
        match random.below(0..6) {
            0 | 1 => Fault::Kill {
                slot,
                at,
                downtime_millis,
            },
            2 => Fault::KillAndRestart { slot, at },
            3 | 4 => Fault::Leave {
                slot,
                at,
                downtime_millis,
            },
            _ => Fault::ExtraMember {
                stay_millis: downtime_millis,
            },
        }
    }

    fn is_kill(self) -> bool {
        matches!(self, Fault::Kill { .. } | Fault::KillAndRestart { .. })
    }
}

/// The options of the members, and the conditions of their round.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Mode {
    pub(crate) is_copartitioned: bool,
    pub(crate) is_transactional: bool,
    /// True if each commit also has [`RIDER`].
    pub(crate) has_rider: bool,
    pub(crate) has_lineages: bool,
    /// True if writes can time out. Without transactions, an output is then sent again although its record ran once.
    pub(crate) has_write_timeouts: bool,
}

const RIDER: &[u8] = b"rider";

/// Totals over all rounds.
#[derive(Debug, Default)]
struct Totals {
    kills: usize,
    leaves: usize,
    longest_chain: usize,
    counts: RoundStats,
}

impl Totals {
    fn add(&mut self, counts: &RoundStats) {
        let all = &mut self.counts;
        for (sum, value) in [
            (&mut all.records, counts.records),
            (&mut all.repeated, counts.repeated),
            (&mut all.held, counts.held),
            (&mut all.foreign_waits, counts.foreign_waits),
            (&mut all.partition_moves, counts.partition_moves),
            (&mut all.commits, counts.commits),
            (&mut all.snapshots, counts.snapshots),
            (&mut all.outputs, counts.outputs),
            (&mut all.learned_causes, counts.learned_causes),
        ] {
            *sum += value;
        }
    }
}

// check: consumer-protocol
#[test]
#[ignore = "faults"]
fn causal_order_survives_kills_and_rebalances() {
    run_rounds(Mode::default());
}

#[test]
#[ignore = "faults"]
fn transactions_keep_order_and_rider() {
    run_rounds(Mode {
        is_copartitioned: false,
        is_transactional: true,
        has_rider: true,
        ..Mode::default()
    });
}

#[test]
#[ignore = "faults"]
fn copartitioned_keeps_order_and_rider() {
    run_rounds(Mode {
        is_copartitioned: true,
        is_transactional: false,
        has_rider: true,
        ..Mode::default()
    });
}

// check: consumer-protocol
#[test]
#[ignore = "faults"]
fn copartitioned_transactions_keep_order() {
    run_rounds(Mode {
        is_copartitioned: true,
        is_transactional: true,
        has_rider: false,
        ..Mode::default()
    });
}

fn run_rounds(mode: Mode) {
    let rounds = number("KEYWAY_FAULT_ROUNDS").unwrap_or(1);
    let first = seed("KEYWAY_FAULT_SEED");
    let mut totals = Totals::default();
    for seed in first..first + rounds {
        run_round(seed, mode, &mut totals);
    }
    println!("{rounds} rounds: {totals:?}");
    let counts = &totals.counts;
    assert!(
        counts.held > 0
            && (counts.foreign_waits > 0 || mode.is_copartitioned)
            && counts.learned_causes > 0,
        "the scenario was not exercised: {totals:?}"
    );
}

fn run_round(seed: u64, mode: Mode, totals: &mut Totals) {
    let mut random = Random::of(seed);
    let protocol = random.pick(Protocol::selected());
    let faults: Vec<Fault> = (0..FAULTS_PER_ROUND)
        .map(|_| Fault::choose_random(&mut random))
        .collect();
    println!("KEYWAY_FAULT_SEED={seed} KEYWAY_FAULT_ROUNDS=1: {protocol:?}, {faults:?}");
    let began = Instant::now();
    let forum = Forum::new(Cluster::start());
    let mut members = Members::new(&forum, protocol, mode, &mut random);
    for _ in 0..MEMBERS {
        let slot = members.add_slot();
        members.start(slot);
    }
    members.until_balanced();
    let read_commits = commit_reader(&forum, &members.group);
    let counts = observe_round(&forum, &mut members, &mut random, read_commits, |members| {
        for &fault in &faults {
            inject_fault(members, fault);
            members.until_balanced();
        }
    });
    let counts = counts.unwrap_or_else(|faults| panic!("seed {seed}:\n{faults}"));
    let longest = forum.truth().longest_chain();
    println!(
        "  {:.1?}: {counts:?}, longest chain {longest}",
        began.elapsed()
    );
    totals.add(&counts);
    totals.longest_chain = totals.longest_chain.max(longest);
    let kills = faults.iter().filter(|fault| fault.is_kill()).count();
    totals.kills += kills;
    totals.leaves += faults.len() - kills;
}

/// Writes causal chains while `inject_faults` runs, stops the members once all records are done, and checks the round.
///
/// # Errors
/// Returns the oracle's violations.
pub(crate) fn observe_round<'f>(
    forum: &Forum<'_>,
    members: &mut Members<'f>,
    random: &mut Random,
    read_commits: impl Fn() -> Option<Vec<StoredCommit>> + Send,
    inject_faults: impl FnOnce(&mut Members<'f>),
) -> Result<RoundStats, String> {
    let began = Instant::now();
    let (stop_flag, done_flag) = (AtomicBool::new(false), AtomicBool::new(false));
    let snapshots = thread::scope(|scope| {
        // The guards stop the other threads if this one panics.
        let (_stop_writers, _stop_pollers) = (SetOnDrop(&stop_flag), SetOnDrop(&done_flag));
        let watch = scope.spawn(|| poll_commits(read_commits, &done_flag));
        scope.spawn(|| forum.read_outputs(&done_flag));
        let writers = [(); 2].map(|()| {
            let random = Random::of(random.below(0..u64::MAX));
            let stop_flag = &stop_flag;
            scope.spawn(move || forum.write(random, MIN_RECORDS, stop_flag))
        });
        inject_faults(members);
        stop_flag.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.join().expect("the writer does not panic");
        }
        let written = began.elapsed();
        let records = forum.truth().consumed.len();
        members.until_all_done(records);
        println!("  {written:.1?}: written; {:.1?}: done", began.elapsed());
        members.end();
        done_flag.store(true, Ordering::Relaxed);
        watch.join().expect("the commit poller does not panic")
    });
    let outputs = forum.cluster.read(forum.topics.out());
    let processes: Vec<_> = members
        .processes()
        .map(|process| (process.started_at_ns, EventLog::read(&process.events)))
        .collect();
    check(&Observations {
        mode: members.mode,
        topics: &forum.topics,
        truth: &forum.truth(),
        processes: &processes,
        snapshots: &snapshots,
        outputs: &outputs,
    })
}

/// Sets a flag on drop.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Injects one fault. On return, all members are running or starting.
fn inject_fault(members: &mut Members<'_>, fault: Fault) {
    match fault {
        Fault::Kill {
            slot,
            at,
            downtime_millis,
        } => {
            sleep_millis(at);
            members.kill(slot);
            sleep_millis(downtime_millis);
            members.start(slot);
        }
        Fault::KillAndRestart { slot, at } => {
            sleep_millis(at);
            members.kill(slot);
            members.start(slot);
        }
        Fault::Leave {
            slot,
            at,
            downtime_millis,
        } => {
            sleep_millis(at);
            members.leave(slot);
            sleep_millis(downtime_millis);
            members.start(slot);
        }
        Fault::ExtraMember { stay_millis } => {
            let extra = members.add_slot();
            members.start(extra);
            members.until_balanced();
            sleep_millis(stay_millis);
            members.leave(extra);
        }
    }
}

/// Returns a function that reads the group's commits, all partitions in one request.
fn commit_reader<'f>(
    forum: &'f Forum<'_>,
    group: &str,
) -> impl Fn() -> Option<Vec<StoredCommit>> + use<'f> {
    let consumer: BaseConsumer = forum
        .cluster
        .client()
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .set("isolation.level", "read_uncommitted")
        .create()
        .expect("a consumer");
    let mut list = TopicPartitionList::new();
    for name in forum.topics.consumed() {
        list.add_partition_range(name, 0, PARTITIONS - 1);
    }
    let topics = &forum.topics;
    move || {
        let found = consumer.committed_offsets(list.clone(), Duration::from_secs(10));
        Some(stored_commits(topics, &found.ok()?))
    }
}

/// Polls the group's commits until `done_flag` is set, and then once more.
fn poll_commits(
    read_commits: impl Fn() -> Option<Vec<StoredCommit>>,
    done_flag: &AtomicBool,
) -> Vec<Snapshot> {
    let mut snapshots: Vec<Snapshot> = Vec::new();
    loop {
        let is_last = done_flag.load(Ordering::Relaxed);
        if let Some(commits) = read_commits() {
            let ns = now_nanos();
            if snapshots.last().is_none_or(|last| last.commits != commits) {
                snapshots.push(Snapshot { ns, commits });
            }
            if is_last {
                return snapshots;
            }
        }
        sleep_millis(POLL_MILLIS);
    }
}

fn stored_commits(topics: &Topics, found: &TopicPartitionList) -> Vec<StoredCommit> {
    let elements = found.elements();
    let found = elements.iter().filter_map(|element| {
        let Offset::Offset(offset) = element.offset() else {
            return None;
        };
        Some(StoredCommit {
            topic: topics.find(element.topic())?,
            partition: element.partition(),
            offset,
            metadata: element.metadata().to_owned(),
        })
    });
    found.collect()
}
