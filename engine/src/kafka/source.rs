//! The member's connection to its group: records, and events between them.
//!
//! An event is handled after the records that came before it.
//!
//! - `events` what librdkafka reports, as events
//! - `seeks` positions that are moved, and librdkafka brought back to them
//! - `start` the offset that a partition starts from, and what its commit claims about the log
//! - `cut` truncated logs, `unreadable` batches that can't be read

mod cut;
mod events;
mod seeks;
mod start;
mod unreadable;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka_sys::rd_kafka_resp_err_t as Rd;

pub(crate) use self::events::SourceEvent;
use self::events::TopicNames;
pub(super) use self::start::Claim;
pub(crate) use self::start::Start;
use super::close::{self, Farewell, LeaveOutcome, StaticMember};
use super::errors::ClientError;
use super::group::{SharedClient, list_of};
use super::native::{
    Batch, Client, Failure, MessageFailure, NativeRecord, OffsetSpec, PartitionList, Protocol,
};
use super::positions::Positions;
use super::rebalance::Rebalance;
use super::statistics::FetchedBytes;
use super::{GroupClient, TopicPartition};
use crate::runbook;

/// The configuration of a source. It has no `Debug`, which would show the passwords among the properties.
#[derive(Clone)]
pub(crate) struct SourceConfig {
    /// librdkafka's properties, as `config::prepare` returns them.
    pub(crate) client: ClientConfig,
    /// True if the application provides the tokens for OAUTHBEARER. [`SourceEvent::TokenRefresh`] asks for them then;
    /// otherwise librdkafka gets them by its own means.
    pub(crate) token_refresh: bool,
    /// The time for which the native client waits for records that outlive the source. After that it is leaked instead
    /// of freed.
    pub(crate) close_bound: Duration,
}

impl SourceConfig {
    pub(crate) const CLOSE_BOUND: Duration = Duration::from_secs(60);

    pub(crate) fn new(client: ClientConfig) -> Self {
        Self {
            client,
            token_refresh: false,
            close_bound: Self::CLOSE_BOUND,
        }
    }
}

/// Wakes [`Source::poll`] from any thread.
#[derive(Clone)]
pub(crate) struct Waker {
    shared: Arc<SharedClient>,
}

impl Waker {
    /// Ends a poll that waits. If none does, the next one that finds nothing returns at once. Cheap, and harmless after the
    /// source is dropped.
    pub(crate) fn wake(&self) {
        self.shared.client().wake();
    }
}

impl std::fmt::Debug for Waker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waker").finish_non_exhaustive()
    }
}

/// A consumer in its group, used by the member's thread alone.
///
/// Dropping it never blocks: another thread leaves the group. [`Source::leave`] waits for that and returns the outcome.
pub(crate) struct Source {
    shared: Arc<SharedClient>,
    batch: Batch,
    failures: Vec<MessageFailure>,
    events: VecDeque<SourceEvent>,
    rebalance: Rebalance,
    positions: Positions,
    /// The offsets where logs were truncated, until their partitions start again.
    cuts: HashMap<TopicPartition, i64>,
    topics: TopicNames,
    fetched: FetchedBytes,
    farewell: Farewell,
    close_bound: Duration,
    /// True if the last rebalance used an eager protocol.
    is_eager: bool,
}

impl Source {
    /// Creates the client. It joins the group with [`Source::subscribe`]. Brokers that can't be reached are reported later, as
    /// events.
    ///
    /// # Errors
    /// `Fatal` when librdkafka refuses the configuration.
    pub(crate) fn open(config: &SourceConfig) -> Result<(Self, GroupClient, Waker), ClientError> {
        let client = Client::open(&config.client, config.token_refresh).map_err(ClientError::of)?;
        let property = |name| config.client.get(name).unwrap_or_default();
        let consumer_protocol = property("group.protocol").eq_ignore_ascii_case("consumer");
        let group_id = property("group.id").to_owned();
        let source = Self {
            shared: SharedClient::new(client, group_id, consumer_protocol),
            batch: Batch::default(),
            failures: Vec::new(),
            events: VecDeque::new(),
            rebalance: Rebalance::default(),
            positions: Positions::default(),
            cuts: HashMap::new(),
            topics: TopicNames::default(),
            fetched: FetchedBytes::default(),
            farewell: Farewell::Leave,
            close_bound: config.close_bound,
            is_eager: true,
        };
        let group = GroupClient::new(Arc::clone(&source.shared));
        let waker = Waker {
            shared: Arc::clone(&source.shared),
        };
        Ok((source, group, waker))
    }

