//! Counts the records that a consumer repeats or loses after a SIGKILL beside one stuck key.
//!
//! Each handler call posts its record to a service in this process, which never responds for one key. Once nothing else
//! finishes, the consumer is killed, the key recovers, and the consumer starts again. The service's log gives the counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use std::{env, thread};

use keyway_tests::cluster::Cluster;
use serde::Serialize;

use crate::cases::with_separators;
use crate::committed::{commit_reader, committed_records};
use crate::contender::{Contender, Task, Work};
use crate::entrant::{Entrant, Process};
use crate::libraries;
use crate::service::RecordingService;
use crate::topics::{Load, Topics, zipf_key};

const RECORDS: u64 = 20_000;

const CONCURRENCY: u32 = 64;

/// The stuck key's index among the Zipf keys. The tenth has 1 % of the records.
const STUCK_KEY: usize = 9;

/// How long nothing finishes before the kill. It spans several commits, so the counts don't depend on their timing.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// The timeout of each step. A restart waits for the killed member's session, which expires after 45 s.
const TIMEOUT: Duration = Duration::from_secs(180);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The arguments of `crash`.
#[derive(Debug, clap::Parser)]
pub struct Crash {
    /// Contenders with async handlers, separated by commas.
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "CONTENDER",
        default_value = "key,ruststream,prosody,arroyo,key-queues"
    )]
    contenders: Vec<Contender>,
}

/// What happened to one contender's records.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Outcome {
    /// The records in the topic.
    pub records: u64,
    /// The records that had finished before the kill.
    pub finished: u64,
    /// The successful calls for records that had already finished.
    pub repeated: u64,
    /// The records that never finished, although the group has committed all.
    pub lost: u64,
}

impl Outcome {
    /// `calls` has the record number of each successful call. The first `before_kill` of them preceded the kill.
    pub fn of(records: u64, calls: &[u64], before_kill: usize) -> Self {
        let distinct = |calls: &[u64]| BTreeSet::from_iter(calls).len() as u64;
        Self {
            records,
            finished: distinct(&calls[..before_kill]),
            repeated: calls.len() as u64 - distinct(calls),
            lost: records - distinct(calls),
        }
    }
}

impl Crash {
    /// Prints a table, and returns the outcomes by contender. The contenders mostly wait, so all run at the same time.
    ///
    /// # Errors
    /// If a contender can't be built, exits, or does not finish in time.
    pub fn run(&self, cluster: &Cluster) -> Result<BTreeMap<String, Outcome>, String> {
        if self.contenders.iter().any(|it| it.is_library()) {
            libraries::program()?;
        }
        let mut topics = Topics::new(cluster);
        let topic = &topics.with(Load::Orders { records: RECORDS });
        let outcomes: Vec<_> = thread::scope(|scope| {
            let spawn =
                |&contender| scope.spawn(move || kill_and_restart(cluster, contender, topic));
            let runs = Vec::from_iter(self.contenders.iter().map(spawn));
            runs.into_iter()
                .map(|run| run.join().expect("no panic"))
                .collect()
        });
        println!(
            "| of {} records | finished before the kill | repeated | lost |",
            with_separators(RECORDS)
        );
        println!("|---|---:|---:|---:|");
        let mut by_name = BTreeMap::new();
        for (contender, outcome) in self.contenders.iter().zip(outcomes) {
            let outcome = outcome.map_err(|error| format!("{}: {error}", contender.name()))?;
            let cells = [outcome.finished, outcome.repeated, outcome.lost].map(with_separators);
            println!("| {} | {} |", contender.title(), cells.join(" | "));
            by_name.insert(contender.name(), outcome);
        }
        Ok(by_name)
    }
}

fn kill_and_restart(
    cluster: &Cluster,
    contender: Contender,
    topic: &str,
) -> Result<Outcome, String> {
    let service = RecordingService::start(Some(zipf_key(STUCK_KEY)));
    let (group, work) = (cluster.unique("crash"), Work::Http(service.port()));
    let task = Task {
        at_once: Some(CONCURRENCY),
        ..Task::new(contender, cluster.bootstrap(), group, topic, RECORDS, work)
    };
    let entrant = Entrant {
        contender,
        program: env::current_exe().map_err(|error| error.to_string())?,
        suffix: "",
        baseline: 0,
    };
    let (mut count, mut changed) = (0, Instant::now());
    run_until(entrant.start(&task)?, "stall", || {
        if service.count() > count {
            (count, changed) = (service.count(), Instant::now());
        }
        Ok(count > 0 && changed.elapsed() >= QUIET_TIME)
    })?;
    let before_kill = service.count();
    service.recover();
    let reader = commit_reader(cluster, &task.group)?;
    run_until(
        entrant.start(&task)?,
        "commit all records after its restart",
        || Ok(committed_records(&reader, topic)? >= RECORDS),
    )?;
    Ok(Outcome::of(RECORDS, &service.accepted(), before_kill))
}

/// Lets a process run until `is_done`, and then kills it with SIGKILL.
fn run_until(
    mut process: Process,
    goal: &str,
    mut is_done: impl FnMut() -> Result<bool, String>,
) -> Result<(), String> {
    let start = Instant::now();
    while !is_done()? {
        process.check_running()?;
        if start.elapsed() > TIMEOUT {
            return Err(format!("the contender did not {goal} within {TIMEOUT:?}"));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
