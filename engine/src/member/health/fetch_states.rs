//! The fetch state of each assigned partition, and the evidence for it.
//!
//! librdkafka reports the end of a log once, and is then silent whether the log is quiet or its leader is gone. It also
//! learns a log's end only from fetch responses, so the lag of a paused partition would freeze. A *probe* asks the leaders
//! for their log end offsets instead. A partition that misses several probes in a row, and is not fetched either, is no
//! longer known to be caught up.
//!
//! A partition whose last event is EOF may have a higher log end. Either an open transaction hides the later records, or they
//! wait in the client's queue. The probe then asks for the last stable offset too, which alone tells the two apart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Epoch, PartitionSlot, Timestamp};

use crate::cluster::Cluster;
use crate::cluster::jobs::topics::{EndOffsets, TopicQuery};
use crate::kafka::{FetchStats, TopicPartition};
use crate::member::slots::Slots;
use crate::status::health::NotReady;
use crate::status::snapshot::{FetchState, PartitionStatus, Status, Trouble, TroubleKind};

/// The interval between probes of partitions that are behind or paused. Every second probe covers all partitions.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// A partition's state is unknown after this many missed probes of all partitions, which take 30 s. A leader election
/// takes less.
const MAX_MISSED_PROBES: u32 = 3;

/// An open transaction is a problem after this long. By default the broker aborts one after 60 s, at a check every 10 s.
const HANGING_TRANSACTION: Duration = Duration::from_secs(75);

/// Throttling counts as ongoing for this long after its end, which covers the brokers' quota window of 11 s.
const THROTTLE_GRACE: Duration = Duration::from_secs(15);

/// Throttling is a problem once a partition has been behind because of it for this long.
const LASTING_THROTTLE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct FetchStates {
    /// Indexed by slot.
    partitions: Vec<Option<Evidence>>,
    probed_at: Timestamp,
    /// True if the latest probe covered all partitions.
    probed_all: bool,
    is_probe_in_flight: bool,
    /// The client's total throttle time at the latest snapshot.
    throttle_time: Duration,
    throttled_until: Option<Timestamp>,
}

/// What is known about one assignment.
struct Evidence {
    epoch: Epoch,
    state: FetchState,
    /// When the state began. For an open transaction, when reading stopped at it.
    since: Timestamp,
    /// When a fetch or a probe last confirmed the state.
    confirmed_at: Timestamp,
    /// The log end offset of the latest fetch, and the next offset to read.
    fetched: (Option<i64>, i64),
    /// The response to a probe. It is valid until a fetch reports another end.
    probed_end: Option<i64>,
    /// True if the partition's last event is an EOF below the log end offset of the latest fetch.
    has_early_eof: bool,
    /// The response to the latest probe, whatever was fetched since.
    probed: Option<EndOffsets>,
    /// True if the partition was in the probe in flight, and has made no progress since.
    awaits_probe: bool,
    missed_probes: u32,
    /// True if fetches should deliver any new record at once: nothing pauses them, or waits in the client.
    expects_fetches: bool,
}

impl FetchStates {
    /// Sends a probe if one is due.
    pub(super) fn probe(&mut self, slots: &Slots, cluster: &mut impl Cluster, now: Timestamp) {
        if self.is_probe_in_flight || now.since(self.probed_at) < PROBE_INTERVAL {
            return;
        }
        (self.probed_at, self.probed_all) = (now, !self.probed_all);
        let (mut probed, mut with_stable) = (Vec::new(), BTreeSet::new());
        for (slot, partition) in slots.assigned() {
            let Some(Some(evidence)) = self.partitions.get_mut(slot.index()) else {
                continue;
            };
            let is_lag_stale = !evidence.state.is_at_end()
                && now.since(evidence.confirmed_at) >= PROBE_INTERVAL / 2;
            evidence.awaits_probe = self.probed_all;
            let is_due = self.probed_all || is_lag_stale || evidence.has_early_eof;
            probed.extend(is_due.then(|| partition.clone()));
            with_stable.extend(evidence.has_early_eof.then(|| partition.clone()));
        }
        if !probed.is_empty() {
            self.is_probe_in_flight = true;
            cluster.topic_query(TopicQuery::LogEnds {
                partitions: probed,
                with_stable,
            });
        }
    }