    /// Replaces the subscription with these topics. The first one joins the group; each later one starts a rebalance, which
    /// revokes everything under an eager protocol. During a rebalance librdkafka keeps the new subscription for later.
    ///
    /// # Errors
    /// `Fatal` when librdkafka refuses the subscription.
    pub(crate) fn subscribe<'t>(
        &mut self,
        topics: impl ExactSizeIterator<Item = &'t str>,
    ) -> Result<(), ClientError> {
        let client = self.shared.client();
        client.subscribe(topics).map_err(ClientError::of)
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
        self.make_pending_seeks();
        let before = into.len();
        let bytes =
            self.shared
                .client()
                .receive(&mut self.batch, max, timeout, into, &mut self.failures);
        self.fetched.received(bytes);
        unreadable::drop_behind(&self.failures, into, before);
        for (tp, offset) in self.positions.admit(into, before) {
            self.report_cut(tp, offset);
        }
        for failure in std::mem::take(&mut self.failures) {
            let event = self.message_event(failure);
            if !self.absorb(&event) {
                self.events.push_back(event);
            }
        }
        for stashed in self.shared.client().stashed() {
            if let Some(event) = self.stashed_event(stashed) {
                self.events.push_back(event);
            }
        }
    }

    fn report_cut(&mut self, tp: TopicPartition, offset: i64) {
        let truncated = Failure::of_code(Rd::RD_KAFKA_RESP_ERR__LOG_TRUNCATION as i32);
        let error = ClientError::about(truncated, Some(&tp.topic));
        self.cuts.insert(tp.clone(), offset);
        self.events
            .push_back(SourceEvent::OffsetOutOfRange { tp, offset, error });
    }

    /// Returns the next event, in order. Call it after the records of the poll were handled.
    pub(crate) fn next_event(&mut self) -> Option<SourceEvent> {
        self.events.pop_front()
    }

    /// Answers [`SourceEvent::Assign`] with the offset that each partition starts from.
    ///
    /// Under a cooperative protocol a further call can add partitions that were left out. Under an eager one it replaces the
    /// assignment.
    ///
    /// # Errors
    /// When librdkafka refuses, as after a fatal error.
    pub(crate) fn assign(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        let protocol = self.rebalance.assign(&self.shared, starts)?;
        self.is_eager = protocol != Protocol::Cooperative;
        if self.is_eager {
            self.positions.clear();
        }
        // librdkafka paused the partitions that stay during the rebalance. The new ones are not at an end yet.
        let skipped = self.positions.skipped(self.positions.partitions());
        self.positions.set(starts);
        self.forget_cuts(starts);
        self.fetch_now(starts.iter().map(|start| &start.tp));
        self.reposition(&skipped)
    }

    /// Answers [`SourceEvent::Revoke`] and [`SourceEvent::Lost`]. These partitions deliver nothing afterwards.
    ///
    /// # Errors
    /// As [`Source::assign`].
    pub(crate) fn unassign(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        // librdkafka keeps a pause across rebalances: a partition that is assigned again would silently stay paused. For the
        // rest of this rebalance librdkafka delivers nothing anyway.
        if let Err(error) = self.end_pause(partitions) {
            tracing::warn!(
                %error,
                runbook = runbook::CLIENT_ERRORS,
                "librdkafka refused to resume partitions before they were given back: they may stay paused when this member gets them again"
            );
        }
        let protocol = self.rebalance.unassign(&self.shared, partitions)?;
        self.is_eager = protocol != Protocol::Cooperative;
        if self.is_eager {
            self.positions.clear();
        } else {
            self.positions.remove(partitions);
        }
        let skipped = self.positions.skipped(self.positions.partitions());
        self.reposition(&skipped)
    }

    /// Pauses partitions. librdkafka discards what it has fetched for them, and fetches it again after [`Source::resume`].
    ///
    /// # Errors
    /// As [`Source::assign`].
    pub(crate) fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let list = list_of(partitions)?;
        self.shared.client().pause(&list).map_err(ClientError::of)?;
        let skipped = self.positions.skipped(partitions.iter());
        self.reposition(&skipped)
    }

    /// Resumes partitions from where they were paused.
    ///
    /// # Errors
    /// As [`Source::assign`].
    pub(crate) fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.end_pause(partitions)?;
        self.fetch_now(partitions.iter());
        Ok(())
    }

    fn end_pause(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let client = self.shared.client();
        client
            .resume(&list_of(partitions)?)
            .map_err(ClientError::of)
    }

    /// Makes librdkafka fetch these partitions without the delay that it has after an idle time.
    fn fetch_now<'p>(&self, mut partitions: impl ExactSizeIterator<Item = &'p TopicPartition>) {
        let mut list = PartitionList::with_capacity(partitions.len());
        let any = OffsetSpec::Earliest.as_offset();
        let woken = partitions
            .try_for_each(|tp| list.push(&tp.topic, tp.partition, any, None, &[]))
            .and_then(|()| self.shared.client().wake_fetchers(&list));
        if let Err(failure) = woken {
            let error = ClientError::of(failure);
            tracing::debug!(%error, "partitions may be fetched only after a second");
        }
    }

    /// Returns true if each rebalance revokes all partitions and then assigns them anew.
    pub(crate) fn is_eager(&self) -> bool {
        self.is_eager
    }

    /// Returns one past the last offset of a partition's log, as of its last fetch. A paused partition is not fetched, so its
    /// value stays. `None` before the first fetch.
    pub(crate) fn log_end(&self, tp: &TopicPartition) -> Option<i64> {
        self.shared
            .client()
            .fetched_log_end(&tp.topic, tp.partition)
    }

    /// Returns the bytes that librdkafka has fetched, those of partitions given back included.
    ///
    /// The figure is `rxbytes` from its statistics, which need `statistics.interval.ms`. It is never below the bytes
    /// that polls have returned.
    pub(crate) fn fetched_bytes(&self) -> u64 {
        self.fetched.total()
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

    /// Watches the end of the native client, also after this source is dropped.
    #[cfg(test)]
    pub(crate) fn close_watch(&self) -> close::CloseWatch {
        close::CloseWatch::new(Arc::clone(self.shared.closing()))
    }

    /// Leaves the group: gives all partitions back, tells the coordinator, and drops the records that arrive meanwhile.
    ///
    /// Commit before this call; afterwards commits are refused. It returns after `within` at the latest, and another thread
    /// finishes what is left.
    pub(crate) fn leave(mut self, within: Duration, statics: StaticMember) -> LeaveOutcome {
        let deadline = Instant::now() + within;
        close::leave(&self.shared, &mut self.rebalance, deadline, statics)
    }

    /// Ends like a crashed process: gives nothing back and tells nobody.
    pub(crate) fn abandon(mut self) {
        self.farewell = Farewell::None;
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        close::start(
            Arc::clone(&self.shared),
            std::mem::take(&mut self.rebalance),
            self.close_bound,
            self.farewell,
        );
    }
}
