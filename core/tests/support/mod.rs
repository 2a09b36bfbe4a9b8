//! The test fixture: it feeds records to a core by offset and key, records its actions, and lets the test choose the
//! result of each attempt and commit.

mod commits;
pub(crate) mod invariance;
pub(crate) mod seeds;
mod settings;
mod workers;
mod writes;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{
    Action, Arrival, CircuitState, CommitPlan, Config, Core, CrashEvent, DeadLetter, Epoch, Gate,
    KeepAlive, LaneIndex, LaneNames, Leases, MergePlace, OpenGate, Ordering, PartitionSlot,
    Restored, RouteId, Sending, Staged, StopCause, Task, Timestamp, Work, WorkerIndex,
};
use keyway_offsets::{HoleMap, Offset, OffsetRange};
use keyway_rider::{Rider, StateCell, StateFault};

pub(crate) use self::settings::{
    COMMIT_BACKOFF, COMMIT_INTERVAL, FAST_ATTEMPT, RETRY_DELAY, batches, pinned, pool,
    pool_with_ready_queue,
};

pub(crate) fn at(offset: i64) -> Offset {
    Offset::new(offset).expect("not negative")
}

/// Builds a hole map from its base, its highest offset and single holes.
pub(crate) fn map(base: i64, highest: i64, holes: &[i64]) -> HoleMap {
    let holes = holes.iter().map(|hole| OffsetRange::single(at(*hole)));
    HoleMap::new(at(base), highest, holes).expect("a map")
}

/// One dispatch action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dispatched {
    pub(crate) worker: Option<WorkerIndex>,
    pub(crate) offsets: Vec<i64>,
    pub(crate) batch: bool,
}

pub(crate) struct Fixture<G: Gate<u64> = OpenGate> {
    pub(crate) core: Core<u64, G>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) now: Timestamp,
    pub(crate) ordering: Ordering,
    /// The leader epoch of the records that arrive.
    pub(crate) leader_epoch: Option<i32>,
    /// Every dispatch since the start.
    pub(crate) dispatched: Vec<Dispatched>,
    /// Records at workers, by slot and offset.
    pub(crate) at_workers: BTreeMap<(u32, i64), (Option<WorkerIndex>, Task<u64>)>,
    /// The slots and offsets of each dispatch since the last [`Self::finish_calls`].
    calls: Vec<Vec<(u32, i64)>>,
    pub(crate) reopened: Vec<(WorkerIndex, LaneIndex)>,
    pub(crate) plans: Vec<CommitPlan>,
    pub(crate) keep_alive: Option<KeepAlive>,
    pub(crate) crash_events: Vec<CrashEvent>,
    /// The records of the transaction in flight, grouped by partition.
    pub(crate) open_transaction: Option<Vec<Vec<Staged<u64>>>>,
    /// Workers for which the core has emitted `TakeBack`.
    pub(crate) take_backs: Vec<WorkerIndex>,
    /// Workers whose thread may end.
    pub(crate) retired: Vec<WorkerIndex>,
    /// Every state change of a circuit breaker.
    pub(crate) circuit_states: Vec<CircuitState>,
    pub(crate) paused: Vec<PartitionSlot>,
    pub(crate) resumed: Vec<PartitionSlot>,
    /// The slot and first offset of records that did not fit into the buffers.
    pub(crate) not_accepted: Vec<(u32, i64)>,
    pub(crate) stop: Option<StopCause>,
    /// The rider that the next assignment restores.
    pub(crate) restored_rider: Rider,
    /// The rider state and the place in a merge that only the next assignment gets.
    pub(crate) rider_state: Option<StateCell>,
    pub(crate) merge_place: Option<MergePlace>,
    pub(crate) states_lost: Vec<(i64, StateFault)>,
    /// Skipped offsets, with their number of attempts.
    pub(crate) skipped: Vec<(i64, u32)>,
    /// Offsets that are on hold, each with a flag that is true if only the missing dead-letter topic caused the hold.
    pub(crate) on_hold: Vec<(i64, bool)>,
    /// Dead letters that are being written, by slot and offset.
    pub(crate) dead_letter_writes: BTreeMap<(u32, i64), DeadLetter<u64>>,
    /// Outputs that are being sent, by slot and offset of their record.
    pub(crate) outputs_in_flight: BTreeMap<(u32, i64), Sending<u64>>,
    /// The time that each attempt is reported to have taken.
    pub(crate) attempt_duration: Duration,
    pub(crate) epochs: Vec<Epoch>,
    names: LaneNames,
}

impl Fixture {
    pub(crate) fn unassigned(config: Config<u64>, partitions: u32) -> Self {
        Self::with_gate(config, OpenGate, partitions)
    }

