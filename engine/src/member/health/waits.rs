//! Completes the core's breakdown of waiting records, and looks for evidence that the member keeps up with them.
//!
//! There is evidence if no due record waits, or if records complete and the oldest due one is recent. A record's wait is measured
//! from when the member first saw its offset in the log, since mirrored and captured records have old timestamps.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use keyway_core::{
    LaneSnapshot, Ordering, PartitionSlot, PartitionSurvey, Timestamp, WaitReason, Waits,
};

use crate::base::error_text::shown_error;
use crate::config::key_isolation::Deferral;
use crate::config::resolved::Settings;
use crate::config::route::{LaneRule, RoutePlan};
use crate::status::snapshot::{PartitionStatus, SAMPLE_INTERVAL, Status};
use crate::status::verdict::{EVIDENCE_GRACE, REPORTED_BACKLOG};
use crate::status::waits::Waiting;

/// The max wait of a recent record.
const MAX_RECENT_WAIT: Duration = Duration::from_secs(30);

/// From this many due records on, it also counts how long they would take. Fewer say too little about the throughput.
const MIN_LARGE_BACKLOG: u64 = 1_000;

/// The number of log end offsets that are kept for each partition. They must cover [`MAX_RECENT_WAIT`].
const MAX_MARKS: usize = 6;

/// How long the error of a rejected call is shown.
const OVERLOAD_ERROR_TTL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct WaitWatch {
    commit_interval: Duration,
    /// True if the lanes of a route wait for the acknowledgement of each record's outputs.
    awaits_acks: bool,
    /// For an ordered stream, how long the application may gather records: its `stuck_after`.
    max_flush_interval: Option<Duration>,
    /// The number of completed records, and since when that has not changed while records were unacknowledged.
    gathering: Option<(u64, Timestamp)>,
    /// By route: true if `defer_keys(true)` would defer more keys.
    can_opt_in: Vec<bool>,
    /// By route: true if a partition is one lane.
    orders_by_partition: Vec<bool>,
    /// For each partition that failing keys block, its highest complete offset, and since when it has been blocked there.
    blocked: HashMap<PartitionSlot, (i64, Timestamp)>,
    /// The number of completed records, and since when due records have waited without another completion.
    stall: Option<(u64, Timestamp)>,
    unproven_since: Option<Timestamp>,
    /// For each partition with due records, the log end offsets that its oldest one has not reached, with their times.
    marks: HashMap<PartitionSlot, VecDeque<(i64, Timestamp)>>,
    overload_error: Option<(String, Timestamp)>,
}

