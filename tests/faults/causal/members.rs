//! The members: `keyway run --causal` processes, each with its own event log.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use keyway_tests::checker::held;
use keyway_tests::command::Running;
use keyway_tests::event_log::{EventLog, Kind, record_kill};
use keyway_tests::random::Random;
use keyway_tests::world::Protocol;
use keyway_tests::{count, wait};

use super::chains::{Forum, PARTITIONS};
use super::{Mode, RIDER};
use crate::fleet::{WAIT_TIMEOUT, new_group, sleep_millis, stop_during_outage};

/// Milliseconds between two reads of all event logs. Reading more often would take a core from the members.
const READ_INTERVAL_MILLIS: u64 = 200;

/// A group that consumes a forum's topics.
pub(crate) struct Members<'f> {
    forum: &'f Forum<'f>,
    pub(crate) group: String,
    protocol: Protocol,
    pub(super) mode: Mode,
    pub(super) topics: Vec<String>,
    pub(super) output: String,
    /// Further arguments of all members.
    pub(crate) arguments: Vec<String>,
    handler_millis: u64,
    directory: Option<tempfile::TempDir>,
    slots: Vec<MemberSlot>,
}

#[derive(Default)]
struct MemberSlot {
    processes: Vec<Process>,
    running: Option<Running>,
}

/// One member process.
pub(crate) struct Process {
    pub(crate) events: PathBuf,
    /// A wall-clock time before the process started, in nanoseconds since 1970.
    pub(crate) started_at_ns: u64,
}

impl<'f> Members<'f> {
    pub(crate) fn new(
        forum: &'f Forum<'f>,
        protocol: Protocol,
        mode: Mode,
        random: &mut Random,
    ) -> Self {
        Members {
            forum,
            group: new_group(forum.cluster, protocol),
            protocol,
            mode,
            topics: forum.topics.consumed().to_vec(),
            output: forum.topics.out().to_owned(),
            arguments: Vec::new(),
            handler_millis: random.below(2..20),
            directory: Some(tempfile::tempdir().expect("a temporary directory")),
            slots: Vec::new(),
        }
    }

    /// Adds a member slot, in which one process runs at a time and can be replaced. Returns its index.
    pub(crate) fn add_slot(&mut self) -> usize {
        self.slots.push(MemberSlot::default());
        self.slots.len() - 1
    }

    pub(crate) fn start(&mut self, slot: usize) {
        let directory = self.directory.as_ref().expect("the log directory");
        let name = format!("events-{slot}-{}", self.slots[slot].processes.len());
        let events = directory.path().join(name);
        let mut arguments: Vec<String> = [
            "run",
            "--causal",
            "--brokers",
            self.forum.cluster.bootstrap(),
            "--group",
            &self.group,
            "--handler",
            &format!("sleep:{}ms", self.handler_millis),
            "--output",
            &self.output,
            "--events",
            events.to_str().expect("a UTF-8 path"),
        ]
        .map(str::to_owned)
        .into();
        for topic in &self.topics {
            arguments.extend(["--topic".to_owned(), topic.clone()]);
        }
        arguments.extend(self.arguments.iter().cloned());
        let options = [
            (
                self.mode.is_copartitioned,
                "--causal-scope=partition".to_owned(),
            ),
            (self.mode.has_lineages, "--write-lineage".to_owned()),
            (self.mode.is_transactional, "--exactly-once".to_owned()),
            (
                self.mode.has_rider,
                format!("--rider-hex={}", hex::encode(RIDER)),
            ),
        ];
        arguments.extend(
            options
                .into_iter()
                .filter_map(|(is_on, option)| is_on.then_some(option)),
        );
        let properties: &[&str] = match self.protocol {
            Protocol::Cooperative if self.mode.is_copartitioned => &[],
            Protocol::Range => &["partition.assignment.strategy=range"],
            Protocol::Cooperative => &["partition.assignment.strategy=cooperative-sticky"],
            Protocol::Consumer => &["group.protocol=consumer"],
        };
        let times: &[&str] = match self.protocol {
            // Under the consumer protocol the broker sets the session and heartbeat timeouts.
            Protocol::Consumer => &[],
            _ => &["session.timeout.ms=6000", "heartbeat.interval.ms=300"],
        };
        for property in properties.iter().chain(times) {
            arguments.extend(["-X".to_owned(), (*property).to_owned()]);
        }
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let started_at_ns = SystemTime::now().duration_since(UNIX_EPOCH);
        let started_at_ns = started_at_ns.unwrap_or_default().as_nanos() as u64;
        let entry = &mut self.slots[slot];
        entry.processes.push(Process {
            events,
            started_at_ns,
        });
        entry.running = Some(Running::start(&arguments));
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self, slot: usize) {
        let slot = &mut self.slots[slot];
        let mut running = slot.running.take().expect("a running member");
        assert_eq!(running.ended(), None, "the member exited on its own");
        running.kill();
        record_kill(&slot.processes.last().expect("a started member").events);
    }