    /// Returns a member with one partition, assigned at offset 0.
    pub(crate) fn new(config: Config<u64>) -> Self {
        Self::with_partitions(config, 1)
    }

    pub(crate) fn with_partitions(config: Config<u64>, partitions: u32) -> Self {
        let mut fixture = Self::with_gate(config, OpenGate, partitions);
        for slot in 0..partitions {
            fixture.assign(slot, Some(0), None);
        }
        fixture
    }
}

impl<G: Gate<u64>> Fixture<G> {
    pub(crate) fn with_gate(config: Config<u64>, gate: G, partitions: u32) -> Self {
        let leases = Arc::new(Leases::default());
        let now = Timestamp::from_nanos(1_000_000_000);
        let names = config.lane_names.clone();
        let mut core = Core::new(config, Arc::clone(&leases), gate, now);
        for _ in 0..partitions {
            core.add_partition(RouteId(0)).expect("a slot");
        }
        Self {
            core,
            leases,
            now,
            ordering: Ordering::Key,
            leader_epoch: None,
            dispatched: Vec::new(),
            at_workers: BTreeMap::new(),
            calls: Vec::new(),
            reopened: Vec::new(),
            plans: Vec::new(),
            keep_alive: None,
            crash_events: Vec::new(),
            open_transaction: None,
            take_backs: Vec::new(),
            retired: Vec::new(),
            circuit_states: Vec::new(),
            paused: Vec::new(),
            resumed: Vec::new(),
            not_accepted: Vec::new(),
            stop: None,
            restored_rider: Rider::None,
            rider_state: None,
            merge_place: None,
            states_lost: Vec::new(),
            skipped: Vec::new(),
            on_hold: Vec::new(),
            dead_letter_writes: BTreeMap::new(),
            outputs_in_flight: BTreeMap::new(),
            attempt_duration: FAST_ATTEMPT,
            epochs: vec![Epoch::NONE; partitions as usize],
            names,
        }
    }

    /// Assigns a slot; reading starts at the committed offset, or at 0.
    pub(crate) fn assign(
        &mut self,
        slot: u32,
        committed: Option<i64>,
        map: Option<HoleMap>,
    ) -> Epoch {
        let start = committed.unwrap_or(0);
        self.assign_from(slot, committed, start, map)
    }

    pub(crate) fn assign_from(
        &mut self,
        slot: u32,
        committed: Option<i64>,
        start: i64,
        map: Option<HoleMap>,
    ) -> Epoch {
        let restored = Restored {
            committed: committed.map(at),
            start: at(start),
            progress: map.map(Into::into),
            leader_epoch: None,
            rider: self.restored_rider.clone(),
        };
        self.restore(slot, &restored)
    }

    pub(crate) fn restore(&mut self, slot: u32, restored: &Restored) -> Epoch {
        let (state, place) = (self.rider_state.take(), self.merge_place.take());
        let epoch = self
            .core
            .assigned(PartitionSlot(slot), restored, state, place, self.now);
        self.epochs[slot as usize] = epoch;
        self.run_actions();
        epoch
    }

    /// Delivers records of slot 0, each an offset and a key.
    pub(crate) fn arrive(&mut self, records: &[(i64, &str)]) {
        self.arrive_at(0, records);
    }

    pub(crate) fn arrive_at(&mut self, slot: u32, records: &[(i64, &str)]) {
        let records: Vec<_> = records
            .iter()
            .map(|(offset, key)| (*offset, Some(key.as_bytes())))
            .collect();
        self.arrive_under(slot, self.epochs[slot as usize], &records);
    }

    /// Delivers a record for each offset, with the key that `key_of` returns for it.
    pub(crate) fn arrive_range(
        &mut self,
        slot: u32,
        offsets: Range<i64>,
        mut key_of: impl FnMut(i64) -> i64,
    ) {
        let keys: Vec<_> = offsets
            .map(|offset| (offset, key_of(offset).to_string()))
            .collect();
        let records: Vec<_> = keys
            .iter()
            .map(|(offset, key)| (*offset, key.as_str()))
            .collect();
        self.arrive_at(slot, &records);
    }

    pub(crate) fn arrive_under(
        &mut self,
        slot: u32,
        epoch: Epoch,
        records: &[(i64, Option<&[u8]>)],
    ) {
        let slot = PartitionSlot(slot);
        let mut arrivals: Vec<Arrival<u64>> = records
            .iter()
            .map(|(offset, key)| Arrival {
                offset: at(*offset),
                lane: self.names.lane(self.ordering, slot, at(*offset), *key),
                bytes: 10,
                leader_epoch: self.leader_epoch,
                payload: *offset as u64,
            })
            .collect();
        self.core.records(slot, epoch, &mut arrivals, self.now);
        if let Some(first) = arrivals.first() {
            self.not_accepted.push((slot.0, first.offset.get()));
        }
        self.run_actions();
    }