impl WaitWatch {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            commit_interval: settings.commit.interval,
            awaits_acks: settings
                .routes
                .iter()
                .any(|route| settings.awaits_outputs(route)),
            max_flush_interval: settings
                .routes
                .iter()
                .find(|route| route.needs.is_ordered_stream)
                .map(|route| route.stuck_after),
            can_opt_in: settings.deferrals().into_iter().map(can_opt_in).collect(),
            orders_by_partition: settings.routes.iter().map(orders_by_partition).collect(),
            ..Self::default()
        }
    }

    /// The core counts an ordered stream's unacknowledged records as writes. They wait for a batch instead, unless their flush is
    /// overdue or holds up the fetches.
    pub(super) fn reclassify_gathered(
        &mut self,
        status: &Status,
        lanes: &mut LaneSnapshot,
        now: Timestamp,
    ) {
        let Some(max_interval) = self.max_flush_interval else {
            return;
        };
        let ongoing = self
            .gathering
            .filter(|(completed, _)| *completed == status.completed);
        self.gathering = (status.sending > 0).then(|| ongoing.unwrap_or((status.completed, now)));
        let is_overdue = self
            .gathering
            .is_some_and(|(_, since)| now.since(since) >= max_interval);
        if is_overdue || status.full || has_dead_letters(status) {
            return;
        }
        for part in status.partitions.iter().filter(|part| !part.paused) {
            let waits = &mut lanes.partitions[part.slot.index()].waits;
            for (reason, records) in std::mem::take(waits).iter() {
                waits.add(
                    if reason == WaitReason::Writes {
                        WaitReason::Batch
                    } else {
                        reason
                    },
                    records,
                );
            }
        }
    }

    /// Sets `status.waiting`. `queued` is the number of records that the core has dispatched ahead of a free worker.
    pub(super) fn update(
        &mut self,
        status: &mut Status,
        lanes: &LaneSnapshot,
        queued: usize,
        throughput: f64,
        now: Timestamp,
    ) {
        let mut buffered = Waits::default();
        buffered.add(WaitReason::Workers, queued as u64);
        for (reason, records) in lanes.partitions.iter().flat_map(|part| part.waits.iter()) {
            buffered.add(reason, records);
        }
        let (mut records, mut oldest) = (buffered, Duration::ZERO);
        let mut marks = std::mem::take(&mut self.marks);
        let blocked = std::mem::take(&mut self.blocked);
        let mut suggests_deferral = false;
        for part in &mut status.partitions {
            let found = &lanes.partitions[part.slot.index()];
            let (reason, unfetched) = unfetched(part, &found.waits, &buffered, status.full);
            let route = &status.routes[part.route.index()];
            suggests_deferral |= reason == WaitReason::KeyOrder
                && unfetched > 0
                && route.calls < route.limit as usize
                && self.can_opt_in[part.route.index()];
            records.add(reason, unfetched);
            if self.is_blocked(part, found, unfetched > 0 && reason.is_due()) {
                let ongoing = blocked
                    .get(&part.slot)
                    .filter(|(at, _)| *at == part.highest_complete);
                let since = ongoing.map_or(now, |(_, since)| *since);
                self.blocked
                    .insert(part.slot, (part.highest_complete, since));
            }
            part.delayed = found.waits.of(WaitReason::Delay)
                + if reason == WaitReason::Delay {
                    unfetched
                } else {
                    0
                };
            // A record that was delayed has been in the log for longer than it has been due.
            if part.delayed == 0 && found.waits.due() + unfetched > 0 {
                let mut own = marks.remove(&part.slot).unwrap_or_default();
                oldest = oldest.max(oldest_wait(&mut own, part, found, now));
                self.marks.insert(part.slot, own);
            } else if found.waits.due() > 0 {
                oldest = oldest.max(part.late.unwrap_or_default());
            }
        }
        let stalled_for = self.stalled_for(status, &records, now);
        let is_large = records.due() >= MIN_LARGE_BACKLOG
            && records.due() as f64 > throughput * REPORTED_BACKLOG.as_secs_f64();
        let is_unproven = stalled_for >= EVIDENCE_GRACE || oldest > MAX_RECENT_WAIT || is_large;
        self.unproven_since = is_unproven.then(|| self.unproven_since.unwrap_or(now));
        let blocked_since = self.blocked.values().map(|(_, since)| *since).min();
        let are_writes_healthy = status.send_error.is_none() && stalled_for < EVIDENCE_GRACE;
        status.waiting = Waiting {
            records,
            stalled_for,
            partition_blocked_for: blocked_since.map_or(Duration::ZERO, |since| now.since(since)),
            unproven_for: self
                .unproven_since
                .map(|since| now.since(since).max(stalled_for)),
            overload_error: self.overload_error(lanes, now),
            suggests_deferral,
            awaits_stream_acks: self.max_flush_interval.is_some() && !has_dead_letters(status),
            awaits_round_trips: self.awaits_acks && status.sending > 0 && are_writes_healthy,
            is_transaction_limited: status.are_transactions_full && are_writes_healthy,
        };
    }

    /// Returns true if the rest of the partition waits behind its failing keys: in their lane, for the hole map, or in the log.
    fn is_blocked(
        &self,
        part: &PartitionStatus,
        found: &PartitionSurvey,
        has_unfetched: bool,
    ) -> bool {
        let in_lane = self.orders_by_partition[part.route.index()] && found.behind_failures > 0;
        let in_log = has_unfetched && found.first_moving.is_none();
        part.keys_failing > 0
            && !part.paused_by_user
            && (in_lane || found.waits.of(WaitReason::HoleMap) > 0 || in_log)
    }

    fn stalled_for(&mut self, status: &Status, records: &Waits, now: Timestamp) -> Duration {
        let ongoing = self
            .stall
            .filter(|(completed, _)| *completed == status.completed);
        self.stall = (records.due() > 0).then(|| ongoing.unwrap_or((status.completed, now)));
        // Staged records complete only with the next transaction.
        let expected = if status.staged > 0 {
            self.commit_interval
        } else {
            Duration::ZERO
        };
        self.stall.map_or(Duration::ZERO, |(_, since)| {
            now.since(since).saturating_sub(expected)
        })
    }

    /// A snapshot misses the rejected records that are in a call again, so the error is kept for a while.
    fn overload_error(&mut self, lanes: &LaneSnapshot, now: Timestamp) -> Option<String> {
        if let Some(error) = lanes
            .partitions
            .iter()
            .find_map(|part| part.overloaded.as_ref())
        {
            self.overload_error = Some((shown_error(error), now));
        }
        self.overload_error
            .take_if(|(_, at)| now.since(*at) > OVERLOAD_ERROR_TTL);
        self.overload_error.as_ref().map(|(error, _)| error.clone())
    }
}

