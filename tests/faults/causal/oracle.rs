//! Checks a round against the ground truth. It gets each record's ancestors from the writers, not from headers.
//!
//! ```text
//!   event logs of all processes, by wall clock --> each start:  every ancestor is done and does not run again
//!                                              --> each commit: its complete records have complete ancestors
//!   snapshots of the stored commits -------------------------->  the same, for all partitions at once
//!   the outputs --------------------------------------------->  headers name all ancestors and all committed causes
//! ```

use std::collections::{BTreeMap, BTreeSet};

use keyway::causality::{Causes, Channel, HEADER, Position, Shard, sections_of};
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset};
use keyway_rider::read;
use keyway_tests::cluster::Received;
use keyway_tests::event_log::{Event, EventLog, Kind};

use super::chains::{CONSUMED_TOPICS, GroundTruth, Location, RecordSet, Topics, record_number};
use super::{Mode, RIDER};

/// How late a commit event may be logged, in nanoseconds. A member logs it on the broker's response, and another member
/// may read the commit before that.
const MAX_EVENT_DELAY: u64 = 300_000_000;

/// The maximum time between reading the group's commits and logging the assignment, in nanoseconds.
const MAX_ASSIGNMENT_DELAY: u64 = 2_000_000_000;

/// The maximum number of violations to report.
const MAX_VIOLATIONS: usize = 10;

/// A topic index and a partition number.
type PartitionId = (usize, i32);

/// A partition's commit as stored on the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredCommit {
    pub(crate) topic: usize,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) metadata: String,
}

/// The group's commits at one moment.
pub(crate) struct Snapshot {
    /// A wall-clock time by which the broker had stored the commits, in nanoseconds since 1970.
    pub(crate) ns: u64,
    pub(crate) commits: Vec<StoredCommit>,
}

/// Everything observed in a round.
pub(crate) struct Observations<'a> {
    pub(crate) mode: Mode,
    pub(crate) topics: &'a Topics,
    pub(crate) truth: &'a GroundTruth,
    /// Each process's start time and event log.
    pub(crate) processes: &'a [(u64, EventLog)],
    /// Successive snapshots of the group's commits. The last one is the final state.
    pub(crate) snapshots: &'a [Snapshot],
    pub(crate) outputs: &'a [Received],
}

/// Statistics of a round.
#[derive(Debug, Default)]
pub(crate) struct RoundStats {
    pub(crate) records: usize,
    pub(crate) repeated: usize,
    pub(crate) held: usize,
    /// How often a record waited for a cause in another member's partition.
    pub(crate) foreign_waits: usize,
    pub(crate) partition_moves: usize,
    pub(crate) commits: usize,
    pub(crate) snapshots: usize,
    pub(crate) outputs: usize,
    /// The number of outputs whose producer must have learned causes in an unconsumed topic from the group's commits.
    pub(crate) learned_causes: usize,
}

/// Checks a round.
///
/// # Errors
/// Returns the first ten violations.
pub(crate) fn check(observed: &Observations<'_>) -> Result<RoundStats, String> {
    let mut checker = Checker::new(observed);
    checker.check_event_logs();
    checker.check_snapshots();
    checker.check_outputs();
    match checker.violations.is_empty() {
        true => Ok(checker.counts),
        false => Err(checker.violations.join("\n")),
    }
}

struct Checker<'a> {
    observed: &'a Observations<'a>,
    /// Each record's starts, as indices into the merged event log.
    starts: Vec<Vec<usize>>,
    /// The causes that an output's producer must have learned from the group's commits. Only for records that ran once.
    required_causes: BTreeMap<usize, Causes>,
    counts: RoundStats,
    violations: Vec<String>,
}

/// A record's latest completion.
#[derive(Clone, Copy)]
struct Done {
    process: usize,
    /// True if the process has lost the partition, or had it revoked, since it completed the record.
    is_revoked: bool,
}

/// The group's state at one point while the checker replays the events.
#[derive(Default)]
struct ReplayState {
    done: BTreeMap<usize, Done>,
    owned: BTreeMap<usize, BTreeSet<PartitionId>>,
    /// The records that the commits so far mark as complete.
    complete: BTreeMap<PartitionId, RecordSet>,
    shards: BTreeMap<PartitionId, Causes>,
    /// The causes stored in all commits so far, accumulated after each commit, with that commit's time.
    cumulative_causes: Vec<(u64, Causes)>,
    /// The causes that each process has learned from the group's commits.
    known_causes: BTreeMap<usize, Causes>,
    /// The partitions of killed processes, whose last commit may not have been logged.
    uncertain_partitions: BTreeSet<PartitionId>,
    /// The time of the latest kill.
    killed_at: u64,
    /// Causes whose commit event is still expected, as (deadline, effect, cause).
    awaited_commits: Vec<(u64, usize, usize)>,
}

