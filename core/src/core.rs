//! The state machine: events in by method, commands out by [`Core::next_command`].
//!
//! ```text
//!   assigned, records, completed,         +------+   Dispatch, Reopen, Commit,
//!   commit_finished, revoking, revoked, ->| Core |-> Pause, Resume, Stop
//!   lost, tick                            +------+
//! ```
//!
//! One thread owns it. It has no clock, no randomness and no I/O: every method takes the time, and the same
//! events give the same commands. What happens to a record on its way is told in the files beside this one:
//! `arrival` (source to lane), `queue` (waiting lanes), `dispatch` and `batches`
//! (lane to worker), `completion` (worker back to tracker), `commit` (tracker to plan).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use keyway_offsets::Offset;

use crate::buffers::Buffers;
use crate::circuit::Circuit;
use crate::command::{Command, Restored};
use crate::commit::Commits;
use crate::config::CoreConfig;
use crate::gate::{Gate, OpenGate};
use crate::ids::{Epoch, LaneIndex, PartitionSlot, RouteId, Timestamp, WorkerIndex};
use crate::lanes::{LaneState, LaneTable};
use crate::lease::Leases;
use crate::mutant::{Mutant, mutated};
use crate::output::Outputs;
use crate::pace::Pacing;
use crate::partition::{Partition, Phase};
use crate::retry::Retries;
use crate::route::Route;
use crate::stage::Staging;
use crate::status::Counters;
use crate::watch::Watch;
use crate::work::{Task, TaskRef};

/// The state of one member: its partitions, their lanes and its routes.
///
/// `P` is the payload that handlers get. The core passes it on without looking into it.
#[derive(Debug)]
pub struct Core<P, G = OpenGate> {
    pub(crate) config: CoreConfig,
    pub(crate) gate: G,
    pub(crate) leases: Arc<Leases>,
    pub(crate) partitions: Vec<Partition<P>>,
    /// Slots whose partition has left for good.
    pub(crate) free_slots: BTreeSet<PartitionSlot>,
    pub(crate) lanes: LaneTable<P>,
    pub(crate) routes: Vec<Route<P>>,
    pub(crate) retries: Retries,
    pub(crate) pacing: Pacing<P>,
    pub(crate) held: BTreeMap<(PartitionSlot, Offset), LaneIndex>,
    pub(crate) commits: Commits,
    pub(crate) staging: Staging,
    pub(crate) buffers: Buffers,
    pub(crate) outputs: Outputs,
    pub(crate) counters: Counters,
    pub(crate) watch: Watch<P>,
    pub(crate) commands: VecDeque<Command<P>>,
    pub(crate) spare: Vec<Vec<Task<P>>>,
    /// First attempts that may still be handed over, where a limit is set.
    pub(crate) starts_left: Option<u64>,
    pub(crate) draining: bool,
    /// True after [`Core::chain_lanes`].
    pub(crate) chains_lanes: bool,
    /// When the riders of idle partitions are next asked for.
    pub(crate) refresh_at: Timestamp,
    /// Records that a worker has done one after another, reused from report to report.
    pub(crate) run: Vec<TaskRef>,
    last_epoch: u64,
}

/// The most vectors that are kept for reuse.
const SPARE_VECTORS: usize = 256;

impl<P> Core<P> {
    /// Returns a core without partitions, whose gate lets everything through.
    pub fn new(config: CoreConfig, leases: Arc<Leases>) -> Self {
        Self::with_gate(config, leases, OpenGate)
    }
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns a core without partitions.
    pub fn with_gate(config: CoreConfig, leases: Arc<Leases>, gate: G) -> Self {
        let routes = config.routes.iter().cloned().map(Route::new).collect();
        Self {
            commits: Commits::new(config.limits),
            staging: Staging::default(),
            buffers: Buffers::new(config.buffers),
            outputs: Outputs::new(config.buffers.output_bytes),
            routes,
            config,
            gate,
            leases,
            partitions: Vec::new(),
            free_slots: BTreeSet::new(),
            lanes: LaneTable::new(),
            retries: Retries::default(),
            pacing: Pacing::none(),
            held: BTreeMap::new(),
            counters: Counters::default(),
            watch: Watch::default(),
            commands: VecDeque::new(),
            spare: Vec::new(),
            starts_left: None,
            draining: false,
            chains_lanes: false,
            refresh_at: Timestamp::ZERO,
            run: Vec::new(),
            last_epoch: 0,
        }
    }

