//! The member's status: a snapshot for operators, probes and metrics.

mod events;
mod trends;
mod troubles;

use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Durations, PartitionSlot, Survey, Timestamp};
use keyway_offsets::Offset;

use self::events::Lasting;
use self::trends::Trends;
use self::troubles::{Beginnings, MOST_TROUBLES};
use super::Member;
use crate::circuit::CircuitStatus;
use crate::cluster::Cluster;
use crate::health::NotReady;
use crate::metrics::{FETCHED_BYTES, Published, series};
use crate::status::{History, PartitionStatus, RouteStatus, Sample, Status, Window};
use crate::workers::Timings;

/// The time between two snapshots.
const STATUS_EVERY: Duration = Duration::from_millis(250);

/// The state that is carried from one status snapshot to the next.
#[derive(Default)]
pub(super) struct Publishing {
    metrics: Published,
    at: Timestamp,
    started: Timestamp,
    was_ready: bool,
    /// The times of calls since the last snapshot, by slot.
    calls: Vec<Durations>,
    history: History,
    trends: Trends,
    beginnings: Beginnings,
    lasting: Lasting,
}

impl Publishing {
    pub(super) fn note_timings(&mut self, timings: &Timings) {
        for timing in timings.iter() {
            let index = timing.slot.index();
            if index >= self.calls.len() {
                self.calls.resize_with(index + 1, Durations::default);
            }
            self.calls[index].add(timing.mean(), timing.calls.into());
        }
    }

    /// Remembers a snapshot, and adds to it what earlier ones have shown.
    fn note(&mut self, status: &mut Status, now: Timestamp) {
        // A circuit opens only after records have run, which may be between two snapshots.
        let mut reasons = status.health.not_ready.iter();
        self.was_ready |= reasons.all(|why| matches!(why, NotReady::CircuitOpen { .. }));
        (status.was_ready, status.started) = (self.was_ready, self.started);
        if self.history.note(Sample::of(status, now)) {
            self.trends.note(status, now);
        }
    }

    /// Removes the series that say nothing true after the member's end.
    pub(super) fn end(&mut self) {
        self.metrics.end();
    }
}

impl<C: Cluster> Member<C> {
    /// Returns true if the member has had an assignment, which may have been empty, and has nothing to do.
    fn is_idle(&self) -> bool {
        self.core.is_idle()
            && self.state.progress.was_assigned()
            && !self.is_rebalancing()
            && self.state.preparations.is_empty()
    }

    /// Publishes a snapshot when the last one is old enough.
    pub(super) fn publish(&mut self, now: Timestamp) {
        if !self.is_idle() {
            self.state.progress.active(now);
        }
        if now.since(self.state.publishing.at) >= STATUS_EVERY {
            self.publish_now(now);
        }
    }

    /// Publishes a snapshot at once. The checks that are due four times a second run with it.
    pub(super) fn publish_now(&mut self, now: Timestamp) {
        self.try_again(now);
        self.identify(now);
        self.shared.floods().tell(now);
        self.post_status(now);
        // From its end, so that a snapshot that takes long is not followed by the next at once.
        self.state.publishing.at = self.now();
    }

    /// Publishes the first snapshot, with the series of the topics that the subscription names.
    pub(super) fn begin_publishing(&mut self, topics: &[Arc<str>]) {
        let now = self.now();
        self.state.publishing.started = now;
        for topic in topics {
            let metrics = &mut self.state.publishing.metrics.topics;
            metrics.topic(topic, self.slots.route_of(topic), Timestamp::NEVER);
        }
        self.note_event("started", "the engine has started".to_owned());
        self.post_status(now);
    }

    /// Makes a snapshot, and gives it to the metrics and the board.
    pub(crate) fn post_status(&mut self, now: Timestamp) {
        let status = self.snapshot(now);
        let metrics = &mut self.state.publishing.metrics;
        metrics.publish(&self.board, &status, &self.core.counters(), now);
        series(FETCHED_BYTES, &[]).count_to(self.cluster.fetched_bytes());
        self.board.post(status);
    }

    fn snapshot(&mut self, now: Timestamp) -> Status {
        self.watch_calls(now);
        let at_millis = self.shared.clock().wall_millis();
        self.core.set_wall_time(at_millis, self.now());
        self.gather_counts(now);
        let hanging = self.state.calls.hanging();
        let mut survey = self.core.survey(&hanging, MOST_TROUBLES, now);
        let mut status = Status {
            at_millis,
            ..self.make_status(&mut survey, now)
        };
        for (slot, offset) in hanging {
            if let Ok(index) = status
                .partitions
                .binary_search_by_key(&slot, |part| part.slot)
            {
                status.partitions[index].window.failing.push(offset);
            }
        }
        self.state.publishing.note(&mut status, now);
        self.add_troubles(&mut status, &survey, now);
        self.follow_troubles(&status, now);
        self.follow_reasons(&status.health.not_ready, now);
        status.history = self.state.publishing.history.clone();
        status
    }

    /// Moves the counts of each slot to its topic.
    pub(super) fn gather_counts(&mut self, now: Timestamp) {
        let Publishing {
            metrics,
            calls,
            history,
            ..
        } = &mut self.state.publishing;
        let place = |slot| (&self.slots.partition(slot).topic, self.slots.route(slot));
        for (slot, tally) in self.core.take_tallies() {
            let (topic, route) = place(slot);
            metrics.topics.topic(topic, route, now).tally.merge(&tally);
        }
        let calls = (0..).map(PartitionSlot).zip(calls);
        for (slot, calls) in calls.filter(|(_, calls)| calls.count() > 0) {
            let (topic, route) = place(slot);
            metrics.topics.topic(topic, route, now).calls.merge(calls);
            history.note_calls(&std::mem::take(calls));
        }
    }