    /// Handles the log end offsets of the partitions whose leaders have responded to a probe.
    pub(super) fn on_response(
        &mut self,
        slots: &Slots,
        ends: Vec<(TopicPartition, EndOffsets)>,
        now: Timestamp,
    ) {
        self.is_probe_in_flight = false;
        for (partition, offsets) in ends {
            let slot = slots.find(&partition);
            if let Some(Some(evidence)) =
                slot.and_then(|slot| self.partitions.get_mut(slot.index()))
            {
                let end = offsets.high_watermark;
                (evidence.probed_end, evidence.probed) = (Some(end), Some(offsets));
                // A leader that answers probes may still fail to serve fetches.
                if !evidence.expects_fetches || Some(end) <= evidence.fetched.0 {
                    evidence.confirm(now);
                }
            }
        }
        // A throttling broker reads no request of this client, probes included.
        let is_excused = self.is_throttled(now);
        for evidence in self.partitions.iter_mut().flatten() {
            evidence.missed_probes +=
                u32::from(std::mem::take(&mut evidence.awaits_probe) && !is_excused);
        }
    }

    /// Returns a partition's latest known log end offset, given that of its latest fetch.
    pub(super) fn log_end(&self, slot: PartitionSlot, fetched: Option<i64>) -> Option<i64> {
        let evidence = self.partitions.get(slot.index()).and_then(Option::as_ref);
        fetched.max(
            evidence
                .filter(|it| it.fetched.0 == fetched)
                .and_then(|it| it.probed_end),
        )
    }

    /// Sets the fetch state of each partition in the status.
    pub(super) fn update(
        &mut self,
        status: &mut Status,
        slots: &Slots,
        client: &FetchStats,
        now: Timestamp,
    ) {
        let throttle_time = client.responses.throttle_time;
        let throttled_for =
            throttle_time.saturating_sub(std::mem::replace(&mut self.throttle_time, throttle_time));
        if !throttled_for.is_zero() {
            self.throttled_until = self
                .throttled_until
                .max(Some(now.after(throttled_for + THROTTLE_GRACE)));
        }
        let is_throttled = self.is_throttled(now);
        let mut previous = std::mem::take(&mut self.partitions);
        self.partitions.resize_with(previous.len(), || None);
        for part in &mut status.partitions {
            let (index, Some(epoch)) = (part.slot.index(), slots.epoch(part.slot)) else {
                continue;
            };
            let known = previous.get_mut(index).and_then(Option::take);
            let known = known.filter(|it| it.epoch == epoch);
            let mut evidence = known.unwrap_or_else(|| Evidence::new(epoch, now));
            let is_paused = part.paused || part.paused_by_user || status.full;
            evidence.expects_fetches = !is_paused && client.queued == 0;
            evidence.update(part, is_paused, is_throttled, now);
            part.fetch = evidence.state;
            part.caught_up = evidence.state.is_at_end();
            part.fetch_confirmed = now.since(evidence.confirmed_at);
            if self.partitions.len() <= index {
                self.partitions.resize_with(index + 1, || None);
            }
            self.partitions[index] = Some(evidence);
        }
    }

    /// Returns true if a partition counts as caught up only until the next probe explains its early EOF.
    pub(super) fn awaits_stable_offset(&self) -> bool {
        let mut all = self.partitions.iter().flatten();
        all.any(|it| it.has_early_eof && it.state == FetchState::CaughtUp)
    }

    fn is_throttled(&self, now: Timestamp) -> bool {
        self.throttled_until.is_some_and(|until| now < until)
    }