    /// Event: the partition was assigned and starts from `restored`. Everything of an earlier assignment is dropped.
    pub fn assigned(&mut self, slot: PartitionSlot, restored: &Restored, now: Timestamp) -> Epoch {
        self.end_assignment(slot);
        self.last_epoch += 1;
        let epoch = Epoch(self.last_epoch);
        let partition = &mut self.partitions[slot.index()];
        partition.restore(epoch, restored);
        partition.judge_map(self.commits.limits());
        let base = partition.tracker.base();
        self.gate.begun(slot, base, restored);
        let is_first = !self.buffers.have_assignments();
        if let (true, Some(interval)) = (is_first, self.refresh_interval()) {
            self.refresh_at = now.after(interval);
        }
        self.buffers.begin_assignment();
        self.leases.grant(slot, epoch);
        if restored.committed.is_none() {
            // A first position is committed at once: after a crash it would be chosen anew.
            self.commits.make_due(now);
        } else if self.partitions[slot.index()].is_dirty() {
            // The log starts above what was committed.
            self.commits.note_change();
        }
        if self.gate.take_news() {
            self.commits.note_change();
        }
        self.pass_gate(now);
        epoch
    }

    /// Event: the partition is being revoked. Nothing more of it starts, but what runs still counts. [`Core::is_quiet`]
    /// tells when nothing runs any more.
    pub fn revoking(&mut self, slot: PartitionSlot) {
        if self.partitions[slot.index()].phase == Phase::Assigned {
            self.partitions[slot.index()].phase = Phase::Revoking;
            self.leases.end(slot);
            self.drop_waiting(slot);
            self.owe_last_rider(slot);
            self.partitions[slot.index()].committed.begin_end();
        }
    }

    /// Event: the partition was revoked. Later results are recognised and dropped.
    pub fn revoked(&mut self, slot: PartitionSlot) {
        self.end_assignment(slot);
    }

    /// Event: the partition was lost. Like [`Core::revoked`], but without a commit before.
    pub fn lost(&mut self, slot: PartitionSlot) {
        self.end_assignment(slot);
    }

    fn end_assignment(&mut self, slot: PartitionSlot) {
        if self.partitions[slot.index()].phase == Phase::Vacant {
            return;
        }
        self.leases.end(slot);
        self.drop_waiting(slot);
        self.drop_stage(slot);
        self.partitions[slot.index()].vacate();
        self.commits.clear_due(slot);
        self.gate.ended(slot);
        self.buffers.end_assignment();
    }

    /// Drops the records that wait in the core. Lanes with records at workers stay until these come back.
    fn drop_waiting(&mut self, slot: PartitionSlot) {
        for index in self.lanes.of_slot(slot) {
            let lane = self.lanes.get_mut(index);
            let dropped: Vec<_> = lane
                .waiting
                .drain(..)
                .chain(lane.returned.drain(..))
                .collect();
            lane.state = LaneState::Following;
            lane.due = Timestamp::ZERO;
            lane.failures.clear();
            let out = lane.out;
            for waiting in &dropped {
                if mutated(Mutant::RevokedStillCounted) {
                    continue;
                }
                self.forget(slot, waiting.task.at.bytes);
            }
            if out == 0 {
                self.lanes.remove(index);
            }
        }
        let partition = &mut self.partitions[slot.index()];
        partition.ready.clear();
        partition.behind_map.clear();
        partition.behind_limit.clear();
        partition.letters_waiting = 0;
        self.held.retain(|(held, _), _| *held != slot);
    }

    /// Takes a record of the running assignment out of the buffers.
    pub(crate) fn forget(&mut self, slot: PartitionSlot, bytes: u32) {
        let own = &mut self.partitions[slot.index()].buffered;
        self.buffers.forget(own, bytes);
    }

    /// Event: time passed. Starts retries that are due, and plans a commit that is due.
    pub fn tick(&mut self, now: Timestamp) {
        self.ease(now);
        self.end_waits(now);
        while let Some(index) = self.next_due_lane(now) {
            self.queue_lane(index, now);
        }
        self.fill_all(now);
        self.plan_if_due(now);
        self.refresh_if_due(now);
    }

