//! The member's Kafka consumer: records, and the events between them.
//!
//! An event is handled after the records that came before it.
//!
//! - `events`: what librdkafka reports, as events
//! - `replacement`: a new client, after the old one has lost the group's ACL
//! - `seeks`: moving positions, and resynchronizing librdkafka with them
//! - `subscription`: subscribing, and rejoining the group
//! - `unreadable`: batches that can't be decoded

mod events;
mod replacement;
mod seeks;
mod subscription;
pub(super) mod unreadable;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka_sys::rd_kafka_resp_err_t as Rd;

pub(crate) use self::events::SourceEvent;
use self::events::TopicNames;
use self::replacement::Replacements;
use self::subscription::Subscription;
use super::close::{self, DeferredLeave, LeaveMode, LeaveOutcome, StaticMember};
use super::errors::ClientError;
use super::group::{SharedClient, list_of};
use super::native::{
    Batch, Client, Failure, MessageFailure, NativeRecord, OffsetSpec, PartitionList, Protocol,
};
use super::positions::Positions;
use super::rebalance::Rebalance;
use super::statistics::FetchedBytes;
use super::{GroupClient, ResponseTotals, TopicPartition};
use crate::base::runbook;

/// Receives librdkafka's statistics as JSON.
pub(crate) type StatisticsCallback = Arc<dyn Fn(&str) + Send + Sync>;

/// The configuration of a source. It has no `Debug`, which would show the passwords among the properties.
#[derive(Clone)]
pub(crate) struct SourceConfig {
    /// librdkafka's properties, as `config::prepare` returns them.
    pub(crate) client: ClientConfig,
    /// True if the application provides OAUTHBEARER tokens, which [`SourceEvent::TokenRefresh`] then requests.
    /// Otherwise librdkafka obtains them itself.
    pub(crate) token_refresh: bool,
    /// How long the native client waits for records that outlive the source. After that it is leaked instead of freed.
    pub(crate) close_timeout: Duration,
    pub(crate) on_statistics: Option<StatisticsCallback>,
}

impl SourceConfig {
    pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

    pub(crate) fn new(client: ClientConfig) -> Self {
        Self {
            client,
            token_refresh: false,
            close_timeout: Self::CLOSE_TIMEOUT,
            on_statistics: None,
        }
    }
}

/// The position from which a partition is read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Start {
    pub(crate) tp: TopicPartition,
    /// The next offset to read.
    pub(crate) offset: i64,
    /// The leader epoch bound to validate. If the log was truncated,
    /// [`SourceEvent::OffsetOutOfRange`] reports it.
    pub(crate) epoch_bound: Option<EpochBound>,
}

impl Start {
    /// Adds the expectation that below the offset `end` the log has no record newer than this leader epoch.
    pub(crate) fn with_epoch_bound(self, leader_epoch: i32, end: i64) -> Self {
        let epoch_bound = Some(EpochBound { leader_epoch, end });
        Self {
            epoch_bound,
            ..self
        }
    }
}

/// The state of a log when an offset was committed: up to `end`, it had only records of `leader_epoch` or older ones.
///
/// A leader election that loses records raises the epoch. So the log was truncated if that epoch ends below the
/// committed offset, or if a newer one begins below `end`. The completed records above that point no longer exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EpochBound {
    pub(super) leader_epoch: i32,
    /// One past the highest offset in the commit's hole map.
    pub(super) end: i64,
}

/// How fetching has gone so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct FetchStats {
    pub(crate) responses: ResponseTotals,
    /// The records that wait in librdkafka's queue.
    pub(crate) queued: usize,
    /// The mean size of key and value in the latest polls.
    pub(crate) mean_record_bytes: u64,
}

/// Wakes [`Source::poll`] from any thread.
#[derive(Clone)]
pub(crate) struct Waker {
    group: GroupClient,
}

