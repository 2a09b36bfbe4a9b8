//! Replays the event logs of all processes, and checks each start and each commit.

use std::collections::{BTreeMap, BTreeSet};

use keyway_causal::{Causes, Shard};
use keyway_tests::event_log::{Event, Kind};

use super::{Checker, PartitionId, missing_causes};
use crate::causal::chains::{Location, RecordSet};

/// How late a commit event may be logged, in nanoseconds. A member logs it on the broker's response, and another member
/// may read the commit before that.
const MAX_EVENT_DELAY: u64 = 300_000_000;

/// The maximum time between reading the group's commits and logging the assignment, in nanoseconds.
const MAX_ASSIGNMENT_DELAY: u64 = 2_000_000_000;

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

impl Checker<'_> {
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

    pub(super) fn check_event_logs(&mut self) {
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
                let until = if owned.is_some_and(|owned| owned.contains(&tp)) {
                    end_of_request(events) + 1
                } else {
                    event.ns + MAX_EVENT_DELAY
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
}

/// Returns the latest time at which the commit request of the first event may have been logged. It has one event per
/// partition, and the thread may stall between them.
fn end_of_request(events: &[Event]) -> u64 {
    let mut partitions = BTreeSet::new();
    let commits = events.iter().filter(|event| event.kind == Kind::Committed);
    let request = commits.take_while(|event| partitions.insert((&event.topic, event.partition)));
    request.last().map_or(0, |event| event.ns)
}
