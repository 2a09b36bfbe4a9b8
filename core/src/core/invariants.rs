//! The invariants of the core's state, which hold between any two events. Every counter is recounted from the tables.

use keyway_offsets::Offset;

use super::Core;
use crate::base::PartitionSlot;
use crate::resilience::WaitList;
use crate::state::lanes::{Awaits, Blocker, Lane, LaneState};
use crate::state::partition::{Partition, Phase};
use crate::state::route::Route;

/// The check is linear in the records and partitions, so a debug build checks by itself only up to this many.
const MAX_CHECKED_SIZE: usize = 64;

/// What the lanes of one partition hold under its current assignment.
#[derive(Clone, Default)]
struct Recount {
    at_workers: usize,
    writes: usize,
    dead_letters: usize,
    on_hold: usize,
    ready_lanes: usize,
    lanes_behind_map: usize,
    lanes_awaiting_wave: usize,
    lanes_awaiting_turn: usize,
}

/// Checks a small core in a debug build.
#[inline]
pub(super) fn debug_check<P, G>(core: &Core<P, G>) {
    if cfg!(debug_assertions)
        && core.buffers.totals().records() + core.partitions.len() <= MAX_CHECKED_SIZE
    {
        check_invariants(core);
    }
}

/// Checks a core of any size.
///
/// # Panics
/// If an invariant is violated.
pub fn check_invariants<P, G>(core: &Core<P, G>) {
    let mut recounts = vec![Recount::default(); core.partitions.len()];
    let mut by_route = vec![0; core.routes.len()];
    let (mut records, mut writes, mut awaiting_causes) = (core.staging.records(), 0, 0);
    for lane in core.lanes.iter() {
        let partition = &core.partitions[lane.slot.index()];
        check_lane(lane);
        recounts[lane.slot.index()].add(lane, partition);
        by_route[partition.route.index()] += (lane.in_flight - lane.writes) as usize;
        writes += lane.writes as usize + lane.pipelined();
        records +=
            lane.pipelined() + lane.in_flight as usize + lane.returned.len() + lane.waiting.len();
        let waiting = lane.waiting.iter();
        awaiting_causes += waiting
            .filter(|waiting| waiting.awaits == Awaits::Causes)
            .count();
    }
    for (slot, recount) in PartitionSlot::range(recounts.len()).zip(&recounts) {
        let partition = &core.partitions[slot.index()];
        recount.check(partition);
        check_ready_load(core, partition);
        records += partition.backlog.len();
        let queue = &core.routes[partition.route.index()].queue;
        let entries = queue.slots().filter(|queued| *queued == slot).count();
        let expected = usize::from(partition.wants_turn())..=1;
        assert!(
            expected.contains(&entries),
            "{slot:?} is queued {entries} times"
        );
    }
    check_degraded(core);
    check_split_lanes(core);
    check_tenant_turns(core);
    for route in &core.routes {
        let mut hot = route.priorities.hot.running();
        assert!(
            hot.all(|index| core.lanes.get(index).in_flight > 0),
            "a hot lane counts as running after its return"
        );
        route.resilience.check_invariants(
            |slot| core.partitions[slot.index()].in_flight > 0,
            |id| {
                core.lanes
                    .find(id)
                    .is_some_and(|index| core.lanes.get(index).in_flight > 0)
            },
        );
    }
    for (route, at_workers) in core.routes.iter().zip(&by_route) {
        let counted = match route.is_pinned() {
            true => route
                .workers()
                .map(|(_, worker)| worker.record_count())
                .sum(),
            false if route.has_runs() => route.pool.records,
            false => continue,
        };
        assert_eq!(
            counted as usize, *at_workers,
            "a route's records at workers"
        );
    }
    assert_eq!(core.buffers.totals().records(), records, "buffered records");
    assert_eq!(
        core.buffers.at_workers(),
        by_route.iter().sum(),
        "records at workers"
    );
    assert_eq!(
        core.outputs.have_writes_in_flight(),
        writes > 0,
        "writes in flight"
    );
    assert_eq!(
        core.awaiting_causes.len(),
        awaiting_causes,
        "records at the gate"
    );
}

/// Checks that the wait lists hold exactly the lanes that wait there.
fn check_degraded<P, G>(core: &Core<P, G>) {
    let mut listed = 0;
    for Route { resilience, .. } in &core.routes {
        listed += resilience.waiting_lanes();
        for list in WaitList::ALL {
            let state = LaneState::Blocked(Blocker::Degraded(list));
            let mut lanes = resilience.waiting(list).iter();
            assert!(
                lanes.all(|index| core.lanes.get(*index).state == state),
                "a lane in a wait list is elsewhere"
            );
        }
    }
    let is_listed =
        |lane: &&Lane<P>| matches!(lane.state, LaneState::Blocked(Blocker::Degraded(_)));
    let waiting = core.lanes.iter().filter(is_listed).count();
    assert_eq!(listed, waiting, "lanes in wait lists");
}

