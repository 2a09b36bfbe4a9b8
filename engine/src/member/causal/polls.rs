//! Polls the commits of other members' partitions while records wait for them.
//!
//! The gate calls a partition a *channel*, another member's *foreign*, and one whose commit seems to have moved backwards a *suspect*.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use keyway_causal::{CausalGate, Channel, Reading};
use keyway_core::Timestamp;
use keyway_offsets::{HoleMap, Offset};

use super::acceleration::Acceleration;
use super::backlog::Backlogs;
use crate::cluster::Cluster;
use crate::cluster::jobs::causal::CausalQuery;
use crate::config::resolved::Settings;
use crate::kafka::TopicPartition;
use crate::member::gate::EngineCore;
use crate::member::slots::Slots;

/// The initial interval for polling other members' commits while records wait for them: half the default commit interval.
/// A backlog gets [a shorter one](super::acceleration).
///
/// Any change in a polled commit resets the interval to this value, even if it releases no record yet. Otherwise a
/// causal chain through several members would cost a second per link.
pub(super) const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The max poll interval. The interval doubles up to this value while no commit changes.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The delay before re-reading a committed offset that appears to have moved backwards. It is long enough for all
/// earlier requests to have finished.
const RECHECK_DELAY: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct CommitPolls {
    /// True while a request for other members' commits is in flight.
    pub(super) is_polling: bool,
    pub(super) next_poll_at: Timestamp,
    poll_interval: Duration,
    /// True if other members' commits have advanced since the last poll.
    has_advanced: bool,
    pub(super) backlogs: Backlogs,
    pub(super) acceleration: Acceleration,
    /// Since when the polls of a wait have shown no progress.
    stalled_since: Option<Timestamp>,
    /// Since when some committed offset appears to have moved backwards.
    regressed_since: Option<Timestamp>,
}

impl CommitPolls {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            acceleration: Acceleration::new(settings),
            ..Self::default()
        }
    }

    /// Sends a poll if one is due.
    pub(super) fn poll(
        &mut self,
        core: &EngineCore,
        gate: &CausalGate,
        cluster: &mut impl Cluster,
        slots: &Slots,
        now: Timestamp,
    ) {
        if self.is_polling || now < self.next_poll_at {
            return;
        }
        let regressed: Vec<Channel> = gate.suspects().collect();
        let awaited = gate.foreign_waited_for();
        // A member that has records to start is limited by its handlers, and not by the other members.
        if !awaited.is_empty() && !core.has_ready_records() {
            self.check_backlogs(core, gate, cluster, slots, now);
        }
        self.next_poll_at = now.after(self.min_poll_interval(now));
        let has_advanced = std::mem::take(&mut self.has_advanced);
        self.regressed_since = (!regressed.is_empty()).then(|| self.regressed_since.unwrap_or(now));
        if self
            .regressed_since
            .is_some_and(|since| now.since(since) >= RECHECK_DELAY)
        {
            self.regressed_since = None;
            return self.request_commits(gate, cluster, regressed, Reading::Again, now);
        }
        // An offset that appears to have decreased is polled until it has recovered: it may come from a former coordinator.
        let awaited = BTreeSet::from_iter(awaited.into_iter().chain(regressed));
        let stalled_since = self.stalled_since.take().filter(|_| !has_advanced);
        if awaited.is_empty() {
            self.poll_interval = MIN_POLL_INTERVAL;
            return;
        }
        self.stalled_since = stalled_since.or(Some(now));
        self.poll_interval = match self.acceleration.poll_interval(self.stalled_for(now), now) {
            Some(shortened) => shortened,
            None if has_advanced => MIN_POLL_INTERVAL,
            None => (self.poll_interval * 2).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL),
        };
        self.request_commits(gate, cluster, awaited, Reading::First, now);
    }

    /// Passes the polled offsets and hole maps to the gate.
    pub(super) fn on_response(
        &mut self,
        core: &mut EngineCore,
        offsets: Vec<(Channel, Option<Offset>)>,
        maps: Vec<(Channel, HoleMap)>,
        reading: Reading,
        now: Timestamp,
    ) {
        self.is_polling = false;
        if let Some(gate) = core.gate_mut().as_causal_mut() {
            for (channel, committed) in offsets {
                self.has_advanced |= gate.foreign_committed(channel, committed, reading);
            }
            for (channel, map) in maps {
                self.has_advanced |= gate.foreign_map(channel, map);
            }
        }
        if self.has_advanced {
            self.acceleration.on_progress();
            // The next poll was scheduled before this response, with the backed-off interval.
            let next_poll_at = now.after(self.min_poll_interval(now));
            self.next_poll_at = self.next_poll_at.min(next_poll_at);
        }
    }

    fn check_backlogs(
        &mut self,
        core: &EngineCore,
        gate: &CausalGate,
        cluster: &impl Cluster,
        slots: &Slots,
        now: Timestamp,
    ) {
        let log_end = |slot| {
            let fetched = cluster.log_end(slots.partition(slot)).and_then(Offset::new);
            core.position(slot).max(fetched.unwrap_or(Offset::ZERO))
        };
        let (heads, is_chain) = (gate.waiting_heads(), gate.has_endless_chain());
        if self.backlogs.check(heads, log_end, is_chain, now) {
            self.acceleration.on_backlog_advanced(now);
        }
    }

    fn min_poll_interval(&self, now: Timestamp) -> Duration {
        let shortened = self.acceleration.poll_interval(Duration::ZERO, now);
        shortened.unwrap_or(MIN_POLL_INTERVAL)
    }

    fn stalled_for(&self, now: Timestamp) -> Duration {
        self.stalled_since
            .map_or(Duration::ZERO, |since| now.since(since))
    }

    fn request_commits(
        &mut self,
        gate: &CausalGate,
        cluster: &mut impl Cluster,
        channels: impl IntoIterator<Item = Channel>,
        reading: Reading,
        now: Timestamp,
    ) {
        let named = channels.into_iter().filter_map(|channel| {
            let topic: Arc<str> = gate.topic_name(channel.topic())?.into();
            let partition = i32::try_from(channel.partition()).ok()?;
            Some((channel, TopicPartition { topic, partition }))
        });
        let channels: Vec<_> = named.collect();
        if channels.is_empty() {
            return;
        }
        self.is_polling = true;
        self.next_poll_at = now.after(self.poll_interval.max(self.min_poll_interval(now)));
        cluster.causal_query(CausalQuery::Committed {
            channels,
            reading,
            stalled_for: self.stalled_for(now),
            with_maps: gate.needs_foreign_maps(),
        });
    }
}
