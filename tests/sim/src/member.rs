//! One member: the real core, inside a simulated engine.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use keyway_core::{
    Action, Admission, CircuitState, CommitPlan, Config, Core, DeadLetter, Gate, IsComplete,
    LaneNames, Leases, MergeSettings, PartitionSlot, RouteId, Sending, Shape, Staged, TaskRef,
    Timestamp, WorkerIndex,
};
use keyway_offsets::Offset;

use crate::assignment::Assignment;
use crate::invariants::{Check, slots};
use crate::membership::Membership;
use crate::pool::Pool;
use crate::rate_limiter::{FixedRateLimiter, Permits};
use crate::record::{Payload, timestamp_of};
use crate::runner::Runner;
use crate::scenario::Scenario;
use crate::sequence::Sequencing;

/// A gate that holds marked records until a step releases them.
#[derive(Debug)]
pub(crate) struct HoldMarkedGate;

impl Gate<Payload> for HoldMarkedGate {
    fn admit(
        &mut self,
        _: PartitionSlot,
        _: Offset,
        payload: &mut Payload,
        _: IsComplete<'_>,
    ) -> Admission {
        if payload.waits_at_gate {
            Admission::Held
        } else {
            Admission::Ready
        }
    }
}

/// Records that were fetched but not yet delivered to the core.
#[derive(Debug)]
pub(crate) struct Fetched {
    /// The `PartitionSlot` that the records were fetched for. The slot may belong to another partition by the time the
    /// records arrive.
    pub(crate) slot: PartitionSlot,
    pub(crate) epoch: keyway_core::Epoch,
    pub(crate) offsets: Vec<i64>,
    /// The consumer position after these records.
    pub(crate) position: i64,
}

/// One partition as the member sees it.
#[derive(Debug, Default)]
pub(crate) struct Partition {
    /// The partition's slot in the core, from its first assignment until the core frees the slot.
    pub(crate) slot: Option<PartitionSlot>,
    pub(crate) assignment: Option<Assignment>,
    pub(crate) position: i64,
    pub(crate) paused: bool,
    pub(crate) paused_by_user: bool,
    pub(crate) inbox: VecDeque<Fetched>,
    /// The deadline of the revoke wait.
    pub(crate) revoke_until: Option<Timestamp>,
    /// The records that have failed in earlier assignments, and may still be in their backoff.
    pub(crate) failed: BTreeSet<i64>,
    /// The latest dispatch of each record in this process.
    dispatched: BTreeMap<i64, TaskRef>,
}

impl Partition {
    /// Records a dispatch. A record's first one in an assignment may continue the attempts of an earlier assignment.
    pub(crate) fn restore_attempts(&mut self, at: TaskRef) {
        let earlier = self.dispatched.insert(at.offset.get(), at);
        let is_restored = earlier.is_some_and(|its| {
            its.epoch != at.epoch && (2..=its.attempt + 1).contains(&at.attempt)
        });
        if let Some(assignment) = self.assignment.as_mut().filter(|_| is_restored) {
            assignment
                .retries
                .insert(at.offset.get(), (at.attempt - 1, Timestamp::ZERO));
        }
    }
}

/// One partition's commit in a request.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) partition: usize,
    pub(crate) epoch: keyway_core::Epoch,
    pub(crate) offset: Offset,
    pub(crate) text: String,
    pub(crate) leader_epoch: Option<i32>,
    pub(crate) inner_chars: usize,
    pub(crate) stripped: bool,
    /// The partition's number of stored commits when the response was lost.
    pub(crate) commit_count: u64,
}

/// The staged records of each partition in a transaction. Empty if commits are not transactional.
pub(crate) type StagedByPartition = Vec<Vec<Staged<Payload>>>;

/// The state of a commit request.
#[derive(Debug)]
pub(crate) enum Request {
    /// The core has prepared the commit, but it is not sent yet.
    Planned(CommitPlan, StagedByPartition),
    /// The request is in flight, sent under the group generation `generation`.
    Sent {
        plan: CommitPlan,
        carried: StagedByPartition,
        entries: Vec<Entry>,
        generation: u64,
    },
    /// The broker has responded.
    Responded(keyway_core::CommitFinished, StagedByPartition),
}

/// A member's lifecycle state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Running,
    Draining,
    Stopping,
    /// The member is not running.
    Down,
}

