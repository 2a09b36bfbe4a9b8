//! Queries about the core's state: progress, load, statistics and snapshots.

use std::collections::BTreeSet;

use keyway_offsets::Offset;

use super::Core;
use crate::base::{
    Counters, Gate, PartitionSlot, PartitionStatus, RouteId, Status, TaskRef, Timestamp,
    WorkerIndex,
};
use crate::parts::deferred_keys::max_keys;
use crate::parts::stats::PartitionStats;
use crate::state::partition::{Partition, Phase};
use crate::steps::lane_scan::{LaneScan, Scanner};
use crate::steps::lane_snapshot::{LaneScanner, LaneSnapshot};
use crate::steps::status::LaneCounts;
use crate::steps::wait_snapshot::WaitScanner;

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns true if the partition's current assignment has no record at a worker, and no output or dead letter in
    /// flight.
    #[doc(alias = "in flight")]
    pub fn is_quiet(&self, slot: PartitionSlot) -> bool {
        !self.has_records_at_workers(slot) && !self.has_writes_in_flight(slot)
    }

    /// Returns true if the partition's current assignment has a record that is in a call, or queued for one.
    pub fn has_records_at_workers(&self, slot: PartitionSlot) -> bool {
        self.partitions[slot.index()].in_flight > 0
    }

    /// Returns true if the partition's current assignment has an output or a dead letter in flight.
    pub fn has_writes_in_flight(&self, slot: PartitionSlot) -> bool {
        let partition = &self.partitions[slot.index()];
        partition.outputs_in_flight > 0 || partition.dead_letters_in_flight > 0
    }

    /// Returns true if no record is at a worker, and no output or dead letter is in flight. A dead letter that waits
    /// for a retry does not count.
    #[doc(alias = "in flight")]
    pub fn is_all_quiet(&self) -> bool {
        self.buffers.at_workers() == 0 && !self.outputs.have_writes_in_flight()
    }

    /// Returns true if no more records can complete before `until` without new input: nothing is in flight or ready,
    /// and no retry, rate limit or circuit breaker allows a start by then.
    pub fn is_drained(&self, until: Timestamp) -> bool {
        let nothing_ready = || !self.routes.iter().any(|route| route.may_dispatch_by(until));
        let nothing_due =
            || self.retries.next() > until && !self.rate_limiter.partition_delay_ends_by(until);
        // The rate limiter does not apply to dead letters.
        let no_letter = || {
            self.partitions
                .iter()
                .all(|part| part.dead_letters_waiting == 0)
        };
        self.is_all_quiet()
            && !self.partitions.iter().any(Partition::awaits_ledger)
            && ((self.rate_limiter.delays_all_beyond(until) && no_letter())
                || (nothing_ready() && nothing_due()))
    }

    /// Returns true if a record waits only for a worker, or for a limit of its route.
    pub fn has_ready_records(&self) -> bool {
        self.routes.iter().any(|route| route.has_waiting_lanes())
    }

    /// Returns true if nothing will run until another record arrives. Any remaining records are on hold, or blocked
    /// behind one that is.
    pub fn is_idle(&self) -> bool {
        self.is_all_quiet()
            && !self.has_ready_records()
            && self.retries.next() == Timestamp::NEVER
            && self.awaiting_causes.is_empty()
            && !self.partitions.iter().any(|partition| {
                partition.queue.has_blocked_lanes()
                    || partition.deferred.awaits_read()
                    || partition.awaits_ledger()
            })
    }

    /// Returns the first offsets of the partition's lanes that wait only for their turn, in the order of service.
    pub fn ready_offsets(&self, slot: PartitionSlot) -> impl Iterator<Item = Offset> {
        let partition = &self.partitions[slot.index()];
        let ready = partition
            .wants_turn()
            .then(|| partition.queue.ready_lanes());
        ready
            .into_iter()
            .flatten()
            .filter_map(|index| self.lanes.get(index).front())
    }

    /// Returns the first records of each tenant's lanes that wait only for its turn, beginning with the next one.
    pub fn records_by_tenant(&self, route: RouteId) -> Vec<Vec<(PartitionSlot, Offset)>> {
        let first = |index| Some((self.lanes.get(index).slot, self.lanes.get(index).front()?));
        let tenants = self.routes[route.index()].queue.tenants.iter();
        tenants
            .map(|lanes| lanes.filter_map(first).collect())
            .collect()
    }

    /// Returns the first records of the route's lanes that wait for the turn of their split batch, in order.
    pub fn split_records(&self, route: RouteId) -> impl Iterator<Item = (PartitionSlot, Offset)> {
        let lanes = self.routes[route.index()].batching.split_lanes.iter();
        lanes
            .map(|index| self.lanes.get(*index))
            .filter_map(|lane| Some((lane.slot, lane.front()?)))
    }

    /// Returns true if the core has no records.
    pub fn is_empty(&self) -> bool {
        self.buffers.totals().records() == 0
    }

    /// Returns true if any record has had outputs.
    pub fn has_outputs(&self) -> bool {
        self.stats.counters.sent + self.stats.counters.sends_failed > 0
            || self.outputs.are_recently_produced()
    }

    /// Returns true if transactions are as large as the output capacity allows, and records wait because of that.
    pub fn are_transactions_full(&self) -> bool {
        let is_largest = |bytes| bytes >= self.buffer_config.output_bytes / 2;
        self.is_transactional()
            && self.staging.max_bytes().is_none_or(is_largest)
            && self.outputs.are_full()
    }

    /// Returns the bytes of outputs that are in flight or wait for their transaction.
    pub fn output_bytes(&self) -> usize {
        self.outputs.bytes()
    }

    /// Returns how many records are in the core or at workers, and how many of these are at workers.
    pub fn load(&self) -> (usize, usize) {
        (self.buffers.totals().records(), self.buffers.at_workers())
    }

    /// Returns how many workers a pinned route has or had.
    pub fn workers(&self, route: RouteId) -> u32 {
        self.routes[route.index()].workers().count() as u32
    }

    /// Returns a worker that has records queued behind a slow attempt, as decided by `is_slow`.
    pub fn find_backlogged_worker(
        &self,
        is_slow: impl Fn(RouteId, WorkerIndex) -> bool,
    ) -> Option<(RouteId, WorkerIndex)> {
        self.backlogged_workers()
            .find(|(route, worker)| is_slow(*route, *worker))
    }

    /// Returns true if some worker has records queued behind the running one.
    pub fn has_backlogged_worker(&self) -> bool {
        self.backlogged_workers().next().is_some()
    }

    /// Returns true if the worker has more than the one record that it may be running.
    pub fn holds_more_than_one(&self, route: RouteId, worker: WorkerIndex) -> bool {
        self.routes[route.index()].worker(worker).record_count() > 1
    }

    fn backlogged_workers(&self) -> impl Iterator<Item = (RouteId, WorkerIndex)> + '_ {
        let routes = self.routes.iter().enumerate();
        routes.flat_map(|(route, state)| {
            let workers = state.workers().filter(|(_, worker)| worker.has_backlog());
            workers.map(move |(worker, _)| (RouteId(route as u16), worker))
        })
    }

    /// Returns the number of the next attempt of a record that waits in the core. For the simulator.
    pub fn next_attempt(&self, slot: PartitionSlot, offset: Offset) -> Option<u32> {
        let lanes = self.lanes.iter().filter(|lane| lane.slot == slot);
        let mut waiting = lanes.flat_map(|lane| lane.waiting.iter().chain(&lane.returned));
        let found = waiting.find(|waiting| waiting.task.at.offset == offset);
        found.map(|waiting| waiting.task.at.attempt)
    }

    /// Returns the key of a failed record, as read by the payload accessors.
    pub fn failed_key(&self, at: &TaskRef) -> Option<&str> {
        let lane = Some(self.lanes.get(at.lane)).filter(|lane| lane.slot == at.slot)?;
        lane.failed_key(at.offset)
    }

    /// Sets the Unix time, in milliseconds, that corresponds to `now`. Call it periodically, since the system clock may
    /// be adjusted.
    pub fn set_wall_time(&mut self, millis: i64, now: Timestamp) {
        self.stats.set_wall_time(millis, now);
    }

    /// Returns the counters since the core was created.
    pub fn counters(&self) -> Counters {
        self.stats.counters
    }

    /// Takes the non-empty statistics of each partition slot. Also call this before [`Core::free_slots`], or the
    /// statistics are attributed to the slot's next partition.
    pub fn take_partition_stats(
        &mut self,
    ) -> impl Iterator<Item = (PartitionSlot, PartitionStats)> + '_ {
        self.stats.take_partition_stats()
    }

    /// Returns a snapshot of all lanes, listing up to `max_failing` failing ones. `hanging` are the records whose
    /// handler calls hang.
    ///
    /// The cost grows with the lanes and the records at workers, and not with the records that wait.
    pub fn lane_snapshot(
        &self,
        hanging: &BTreeSet<(PartitionSlot, Offset)>,
        max_failing: usize,
        now: Timestamp,
    ) -> LaneSnapshot {
        self.scanner(hanging, max_failing).scan_all(now).0
    }

    /// Returns [`Core::status`] and [`Core::lane_snapshot`] for bounded work. With very many lanes, the lane figures are
    /// from the last complete `scan`.
    pub fn periodic_status(
        &self,
        scan: &mut LaneScan,
        hanging: &BTreeSet<(PartitionSlot, Offset)>,
        max_failing: usize,
        now: Timestamp,
    ) -> (Status, LaneSnapshot) {
        let (lane_snapshot, counts) = self.scanner(hanging, max_failing).scan_slice(scan, now);
        (self.status_with(&counts), lane_snapshot)
    }

    fn scanner<'a>(
        &'a self,
        hanging: &'a BTreeSet<(PartitionSlot, Offset)>,
        max_failing: usize,
    ) -> Scanner<'a, P> {
        Scanner {
            lanes: LaneScanner {
                lanes: &self.lanes,
                partitions: &self.partitions,
                routes: &self.routes,
                wall: self.stats.wall(),
                accessors: self.stats.accessors(),
                hanging,
                max_failing,
            },
            waits: WaitScanner {
                partitions: &self.partitions,
                routes: &self.routes,
                leases: &self.leases,
                accessors: self.stats.accessors(),
                is_rate_limited: self.rate_limiter.delays_all(),
                are_outputs_full: self.outputs.are_full(),
            },
        }
    }

    /// Returns a status snapshot. Its cost grows with the number of partitions and lanes, and with the width of the
    /// hole maps.
    pub fn status(&self) -> Status {
        let mut counts = LaneCounts::new(self.partitions.len());
        for (_, lane) in self.lanes.with_records() {
            counts.add(lane, &self.partitions[lane.slot.index()]);
        }
        self.status_with(&counts)
    }

    fn status_with(&self, counts: &LaneCounts) -> Status {
        let max_keys = max_keys(&self.commits, self.buffer_config.partition_records);
        let slots = PartitionSlot::range(self.partitions.len()).zip(&self.partitions);
        let partitions = slots
            .filter(|(_, partition)| partition.phase != Phase::Vacant)
            .map(|(slot, partition)| PartitionStatus::new(slot, partition, counts, max_keys))
            .collect();
        let routes = self
            .routes
            .iter()
            .enumerate()
            .map(|(index, route)| route.status(RouteId(index as u16)))
            .collect();
        Status {
            partitions,
            routes,
            records: self.buffers.totals().records(),
            bytes: self.buffers.totals().bytes(),
            running: self.buffers.at_workers(),
            lanes: self.lanes.len(),
            retries: counts.retries,
            delayed: counts.delayed,
            retries_due: counts.retries_due,
            paced: self.rate_limiter.delays_all(),
            reserve_open: self.buffers.state.is_draining(),
            full: self.is_nearly_full(),
            output_bytes: self.outputs.bytes(),
            staged: self.staging.records(),
            outputs_full: self.outputs.are_full(),
            limits: *self.commits.limits(),
            counters: self.stats.counters,
        }
    }
}
