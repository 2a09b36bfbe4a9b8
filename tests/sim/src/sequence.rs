//! The reference model of sequential dispatch and of the timestamp merge.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyway_core::{Timestamp, WorkerIndex};

use crate::assignment::Assignment;
use crate::record::Lane;

/// The order in which a scenario's records start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sequencing {
    /// Only each lane is ordered.
    None,
    /// Each partition is one sequence.
    Partition,
    /// All partitions are one sequence, as if they were partition 0 of several topics.
    Merge { idle_wait: Duration },
}

/// The state of one assignment under sequential dispatch.
#[derive(Debug, Default)]
pub(crate) struct SequenceModel {
    /// The worker of the last dispatched record.
    pub(crate) worker: Option<WorkerIndex>,
    /// Records with an attempt that did not succeed, and those that were in flight behind them.
    pub(crate) failed: BTreeSet<i64>,
    /// For each dispatched record, the lanes that were blocked at its dispatch or since.
    may_pass: BTreeMap<i64, BTreeSet<Lane>>,
    pub(crate) arrived_at: BTreeMap<i64, Timestamp>,
    /// The last log end that was reported to the core.
    pub(crate) log_end: Option<i64>,
}

impl Assignment {
    /// Returns the lanes that have a failed record, or one that the gate holds.
    pub(crate) fn blocked_lanes(&self) -> BTreeSet<Lane> {
        let failed = self
            .sequence
            .failed
            .iter()
            .chain(self.in_flight_at_rerun.keys());
        let blocking = failed
            .chain(&self.held_by_gate)
            .filter(|offset| self.incomplete.contains(offset));
        blocking.map(|offset| self.lane_of(*offset)).collect()
    }

    /// Returns the incomplete records that are not in flight, in offset order.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = i64> {
        self.incomplete.difference(&self.in_flight).copied()
    }

    pub(crate) fn record_sequential_dispatch(&mut self, offset: i64, worker: WorkerIndex) {
        self.sequence.worker = Some(worker);
        let blocked = self.blocked_lanes();
        self.sequence.may_pass.insert(offset, blocked);
    }

    /// Records that a record has failed. Call it when its handler returns and again at its report, or when a transaction
    /// rejects its write.
    pub(crate) fn record_failure(&mut self, offset: i64) {
        let lane = self.lane_of(offset);
        for in_flight in &self.in_flight {
            if self.lanes[in_flight] == lane && *in_flight >= offset {
                self.sequence.failed.insert(*in_flight);
            }
            self.sequence
                .may_pass
                .entry(*in_flight)
                .or_default()
                .insert(lane);
        }
    }

    /// Returns true if the record at `offset` may start before the unfinished one at `earlier`.
    pub(crate) fn may_overtake(&self, offset: i64, earlier: i64) -> bool {
        let lane = self.lane_of(earlier);
        self.sequence
            .may_pass
            .get(&offset)
            .is_some_and(|lanes| lanes.contains(&lane))
            || self.in_flight_at_rerun.keys().any(|rerun| {
                self.lane_of(*rerun) == lane && self.was_in_flight_at_rerun(offset, *rerun)
            })
    }
}