impl ReplayState {
    fn is_complete(&self, tp: PartitionId, record: usize) -> bool {
        let of = self.complete.get(&tp);
        of.is_some_and(|complete| complete.contains(record))
    }
}

impl<'a> Checker<'a> {
    fn new(observed: &'a Observations<'a>) -> Self {
        Checker {
            observed,
            starts: vec![Vec::new(); observed.truth.locations.len()],
            required_causes: BTreeMap::new(),
            counts: RoundStats::default(),
            violations: Vec::new(),
        }
    }

    fn report_violation(&mut self, message: String) {
        if self.violations.len() < MAX_VIOLATIONS {
            self.violations.push(message);
        }
    }

    fn location(&self, record: usize) -> Location {
        self.observed.truth.locations[record].expect("the record was acknowledged")
    }

    fn partition_of_record(&self, record: usize) -> PartitionId {
        let location = self.location(record);
        (location.topic, location.partition)
    }

    fn record_label(&self, record: usize) -> String {
        let Location {
            topic,
            partition,
            offset,
        } = self.location(record);
        format!("{}-{partition}@{offset}", self.observed.topics.names[topic])
    }

    /// Returns the record's ancestors in the consumed topics, as far as the group's scope orders them.
    fn causes_of(&self, record: usize) -> Vec<usize> {
        let ancestors = self.observed.truth.ancestors[record].iter();
        ancestors
            .filter(|cause| self.location(*cause).topic < CONSUMED_TOPICS)
            .filter(|cause| self.is_in_scope(record, *cause))
            .collect()
    }

    fn is_in_scope(&self, effect: usize, cause: usize) -> bool {
        !self.observed.mode.is_copartitioned
            || self.location(effect).partition == self.location(cause).partition
    }

    fn record_of_event(&self, event: &Event) -> Option<usize> {
        let location = Location {
            topic: self.observed.topics.find(&event.topic)?,
            partition: event.partition,
            offset: event.offset?.get(),
        };
        self.observed.truth.consumed.get(&location).copied()
    }

    fn partition_of(&self, event: &Event) -> Option<PartitionId> {
        Some((self.observed.topics.find(&event.topic)?, event.partition))
    }

    /// Returns the records that this commit marks as complete, and its shard (the part of the causal frontier that it
    /// stores).
    fn decode_commit(
        &self,
        tp: PartitionId,
        offset: i64,
        metadata: &str,
    ) -> (RecordSet, Option<Shard>) {
        let base = Offset::new(offset).expect("committed offsets are not negative");
        let metadata = read(base, metadata.as_bytes(), DEFAULT_MAX_WINDOW);
        let map: HoleMap = metadata.map.expect("a valid hole map").map;
        let mut complete = RecordSet::default();
        let first = Location {
            topic: tp.0,
            partition: tp.1,
            offset: 0,
        };
        let last = Location {
            offset: i64::MAX,
            ..first
        };
        for (location, record) in self.observed.truth.consumed.range(first..=last) {
            if Offset::new(location.offset).is_some_and(|offset| map.is_complete(offset)) {
                complete.insert(*record);
            }
        }
        let expected = self.observed.mode.has_rider.then_some(RIDER);
        assert_eq!(sections_of(&metadata.rider).application.bytes(), expected);
        (complete, Shard::of(&metadata.rider))
    }

    /// Merges all event logs by wall-clock time, keeping each process's own order.
    fn merged_events(&self) -> Vec<(usize, usize)> {
        let mut merged_events = Vec::new();
        for (process, (_, log)) in self.observed.processes.iter().enumerate() {
            let mut latest = 0;
            for (at, event) in log.events.iter().enumerate() {
                latest = event.ns.max(latest);
                merged_events.push((latest, process, at));
            }
        }
        merged_events.sort();
        merged_events
            .into_iter()
            .map(|(_, process, at)| (process, at))
            .collect()
    }