impl Waker {
    /// Interrupts a blocked poll. If none is blocked, the next poll that finds nothing returns immediately. Cheap, and
    /// harmless after the source is dropped.
    pub(crate) fn wake(&self) {
        self.group.shared().client().wake();
    }
}

impl std::fmt::Debug for Waker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waker").finish_non_exhaustive()
    }
}

/// A group consumer, used only by the member thread.
///
/// Dropping it never blocks: another thread leaves the group. [`Source::leave`] waits for that and returns the outcome.
pub(crate) struct Source {
    config: SourceConfig,
    shared: Arc<SharedClient>,
    group: GroupClient,
    replacements: Replacements,
    batch: Batch,
    failures: Vec<MessageFailure>,
    events: VecDeque<SourceEvent>,
    subscription: Subscription,
    rebalance: Rebalance,
    /// The number of JoinGroup requests that events have reported.
    joins_reported: u64,
    positions: Positions,
    /// The offsets where logs were truncated, until their partitions start again.
    truncations: HashMap<TopicPartition, i64>,
    topics: TopicNames,
    fetched: FetchedBytes,
    leave_mode: LeaveMode,
    /// True if the last rebalance used an eager protocol.
    is_eager: bool,
}

impl Source {
    /// Creates the client. It joins the group with [`Source::subscribe`]. Brokers that can't be reached are reported later, as
    /// events.
    ///
    /// # Errors
    /// `Fatal` when librdkafka rejects the configuration.
    pub(crate) fn open(config: &SourceConfig) -> Result<(Self, GroupClient, Waker), ClientError> {
        let fetch_wait = super::configured_duration(&config.client, "fetch.wait.max.ms");
        let client = Client::open(
            &config.client,
            config.token_refresh,
            fetch_wait.unwrap_or_default(),
        )
        .map_err(ClientError::of)?;
        let property = |name| config.client.get(name).unwrap_or_default();
        let consumer_protocol = property("group.protocol").eq_ignore_ascii_case("consumer");
        let group_id = property("group.id").to_owned();
        let shared = SharedClient::new(client.into_member(), group_id, consumer_protocol);
        let group = GroupClient::new(Arc::clone(&shared));
        let source = Self {
            config: config.clone(),
            shared,
            group: group.clone(),
            replacements: Replacements::default(),
            batch: Batch::default(),
            failures: Vec::new(),
            events: VecDeque::new(),
            subscription: Subscription::default(),
            rebalance: Rebalance::default(),
            joins_reported: 0,
            positions: Positions::default(),
            truncations: HashMap::new(),
            topics: TopicNames::default(),
            fetched: FetchedBytes::default(),
            leave_mode: LeaveMode::Leave(StaticMember::Stays, None),
            is_eager: true,
        };
        let waker = Waker {
            group: group.clone(),
        };
        Ok((source, group, waker))
    }

    /// Appends up to `max` records to `into`, and waits at most `timeout` for the first.
    ///
    /// Handle the records, then take [`Source::next_event`] until there is none. Call this even when no record is wanted,
    /// since it serves librdkafka's callbacks: with `max` 1, because 0 would serve nothing.
    pub(crate) fn poll(&mut self, max: usize, timeout: Duration, into: &mut Vec<NativeRecord>) {
        let timeout = if self.events.is_empty() {
            timeout
        } else {
            Duration::ZERO
        };
        self.run_pending_seeks();
        let before = into.len();
        let bytes =
            self.shared
                .client()
                .receive(&mut self.batch, max, timeout, into, &mut self.failures);
        self.fetched.received(into.len() - before, bytes);
        unreadable::drop_after_bad_batch(&self.failures, into, before);
        unreadable::drop_consequent_errors(&mut self.failures);
        for (tp, offset) in self.positions.admit(into, before) {
            self.report_truncation(tp, offset);
        }
        for failure in std::mem::take(&mut self.failures) {
            let event = self.message_event(failure);
            if !self.apply_to_positions(&event) {
                self.events.push_back(event);
            }
        }
        self.queue_callback_events();
        self.poll_rejoin();
        if self.shared.has_consumer_protocol()
            && self.replacements.awaits_join()
            && self.is_in_group()
        {
            self.replacements.record_join();
        }
    }