/// Checks that the lists of split lanes hold exactly the lanes that wait there.
fn check_split_lanes<P, G>(core: &Core<P, G>) {
    let is_split = |lane: &Lane<P>| lane.state == LaneState::Blocked(Blocker::Split);
    let listed = core
        .routes
        .iter()
        .flat_map(|route| &route.batching.split_lanes);
    assert!(
        listed.clone().all(|index| is_split(core.lanes.get(*index))),
        "a split lane is elsewhere"
    );
    assert_eq!(
        listed.count(),
        core.lanes.iter().filter(|lane| is_split(lane)).count(),
        "split lanes"
    );
}

/// Checks that the tenants' lists hold exactly the lanes that wait there.
fn check_tenant_turns<P, G>(core: &Core<P, G>) {
    let waits = |lane: &Lane<P>| lane.state == LaneState::Blocked(Blocker::TenantTurn);
    let mut listed = 0;
    for Route { queue, .. } in &core.routes {
        let lanes = queue.tenants.iter().flatten();
        let waiting = lanes.inspect(|index| {
            assert!(
                waits(core.lanes.get(*index)),
                "a tenant's lane is elsewhere"
            );
        });
        assert_eq!(
            waiting.count(),
            queue.tenants.len(),
            "a route's lanes of tenants"
        );
        listed += queue.tenants.len();
    }
    assert_eq!(
        listed,
        core.lanes.iter().filter(|lane| waits(lane)).count(),
        "lanes of tenants"
    );
}

/// Checks the bound from which a lingering batch learns that it is full.
fn check_ready_load<P, G>(core: &Core<P, G>, partition: &Partition<P>) {
    let batch = core.routes[partition.route.index()].config.batch;
    if let Some(batch) = batch.filter(|batch| !batch.wait.is_zero()) {
        let lanes = partition.queue.ready_lanes();
        let records: usize = lanes.map(|index| core.lanes.get(index).waiting.len()).sum();
        let bound = partition.queue.ready_load;
        assert!(
            bound.fills(&batch) || bound.records >= records,
            "ready records are not counted"
        );
    }
}

/// Checks that a lane is in order, and that something will move it on.
fn check_lane<P>(lane: &Lane<P>) {
    let offsets = lane.waiting.iter().map(|waiting| waiting.task.at.offset);
    assert!(offsets.is_sorted_by(Offset::lt), "a lane is out of order");
    assert!(
        lane.writes <= lane.in_flight,
        "a lane's writes are not in flight"
    );
    assert!(
        !lane.is_unused() || lane.pipelined() > 0,
        "an unused lane is not removed"
    );
    assert_eq!(
        lane.pipeline.has_sends(),
        lane.pipelined() > 0,
        "a pipeline awaits a response"
    );
    assert!(
        lane.state != LaneState::Blocked(Blocker::Acks) || lane.pipelined() > 0,
        "a lane waits for an empty pipeline"
    );
    assert!(
        lane.in_flight > 0 || lane.returned.is_empty(),
        "returned records are not merged"
    );
    let is_queued = lane.state != LaneState::Unqueued;
    assert_eq!(
        is_queued,
        lane.in_flight == 0 && !lane.is_empty(),
        "a lane is either queued or in flight"
    );
}

impl Recount {
    fn add<P>(&mut self, lane: &Lane<P>, partition: &Partition<P>) {
        if partition.phase != Phase::Vacant && lane.in_flight_epoch == partition.epoch {
            self.at_workers += (lane.in_flight - lane.writes) as usize;
            self.writes += lane.writes as usize;
        }
        if lane.pipeline.first().is_some() {
            self.writes += lane.pipelined();
        }
        let waiting = lane.waiting.iter().chain(&lane.returned);
        self.dead_letters += waiting.filter(|waiting| waiting.is_dead_letter()).count();
        self.on_hold += lane
            .failures
            .iter()
            .filter(|failure| failure.is_on_hold)
            .count();
        match lane.state {
            LaneState::Ready => self.ready_lanes += 1,
            LaneState::Blocked(Blocker::HoleMap) => self.lanes_behind_map += 1,
            LaneState::Blocked(Blocker::Wave) => self.lanes_awaiting_wave += 1,
            LaneState::Blocked(Blocker::TenantTurn) => self.lanes_awaiting_turn += 1,
            _ => {}
        }
    }

    fn check<P>(&self, partition: &Partition<P>) {
        let (queue, writes) = (
            &partition.queue,
            partition.outputs_in_flight + partition.dead_letters_in_flight,
        );
        assert_eq!(
            partition.in_flight, self.at_workers,
            "a partition's records at workers"
        );
        assert_eq!(writes, self.writes, "a partition's writes in flight");
        assert_eq!(queue.ready_lanes().len(), self.ready_lanes, "ready lanes");
        assert_eq!(
            queue.lanes_behind_map(),
            self.lanes_behind_map,
            "lanes behind the map"
        );
        assert_eq!(
            queue.awaiting_wave.len(),
            self.lanes_awaiting_wave,
            "lanes awaiting a wave"
        );
        assert_eq!(
            queue.awaiting_turn, self.lanes_awaiting_turn,
            "lanes awaiting their tenant's turn"
        );
        // A revoke drops the waiting records, and these counts with the assignment.
        if partition.phase == Phase::Assigned {
            assert_eq!(
                partition.dead_letters_waiting, self.dead_letters,
                "waiting dead letters"
            );
            assert_eq!(partition.on_hold, self.on_hold, "records on hold");
        }
    }
}