    fn check_event_logs(&mut self) {
        let processes = self.observed.processes;
        let merged_events = self.merged_events();
        for (when, &(process, at)) in merged_events.iter().enumerate() {
            let event = &processes[process].1.events[at];
            if let (Kind::Start, Some(record)) = (event.kind, self.record_of_event(event)) {
                self.starts[record].push(when);
            }
        }
        let mut state = ReplayState::default();
        for (when, &(process, at)) in merged_events.iter().enumerate() {
            let events = &processes[process].1.events[at..];
            match events[0].kind {
                Kind::Committed => self.check_commit(&mut state, process, events),
                _ => self.apply_event(&mut state, when, process, &events[0]),
            }
        }
        for (record, starts) in self.starts.iter().enumerate() {
            self.counts.repeated += starts.len().saturating_sub(1);
            self.counts.records += usize::from(state.done.contains_key(&record));
        }
        let all = self.observed.truth.consumed.len();
        if self.counts.records != all {
            self.report_violation(format!(
                "only {} of {all} records are done",
                self.counts.records
            ));
        }
        self.check_overdue_commits(&mut state, u64::MAX);
    }

    fn apply_event(&mut self, state: &mut ReplayState, when: usize, process: usize, event: &Event) {
        let (record, tp) = (self.record_of_event(event), self.partition_of(event));
        match (event.kind, record, tp) {
            (Kind::Start, Some(record), _) => self.check_start(state, when, process, record),
            (Kind::Done, Some(record), _) => {
                let done = Done {
                    process,
                    is_revoked: false,
                };
                state.done.insert(record, done);
            }
            (Kind::Held, Some(record), _) => {
                self.counts.held += 1;
                let owned = state.owned.get(&process);
                let is_foreign = |cause: &usize| {
                    let tp = self.partition_of_record(*cause);
                    let owns = owned.is_some_and(|owned| owned.contains(&tp));
                    !owns && !state.is_complete(tp, *cause)
                };
                let has_foreign_cause = self.causes_of(record).iter().any(is_foreign);
                self.counts.foreign_waits += usize::from(has_foreign_cause);
            }
            (Kind::Assigned, _, Some(tp)) => {
                self.counts.partition_moves += usize::from(state.shards.contains_key(&tp));
                state.owned.entry(process).or_default().insert(tp);
                // An assignment is logged once it is restored, which waits for a killed owner's open transaction.
                let may_have_waited =
                    self.observed.mode.is_transactional && !state.uncertain_partitions.is_empty();
                let read = event
                    .ns
                    .saturating_sub(MAX_ASSIGNMENT_DELAY)
                    .min(if may_have_waited {
                        state.killed_at
                    } else {
                        u64::MAX
                    })
                    .max(self.observed.processes[process].0);
                let known_causes = state.known_causes.entry(process).or_default();
                let cumulative_causes = state
                    .cumulative_causes
                    .iter()
                    .rev()
                    .find(|(committed_at, _)| *committed_at <= read);
                let cumulative_causes =
                    cumulative_causes.map(|(_, cumulative_causes)| cumulative_causes);
                for causes in cumulative_causes.into_iter().chain(state.shards.get(&tp)) {
                    known_causes.merge_all(causes);
                }
            }
            (Kind::Revoked | Kind::Lost, _, Some(tp)) => {
                state.owned.entry(process).or_default().remove(&tp);
                for (record, done) in &mut state.done {
                    done.is_revoked |=
                        done.process == process && self.partition_of_record(*record) == tp;
                }
            }
            (Kind::Killed, ..) => {
                state.killed_at = event.ns;
                let owned = state.owned.remove(&process);
                state
                    .uncertain_partitions
                    .extend(owned.into_iter().flatten());
            }
            _ => {}
        }
    }

    fn check_start(&mut self, state: &ReplayState, when: usize, process: usize, record: usize) {
        for cause in self.causes_of(record) {
            let (effect, cause_name) = (self.record_label(record), self.record_label(cause));
            let Some(done) = state.done.get(&cause) else {
                self.report_violation(format!(
                    "{effect} started before its cause {cause_name} was ever done"
                ));
                continue;
            };
            let elsewhere = done.process != process || done.is_revoked;
            let again = self.starts[cause].last().is_some_and(|last| *last > when);
            if elsewhere && again {
                self.report_violation(format!("{effect} started after another member had done its cause {cause_name}, but that cause later \
                     ran again"));
            }
        }
        if let ([_], Some(known_causes)) =
            (&self.starts[record][..], state.known_causes.get(&process))
        {
            self.required_causes.insert(record, known_causes.clone());
        }
    }