fn has_dead_letters(status: &Status) -> bool {
    status.dead_letters_being_written + status.dead_letters_waiting > 0
}

fn orders_by_partition(route: &RoutePlan) -> bool {
    matches!(route.lanes, LaneRule::Ordering(Ordering::Partition))
}

fn can_opt_in(deferral: Deferral) -> bool {
    match deferral {
        Deferral::IfUseful => false,
        Deferral::IfBlocked => true,
        Deferral::Never(reason) => reason.contains("`defer_keys`"),
    }
}

/// Returns how many of a partition's records are not fetched, and why. While the buffers are full, they wait for the same as most
/// buffered records. `all` has those of the whole member, which fetches nothing if it `is_full`.
fn unfetched(part: &PartitionStatus, own: &Waits, all: &Waits, is_full: bool) -> (WaitReason, u64) {
    let largest = |waits: &Waits| {
        waits
            .iter()
            .max_by_key(|(_, records)| *records)
            .map(|(reason, _)| reason)
    };
    let workers = all
        .largest_due()
        .filter(|reason| *reason == WaitReason::Workers);
    let reason = match is_full {
        _ if part.paused_by_user => Some(WaitReason::Paused),
        _ if part.paused_by_delay => Some(WaitReason::Delay),
        // The next refill comes when the buffered records of all partitions are done.
        _ if part.awaits_refill => all.largest_due().or(Some(WaitReason::Buffers)),
        // If all buffered records are running and workers are free, the buffers themselves are the limit.
        _ if part.paused => largest(own).or(workers).or(Some(WaitReason::Buffers)),
        true => largest(all).or(Some(WaitReason::Buffers)),
        false => None,
    };
    let above = part
        .log_end
        .filter(|_| !part.caught_up)
        .map_or(0, |end| end.saturating_sub(part.window.next));
    (
        reason.unwrap_or(WaitReason::Fetch),
        u64::try_from(above)
            .unwrap_or(0)
            .min(part.lag().unwrap_or(0)),
    )
}

/// Returns a lower bound on how long the oldest record of a key that is not stuck has been in the log.
fn oldest_wait(
    marks: &mut VecDeque<(i64, Timestamp)>,
    part: &PartitionStatus,
    found: &PartitionSurvey,
    now: Timestamp,
) -> Duration {
    let oldest = found
        .first_moving
        .map_or(part.window.next, |offset| offset.get());
    marks.retain(|(end, _)| *end > oldest);
    if marks
        .back()
        .is_none_or(|(_, at)| now.since(*at) >= SAMPLE_INTERVAL)
    {
        marks.push_back((part.log_end.unwrap_or(0).max(part.window.next), now));
    }
    if marks.len() > MAX_MARKS {
        marks.pop_front();
    }
    marks
        .front()
        .map_or(Duration::ZERO, |(_, at)| now.since(*at))
}
