//! The periodic review of back-pressure: observes all partitions, advances the [state machine](FlowState), and pauses or resumes
//! them accordingly.

use std::time::Duration;

use super::BackPressure;
use crate::base::{PartitionSlot, RouteId, Timestamp};
use crate::parts::flow_control::buffers::HIGH_WATERMARK;
use crate::parts::flow_control::watermarks::{
    FlowState, Level, Observation, TURNOVER_TIME, fair_share,
};
use crate::state::partition::fetch::Pause;
use crate::state::partition::{Partition, Phase};

/// The time between two reviews while partitions are paused and records complete.
const REVIEW_INTERVAL: Duration = Duration::from_millis(50);

/// How long a resumed partition may take to deliver: a review, the broker's wait in the fetch in flight, and its own fetch.
pub(crate) const RESUME_TIME: Duration = Duration::from_millis(200);

/// How long a live partition may be skipped while the buffers are full. It is known only some time after it has begun.
const MAX_LIVE_WAIT: Duration = Duration::from_millis(500);

/// What the last review has found, and when the next is due.
#[derive(Debug, Default)]
pub(crate) struct Reviews {
    reviewed_at: Timestamp,
    /// When any record last completed.
    pub(super) completed_at: Timestamp,
    /// True if back-pressure may have paused a partition.
    pub(super) any_paused: bool,
    /// A partition's fair share of the buffers.
    pub(crate) share: Level,
    /// By route, true if its partitions don't wait for a refill.
    short_of_work: Vec<bool>,
}

impl Reviews {
    pub(crate) fn deadline(&self, state: FlowState) -> Timestamp {
        let interval = if self.completed_at >= self.reviewed_at {
            REVIEW_INTERVAL
        } else {
            TURNOVER_TIME
        };
        if self.any_paused || state.is_draining() {
            self.reviewed_at.after(interval).min(state.deadline())
        } else {
            state.deadline()
        }
    }

    pub(super) fn is_short_of_work(&self, route: RouteId) -> bool {
        self.short_of_work.get(route.index()) == Some(&true)
    }
}

/// What a route does with buffered records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consumption {
    /// It is short of work if no more than this many wait for a worker.
    Running { min_records: usize },
    /// They wait for a batch to fill, so they don't drain.
    Lingering,
    /// They wait for other partitions, any of which may have to be fetched first.
    Gated,
}

impl<P> BackPressure<'_, P> {
    /// `routes` has the consumption of each route.
    pub(crate) fn review(&mut self, routes: &[Consumption], now: Timestamp) {
        self.reviews.reviewed_at = now;
        self.reviews.share = self.share();
        let seen = self.observe(routes, now);
        let before = self.buffers.state;
        self.buffers.enter(before.next(seen, now));
        let is_draining = self.buffers.state.is_draining();
        if is_draining && !seen.allows_refill() {
            self.reviews.short_of_work.fill(true);
        }
        if !is_draining {
            self.give_turns(1);
        }
        for slot in PartitionSlot::range(self.partitions.len()) {
            self.review_partition(slot, is_draining && !before.is_draining(), now);
        }
        self.reviews.any_paused = self.partitions.iter().any(Partition::is_paused);
    }

    fn review_partition(&mut self, slot: PartitionSlot, begins_drain: bool, now: Timestamp) {
        let partition = &self.partitions[slot.index()];
        let is_needed = self.reviews.is_short_of_work(partition.route);
        let pause = match partition.fetch.pause {
            None if begins_drain
                && self.is_behind(partition)
                && (!is_needed || self.is_supplied(partition, now)) =>
            {
                return self.pause(slot, Pause::AwaitsRefill);
            }
            Some(Pause::Delayed(until)) if until <= now => Some(Pause::Full),
            // Only its own limit keeps it from being fetched.
            Some(Pause::AwaitsRefill)
                if (is_needed || !self.buffers.state.is_draining())
                    && !self.may_resume(partition) =>
            {
                Some(Pause::Full)
            }
            other => other,
        };
        self.partitions[slot.index()].fetch.pause = pause;
        self.resume_if_due(slot, now);
    }

    fn share(&self) -> Level {
        match self.buffers.level_to_share() {
            Some(capacity) => fair_share(
                self.partitions
                    .iter()
                    .map(|partition| self.demand(partition))
                    .collect(),
                capacity,
            ),
            None => Level::INFINITY,
        }
    }

    /// Also finds the routes that are short of work.
    fn observe(&mut self, routes: &[Consumption], now: Timestamp) -> Observation {
        let has_progress = now.since(self.reviews.completed_at) < TURNOVER_TIME;
        let (mut waiting, mut draining) = (vec![0; routes.len()], 0.0);
        for partition in self.partitions.iter() {
            let (route, own) = (partition.route.index(), partition.buffered);
            let is_due_soon = now < partition.fetch.due_at;
            let is_running = partition.awaits_worker()
                && has_progress
                && routes[route] != Consumption::Lingering;
            let is_draining = (is_running || is_due_soon) && self.is_behind(partition);
            if is_draining {
                draining += self.buffers.level(own);
            }
            // A route with a delayed backlog is not short of work, although its workers are idle.
            if partition.awaits_worker() || is_draining {
                waiting[route] += own.records().saturating_sub(partition.in_flight);
            }
        }
        let is_short = |(route, waiting): (&Consumption, usize)| match *route {
            Consumption::Running { min_records } => waiting <= min_records,
            Consumption::Lingering => false,
            Consumption::Gated => true,
        };
        self.reviews.short_of_work = routes.iter().zip(waiting).map(is_short).collect();
        let awaits_refill = |partition: &Partition<P>| {
            self.may_resume(partition) && !self.reviews.is_short_of_work(partition.route)
        };
        Observation {
            fill: self.buffers.fill(),
            draining: draining / HIGH_WATERMARK,
            is_refill_awaited: self.partitions.iter().any(awaits_refill),
            turnover: self.buffers.turnover(),
            is_any_starving: self
                .partitions
                .iter()
                .any(|partition| self.is_starving(partition, now)),
        }
    }

    /// Returns true if librdkafka has skipped a partition for too long, as it does with the last of its list while its queue is full.
    fn is_starving(&self, partition: &Partition<P>, now: Timestamp) -> bool {
        let max_wait = if self.is_behind(partition) && !partition.fetch.was_caught_up {
            // Backlogs take turns, so each waits for all others.
            MAX_LIVE_WAIT * self.partitions.len() as u32
        } else {
            MAX_LIVE_WAIT
        };
        partition.phase == Phase::Assigned
            && !partition.is_paused()
            && !partition.paused_by_user
            && partition
                .fetch
                .unserved_since
                .is_some_and(|since| now.since(since) >= max_wait)
    }
}