    /// Checks one partition's commit, which is the first of its process's remaining `events`.
    fn check_commit(&mut self, state: &mut ReplayState, process: usize, events: &[Event]) {
        let event = &events[0];
        self.counts.commits += 1;
        self.check_overdue_commits(state, event.ns);
        let (Some(tp), Some(offset)) = (self.partition_of(event), event.offset) else {
            return;
        };
        let (complete, shard) = self.decode_commit(tp, offset.get(), &event.metadata);
        let Some(shard) = shard else {
            self.report_violation(format!(
                "a commit has no causal frontier shard in its rider: {event:?}"
            ));
            return;
        };
        self.check_shard(state, tp, event, &shard);
        state.uncertain_partitions.remove(&tp);
        let before = state.complete.insert(tp, complete).unwrap_or_default();
        let fresh: Vec<_> = state.complete[&tp].difference(&before).collect();
        for effect in fresh {
            for cause in self.causes_of(effect) {
                let tp = self.partition_of_record(cause);
                let owned = state.owned.get(&process);
                let until = match owned.is_some_and(|owned| owned.contains(&tp)) {
                    true => end_of_request(events) + 1,
                    false => event.ns + MAX_EVENT_DELAY,
                };
                if !state.is_complete(tp, cause) {
                    state.awaited_commits.push((until, effect, cause));
                }
            }
        }
    }

    /// Checks the causal frontier shard in a commit, and records its causes: those learned from other partitions, and
    /// its own partition's highest complete offset.
    fn check_shard(
        &mut self,
        state: &mut ReplayState,
        tp: PartitionId,
        event: &Event,
        shard: &Shard,
    ) {
        let mut causes = shard.learned.clone();
        let own = Location {
            topic: tp.0,
            partition: tp.1,
            offset: 0,
        };
        let (channel, _) = self.observed.topics.cause(own);
        if shard.topic != channel.topic() || shard.is_lossy {
            self.report_violation(format!(
                "a commit's causal frontier shard is marked as incomplete or belongs to another topic: {event:?}"
            ));
        }
        if let Some(highest) = shard.highest_complete {
            causes.merge(channel, highest);
        }
        let before = state.shards.get(&tp);
        let lost = before.and_then(|before| missing_causes(&causes, before).first().copied());
        if let Some((channel, position)) = lost {
            self.report_violation(format!("a commit no longer stores the cause in partition {channel} at offset {position}: {event:?}"));
        }
        let mut cumulative_causes = state
            .cumulative_causes
            .last()
            .map_or_else(Causes::new, |last| last.1.clone());
        cumulative_causes.merge_all(&causes);
        state.cumulative_causes.push((event.ns, cumulative_causes));
        state.shards.insert(tp, causes);
    }

    /// Reports expected commit events that are overdue.
    fn check_overdue_commits(&mut self, state: &mut ReplayState, now: u64) {
        for (until, effect, cause) in std::mem::take(&mut state.awaited_commits) {
            let tp = self.partition_of_record(cause);
            let is_known = state.is_complete(tp, cause) || state.uncertain_partitions.contains(&tp);
            match is_known {
                true => {}
                false if until > now => state.awaited_commits.push((until, effect, cause)),
                // The commit was stored in time, and only its log event is late: the member's thread stalled after the
                // broker's response.
                false if self.was_stored_by(until, cause) => {}
                false => {
                    let (effect, cause) = (self.record_label(effect), self.record_label(cause));
                    self.report_violation(format!(
                        "{effect} was committed, but its cause {cause} was still uncommitted at {until} ns"
                    ));
                }
            }
        }
    }

    /// Returns true if a snapshot up to this time shows the record as complete.
    fn was_stored_by(&self, ns: u64, record: usize) -> bool {
        let tp = self.partition_of_record(record);
        let latest = self.observed.snapshots.iter().rfind(|seen| seen.ns <= ns);
        let mut commits = latest.into_iter().flat_map(|seen| &seen.commits);
        let commit = commits.find(|commit| (commit.topic, commit.partition) == tp);
        commit.is_some_and(|commit| {
            let (complete, _) = self.decode_commit(tp, commit.offset, &commit.metadata);
            complete.contains(record)
        })
    }

