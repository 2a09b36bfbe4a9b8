//! Checks a round against the ground truth. It gets each record's ancestors from the writers, not from headers.
//!
//! ```text
//!   event logs of all processes, by wall clock --> each start:  every ancestor is done and does not run again
//!                                              --> each commit: its complete records have complete ancestors
//!   snapshots of the stored commits -------------------------->  the same, for all partitions at once
//!   the outputs --------------------------------------------->  headers name all ancestors and all committed causes
//! ```

mod events;
mod stored;

use std::collections::BTreeMap;

use keyway_causal::{Causes, Channel, Position, Shard, sections_of};
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset};
use keyway_rider::read;
use keyway_tests::cluster::Received;
use keyway_tests::event_log::{Event, EventLog};

use super::chains::{CONSUMED_TOPICS, GroundTruth, Location, RecordSet, Topics};
use super::{Mode, RIDER};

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
    if !checker.violations.is_empty() {
        return Err(checker.violations.join("\n"));
    }
    Ok(checker.counts)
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
}

/// Returns the causes in `wanted` that `found` does not cover.
fn missing_causes(found: &Causes, wanted: &Causes) -> Vec<(Channel, Position)> {
    let entries = wanted.iter();
    entries
        .filter(|(channel, position)| !found.covers(*channel, *position))
        .collect()
}
