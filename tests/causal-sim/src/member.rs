//! One member: the real core and causal gate, inside a simulated engine.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use keyway_causal::{CausalConfig, CausalGate, KeyHistories};
use keyway_core::{
    CommitFinished, CommitPlan, Core, Epoch, LaneIndex, Leases, PartitionSlot, RouteId, Sending,
    Staged, Task, Timestamp,
};
use keyway_offsets::{HoleMap, Offset};

use crate::bits::BitSet;
use crate::record::Payload;
use crate::scenario::Scenario;
use crate::steps::outputs::Outgoing;

/// The oracle's view of one assignment.
#[derive(Debug)]
pub(crate) struct Assignment {
    pub(crate) epoch: Epoch,
    pub(crate) start: i64,
    pub(crate) map: HoleMap,
    /// Records that are finished under this assignment, with their outputs acknowledged.
    pub(crate) done: BTreeSet<i64>,
    /// The step at which an output of each record was first rejected.
    pub(crate) rejected_at: BTreeMap<i64, usize>,
    /// The partition's complete records: those covered by the restored commit, and those completed since.
    pub(crate) complete: BitSet,
}

impl Assignment {
    /// Returns true if this member knows locally that the record is complete.
    pub(crate) fn is_done(&self, offset: i64) -> bool {
        offset < self.start
            || self.done.contains(&offset)
            || Offset::new(offset).is_some_and(|at| self.map.is_complete(at))
    }
}

/// One partition as the member sees it.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    pub(crate) assignment: Option<Assignment>,
    pub(crate) position: i64,
    /// The last consumer position reported to the core.
    pub(crate) reported: i64,
    pub(crate) paused: bool,
    /// The number of commits tried since the partition's revoke began. `None` if it is not being revoked.
    pub(crate) revoke_tries: Option<u32>,
}

/// A pool task that runs the records of one lane.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) route: RouteId,
    /// The step at which the core dispatched the records.
    pub(crate) dispatched_at: usize,
    pub(crate) queue: VecDeque<Task<Payload>>,
    pub(crate) running: Option<Task<Payload>>,
}

/// The oracle's snapshot of the ground truth when a commit was planned.
#[derive(Clone, Debug, Default)]
pub(crate) struct OracleSnapshot {
    /// The complete records of each partition in the commit.
    pub(crate) complete: Vec<BitSet>,
    /// The records that the member had seen in partitions that the group does not consume.
    pub(crate) learned: BitSet,
    pub(crate) is_lost: bool,
}

/// One partition's commit in a request.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) slot: usize,
    pub(crate) epoch: Epoch,
    pub(crate) offset: Offset,
    /// The hole map, which `text` may omit.
    pub(crate) planned: HoleMap,
    pub(crate) text: keyway_rider::CommitText,
    pub(crate) complete: BitSet,
    pub(crate) is_lost: bool,
    /// The partition's number of stored commits when the response was lost.
    pub(crate) commit_count: u64,
}

/// A commit request in flight to the broker.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) plan: CommitPlan,
    pub(crate) entries: Vec<Entry>,
    pub(crate) learned: BitSet,
    pub(crate) generation: u64,
}

/// The state of a commit request.
#[derive(Debug)]
pub(crate) enum Request {
    Planned(CommitPlan, OracleSnapshot),
    Sent(Sent),
    Responded(CommitFinished),
}

/// An output that was handed to the producer.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) sending: Sending<Payload>,
    pub(crate) result: SendResult,
}

/// The response that the core will get to an [`Output`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendResult {
    Written,
    Failed,
    /// It was dropped behind a failed output of its lane.
    NotSent,
}

/// The records and outputs of the transaction in flight.
#[derive(Debug)]
pub(crate) struct Transaction {
    pub(crate) staged: Vec<Vec<Staged<Payload>>>,
    pub(crate) outputs: Vec<Outgoing>,
}

/// One incarnation of a member, from start to crash.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) is_up: bool,
    pub(crate) is_evicted: bool,
    /// True if the gate has requested a stop.
    pub(crate) is_stopping: bool,
    pub(crate) generation: u64,
    pub(crate) core: Core<Payload, CausalGate>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) slots: Vec<Slot>,
    pub(crate) runs: Vec<Run>,
    pub(crate) request: Option<Request>,
    pub(crate) transaction: Option<Transaction>,
    pub(crate) outputs: Vec<Output>,
    /// True once a handler has returned outputs. Later successes then keep their payloads, since they may have to run again.
    pub(crate) has_outputs: bool,
    /// The lanes with a failed output, until a send shows that the core knows of it.
    pub(crate) failed_lanes: BTreeSet<LaneIndex>,
    /// Every record that a send of this member depends on.
    pub(crate) dependencies: BitSet,
    pub(crate) histories: Option<Arc<KeyHistories>>,
    /// The oracle's view of each key's state: the records that have changed it, and their ancestors. It forgets nothing.
    pub(crate) key_pasts: BTreeMap<u64, BitSet>,
    /// True if part of the group's causal state was missing when this member last read the group's commits. The member
    /// must not send in that case.
    pub(crate) must_not_send: bool,
    pub(crate) send_was_blocked: bool,
}

impl Member {
    pub(crate) fn start(scenario: &Scenario, slots: usize, config: CausalConfig) -> Self {
        let leases = Arc::new(Leases::default());
        let histories = scenario.generation_records;
        let histories =
            histories.map(|records| Arc::new(KeyHistories::with_generations_of(records)));
        let mut core = Core::new(
            scenario.core.clone(),
            Arc::clone(&leases),
            CausalGate::new(config).with_key_histories(histories.clone()),
            Timestamp::ZERO,
        );
        for _ in 0..slots {
            core.add_partition(RouteId(0))
                .expect("the core has capacity for all partitions");
        }
        Self {
            is_up: true,
            is_evicted: false,
            is_stopping: false,
            generation: 0,
            core,
            leases,
            slots: (0..slots).map(|_| Slot::default()).collect(),
            runs: Vec::new(),
            request: None,
            transaction: None,
            outputs: Vec::new(),
            has_outputs: false,
            failed_lanes: BTreeSet::new(),
            dependencies: BitSet::default(),
            histories,
            key_pasts: BTreeMap::new(),
            must_not_send: false,
            send_was_blocked: false,
        }
    }

    /// Returns the partition's assignment if its epoch is `epoch`.
    pub(crate) fn current(&mut self, slot: PartitionSlot, epoch: Epoch) -> Option<&mut Assignment> {
        let assignment = self.slots[slot.index()].assignment.as_mut();
        assignment.filter(|assignment| assignment.epoch == epoch)
    }

    pub(crate) fn has_assignments(&self) -> bool {
        self.slots.iter().any(|slot| slot.assignment.is_some())
    }
}