    /// Checks that no snapshot of the commits has a complete effect with an incomplete cause.
    fn check_snapshots(&mut self) {
        let observed = self.observed;
        self.counts.snapshots = observed.snapshots.len();
        let mut others = RecordSet::default();
        for (record, location) in observed.truth.locations.iter().enumerate() {
            if location.is_none_or(|location| location.topic >= CONSUMED_TOPICS) {
                others.insert(record);
            }
        }
        for (at, snapshot) in observed.snapshots.iter().enumerate() {
            let mut complete = RecordSet::default();
            for commit in &snapshot.commits {
                let tp = (commit.topic, commit.partition);
                complete.merge(&self.decode_commit(tp, commit.offset, &commit.metadata).0);
            }
            let mut settled = others.clone();
            settled.merge(&complete);
            for effect in complete.iter() {
                let missing = observed.truth.ancestors[effect]
                    .difference(&settled)
                    .find(|cause| self.is_in_scope(effect, *cause));
                if let Some(cause) = missing {
                    let (effect, cause) = (self.record_label(effect), self.record_label(cause));
                    self.report_violation(format!(
                        "snapshot {at} has {effect} as complete, but not its cause {cause}"
                    ));
                }
            }
            let open = observed
                .truth
                .consumed
                .values()
                .find(|record| !complete.contains(**record));
            if let (Some(open), true) = (open, at + 1 == observed.snapshots.len()) {
                self.report_violation(format!(
                    "{} is not committed at the end",
                    self.record_label(*open)
                ));
            }
        }
    }

    fn check_outputs(&mut self) {
        let observed = self.observed;
        self.counts.outputs = observed.outputs.len();
        let mut sent = vec![0; observed.truth.locations.len()];
        for output in observed.outputs {
            let record = record_number(output.value.as_deref());
            sent[record] += 1;
            let at = format!("the output {}@{}", output.partition, output.offset);
            let mut stamps = output.headers.iter().filter(|(name, _)| name == HEADER);
            let (Some((_, Some(causal_header))), None) = (stamps.next(), stamps.next()) else {
                self.report_violation(format!("{at} does not have exactly one causal header"));
                continue;
            };
            let causes = match Causes::decode(causal_header) {
                Ok(causes) => causes,
                Err(error) => {
                    self.report_violation(format!("{at} has an invalid causal header: {error}"));
                    continue;
                }
            };
            let ancestors = observed.truth.ancestors[record].iter();
            for cause in ancestors.chain([record]) {
                let (channel, position) = observed.topics.cause(self.location(cause));
                if !causes.covers(channel, position) {
                    let (of, cause) = (self.record_label(record), self.record_label(cause));
                    self.report_violation(format!(
                        "the causal header of {at} (from {of}) lacks the cause {cause}"
                    ));
                }
            }
            if let Some(required_causes) = self.required_causes.get(&record) {
                let learned = |(channel, _): (Channel, Position)| {
                    let mut consumed = (0..CONSUMED_TOPICS).map(|topic| {
                        observed
                            .topics
                            .cause(Location {
                                topic,
                                partition: 0,
                                offset: 0,
                            })
                            .0
                            .topic()
                    });
                    consumed.all(|consumed| consumed != channel.topic())
                };
                self.counts.learned_causes += usize::from(required_causes.iter().any(learned));
                if let Some((channel, position)) = missing_causes(&causes, required_causes).first()
                {
                    let of = self.record_label(record);
                    self.report_violation(format!("the causal header of {at} (from {of}) lacks partition {channel} at offset {position}, \
                         which an earlier commit stored"));
                }
            }
        }
        for record in observed.truth.consumed.values() {
            let is_expected = match self.starts[*record].len() {
                _ if observed.mode.is_transactional => sent[*record] == 1,
                1 => sent[*record] == 1,
                _ => sent[*record] > 0,
            };
            if !is_expected {
                let (of, starts) = (self.record_label(*record), self.starts[*record].len());
                let sent = sent[*record];
                self.report_violation(format!("{of} ran {starts} times and has {sent} outputs"));
            }
        }
    }
}

/// Returns the latest time at which the commit request of the first event may have been logged. It has one event per
/// partition, and the thread may stall between them.
fn end_of_request(events: &[Event]) -> u64 {
    let mut partitions = BTreeSet::new();
    let commits = events.iter().filter(|event| event.kind == Kind::Committed);
    let request = commits.take_while(|event| partitions.insert((&event.topic, event.partition)));
    request.last().map_or(0, |event| event.ns)
}

/// Returns the causes in `wanted` that `found` does not cover.
fn missing_causes(found: &Causes, wanted: &Causes) -> Vec<(Channel, Position)> {
    let entries = wanted.iter();
    entries
        .filter(|(channel, position)| !found.covers(*channel, *position))
        .collect()
}