    /// Sends SIGTERM and waits for a graceful shutdown.
    pub(crate) fn leave(&mut self, slot: usize) {
        let running = self.slots[slot].running.take().expect("a running member");
        running.signal("TERM");
        let end = running.join(WAIT_TIMEOUT);
        let process = self.slots[slot].processes.last().expect("a started member");
        let lost = EventLog::read(&process.events).count(Kind::Lost);
        assert!(
            end.success() || lost > 0,
            "the shutdown failed although no partition was lost: {end}"
        );
    }

    /// Like [`leave`](Self::leave), at a time when the last commit may fail.
    pub(crate) fn leave_during_outage(&mut self, slot: usize) {
        stop_during_outage(self.slots[slot].running.take().expect("a running member"));
    }

    /// Stops all running members.
    pub(crate) fn end(&mut self) {
        for slot in 0..self.slots.len() {
            if self.slots[slot].running.is_some() {
                self.leave(slot);
            }
        }
    }

    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.slots.iter().flat_map(|slot| &slot.processes)
    }

    /// Waits until the running members own all partitions, and each has at least one.
    pub(crate) fn until_balanced(&mut self) {
        let partitions = PARTITIONS as usize * self.topics.len();
        let all = wait::try_until(WAIT_TIMEOUT, || {
            sleep_millis(READ_INTERVAL_MILLIS);
            let held = self.owned_partition_counts();
            let is_balanced = held.iter().all(|held| *held > 0)
                && count::exactly(held.iter().sum::<usize>(), partitions);
            is_balanced.then_some(())
        });
        assert!(
            all.is_some(),
            "the members own {:?} of {partitions} partitions",
            self.owned_partition_counts()
        );
    }

    fn owned_partition_counts(&mut self) -> Vec<usize> {
        let running = self.slots.iter_mut().enumerate().filter_map(|(at, slot)| {
            let running = slot.running.as_mut()?;
            if let Some(end) = running.ended() {
                panic!("the member in slot {at} exited on its own: {end}");
            }
            let log = EventLog::read(&slot.processes.last()?.events);
            let last = log.events.last();
            Some(last.map_or(0, |last| held(&log.events, &last.member).len()))
        });
        running.collect()
    }

    /// Waits until this many distinct records are done.
    pub(crate) fn until_all_done(&mut self, records: usize) {
        let all = wait::try_until(WAIT_TIMEOUT, || {
            sleep_millis(READ_INTERVAL_MILLIS);
            count::at_least(self.done_records(), records).then_some(())
        });
        self.owned_partition_counts();
        assert!(
            all.is_some(),
            "only {} of {records} records are done; the others may be stuck waiting for their causes",
            self.done_records()
        );
    }

    fn done_records(&self) -> usize {
        let mut done = BTreeMap::<String, BTreeSet<(i32, i64)>>::new();
        for process in self.processes() {
            for event in EventLog::read(&process.events).events {
                if let (Kind::Done, Some(offset)) = (event.kind, event.offset) {
                    let of = done.entry(event.topic).or_default();
                    of.insert((event.partition, offset.get()));
                }
            }
        }
        done.values().map(BTreeSet::len).sum()
    }

    /// Preserves the logs after a failed test, and returns their directory.
    pub(crate) fn keep_logs(&mut self) -> PathBuf {
        let directory = self.directory.take().expect("the log directory");
        let kept = directory.keep();
        fs::canonicalize(&kept).unwrap_or(kept)
    }
}

impl Drop for Members<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() && self.directory.is_some() {
            println!("the logs are in {}", self.keep_logs().display());
        }
    }
}