    /// Returns one problem for each topic and each state that has lasted too long.
    pub(super) fn troubles(&self, status: &Status, now: Timestamp) -> Vec<Trouble> {
        // A member that is not ready has a more specific reason for reading nothing.
        if !status
            .health
            .not_ready
            .iter()
            .all(|it| matches!(it, NotReady::CircuitOpen { .. }))
        {
            return Vec::new();
        }
        let mut found: BTreeMap<(TroubleKind, &Arc<str>), Trouble> = BTreeMap::new();
        for part in &status.partitions {
            let evidence = self
                .partitions
                .get(part.slot.index())
                .and_then(Option::as_ref);
            let Some((kind, lasting)) = evidence.and_then(|it| it.trouble(now)) else {
                continue;
            };
            let topic = &part.partition.topic;
            let trouble = found.entry((kind, topic)).or_insert_with(|| Trouble {
                topic: Some(Arc::clone(topic)),
                ..Trouble::new(kind, lasting)
            });
            trouble.lasting = trouble.lasting.max(lasting);
            trouble.partitions.push(part.partition.partition);
            trouble.offset = (trouble.partitions.len() == 1).then_some(part.window.next);
            let unread = part
                .log_end
                .map_or(0, |end| end.saturating_sub(part.window.next));
            trouble.behind = Some(trouble.behind.unwrap_or(0) + u64::try_from(unread).unwrap_or(0));
        }
        found.into_values().map(explain).collect()
    }
}

fn explain(mut trouble: Trouble) -> Trouble {
    trouble.partitions.sort_unstable();
    let partitions = trouble.listed_partitions();
    let error = match trouble.kind {
        TroubleKind::OpenTransaction => {
            format!("a producer's open transaction hides the later records of {partitions}")
        }
        TroubleKind::FetchThrottled => {
            format!("a broker enforces this client's quota, so fetches of {partitions} fall behind")
        }
        _ => format!(
            "no leader serves {partitions} to this member, so any number of records may be unread"
        ),
    };
    trouble.with_error(error)
}

impl Evidence {
    fn new(epoch: Epoch, now: Timestamp) -> Self {
        Self {
            epoch,
            state: FetchState::Behind,
            since: now,
            confirmed_at: now,
            fetched: (None, -1),
            probed_end: None,
            has_early_eof: false,
            probed: None,
            awaits_probe: false,
            missed_probes: 0,
            expects_fetches: false,
        }
    }

    fn confirm(&mut self, now: Timestamp) {
        (self.confirmed_at, self.missed_probes, self.awaits_probe) = (now, 0, false);
    }

    /// Derives the state from a snapshot, whose `caught_up` is still the client's last word.
    fn update(
        &mut self,
        part: &PartitionStatus,
        is_paused: bool,
        is_throttled: bool,
        now: Timestamp,
    ) {
        let (end, next) = (part.fetched_end, part.window.next);
        let (end_before, next_before) = std::mem::replace(&mut self.fetched, (end, next));
        if end != end_before {
            self.probed_end = None;
        }
        if end != end_before || next != next_before {
            self.confirm(now);
        }
        self.has_early_eof = part.caught_up && end > Some(next);
        let at_end = if self.has_early_eof {
            self.classify_early_eof(next)
        } else {
            part.caught_up.then_some(FetchState::CaughtUp)
        };
        let state = match at_end {
            _ if self.missed_probes >= MAX_MISSED_PROBES && !part.paused_by_user => {
                FetchState::Unknown
            }
            Some(state) => state,
            None if is_paused => FetchState::Paused,
            None if is_throttled => FetchState::Throttled,
            None => FetchState::Behind,
        };
        if state != self.state || (state == FetchState::OpenTransaction && next != next_before) {
            (self.state, self.since) = (state, now);
        }
    }

    /// Returns the state of a partition with an early EOF, or `None` if it has readable records from `next` on.
    fn classify_early_eof(&self, next: i64) -> Option<FetchState> {
        match self
            .probed
            .and_then(|it| Some((it.last_stable?, it.high_watermark)))
        {
            Some((stable, end)) if stable == next && stable < end => {
                Some(FetchState::OpenTransaction)
            }
            Some((stable, _)) if stable > next => None,
            // Most transactions end before a probe sees them. Until then the EOF holds, unless records may be queued.
            _ => self.expects_fetches.then_some(FetchState::CaughtUp),
        }
    }

    fn trouble(&self, now: Timestamp) -> Option<(TroubleKind, Duration)> {
        let lasting = now.since(self.since);
        match self.state {
            FetchState::Unknown => Some((TroubleKind::NotFetched, now.since(self.confirmed_at))),
            FetchState::OpenTransaction if lasting >= HANGING_TRANSACTION => {
                Some((TroubleKind::OpenTransaction, lasting))
            }
            FetchState::Throttled if lasting >= LASTING_THROTTLE => {
                Some((TroubleKind::FetchThrottled, lasting))
            }
            _ => None,
        }
    }
}
