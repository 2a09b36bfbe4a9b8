//! Which keys are deferred, decided in a periodic review.
//!
//! Deferring a key costs another pass over its part of the log, so it needs a key that gains:
//!
//! | the lane | is deferred if |
//! |---|---|
//! | has many holes in a half-full map | it has failed, or others have overtaken it and workers are idle |
//! | has many records in a half-full buffer | it is stuck, or others have overtaken half of it and workers are idle |
//! | is a burst that takes long to run | workers are idle, and it fills the buffer or the map blocks other lanes |
//! | is a tenant's, and takes long to run | the tenant has an eighth of the records, in a half-full buffer or map |
//! | is at the base, and the next records are too far ahead for the map | it is stuck |
//! | keeps the base far behind | it has failed, or others have overtaken it |
//!
//! Nothing is deferred while something holds up a whole route or partition: every lane would look stuck. An open circuit
//! breaker and a rate limit are the exceptions. Stuck keys may open the one or use up the other, while all healthy records
//! lie behind their backlog. So once the partition is blocked, keys that have failed are deferred.
//!
//! [`DeferralRule::IfBlocked`] always waits until the partition is blocked. It defers a healthy key only if others have
//! overtaken it and workers are idle, and never as a burst: a backlog of few keys would be read many times.
//!
//! A key that is repeatedly rejected, or finds its dependency unavailable, counts as failing. So does a lane whose tenant's
//! breaker is open.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyway_offsets::Offset;

use super::DeferralHandler;
use crate::base::{Counters, LaneId, LaneIndex, Mutant, PartitionSlot, Timestamp, mutated};
use crate::parts::deferred_keys::DeferralRule;
use crate::parts::deferred_keys::key::DeferredKey;
use crate::parts::flow_control::buffers::Capacity;
use crate::parts::flow_control::watermarks::Level;
use crate::resilience::TenantId;
use crate::state::lanes::{Blocker, Lane, LaneState, MAX_SCANNED_LANES};
use crate::state::partition::{Partition, Phase};

/// The time between two reviews.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

/// How long a record must fail for its key to count as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(5);

/// The number of reviews after the last activity: enough for a failing key to become stuck.
const QUIET_REVIEWS: u32 = 60;

/// A lane is overtaken if later records were complete this many reviews ago. Counting reviews instead of time keeps a
/// suspended process from taking every lane for slow.
const OVERTAKEN_REVIEWS: u64 = 2;

/// A lane takes long to run if its records need this time at the route's mean service time, or if its first one has
/// waited for as many reviews.
const LONG_RUN: (Duration, u64) = (Duration::from_secs(1), 10);

/// The min number of holes or records that are worth a key offset.
const MIN_RECORDS: usize = 8;

/// A tenant fills a partition's buffer if it has one in this many records. That is at most seven tenants at once, whose
/// default lanes leave key offsets for three that fail.
const RECORDS_PER_LARGE_TENANTS_RECORD: usize = 8;

/// The key offsets that slow tenants leave to lanes that fail: the default lanes of one tenant.
const RESERVED_FOR_FAILING_LANES: usize = 16;

/// The distance in offsets at which a lane keeps the base too far behind: a restart would fetch that much again.
const MAX_BASE_DISTANCE: u64 = 1 << 20;

/// The max number of unfinished records with which a key rejoins.
const MAX_REJOINING_RECORDS: usize = 4;

/// A recovered key waits for the retries of other failing keys, so that they share a pass over the log: one second for
/// this many unread offsets, and at most [`MAX_GATHERING`].
const OFFSETS_PER_GATHERING_SECOND: f64 = 65_536.0;

/// The default max retry backoff.
const MAX_GATHERING: Duration = Duration::from_secs(60);

/// When the next review is due. Reviews stop while nothing happens.
#[derive(Debug, Default)]
pub(super) struct ReviewSchedule {
    next_at: Timestamp,
    count: u64,
    /// The value of [`activity`] at the last review.
    activity: u64,
    /// The number of reviews that follow without further activity.
    remaining: u32,
    shortlist: Shortlist,
}

/// The lanes before `cursor` that may gain from being deferred.
#[derive(Debug, Default)]
struct Shortlist {
    cursor: usize,
    lanes: BTreeSet<LaneIndex>,
}

