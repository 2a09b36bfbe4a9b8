//! Deferred keys: passes the core's catch-up reads to the cluster, one at a time and within a rate limit.

use std::collections::HashMap;
use std::time::Duration;

use keyway_core::{DeletedRecords, PartitionSlot, Timestamp};
use keyway_offsets::{Offset, Progress};

use crate::api::errors::stop::StopReason;
use crate::base::metrics;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::jobs::catch_up::Read;
use crate::config::key_isolation::KeyOffsetSupport;
use crate::config::resolved::Settings;
use crate::kafka::ClientError;
use crate::member::check_timer::CheckTimer;
use crate::member::context::Context;
use crate::member::gate::EngineCore;

/// The lowest default rate of catch-up reads, in bytes per second: a small fraction of what a broker serves.
const MIN_DEFAULT_RATE: f64 = (16 << 20) as f64;

/// The default rate as a multiple of the group consumer's. It must be above 1 for a key to catch up.
const GROUP_RATE_FACTOR: f64 = 2.0;

/// The time over which rates are averaged, and for which unused budget is saved.
const RATE_WINDOW: Duration = Duration::from_secs(1);

/// The member's side of key isolation.
pub(crate) struct DeferredKeys {
    /// By route.
    support: Vec<KeyOffsetSupport>,
    is_reading: bool,
    skips_wakes: bool,
    budget: ReadBudget,
    fetched_bytes: u64,
    /// The partitions whose last read failed.
    failures: HashMap<PartitionSlot, ReadFailure>,
    timer: CheckTimer,
}

/// Consecutive failed reads of one partition.
pub(crate) struct ReadFailure {
    pub(crate) error: ClientError,
    pub(crate) since: Timestamp,
}

/// The rate limit of catch-up reads.
#[derive(Default)]
struct ReadBudget {
    configured_rate: Option<u64>,
    /// The group consumer's bytes per second in the last window.
    group_rate: f64,
    /// The start of the current window, and the group consumer's bytes until then.
    window: (Timestamp, u64),
    next_read_at: Timestamp,
}

impl ReadBudget {
    /// Returns the limit in bytes per second.
    fn rate(&self) -> f64 {
        let default = MIN_DEFAULT_RATE.max(GROUP_RATE_FACTOR * self.group_rate);
        self.configured_rate.map_or(default, |rate| rate as f64)
    }

    fn observe_group(&mut self, fetched_bytes: u64, now: Timestamp) {
        let (since, before) = self.window;
        if now.since(since) >= RATE_WINDOW {
            self.group_rate =
                fetched_bytes.saturating_sub(before) as f64 / now.since(since).as_secs_f64();
            self.window = (now, fetched_bytes);
        }
    }

    fn spend(&mut self, bytes: u64, now: Timestamp) {
        let unsaved = now.since(self.next_read_at).saturating_sub(RATE_WINDOW);
        let cost = Duration::from_secs_f64(bytes as f64 / self.rate());
        self.next_read_at = self.next_read_at.after(unsaved + cost);
    }
}