/// One incarnation of a member, from start to stop or crash.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) incarnation: u64,
    pub(crate) mode: Mode,
    /// True if the group has evicted the member, and it has not noticed yet.
    pub(crate) evicted: bool,
    pub(crate) generation: u64,
    pub(crate) membership: Membership,
    pub(crate) core: Core<Payload, HoldMarkedGate>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) names: LaneNames,
    pub(crate) partitions: Vec<Partition>,
    /// For each `PartitionSlot`, the partition that uses it or last used it.
    slot_partitions: Vec<usize>,
    /// The pinned workers that were given work, and the workers of the pools.
    pub(crate) runners: Vec<Runner>,
    /// The pool of each route. That of a route with pinned workers stays empty.
    pub(crate) pools: Vec<Pool>,
    /// The dispatched records that must not start in a pool any more.
    pub(crate) recalled: BTreeSet<(PartitionSlot, i64)>,
    /// The concurrency of each route.
    pub(crate) concurrency: Vec<u32>,
    /// The last reported state of each route's circuit breaker.
    pub(crate) circuits: Vec<CircuitState>,
    pub(crate) request: Option<Request>,
    /// The number of records dispatched to workers and not yet reported.
    pub(crate) in_flight: usize,
    /// Outputs that are being sent, in order within each lane.
    pub(crate) sends: Vec<Sending<Payload>>,
    /// Dead letters that are being written.
    pub(crate) dead_letters: Vec<DeadLetter<Payload>>,
    /// Actions of the core that were inspected but not executed yet.
    pub(crate) actions: VecDeque<Action<Payload>>,
    /// The number of records that may still start, if there is a limit.
    pub(crate) starts_left: Option<u64>,
    /// The permits that the rate limiter has granted, if there is one.
    pub(crate) permits: Option<Permits>,
    /// The number of commits tried during shutdown.
    pub(crate) shutdown_commit_tries: u32,
    /// The time of the last commit attempt during a revoke or shutdown.
    pub(crate) last_commit_try_at: Option<Timestamp>,
    /// The time of the last assignment. It restarts a merge's waits.
    pub(crate) last_assigned_at: Timestamp,
}

impl Member {
    pub(crate) fn down(scenario: &Scenario) -> Self {
        Self {
            mode: Mode::Down,
            ..Self::start(scenario, 0, 0)
        }
    }

    pub(crate) fn start(scenario: &Scenario, incarnation: u64, seed: u64) -> Self {
        let leases = Arc::new(Leases::default());
        let config = core_config(scenario, seed);
        let lease = config.lease;
        let core = Core::new(config, Arc::clone(&leases), HoldMarkedGate, Timestamp::ZERO);
        let routes = scenario.core.routes.iter();
        let concurrency = routes.map(|route| match route.shape {
            Shape::Pinned { workers } => workers,
            Shape::Pool { concurrency } => concurrency,
        });
        let mut member = Self {
            incarnation,
            mode: Mode::Running,
            evicted: false,
            generation: 0,
            membership: Membership::new(lease),
            core,
            leases,
            names: LaneNames::new(seed),
            partitions: (0..scenario.partitions)
                .map(|_| Partition::default())
                .collect(),
            slot_partitions: Vec::new(),
            runners: Vec::new(),
            pools: scenario
                .core
                .routes
                .iter()
                .map(|_| Pool::default())
                .collect(),
            recalled: BTreeSet::new(),
            concurrency: concurrency.collect(),
            circuits: vec![CircuitState::Closed; scenario.core.routes.len()],
            request: None,
            in_flight: 0,
            sends: Vec::new(),
            dead_letters: Vec::new(),
            actions: VecDeque::new(),
            starts_left: None,
            permits: None,
            shutdown_commit_tries: 0,
            last_commit_try_at: None,
            last_assigned_at: Timestamp::ZERO,
        };
        // The other members get their rate limit in a later step.
        if scenario.rate_limits.is_set() && !seed.is_multiple_of(3) {
            member.set_rate_limit(scenario);
        }
        member
    }

    pub(crate) fn set_rate_limit(&mut self, scenario: &Scenario) {
        let permits = self.permits.insert(Permits::default()).clone();
        self.expect_recall(|_| true);
        let limiter = FixedRateLimiter::new(scenario.rate_limits, permits);
        self.core.set_rate_limiter(Some(Box::new(limiter)));
    }