fn activity(counters: &Counters) -> u64 {
    counters.received
        + counters.skipped_complete
        + counters.completed
        + counters.failed
        + counters.overloaded
        + counters.postponed
        + counters.commits
}

impl ReviewSchedule {
    pub(super) fn deadline(&self, counters: &Counters) -> Timestamp {
        if self.remaining > 0 || self.activity != activity(counters) {
            self.next_at
        } else {
            Timestamp::NEVER
        }
    }

    pub(super) fn wake(&mut self) {
        self.remaining = QUIET_REVIEWS;
    }

    fn begin_review(&mut self, counters: &Counters, now: Timestamp) {
        if std::mem::replace(&mut self.activity, activity(counters)) != self.activity {
            self.wake();
        }
        self.remaining = self.remaining.saturating_sub(1);
        self.count += 1;
        self.next_at = now.after(REVIEW_INTERVAL);
    }
}

/// The state of a partition that makes deferring useful.
struct Pressure {
    /// The min holes of a lane, if the map is half full.
    min_holes: Option<usize>,
    /// The min records of a lane.
    min_records: usize,
    is_buffer_half_full: bool,
    /// True if the buffer is less than half full, but nothing can start that would drain it enough to resume fetching.
    is_stalled: bool,
    has_idle_workers: bool,
    /// True if only keys that have failed may be deferred.
    needs_failure: bool,
    /// True if they must be stuck.
    needs_stuck: bool,
    /// True if a healthy key may be deferred although no other has overtaken it.
    allows_bursts: bool,
    /// The records that wait in each tenant's lanes which are not deferred. Short lanes add too little to be counted.
    tenant_records: BTreeMap<TenantId, usize>,
}

/// A lane that should be deferred.
struct Candidate {
    lane: LaneIndex,
    records: usize,
    /// True if the key may take any entry. The others get only some, so that they never crowd out a failing key.
    is_urgent: bool,
}