    fn route_status(&self, route: &keyway_core::RouteStatus, now: Timestamp) -> RouteStatus {
        RouteStatus {
            topic: self.slots.topic_of_route(route.route).map(str::to_owned),
            concurrency: route.concurrency,
            circuit: route.circuit.map(|state| CircuitStatus::of(state, now)),
            leaving: route.leaving,
            calls: self.state.calls.of_route[route.route.index()],
        }
    }

    fn partition_status(
        &mut self,
        part: keyway_core::PartitionStatus,
        survey: &mut Survey,
        now: Timestamp,
    ) -> PartitionStatus {
        let partition = self.slots.partition(part.slot);
        let found = &mut survey.partitions[part.slot.index()];
        let running = self
            .state
            .calls
            .of_slot
            .remove(&part.slot)
            .unwrap_or_default();
        let (committed, log_end) = (
            part.committed.map(Offset::get),
            self.cluster.log_end(partition),
        );
        // Records that are not fetched are no older than the last one that was.
        let is_held_up = (part.paused || part.paused_by_user || self.core.is_full())
            && log_end > Some(part.next);
        let start = part.map.base().get().min(committed.unwrap_or(i64::MAX));
        let end = part.next.max(part.map.highest_complete().saturating_add(1));
        PartitionStatus {
            partition: partition.clone(),
            base: part.map.base().get(),
            highest_complete: part.map.highest_complete(),
            holes: part.map.hole_count(),
            log_end,
            identified: self.state.identities.knows(partition),
            buffered: part.buffered,
            running: part.running,
            on_hold: part.on_hold,
            sending: part.sends_out,
            dead_letters: part.letters_out + part.letters_waiting,
            paused: part.paused,
            // A preparation pauses the partition in the same way.
            paused_by_user: part.paused_by_user && self.state.pauses.contains(partition),
            paced: part.paced,
            lanes_paced: part.lanes_paced,
            revoking: part.revoking,
            blocked_by_map: part.blocked_by_map,
            lanes_behind_map: part.lanes_behind_map,
            map_chars: part.map_chars,
            uncommitted: part.dirty,
            uncommitted_for: part.uncommitted_since.map(|since| now.since(since)),
            commit_denied: part.commit_denied,
            stale_lanes: part.stale_lanes,
            committed,
            late: match found.first_moving.is_some() || is_held_up {
                true => found.age,
                false => Some(Duration::ZERO),
            },
            calls: running.len(),
            keys_failing: found.failing.len(),
            failing_for: found.failing_since.map(|since| now.since(since)),
            behind_failures: found.behind_failures,
            slot: part.slot,
            route: part.route,
            window: Window {
                offsets: start..end.max(log_end.unwrap_or(0)),
                map: part.map,
                next: part.next,
                running,
                failing: std::mem::take(&mut found.failing),
            },
        }
    }

    fn make_status(&mut self, survey: &mut Survey, now: Timestamp) -> Status {
        let causal = self.causal_status(now);
        let core = self.core.status();
        let counters = core.counters;
        let letters_out: usize = core.partitions.iter().map(|part| part.letters_out).sum();
        let letters_waiting: usize = core
            .partitions
            .iter()
            .map(|part| part.letters_waiting)
            .sum();
        let letter_error = self.letter_error(&core).map(|(error, _)| error.clone());
        let idle_for = self.is_idle().then(|| self.state.progress.idle_for(now));
        let health = self.make_health(&core, now);
        Status {
            routes: core
                .routes
                .iter()
                .map(|route| self.route_status(route, now))
                .collect(),
            paced: core.paced,
            restoring: self.state.restores.partitions(),
            restoring_for: self.restoring_for(now),
            preparing: self.preparing(now),
            stopping: self.is_stopping(),
            full: core.full,
            reserve_open: core.reserve_open,
            buffered: core.records,
            buffered_bytes: core.bytes,
            running: core.running,
            lanes: core.lanes,
            retries: core.retries,
            retries_due: core.retries_due,
            stuck: self.state.calls.stuck(),
            replaced: self.state.calls.replaced(),
            oldest_running: self.state.calls.oldest(now),
            completed: counters.completed,
            failed: counters.failed,
            sent: counters.sent,
            sends_failed: counters.sends_failed,
            sending: core.partitions.iter().map(|part| part.sends_out).sum(),
            output_bytes: core.output_bytes,
            staged: core.staged,
            outputs_full: core.outputs_full,
            send_error: self.send_errors(now).last().map(|why| why.error.clone()),
            dead_letters: counters.dead_letters,
            dead_letters_being_written: letters_out,
            dead_letters_waiting: letters_waiting,
            dead_letter_error: letter_error,
            client_error: self.client_error(now).cloned(),
            commits: counters.commits,
            metadata_limit: core.limits.cap_chars,
            idle_for,
            causal,
            health,
            partitions: core
                .partitions
                .into_iter()
                .map(|part| self.partition_status(part, survey, now))
                .collect(),
            ..Status::default()
        }
    }
}