    /// Records that the dispatched records of these partitions must not start in a pool any more.
    pub(crate) fn expect_recall(&mut self, is_affected: impl Fn(usize) -> bool) {
        let partitions = self.partitions.iter().enumerate();
        for (_, partition) in partitions.filter(|(index, _)| is_affected(*index)) {
            if let (Some(slot), Some(assignment)) = (partition.slot, &partition.assignment) {
                self.recalled
                    .extend(assignment.in_flight.iter().map(|offset| (slot, *offset)));
            }
        }
    }

    /// Starts the workers that the pools need, as the engine does after executing actions.
    pub(crate) fn staff_pools(&mut self) {
        for (route, pool) in (0..).map(RouteId).zip(&mut self.pools) {
            let staffing = pool.queue.staff(self.core.concurrency(route));
            pool.needs_polling = staffing.needs_polling;
            let new_workers = staffing.new_workers.into_iter();
            self.runners
                .extend(new_workers.map(|place| Runner::in_pool(route, place)));
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.mode != Mode::Down
    }

    /// Returns true while a commit or a keep-alive is in flight.
    pub(crate) fn is_committing(&self) -> bool {
        self.request.is_some() || self.membership.keep_alive.is_some()
    }

    /// Returns the index of a route's pinned worker, creating it on first use.
    pub(crate) fn runner(&mut self, route: keyway_core::RouteId, worker: WorkerIndex) -> usize {
        let is_match = |runner: &Runner| (runner.route, runner.worker) == (route, Some(worker));
        self.runners.iter().position(is_match).unwrap_or_else(|| {
            self.runners.push(Runner::new(route, Some(worker)));
            self.runners.len() - 1
        })
    }

    /// Frees the `PartitionSlot`s of revoked partitions, if the core allows it.
    pub(crate) fn free_slots(&mut self) -> Check {
        let left = self.partitions.iter();
        let left = left.filter(|partition| partition.assignment.is_none());
        let left: Vec<_> = left.filter_map(|partition| partition.slot).collect();
        for slot in self.core.free_slots(&left) {
            slots::check_no_record_running(slot, &self.runners)?;
            let partition = self.partition_of(slot);
            self.partitions[partition].slot = None;
        }
        Ok(())
    }

    /// Allocates a `PartitionSlot` for a partition that has none. Returns true if another partition used that slot
    /// before.
    pub(crate) fn allocate_slot(&mut self, partition: usize, route: RouteId) -> bool {
        if self.partitions[partition].slot.is_some() {
            return false;
        }
        let slot = self.core.add_partition(route);
        let slot = slot.expect("the core has capacity for all partitions");
        self.partitions[partition].slot = Some(slot);
        match self.slot_partitions.get_mut(slot.index()) {
            Some(last) => std::mem::replace(last, partition) != partition,
            None => {
                self.slot_partitions.push(partition);
                false
            }
        }
    }

    /// Returns the core's `PartitionSlot` for an assigned partition.
    pub(crate) fn slot_of(&self, partition: usize) -> PartitionSlot {
        let slot = self.partitions[partition].slot;
        slot.expect("a slot is allocated before the assignment")
    }

    /// Returns the partition that uses a `PartitionSlot`, or last used it.
    pub(crate) fn partition_of(&self, slot: PartitionSlot) -> usize {
        self.slot_partitions[slot.index()]
    }

    pub(crate) fn assignment(&mut self, slot: PartitionSlot) -> Option<&mut Assignment> {
        let partition = self.partition_of(slot);
        self.partitions[partition].assignment.as_mut()
    }

    /// Returns the partition's assignment if its epoch is `epoch`.
    pub(crate) fn current(
        &mut self,
        slot: PartitionSlot,
        epoch: keyway_core::Epoch,
    ) -> Option<&mut Assignment> {
        self.assignment(slot)
            .filter(|assignment| assignment.epoch == epoch)
    }

    /// Records that a worker returned a record, started or not.
    pub(crate) fn on_record_returned(&mut self, at: &TaskRef, unstarted: bool) {
        self.in_flight -= 1;
        self.recalled.remove(&(at.slot, at.offset.get()));
        self.membership.take_back(at);
        if unstarted
            && at.attempt == 1
            && let Some(left) = &mut self.starts_left
        {
            *left += 1;
        }
        if let Some(assignment) = self.current(at.slot, at.epoch) {
            assignment.in_flight.remove(&at.offset.get());
        }
    }

    /// Returns the core's next action.
    pub(crate) fn next_action(&mut self) -> Option<Action<Payload>> {
        let peeked = self.actions.pop_front();
        peeked.or_else(|| self.core.next_action())
    }

    /// Buffers the core's actions, so that they can be inspected before they are executed.
    fn peek_actions(&mut self) {
        while let Some(action) = self.core.next_action() {
            self.actions.push_back(action);
        }
    }

    /// Returns the records for which the core requests a dead letter, and true if failures have opened the route's
    /// circuit breaker.
    pub(crate) fn requested_dead_letters(
        &mut self,
        route: RouteId,
    ) -> (BTreeSet<(PartitionSlot, i64)>, bool) {
        self.peek_actions();
        let letter = |action: &Action<Payload>| match action {
            Action::WriteDeadLetter(letter) => Some((letter.at.slot, letter.at.offset.get())),
            _ => None,
        };
        let state = |action: &Action<Payload>| match action {
            Action::Circuit(other_route, state) if *other_route == route => Some(*state),
            _ => None,
        };
        let first = self.actions.iter().find_map(state);
        let by_failures = matches!(first, Some(CircuitState::Open { .. }));
        (
            self.actions.iter().filter_map(letter).collect(),
            by_failures,
        )
    }

    /// Returns the records whose outputs the core withholds, because an earlier record runs again.
    pub(crate) fn held_back(&mut self) -> BTreeSet<(PartitionSlot, i64)> {
        self.peek_actions();
        let of_held_back = |action: &Action<Payload>| match action {
            Action::Send(sending) if sending.held_back => {
                Some((sending.at.slot, sending.at.offset.get()))
            }
            _ => None,
        };
        self.actions.iter().filter_map(of_held_back).collect()
    }

    /// Raises the model's highest complete offset to that of the core's map, if there are complete offsets in between.
    /// The core does not expose whether a record was briefly staged before its outputs were withheld, and that decides
    /// how far the map reaches.
    pub(crate) fn sync_highest_complete(&mut self) {
        for status in self.core.status().partitions {
            if let Some(assignment) = self.assignment(status.slot) {
                let model_highest = assignment.map().highest();
                let is_open = |at: i64| assignment.incomplete.contains(&at);
                if (model_highest + 1..=status.map.highest()).any(|at| !is_open(at)) {
                    assignment.highest = status.map.highest();
                }
            }
        }
    }

    /// Returns the records of ended assignments in the transaction in flight.
    pub(crate) fn stale_staged_records(&self) -> impl Iterator<Item = &Staged<Payload>> {
        let carried = match &self.request {
            Some(
                Request::Planned(_, carried)
                | Request::Sent { carried, .. }
                | Request::Responded(_, carried),
            ) => &carried[..],
            None => &[],
        };
        let is_current = |staged: &Staged<Payload>| {
            let assignment = self.partitions[self.partition_of(staged.at.slot)]
                .assignment
                .as_ref();
            assignment.is_some_and(|assignment| assignment.epoch == staged.at.epoch)
        };
        carried
            .iter()
            .flatten()
            .filter(move |staged| !is_current(staged))
    }

    pub(crate) fn has_assignments(&self) -> bool {
        self.partitions.iter().any(|slot| slot.assignment.is_some())
    }
}

/// Returns the configuration of one member. Members with different seeds differ in their probes.
fn core_config(scenario: &Scenario, seed: u64) -> Config<Payload> {
    let mut config = Config {
        map_format: scenario.map_format(),
        lease: scenario.timeouts.and_then(|timeouts| timeouts.lease),
        keep_alive_interval: scenario.timeouts.map(|timeouts| timeouts.keep_alive),
        ..scenario.core.clone()
    };
    for route in &mut config.routes {
        route.dead_letter_rate = scenario.dead_letter_limit;
        route.has_early_probes = seed.is_multiple_of(2);
        route.has_ready_queue = matches!(route.shape, Shape::Pool { .. });
        route.is_sequential = scenario.sequencing != Sequencing::None;
    }
    if let Sequencing::Merge { idle_wait } = scenario.sequencing {
        config.routes[0].merge = Some(MergeSettings {
            topics: scenario.partitions,
            idle_wait,
            with_upstream: Vec::new(),
        });
        config.accessors.timestamp = |record| Some(timestamp_of(record.partition, record.offset));
    }
    config
}