impl<P> DeferralHandler<'_, P> {
    /// Returns whether a lane is stuck; `None` if it is not failing.
    fn is_stuck(&self, lane: &Lane<P>, now: Timestamp) -> Option<bool> {
        let partition = &self.partitions[lane.slot.index()];
        if self.routes[partition.route.index()]
            .resilience
            .is_tenant_tripped(lane.tenant)
        {
            return Some(true);
        }
        let failure = partition.first_failure(lane);
        let pushbacks = lane.pushbacks.as_ref();
        let pushbacks = pushbacks.filter(|pushbacks| {
            pushbacks.is_repeated && !partition.is_finished(lane.id, pushbacks.offset)
        });
        let failed_at = failure.map(|failure| failure.first_failed_at).into_iter();
        let since = failed_at
            .chain(pushbacks.map(|pushbacks| pushbacks.since))
            .min()?;
        Some(failure.is_some_and(|failure| failure.is_on_hold) || now.since(since) >= STUCK_AFTER)
    }

    /// Reviews all partitions. Returns those that had or have deferred keys.
    pub(crate) fn review(&mut self, now: Timestamp) -> Vec<PartitionSlot> {
        self.deferral
            .schedule
            .begin_review(&self.stats.counters, now);
        self.update_marks();
        for slot in self.deferral.slots.clone() {
            for lane in self.partitions[slot.index()].deferred.lanes() {
                self.review_key(slot, lane, now);
            }
        }
        if !mutated(Mutant::NeverDefers) {
            for (slot, candidates) in self.candidates(now) {
                let keys = self.defer_best(slot, candidates, now);
                let route = &mut self.routes[self.partitions[slot.index()].route.index()];
                route.resilience.on_keys_deferred(keys, now);
            }
        }
        let reviewed = Vec::from_iter(self.deferral.slots.iter().copied());
        self.deferral
            .slots
            .retain(|slot| !self.partitions[slot.index()].deferred.is_empty());
        for slot in &reviewed {
            self.share_buffer(*slot);
        }
        if self.deferral.slots.is_empty() && self.buffers.totals().records() == 0 {
            self.deferral.schedule.remaining = 0;
        }
        reviewed
    }

    fn update_marks(&mut self) {
        let count = self.deferral.schedule.count;
        for partition in self
            .partitions
            .iter_mut()
            .filter(|partition| partition.deferred.rule != DeferralRule::Never)
        {
            let has_floors = partition.has_passed_restored_map();
            let keys = &mut partition.deferred;
            if count.is_multiple_of(OVERTAKEN_REVIEWS) {
                keys.marks
                    .highest_complete
                    .shift(partition.tracker.highest_complete());
            }
            if count.is_multiple_of(LONG_RUN.1) {
                keys.marks.position.shift(partition.tracker.next().get());
            }
            if has_floors {
                // After a truncation, the stored commit is ahead of the tracker.
                let committed = partition.committed_offset.unwrap_or(Offset::ZERO);
                let committed = committed.min(partition.tracker.base());
                keys.watches_restored_map = false;
                keys.floors.retain(|_, floor| *floor > committed);
            }
        }
    }

    /// Returns a lane that is failing, and whether it is stuck.
    fn failing(&self, lane: LaneId, now: Timestamp) -> Option<(&Lane<P>, bool)> {
        let lane = self.lanes.get(self.lanes.find(lane)?);
        Some((lane, self.is_stuck(lane, now)?))
    }

    /// Updates a deferred key after a failure or a recovery, and lets it rejoin if it has caught up.
    fn review_key(&mut self, slot: PartitionSlot, lane: LaneId, now: Timestamp) {
        if self.partitions[slot.index()].phase != Phase::Assigned {
            return;
        }
        // A record that was in flight when its key was deferred would hold the base back if it keeps failing.
        let idle_lane = self
            .lanes
            .find(lane)
            .filter(|index| self.lanes.get(*index).in_flight == 0 && self.may_defer_in(slot));
        if let Some(index) = idle_lane {
            self.take_over_waiting(index);
        }
        let is_stuck = self.failing(lane, now).map(|(_, is_stuck)| is_stuck);
        let key = self.partitions[slot.index()].deferred.get(lane);
        let recovered = key.filter(|key| key.reads_after == Timestamp::NEVER);
        let gathers_until = recovered.map(|key| self.gathering_end(slot, key, now));
        let has_seen_all = self.partitions[slot.index()].has_passed_restored_map();
        let keys = &mut self.partitions[slot.index()].deferred;
        keys.reads.gathers_until = gathers_until.unwrap_or(keys.reads.gathers_until);
        let Some(key) = keys.get_mut(lane) else {
            return;
        };
        key.reads_after = gathers_until.unwrap_or(key.reads_after);
        key.progressed_at.get_or_insert(now);
        if has_seen_all {
            self.deferral.deleted_records += key.settle_deletions();
        }
        match is_stuck {
            Some(true) => key.mark_stuck(),
            Some(false) => {}
            None if key.load().records > MAX_REJOINING_RECORDS => {}
            None => self.rejoin(slot, lane),
        }
    }

    /// Returns until when a recovered key waits for the retries of other keys, which may well have the same cause.
    fn gathering_end(
        &self,
        slot: PartitionSlot,
        recovered: &DeferredKey,
        now: Timestamp,
    ) -> Timestamp {
        let keys = &self.partitions[slot.index()].deferred;
        let offsets = recovered.unread().map_or(0, |unread| unread.len());
        let wait = Duration::from_secs_f64(offsets as f64 / OFFSETS_PER_GATHERING_SECOND);
        let latest = now.after(wait.min(MAX_GATHERING));
        if (now..=latest.after(2 * REVIEW_INTERVAL)).contains(&keys.reads.gathers_until) {
            return keys.reads.gathers_until;
        }
        let failing = keys.iter().filter_map(|key| self.failing(key.lane, now));
        let retries = failing.map(|(lane, _)| lane.retry_at().max(now));
        let last = retries.filter(|retry_at| *retry_at <= latest).max();
        // The attempt takes time, and so does the review after it.
        last.map_or(now, |retry_at| retry_at.after(2 * REVIEW_INTERVAL))
    }

    fn max_base_distance(&self) -> u64 {
        MAX_BASE_DISTANCE.min(self.commits.limits().max_window / 2)
    }

    /// Returns true if the partition awaits a refill, and overtaken records take half of its share of the buffers.
    ///
    /// A backlog of few keys also awaits refills while workers are idle. But its keys stay close to each other, so deferring one
    /// would start nothing, and read the log again.
    fn holes_delay_refill(&self, partition: &Partition<P>) -> bool {
        let holes = partition.map.holes as Level * partition.fetch.record_level.unwrap_or(0.0);
        partition.awaits_refill() && 2.0 * holes >= self.flow_reviews.share
    }

    /// Returns the pressure on a partition, or `None` if none of its keys should be deferred now.
    fn pressure(&self, slot: PartitionSlot) -> Option<Pressure> {
        let partition = &self.partitions[slot.index()];
        if partition.buffered.records() == 0 || !self.may_defer_in(slot) {
            return None;
        }
        let (route, max_keys) = (&self.routes[partition.route.index()], self.max_keys());
        let has_idle_workers =
            route.queue.is_empty() && route.accepts_more() && !self.outputs.are_full();
        let is_paused = partition.is_paused_as_full()
            || (has_idle_workers && self.holes_delay_refill(partition));
        let is_blocked = is_paused || partition.is_map_blocking() || self.buffers.are_full();
        let is_cautious = partition.deferred.rule == DeferralRule::IfBlocked;
        // Only fetches report the log end, so that of a paused partition is stale.
        let has_more = partition.is_paused()
            || partition.unfetched() != Some(0)
            || partition.queue.lanes_behind_map() > 0;
        let withholds_work = is_blocked && has_more && has_idle_workers;
        let needs_failure = (is_cautious && !withholds_work)
            || route.resilience.is_breaker_tripped()
            || partition.queue.is_rate_limited()
            || self.rate_limiter.delays_all();
        let is_held_up = self.leases.is_halted()
            || (needs_failure && (!is_blocked || mutated(Mutant::BreakerStopsDeferral)))
            || partition.paused_by_user
            || partition.queue.is_start_limited();
        if is_held_up || partition.deferred.len() >= max_keys {
            return None;
        }
        let is_map_half_full = partition.is_map_blocking()
            || 2 * partition.map.chars >= self.commits.limits().threshold_chars;
        let is_buffer_half_full = is_paused || self.buffers.is_half_full(partition.buffered);
        if !is_map_half_full
            && !is_buffer_half_full
            && partition.tracker.span() < self.max_base_distance()
        {
            return None;
        }
        // If the entries suffice for all lanes with a backlog, those below this size add up to a quarter at most.
        let min = MIN_RECORDS.min(self.buffers.limits().partition_records / MIN_RECORDS);
        let min_records = (partition.buffered.records() / (4 * max_keys))
            .max(min)
            .max(1);
        // If the entries suffice for all lanes with holes, one has this many. An entry for fewer may make the map longer.
        let min_holes = (partition.map.holes as usize / max_keys).max(min).max(1);
        Some(Pressure {
            min_holes: is_map_half_full.then_some(min_holes),
            min_records,
            is_buffer_half_full,
            is_stalled: is_paused
                && !partition.wants_turn()
                && partition.queue.awaiting_turn == 0
                && !self.buffers.is_half_full(partition.buffered)
                && !self
                    .buffers
                    .may_resume(partition.buffered, partition.deferred.load()),
            needs_failure,
            tenant_records: BTreeMap::new(),
            // Full buffers are normal with a backlog, in which a key may fail for a moment.
            needs_stuck: is_cautious && !partition.is_map_blocking() && partition.wants_turn(),
            allows_bursts: !is_cautious,
            has_idle_workers,
        })
    }

    /// Returns the lanes to defer, by partition. The lanes are scanned only if some partition is under pressure, and one slice
    /// per review. Those that may gain are judged together at the end of the scan.
    fn candidates(&mut self, now: Timestamp) -> BTreeMap<PartitionSlot, Vec<Candidate>> {
        let slots = PartitionSlot::range(self.partitions.len());
        let mut pressures: Vec<_> = slots.map(|slot| self.pressure(slot)).collect();
        let mut candidates = BTreeMap::<_, Vec<_>>::new();
        if pressures.iter().all(Option::is_none) {
            return candidates;
        }
        let Shortlist {
            mut cursor,
            mut lanes,
        } = std::mem::take(&mut self.deferral.schedule.shortlist);
        let slice = self.lanes.next_slice(&mut cursor).filter(|(_, lane)| {
            let pressure = pressures[lane.slot.index()].as_ref();
            pressure.is_some_and(|pressure| self.may_gain(lane, pressure, now))
        });
        lanes.extend(slice.map(|(index, _)| index));
        if cursor == 0 || lanes.len() >= MAX_SCANNED_LANES {
            let lanes = std::mem::take(&mut lanes);
            self.count_tenant_records(&lanes, &mut pressures);
            for index in lanes {
                let slot = self.lanes.get(index).slot;
                let pressure = pressures[slot.index()].as_ref();
                if let Some(found) =
                    pressure.and_then(|pressure| self.candidate(index, pressure, now))
                {
                    candidates.entry(slot).or_default().push(found);
                }
            }
        }
        self.deferral.schedule.shortlist = Shortlist { cursor, lanes };
        candidates
    }

    /// Returns false for the usual lane, which is short, healthy and near the base.
    fn may_gain(&self, lane: &Lane<P>, pressure: &Pressure, now: Timestamp) -> bool {
        let min_records = pressure
            .min_holes
            .unwrap_or(usize::MAX)
            .min(pressure.min_records);
        lane.waiting.len() >= min_records
            || self.is_stuck(lane, now).is_some()
            || self.partitions[lane.slot.index()].tracker.span() >= self.max_base_distance()
    }

    fn count_tenant_records(
        &self,
        lanes: &BTreeSet<LaneIndex>,
        pressures: &mut [Option<Pressure>],
    ) {
        for lane in lanes.iter().map(|index| self.lanes.get(*index)) {
            let deferred = &self.partitions[lane.slot.index()].deferred;
            if deferred.contains(lane.id) {
                continue;
            }
            if let Some((pressure, tenant)) = pressures[lane.slot.index()].as_mut().zip(lane.tenant)
            {
                *pressure.tenant_records.entry(tenant).or_default() += lane.waiting.len();
            }
        }
    }

    fn candidate(
        &self,
        index: LaneIndex,
        pressure: &Pressure,
        now: Timestamp,
    ) -> Option<Candidate> {
        let lane = self.lanes.get(index);
        let partition = &self.partitions[lane.slot.index()];
        let (first, records) = (lane.front()?.get(), lane.waiting.len());
        let failure = self.is_stuck(lane, now);
        let is_stuck = failure == Some(true);
        let is_early = matches!(lane.state, LaneState::Blocked(Blocker::Delay(_)));
        let of_tenant = lane
            .tenant
            .and_then(|tenant| pressure.tenant_records.get(&tenant));
        let is_large_tenants = of_tenant.is_some_and(|records| {
            RECORDS_PER_LARGE_TENANTS_RECORD * records > partition.buffered.records()
        }) && (pressure.is_buffer_half_full || pressure.min_holes.is_some());
        if is_early
            || (pressure.needs_stuck && !is_stuck)
            || (failure.is_none()
                && !is_large_tenants
                && (lane.state == LaneState::Blocked(Blocker::HoleMap) || pressure.needs_failure))
        {
            return None;
        }
        let (highest, marks) = (
            partition.tracker.highest_complete(),
            &partition.deferred.marks,
        );
        let holes = lane
            .waiting
            .partition_point(|waiting| waiting.task.at.offset.get() <= highest);
        let is_overtaken = first < marks.highest_complete.old;
        let is_lagging = is_overtaken && pressure.has_idle_workers;
        let is_long = records >= pressure.min_records;

        let fills_map =
            pressure.min_holes.is_some_and(|min| holes >= min) && (failure.is_some() || is_lagging);
        let would_fill_map = partition.queue.lanes_behind_map() > 0
            && pressure.min_holes.is_none_or(|min| records >= min);
        let fills_buffer = (pressure.is_buffer_half_full || would_fill_map)
            && is_long
            && (is_stuck || (is_lagging && 2 * holes >= records));
        // What lies behind a full buffer is unknown. Finding out is worth a pass only if a few keys fill it.
        let blocks_others = would_fill_map
            || (pressure.is_buffer_half_full && 4 * records > partition.buffered.records());
        let service = &self.routes[partition.route.index()].service;
        let takes_long = first < marks.position.old
            || (service.is_measured() && records > service.attempts_within(LONG_RUN.0) as usize);
        // Deferring a large tenant frees no worker, but lets the group consumer reach the other tenants.
        let is_burst = is_long
            && (failure.is_some() || pressure.allows_bursts)
            && takes_long
            && (is_large_tenants || (blocks_others && pressure.has_idle_workers));
        let distance = u64::try_from(highest - first).unwrap_or(0);
        let holds_base = distance >= self.max_base_distance()
            && (failure.is_some() || is_overtaken)
            && (partition.deferred.rule == DeferralRule::IfUseful || partition.is_map_blocking());

        // The gaps that other deferred keys leave may put the next healthy record beyond the reach of a short map.
        let holds_horizon = partition.queue.lanes_behind_map() > 0
            && !partition.map.over_threshold
            && (would_fill_map || pressure.min_holes <= Some(MIN_RECORDS))
            && first == partition.tracker.base().get()
            && is_stuck;

        let is_in_the_way = holds_horizon
            || fills_map
            || fills_buffer
            || (pressure.is_stalled && is_stuck)
            || is_burst
            || (holds_base && partition.is_map_blocking());
        ((is_in_the_way || holds_base) && self.key_for(index).is_some()).then_some(Candidate {
            lane: index,
            records,
            is_urgent: is_in_the_way && failure.is_some(),
        })
    }

    /// Defers the longest candidates for which there are entries. Returns their number.
    fn defer_best(
        &mut self,
        slot: PartitionSlot,
        mut candidates: Vec<Candidate>,
        now: Timestamp,
    ) -> usize {
        let (keys, max_keys) = (&self.partitions[slot.index()].deferred, self.max_keys());
        let slow = keys
            .iter()
            .filter(|key| self.failing(key.lane, now).is_none());
        let max_slow = if keys.selector.has_tenants() {
            max_keys - RESERVED_FOR_FAILING_LANES.min(max_keys / 2)
        } else {
            max_keys / 2
        };
        let mut slow_entries = max_slow.saturating_sub(slow.count());
        candidates
            .sort_unstable_by_key(|found| (!found.is_urgent, Reverse(found.records), found.lane));
        let urgent = candidates.partition_point(|found| found.is_urgent);
        slow_entries = slow_entries.min(candidates.len() - urgent);
        candidates.truncate((urgent + slow_entries).min(max_keys - keys.len()));
        let lanes: Vec<_> = candidates.iter().map(|found| found.lane).collect();
        // Together they leave the fewest holes. Fewer of them need fewer entries.
        let mut count = lanes.len();
        while count > 0 && !self.defer(slot, &lanes[..count]) {
            count /= 2;
        }
        count
    }

    /// Divides a quarter of a partition's buffer among its keys that are not stuck, and evicts what exceeds a key's limit.
    pub(crate) fn share_buffer(&mut self, slot: PartitionSlot) {
        let available = self.buffers.deferred_limit(self.deferral.slots.len());
        let keys = &mut self.partitions[slot.index()].deferred;
        let sharing = keys.iter().filter(|key| !key.is_stuck()).count().max(1);
        keys.share = Capacity {
            records: available.records / sharing,
            bytes: available.bytes / sharing,
        };
        for lane in keys.lanes() {
            if let Some(index) = self.lanes.find(lane) {
                self.evict(index);
            }
        }
        let partition = &mut self.partitions[slot.index()];
        let may_catch_up = partition.may_catch_up();
        let keys = &mut partition.deferred;
        for key in keys.iter_mut() {
            let first = key
                .first_in_memory()
                .and_then(|first| partition.timestamps.at_or_after(first));
            key.timestamp = first.or(key.timestamp);
        }
        keys.load = keys
            .iter()
            .map(DeferredKey::load)
            .fold(Capacity::default(), Capacity::plus);
        keys.reads.may_be_due = true;
        if may_catch_up && keys.wants_read() && !self.leases.is_halted() {
            self.deferral.wake();
        }
    }
}