impl DeferredKeys {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            support: settings.key_offset_support(),
            is_reading: false,
            skips_wakes: settings.skips_wakes,
            budget: ReadBudget {
                configured_rate: settings.key_isolation.catch_up_rate,
                ..ReadBudget::default()
            },
            fetched_bytes: 0,
            failures: HashMap::new(),
            timer: CheckTimer::default(),
        }
    }

    /// Checks that a partition's route can resume from the key offsets of its commit.
    pub(crate) fn check_restored(
        &self,
        cx: &Context,
        slot: PartitionSlot,
        stored: Option<&Progress>,
    ) -> Result<(), StopReason> {
        let support = &self.support[cx.slots.route(slot).index()];
        let stored = stored.filter(|it| !it.key_offsets().is_empty());
        let Some(selector) = stored.map(Progress::selector) else {
            return Ok(());
        };
        support.conflict_with(selector).map_or(Ok(()), |conflict| {
            Err(StopReason::DeferredKeys {
                partition: cx.slots.partition(slot).clone(),
                selector: selector.clone(),
                conflict,
            })
        })
    }

    /// Starts the next read, if one is due.
    #[inline]
    pub(crate) fn poll(
        &mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        cx: &Context,
        now: Timestamp,
    ) {
        if self.is_reading || now < self.budget.next_read_at {
            return;
        }
        if let Some(range) = core.next_catch_up(now) {
            self.is_reading = true;
            cluster.catch_up(Box::new(Read {
                partition: cx.slots.partition(range.slot()).clone(),
                range,
                skips_wakes: self.skips_wakes,
                max_bytes: (self.budget.rate() * RATE_WINDOW.as_secs_f64()) as u64,
                fetched_bytes: 0,
                error: None,
                log_start: None,
            }));
        }
    }

    /// Returns the time until which the rate limit delays the next read, if it does.
    pub(crate) fn rate_limited_until(&self, now: Timestamp) -> Option<Timestamp> {
        Some(self.budget.next_read_at).filter(|until| *until > now)
    }

    /// Returns the unread records that turned out to be deleted.
    pub(crate) fn on_response(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        read: Read,
        now: Timestamp,
    ) -> Option<(PartitionSlot, DeletedRecords)> {
        self.is_reading = false;
        self.fetched_bytes += read.fetched_bytes;
        self.budget.spend(read.fetched_bytes, now);
        let (slot, (epoch, _)) = (read.range.slot(), read.range.log_version());
        core.catch_up_finished(read.range, now);
        if cx.slots.epoch(slot) != Some(epoch) {
            return None;
        }
        let deleted = read
            .log_start
            .and_then(|start| core.log_start_reached(slot, start));
        let previous = self.failures.remove(&slot);
        if let Some(error) = read.error.filter(|_| deleted.is_none()) {
            if previous.is_none() {
                tracing::warn!(
                    topic = &*read.partition.topic,
                    partition = %read.partition,
                    %error,
                    runbook = runbook::CATCH_UP_FAILS,
                    "could not read the records of deferred keys: retrying. Other keys are not affected"
                );
            }
            let since = previous.map_or(now, |failure| failure.since);
            self.failures.insert(slot, ReadFailure { error, since });
        }
        Some((slot, deleted?))
    }

    /// Permits deferral where a topic is known not to be compacted. Returns the unread records that were deleted: a failing
    /// key causes no read that would find out.
    pub(crate) fn check_if_due(
        &mut self,
        core: &mut EngineCore,
        cluster: &impl Cluster,
        cx: &Context,
        is_uncompacted: impl Fn(&str) -> bool,
        now: Timestamp,
    ) -> Vec<(PartitionSlot, DeletedRecords)> {
        if !self.timer.take_due(now) {
            return Vec::new();
        }
        for (slot, partition) in cx.slots.assigned() {
            core.permit_deferral(slot, is_uncompacted(&partition.topic));
        }
        let deleted = core.take_deleted_records();
        if deleted > 0 {
            metrics::series(metrics::OFFSETS_DELETED, &[]).add(deleted as f64);
        }
        self.budget.observe_group(cluster.fetched_bytes(), now);
        let mut slots = Vec::from_iter(core.slots_with_deferred_keys());
        slots.retain(|slot| cx.slots.epoch(*slot).is_some());
        self.failures.retain(|slot, _| slots.contains(slot));
        let deleted = slots.into_iter().filter_map(|slot| {
            let partition = cx.slots.partition(slot);
            let log_start = Offset::new(cluster.log_start(partition)?)?;
            Some((slot, core.log_start_reached(slot, log_start)?))
        });
        deleted.collect()
    }

    pub(crate) fn failure(&self, slot: PartitionSlot) -> Option<&ReadFailure> {
        self.failures.get(&slot)
    }

    /// Returns the bytes of keys and values that the catch-up consumer has fetched.
    pub(crate) fn fetched_bytes(&self) -> u64 {
        self.fetched_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::ZERO.after(Duration::from_secs(seconds))
    }

    #[test]
    fn budget_saves_one_second() {
        let mut budget = ReadBudget::default();
        budget.spend(16 * MIB, at(100));
        assert_eq!(budget.next_read_at, at(100));
        budget.spend(32 * MIB, at(100));
        assert_eq!(budget.next_read_at, at(102));
    }

    #[test]
    fn default_rate_follows_the_group_consumer() {
        let mut budget = ReadBudget::default();
        budget.observe_group(100 * MIB, at(2));
        assert_eq!(budget.rate(), (100 * MIB) as f64);
        budget.observe_group(101 * MIB, at(3));
        assert_eq!(budget.rate(), (16 * MIB) as f64);
        budget.configured_rate = Some(MIB);
        assert_eq!(budget.rate(), MIB as f64);
    }
}