    fn next_due_lane(&mut self, now: Timestamp) -> Option<LaneIndex> {
        while let Some((due, index)) = self.retries.pop_due(now) {
            // Timers of lanes that ended with their assignment are still in the heap.
            let state = self.lanes.get(index).state;
            if state == LaneState::Due(due) || state == LaneState::Paced(due) {
                return Some(index);
            }
        }
        None
    }

    /// Stops waiting for batches to fill up. The caller stops fetching.
    pub fn begin_drain(&mut self, now: Timestamp) {
        self.draining = true;
        self.begin_ends();
        self.fill_all(now);
    }

    fn begin_ends(&mut self) {
        for partition in &mut self.partitions {
            partition.committed.begin_end();
        }
    }

    /// Stops starting records. Those handed over and not started come back.
    pub fn begin_stop(&mut self) {
        self.leases.set_stopping();
        self.begin_ends();
    }

    /// Starts at most `records` more records; the rest wait. Further attempts at a record do not count.
    pub fn limit_starts(&mut self, records: u64) {
        self.starts_left = Some(records);
        // These lanes waited for nothing but the limit, so no retry is due later.
        self.queue_behind_limit(Timestamp::NEVER);
    }

    /// Sets the number of concurrent calls of a route, at least 1. Calls that run are finished. A worker too many gives
    /// back what it has not started; that runs elsewhere once the worker has finished its record of the same lane.
    pub fn set_concurrency(&mut self, route: RouteId, calls: u32, now: Timestamp) {
        self.routes[route.index()].calls = calls.max(1);
        self.resize(route, now);
    }

    /// Sets the number of hanging calls of a route. As many more are made beyond its concurrency.
    pub fn set_surplus(&mut self, route: RouteId, calls: u32, now: Timestamp) {
        self.routes[route.index()].surplus = calls;
        self.resize(route, now);
    }

    fn resize(&mut self, route: RouteId, now: Timestamp) {
        let state = &mut self.routes[route.index()];
        let before = state.workers.iter().map(|worker| worker.retired);
        let before: Vec<bool> = before.collect();
        state.resize();
        for (index, was_retired) in before.into_iter().enumerate() {
            let worker = WorkerIndex(index as u32);
            let state = &self.routes[route.index()].workers[index];
            if state.retired && !was_retired {
                self.commands.push_back(match state.held() {
                    0 => Command::Retire { route, worker },
                    _ => Command::TakeBack { route, worker },
                });
            }
        }
        self.fill(route, now);
        self.flush(route);
    }

    /// Returns how many workers a pinned route has or had.
    pub fn workers(&self, route: RouteId) -> u32 {
        self.routes[route.index()].workers.len() as u32
    }

    /// Returns the next command. Carry commands out in this order.
    pub fn next_command(&mut self) -> Option<Command<P>> {
        self.commands.pop_front()
    }

    /// Takes back the vector of a hand-over, so that the next one needs no allocation.
    pub fn recycle(&mut self, mut tasks: Vec<Task<P>>) {
        if self.spare.len() < SPARE_VECTORS {
            tasks.clear();
            self.spare.push(tasks);
        }
    }

    pub(crate) fn spare_vector(&mut self) -> Vec<Task<P>> {
        self.spare.pop().unwrap_or_default()
    }

    /// Returns the latest time for the next call of [`Core::tick`].
    pub fn next_deadline(&self) -> Timestamp {
        let commit = self.commits.deadline().min(self.refresh_deadline());
        let commit = commit.min(self.ease_deadline());
        let mut deadline = self.retries.next().min(self.pacing.next()).min(commit);
        let waits_for_time = |route: &&Route<P>| !route.batch_waits_for_room;
        if !self.leases.is_stopping() {
            for route in self.routes.iter().filter(waits_for_time) {
                deadline = deadline.min(route.batch_due.unwrap_or(Timestamp::NEVER));
            }
            for route in self.routes.iter().filter(|route| !route.queue.is_empty()) {
                let circuit = route.circuit.as_ref();
                deadline = deadline.min(circuit.map_or(Timestamp::NEVER, Circuit::next));
            }
        }
        deadline
    }