    fn report_truncation(&mut self, tp: TopicPartition, offset: i64) {
        let truncated = Failure::of_code(Rd::RD_KAFKA_RESP_ERR__LOG_TRUNCATION as i32);
        let error = ClientError::about(truncated, Some(&tp.topic));
        self.truncations.insert(tp.clone(), offset);
        self.events
            .push_back(SourceEvent::OffsetOutOfRange { tp, offset, error });
    }

    /// Returns the next event, in order. Call it after the records of the poll were handled.
    pub(crate) fn next_event(&mut self) -> Option<SourceEvent> {
        if self.events.is_empty() {
            self.shared
                .client()
                .joins()
                .mark_handled(self.joins_reported);
        }
        Some(match self.events.pop_front()? {
            SourceEvent::Error(error) => self.replacements.classify(error, Instant::now()),
            event => event,
        })
    }

    /// Responds to [`SourceEvent::Assign`] with each partition's start offset.
    ///
    /// Under a cooperative protocol a further call can add partitions that were left out. Under an eager one it replaces the
    /// assignment.
    ///
    /// # Errors
    /// When librdkafka rejects the call, as after a fatal error.
    pub(crate) fn assign(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        let protocol = self.rebalance.assign(&self.shared, starts)?;
        self.is_eager = protocol != Protocol::Cooperative;
        if self.is_eager {
            self.positions.clear();
        }
        self.set_positions(starts);
        self.fetch_now(starts.iter().map(|start| &start.tp));
        Ok(())
    }

    /// Responds to [`SourceEvent::Revoke`] and [`SourceEvent::Lost`]. These partitions deliver nothing afterwards.
    ///
    /// # Errors
    /// As [`Source::assign`].
    pub(crate) fn unassign(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        // librdkafka keeps a pause across rebalances: a partition that is assigned again would silently stay paused. For the
        // rest of this rebalance librdkafka delivers nothing anyway.
        if let Err(error) = self.unpause(partitions) {
            tracing::warn!(
                %error,
                runbook = runbook::CLIENT_ERRORS,
                "librdkafka failed to resume partitions before they were unassigned: they may stay paused when they \
                 are assigned to this member again"
            );
        }
        // librdkafka rejects the whole call if it names a partition whose assignment was never accepted.
        let accepted = Vec::from_iter(
            self.positions
                .of(partitions)
                .into_iter()
                .map(|start| start.tp),
        );
        let protocol = self.rebalance.unassign(&self.shared, &accepted)?;
        self.is_eager = protocol != Protocol::Cooperative;
        if self.is_eager {
            self.positions.clear();
        } else {
            self.positions.remove(partitions);
        }
        Ok(())
    }