    fn run_actions(&mut self) {
        while let Some(action) = self.core.next_action() {
            match action {
                Action::Dispatch(_, worker, work) => {
                    let batch = matches!(work, Work::Batch(_));
                    let (Work::Records(tasks) | Work::Batch(tasks)) = work;
                    let offsets = tasks.iter().map(|task| task.at.offset.get()).collect();
                    let ids = tasks
                        .iter()
                        .map(|task| (task.at.slot.0, task.at.offset.get()));
                    self.calls.push(ids.collect());
                    self.dispatched.push(Dispatched {
                        worker,
                        offsets,
                        batch,
                    });
                    for task in tasks {
                        let record_id = (task.at.slot.0, task.at.offset.get());
                        let twice = self.at_workers.insert(record_id, (worker, task));
                        assert!(
                            twice.is_none(),
                            "record (slot, offset) = {record_id:?} is dispatched to two workers"
                        );
                    }
                }
                Action::Reopen(_, worker, lane) => self.reopened.push((worker, lane)),
                Action::Commit(plan) => self.plans.push(*plan),
                Action::Transact(transaction) => {
                    self.plans.push(transaction.plan);
                    let twice = self.open_transaction.replace(transaction.staged);
                    assert!(twice.is_none(), "two transactions at once");
                }
                Action::TakeBack(_, worker) => self.take_backs.push(worker),
                Action::Retire(_, worker) => self.retired.push(worker),
                Action::Circuit(_, state) => self.circuit_states.push(state),
                Action::KeepAlive(keep_alive) => self.keep_alive = Some(keep_alive),
                Action::Crash(event) => self.crash_events.push(event),
                // The simulator and the engine's tests cover these.
                Action::BeginBarrier { .. }
                | Action::MergeTimedOut(_)
                | Action::Completed { .. } => {}
                Action::Pause(slot) => self.paused.push(slot),
                Action::Resume(slot) => self.resumed.push(slot),
                Action::Stop(cause) => self.stop = Some(cause),
                Action::OnHold { at, without_topic } => {
                    self.on_hold.push((at.offset.get(), without_topic));
                }
                Action::Skipped(at, payload) => {
                    assert_eq!(payload, at.offset.get() as u64);
                    self.skipped.push((at.offset.get(), at.attempt));
                }
                Action::WriteDeadLetter(letter) => {
                    assert_eq!(letter.payload, letter.at.offset.get() as u64);
                    let record_id = (letter.at.slot.0, letter.at.offset.get());
                    let twice = self.dead_letter_writes.insert(record_id, letter);
                    assert!(
                        twice.is_none(),
                        "record (slot, offset) = {record_id:?} has two dead letters in flight"
                    );
                }
                Action::Stream(_) => unreachable!("no route is a stream"),
                Action::Send(sending) => {
                    assert_eq!(sending.payload, sending.at.offset.get() as u64);
                    let record_id = (sending.at.slot.0, sending.at.offset.get());
                    let twice = self.outputs_in_flight.insert(record_id, sending);
                    assert!(
                        twice.is_none(),
                        "record (slot, offset) = {record_id:?} has its outputs in flight twice"
                    );
                }
                Action::StateLost(_, offset, fault) => {
                    self.states_lost.push((offset.get(), fault));
                }
            }
        }
    }

    pub(crate) fn release(&mut self, offset: i64) {
        self.core.release(PartitionSlot(0), at(offset), self.now);
        self.run_actions();
    }

    /// Advances the clock and ticks the core.
    pub(crate) fn advance_clock(&mut self, delay: Duration) {
        self.now = self.now.after(delay);
        self.core.tick(self.now);
        self.run_actions();
        assert!(
            self.core.next_deadline() > self.now,
            "the next deadline is in the future after a tick"
        );
    }

    /// Calls the core and executes its actions.
    pub(crate) fn with<T>(&mut self, call: impl FnOnce(&mut Core<u64, G>, Timestamp) -> T) -> T {
        let result = call(&mut self.core, self.now);
        self.run_actions();
        result
    }

    /// Returns true if back-pressure has paused the slot.
    pub(crate) fn is_paused(&self, slot: u32) -> bool {
        let status = self.core.status();
        let mut parts = status.partitions.iter();
        parts.any(|part| part.slot == PartitionSlot(slot) && part.paused)
    }

    pub(crate) fn is_blocked_by_map(&self) -> bool {
        self.core.status().partitions[0].blocked_by_map
    }
}