    /// Returns true if the partition's running assignment has no record at a worker, and no outputs or dead letter
    /// being written.
    pub fn is_quiet(&self, slot: PartitionSlot) -> bool {
        let partition = &self.partitions[slot.index()];
        partition.out == 0 && partition.sends_out == 0 && partition.letters_out == 0
    }

    /// Returns true if no record is at a worker, and no outputs or dead letter are being written. A dead letter that
    /// waits for its next try does not count.
    pub fn is_all_quiet(&self) -> bool {
        self.buffers.out() == 0 && !self.outputs.are_written()
    }

    /// Returns true if nothing more will complete before `until` by itself. That means: nothing is at a worker or being
    /// written, nothing may run, and no retry, pace or circuit allows a start by then.
    pub fn is_drained(&self, until: Timestamp) -> bool {
        let nothing_ready = || !self.routes.iter().any(|route| route.may_go_on_by(until));
        let nothing_due = || self.retries.next() > until && !self.pacing.frees_partition_by(until);
        // Dead letters are not starts, so no pace delays them.
        let no_letter = || self.partitions.iter().all(|part| part.letters_waiting == 0);
        self.is_all_quiet()
            && ((self.pacing.holds_all_until(until) && no_letter())
                || (nothing_ready() && nothing_due()))
    }

    /// Returns true if nothing will run until another record arrives. Records that are still here are on hold, or
    /// behind one that is.
    pub fn is_idle(&self) -> bool {
        self.is_all_quiet()
            && self.routes.iter().all(|route| route.queue.is_empty())
            && self.retries.next() == Timestamp::NEVER
            && self.held.is_empty()
            && self.partitions.iter().all(|partition| {
                partition.behind_map.is_empty()
                    && partition.behind_limit.is_empty()
                    && partition.paced_until.is_none()
            })
    }

    /// Returns true if the core has no records.
    pub fn is_empty(&self) -> bool {
        self.buffers.all().records() == 0
    }

    /// Returns true if any record has had outputs.
    pub fn has_outputs(&self) -> bool {
        self.counters.sent + self.counters.sends_failed > 0 || self.outputs.are_expected()
    }

    /// Returns true if records leave the buffers only when a broker answers.
    pub fn is_writing(&self) -> bool {
        self.outputs.are_written() || (self.is_transactional() && self.commit_in_flight().is_some())
    }

    /// Returns the bytes of outputs that are being sent or staged.
    pub fn output_bytes(&self) -> usize {
        self.outputs.bytes()
    }

    /// Returns the gate.
    pub fn gate(&self) -> &G {
        &self.gate
    }

    /// Returns the gate, to tell it what only its owner knows. Call [`Core::pass_gate`] afterwards, to start the
    /// records that this frees.
    pub fn gate_mut(&mut self) -> &mut G {
        &mut self.gate
    }

    /// Returns the offset that a commit of the partition would carry.
    pub fn base(&self, slot: PartitionSlot) -> Offset {
        self.partitions[slot.index()].tracker.base()
    }

    /// Returns a worker with records queued behind a running attempt that takes long, as `is_slow` says.
    pub fn next_laden(
        &self,
        is_slow: impl Fn(RouteId, WorkerIndex) -> bool,
    ) -> Option<(RouteId, WorkerIndex)> {
        self.laden()
            .find(|(route, worker)| is_slow(*route, *worker))
    }

    /// Returns true if some worker has records queued behind the running one.
    pub fn is_laden(&self) -> bool {
        self.laden().next().is_some()
    }

    /// Returns true if the worker has more than the one record that it may be running.
    pub fn holds_more_than_one(&self, route: RouteId, worker: WorkerIndex) -> bool {
        self.routes[route.index()].workers[worker.index()].held() > 1
    }

    fn laden(&self) -> impl Iterator<Item = (RouteId, WorkerIndex)> + '_ {
        self.routes.iter().enumerate().flat_map(|(route, state)| {
            state
                .workers
                .iter()
                .enumerate()
                .filter(|(_, worker)| worker.held() > 1 && !worker.stuck)
                .map(move |(worker, _)| (RouteId(route as u16), WorkerIndex(worker as u32)))
        })
    }

    /// Returns true if completions are committed at once, without an interval.
    pub fn commits_at_once(&self) -> bool {
        self.config.commit.interval.is_zero()
    }
}