    /// Pauses partitions. librdkafka discards what it has fetched for them, and fetches it again after [`Source::resume`].
    ///
    /// # Errors
    /// As [`Source::assign`].
    pub(crate) fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let list = list_of(partitions)?;
        self.shared.client().pause(&list).map_err(ClientError::of)?;
        self.positions.paused(partitions);
        Ok(())
    }

    /// Resumes partitions from where they were paused.
    ///
    /// # Errors
    /// As [`Source::assign`].
    pub(crate) fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.unpause(partitions)?;
        self.fetch_now(partitions.iter());
        Ok(())
    }

    fn unpause(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let client = self.shared.client();
        client
            .resume(&list_of(partitions)?)
            .map_err(ClientError::of)
    }

    /// Makes librdkafka fetch these partitions now, without its delay after an idle period.
    fn fetch_now<'p>(&self, mut partitions: impl ExactSizeIterator<Item = &'p TopicPartition>) {
        let mut list = PartitionList::with_capacity(partitions.len());
        let any = OffsetSpec::Earliest.as_offset();
        let woken = partitions
            .try_for_each(|tp| list.push(&tp.topic, tp.partition, any, None, &[]))
            .and_then(|()| self.shared.client().wake_fetchers(list));
        if let Err(failure) = woken {
            let error = ClientError::of(failure);
            tracing::debug!(%error, "could not wake the fetcher: partitions may be fetched up to a second late");
        }
    }

    /// Returns true if each rebalance revokes all partitions and then assigns them again.
    pub(crate) fn is_eager(&self) -> bool {
        self.is_eager
    }

    /// Returns a partition's log end offset as of its last fetch. A paused partition is not fetched, so its value does
    /// not change. `None` before the first fetch since the partition started, and after a failed one.
    pub(crate) fn log_end(&self, tp: &TopicPartition) -> Option<i64> {
        self.log_range(tp).map(|(_, end)| end)
    }

    /// Like [`Source::log_end`], for the log start offset.
    pub(crate) fn log_start(&self, tp: &TopicPartition) -> Option<i64> {
        self.log_range(tp)
            .map(|(start, _)| start)
            .filter(|start| *start >= 0)
    }

    fn log_range(&self, tp: &TopicPartition) -> Option<(i64, i64)> {
        let client = self.shared.client();
        let cached = client.fetched_log_range(&tp.topic, tp.partition);
        cached.filter(|_| cached != self.positions.stale_log_range(tp))
    }

    /// Returns true if a partition has reported the end of its log, and was not paused or moved and delivered no record
    /// since. Under `read_committed` that end is the last stable offset, which may lie below [`Source::log_end`].
    pub(crate) fn is_caught_up(&self, tp: &TopicPartition) -> bool {
        self.positions.is_caught_up(tp)
    }

    /// Returns the bytes that librdkafka has fetched, including those of unassigned partitions.
    ///
    /// This is `rxbytes` from its statistics, which need `statistics.interval.ms`. It is never below the bytes that
    /// polls have returned.
    pub(crate) fn fetched_bytes(&self) -> u64 {
        self.fetched.total()
    }

    pub(crate) fn fetch_stats(&self) -> FetchStats {
        FetchStats {
            responses: self.shared.client().response_totals(),
            queued: self.shared.client().queued(),
            mean_record_bytes: self.fetched.mean_record_bytes(),
        }
    }

    /// Counts the records that were received and not yet dropped.
    #[cfg(test)]
    pub(crate) fn live_records(&self) -> usize {
        self.shared.client().live()
    }

    /// Returns true if [`Source::next_event`] has an event.
    #[cfg(test)]
    pub(crate) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Observes the native client's shutdown, even after this source is dropped.
    #[cfg(test)]
    pub(crate) fn close_watch(&self) -> close::CloseWatch {
        close::CloseWatch::new(Arc::clone(self.shared.closing()))
    }

    /// Leaves the group: releases all partitions, notifies the coordinator, and drops records that arrive meanwhile.
    ///
    /// Commit before this call; later commits are rejected. Returns after `within` at the latest, and another thread
    /// finishes the rest.
    pub(crate) fn leave(mut self, within: Duration, static_member: StaticMember) -> LeaveOutcome {
        let (waiter, outcome) = std::sync::mpsc::channel();
        self.leave_mode = LeaveMode::Leave(static_member, Some(waiter));
        drop(self);
        outcome
            .recv_timeout(within)
            .unwrap_or(LeaveOutcome::Unfinished)
    }

    /// Leaves the group in the background, once that is due.
    pub(crate) fn leave_later(mut self, leave: DeferredLeave) {
        self.leave_mode = LeaveMode::Deferred(leave);
    }

    /// Stops like a crashed process: releases no partitions and does not notify the coordinator.
    pub(crate) fn abandon(mut self) {
        self.leave_mode = LeaveMode::None;
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        close::start(
            Arc::clone(&self.shared),
            std::mem::take(&mut self.rebalance),
            self.config.close_timeout,
            std::mem::take(&mut self.leave_mode),
        );
    }
}
