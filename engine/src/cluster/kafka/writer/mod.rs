//! The thread that writes a record's outputs and its dead letter to the broker.
//!
//! ```text
//!   core --Send, WriteDeadLetter--> writer thread ----> producer --> broker
//!     ^                                   |                |
//!     '--- acknowledged, or failed -------'<--- reports ---'
//! ```
//!
//! The number of in-flight messages is limited. The rest are queued here, and the core counts their records as
//! buffered.
//!
//! If a message is rejected, its record returns to the core, which decides what happens next. If the cause is another
//! message or the broker, the message is resent from here, without calling the handler again, for as long as the
//! record's partition is assigned to this member.
//!
//! When the engine stops, messages without a delivery report are dropped. Their records are incomplete, and the
//! partition's next owner processes them again.
//!
//! - `job`: the messages of one record, until the last delivery report; `outcomes`: what happens when a job ends
//! - `queues`: waiting jobs; `lanes`: the order of each lane's outputs
//! - `purge`: the messages of partitions that move; `overdue`: late messages; `topic_ids`: recreated topics
//! - `window`: the limits on in-flight messages and bytes, which adapt to a broker's distance and quota
//!
//! The rest is shared with transactions (`commits/transactions/`):
//!
//! - `messages`: outputs and dead letters as Kafka messages
//! - `producers`: the producer, and its replacement
//! - `batches`: in-flight limits, and smaller batches after a rejection
//! - `topics`: topics that reject messages

mod batches;
mod job;
mod lanes;
mod messages;
mod outcomes;
mod overdue;
mod producers;
mod purge;
mod queues;
mod topic_ids;
mod topics;
mod window;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, TryRecvError};
use keyway_core::{Acknowledged, Exhausted, RetryPolicy};
use rdkafka::ClientConfig;
use slab::Slab;
use tokio::runtime::Handle;

pub(crate) use self::batches::Batches;
use self::job::ActiveJob;
use self::lanes::SendLanes;
pub(crate) use self::messages::Messages;
pub(crate) use self::producers::{ProducerKind, Producers};
use self::purge::{PURGE_INTERVAL, Purge};
use self::queues::{JobId, Queues};
pub(crate) use self::topic_ids::TopicIdSource;
pub(crate) use self::topics::FailingTopics;
use self::window::Window;
use crate::api::context::Shared;
use crate::api::observer::Observer;
use crate::api::output::PackedOutputs;
use crate::api::record::Message;
use crate::base::replies::Replies;
use crate::cluster::jobs::writes::{Job, PREFETCH_DISTANCE, WriterReply};
use crate::cluster::owned::OwnedPartitions;
use crate::kafka::{
    ClientError, DeliveryReport, NotWritten, ProducerWaker, TokenProvider, has_no_linger,
    pipelined_config, prefetch_value,
};

/// The max wait for delivery reports before checking for new jobs.
pub(crate) const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// How often an idle producer is polled, since it may need a new token.
pub(crate) const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long after a throttle time ends the producer still counts as throttled, until the next response shows whether
/// throttling continues.
const THROTTLE_GRACE: Duration = Duration::from_millis(250);

/// The min interval between two metadata requests for a missing topic.
const TOPIC_REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// The backoff for resending a message after a transient failure.
///
/// While a broker is unreachable, librdkafka itself retries for `message.timeout.ms`, so this backoff is for errors
/// that return immediately. The initial delay is short, for brief errors. The max delay also bounds how long a message
/// waits after an outage ends.
const RESEND_BACKOFF: RetryPolicy = RetryPolicy {
    initial: Duration::from_millis(100),
    factor: 2.0,
    max: Duration::from_secs(5),
    jitter: 0.2,
    attempts: None,
    exhausted: Exhausted::Hold,
};

/// For how many delivery reports the jobs are looked up in one loop, so that their cache misses overlap.
const REPORTS_PER_PREFETCH: usize = 32;

/// A message that librdkafka has not reported yet.
#[derive(Clone, Copy)]
struct InFlight {
    job: JobId,
    /// Its index in the job.
    index: usize,
    sent_at: Instant,
}

/// The writer's thread.
pub(crate) struct Writer {
    producers: Producers,
    /// True if keys wait for their outputs, and librdkafka sends those at once.
    sends_at_once: bool,
    owned: Arc<OwnedPartitions>,
    shared: Arc<Shared>,
    observer: Option<Arc<dyn Observer>>,
    replies: Replies<WriterReply>,
    /// The jobs that have not begun, oldest first.
    new_jobs: VecDeque<Job>,
    jobs: Slab<ActiveJob>,
    last_job_number: u64,
    /// The messages in flight, by the number in their delivery reports.
    in_flight: Slab<InFlight>,
    /// Nothing is produced while this is set.
    purge: Option<Purge>,
    seen_cancellations: u64,
    /// The age at which a message is reported, if it has no timeout.
    overdue_after: Option<Duration>,
    scanned_for_overdue_at: Instant,
    lanes: SendLanes,
    queues: Queues,
    batches: Batches,
    window: Window,
    topics: FailingTopics,
    topic_refreshed_at: Option<Instant>,
    /// Recovered topics, not yet reported to the member thread.
    recovered: Vec<String>,
    /// Records whose outputs are acknowledged, not yet reported to the member thread.
    acknowledged: Vec<Acknowledged<Message>>,
}

impl Writer {
    /// Creates a writer. Its producer is created with the first message.
    pub(crate) fn new(
        config: ClientConfig,
        provider: Option<TokenProvider>,
        runtime: Option<Handle>,
        owned: Arc<OwnedPartitions>,
        shared: Arc<Shared>,
        observer: Option<Arc<dyn Observer>>,
        replies: Replies<WriterReply>,
    ) -> Self {
        let (config, overdue_after) = if shared.pipelines_outputs() {
            pipelined_config(&config)
        } else {
            (config, None)
        };
        Self {
            sends_at_once: !shared.pipelines_outputs() && has_no_linger(&config),
            producers: Producers::new(ProducerKind::Plain, config, provider, runtime),
            owned,
            lanes: SendLanes::new(shared.pipelines_outputs()),
            shared,
            observer,
            replies,
            new_jobs: VecDeque::new(),
            jobs: Slab::new(),
            last_job_number: 0,
            in_flight: Slab::new(),
            purge: None,
            seen_cancellations: 0,
            overdue_after,
            scanned_for_overdue_at: Instant::now(),
            queues: Queues::default(),
            batches: Batches::default(),
            window: Window::new(overdue_after.is_none(), Instant::now()),
            topics: FailingTopics::default(),
            topic_refreshed_at: None,
            recovered: Vec::new(),
            acknowledged: Vec::new(),
        }
    }

    /// See [`Producers::watching_topic_ids`].
    pub(crate) fn watching_topic_ids(mut self, source: TopicIdSource) -> Self {
        self.producers = self.producers.watching_topic_ids(source);
        self
    }

    /// Returns the handle to wake the thread with for each new job, if jobs must not wait for [`REPORT_POLL_INTERVAL`].
    /// With a linger, waking only makes the batches smaller.
    pub(crate) fn waker(&self) -> Option<ProducerWaker> {
        self.sends_at_once.then(|| self.producers.waker())
    }

    /// Creates the producer eagerly, so that the first dead letter does not wait for it.
    ///
    /// # Errors
    /// When librdkafka rejects the configuration.
    pub(crate) fn opened(mut self) -> Result<Self, ClientError> {
        self.producers.current()?;
        Ok(self)
    }

    /// Runs the thread until the job sender is dropped.
    pub(crate) fn run(mut self, jobs: &Receiver<Vec<Job>>) {
        while self.receive_jobs(jobs) {
            let now = Instant::now();
            self.poll_purge(now);
            self.scan_for_overdue(now);
            if self.purge.is_none() {
                self.write_ready_jobs(now);
            }
            let until = self.producers.throttled_until();
            let is_throttled = until.is_some_and(|until| until.elapsed() < THROTTLE_GRACE);
            let in_flight = self.batches.in_flight_bytes();
            self.window.update(in_flight, is_throttled, Instant::now());
            self.window.set_round_trip(self.producers.min_round_trip());
            let timeout = if self.batches.is_empty() {
                Duration::ZERO
            } else {
                REPORT_POLL_INTERVAL
            };
            let mut reports = self.producers.poll(timeout).into_iter();
            while let Some(DeliveryReport { number, result }) = reports.next() {
                if reports.len().is_multiple_of(REPORTS_PER_PREFETCH) {
                    self.prefetch_for(reports.as_slice());
                }
                self.handle_report(number, result.map_err(|failure| *failure));
            }
            self.flush_acks();
        }
        // Drop the records first: the consumer can't be destroyed before them, and closing the producer may take long.
        self.new_jobs.clear();
        self.jobs.clear();
        self.lanes.clear();
        self.producers.close_current();
    }

    /// Receives new jobs, blocking if there is nothing else to do. Returns false once the engine has stopped.
    fn receive_jobs(&mut self, jobs: &Receiver<Vec<Job>>) -> bool {
        if let Some(idle) = self.idle_time() {
            match jobs.recv_timeout(idle) {
                Ok(batch) => self.enter(batch),
                Err(RecvTimeoutError::Timeout) => return true,
                Err(RecvTimeoutError::Disconnected) => return false,
            }
        }
        loop {
            match jobs.try_recv() {
                Ok(batch) => self.enter(batch),
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Disconnected) => return false,
            }
        }
    }

    /// Returns how long the thread may wait for new jobs; `None` if it has work.
    fn idle_time(&self) -> Option<Duration> {
        if !self.batches.is_empty() {
            return None;
        }
        if self.purge.is_some() {
            return Some(PURGE_INTERVAL);
        }
        // A revoke waits for the jobs in backoff to be cancelled.
        let max = if self.jobs.is_empty() {
            IDLE_POLL_INTERVAL
        } else {
            PURGE_INTERVAL
        };
        let idle = self
            .queues
            .idle_time()
            .filter(|_| self.new_jobs.is_empty())?;
        Some(idle.min(max))
    }

    fn write_ready_jobs(&mut self, now: Instant) {
        self.queues.promote_due_jobs();
        self.resume_blocked_jobs(now);
        while self.batches.has_capacity(&self.window) {
            let Some(id) = self.queues.next().or_else(|| self.begin_new_job()) else {
                break;
            };
            self.write(id, now);
        }
    }

    fn enter(&mut self, batch: Vec<Job>) {
        self.new_jobs
            .extend(batch.into_iter().filter_map(|job| self.lanes.enter(job)));
    }

    fn begin_new_job(&mut self) -> Option<JobId> {
        self.new_jobs
            .get(PREFETCH_DISTANCE)
            .and_then(Job::output_list)
            .map(PackedOutputs::prefetch);
        self.new_jobs.pop_front().map(|job| self.begin(job))
    }

    fn begin(&mut self, job: Job) -> JobId {
        self.last_job_number += 1;
        JobId {
            number: self.last_job_number,
            key: self.jobs.insert(ActiveJob::of(job, &self.shared)),
        }
    }

    /// Prefetches the jobs of the next delivery reports, and the outputs that are dropped with them.
    fn prefetch_for(&self, reports: &[DeliveryReport]) {
        let next = reports.iter().take(REPORTS_PER_PREFETCH);
        let messages = next.filter_map(|report| self.in_flight.get(report.number as usize));
        let jobs = messages.filter_map(|message| self.jobs.get(message.job.key));
        jobs.clone().for_each(prefetch_value);
        jobs.filter_map(ActiveJob::output_list)
            .for_each(PackedOutputs::prefetch);
    }

    /// Resumes the jobs that wait for their topic's in-flight limit.
    fn resume_blocked_jobs(&mut self, now: Instant) {
        for topic in self.queues.blocked_topics() {
            while self.batches.has_capacity(&self.window) {
                let Some(id) = self.queues.first_blocked(&topic) else {
                    break;
                };
                let active = self.jobs.get_mut(id.key);
                let next = active.and_then(|active| {
                    let next = active.next()?;
                    active.message(next)
                });
                if next.is_some_and(|(topic, bytes)| self.batches.is_at_limit(topic, bytes)) {
                    break;
                }
                self.queues.remove_first_blocked(&topic);
                self.write(id, now);
            }
        }
    }

    /// Passes a job's messages to librdkafka, until one has to wait or is rejected.
    fn write(&mut self, id: JobId, now: Instant) {
        if let Some(reason) = self.producers.discard_if_fatal() {
            self.fail_all_in_flight(&reason);
        }
        self.refresh_missing(id);
        let Some(active) = self.jobs.get_mut(id.key) else {
            return;
        };
        active.is_queued = false;
        if !self.owned.may_write(active.at()) {
            active.mark_revoked();
        }
        if !self.topics.is_empty() {
            let topics = active.topics();
            let failing = topics.filter(|topic| self.topics.contains(topic));
            active.failing_topics = failing.map(str::to_owned).collect();
        }
        while let Some(index) = active.next() {
            let Some((topic, bytes)) = active.message(index) else {
                break;
            };
            let is_behind_older = || {
                self.queues
                    .first_blocked(topic)
                    .is_some_and(|first| first < id)
            };
            if self.batches.is_at_limit(topic, bytes) || is_behind_older() {
                self.queues.add_blocked(topic.into(), id);
                active.is_queued = true;
                return;
            }
            let entry = self.in_flight.vacant_entry();
            let produced = match self.producers.current() {
                Ok(producer) => active.produce(producer, entry.key() as u64, &self.shared),
                Err(error) => Err(NotWritten::producer_error(error, topic)),
            };
            match produced {
                Ok(()) => {
                    self.batches.add(topic, bytes);
                    entry.insert(InFlight {
                        job: id,
                        index,
                        sent_at: now,
                    });
                    active.is_overtaken |= self.lanes.record_send(active.at().lane, id.number);
                    active.record_produced();
                }
                Err(failure) => active.fail(failure),
            }
        }
        self.end(id);
    }

    /// Fails all in-flight messages of a discarded producer, since no delivery report will arrive for them.
    fn fail_all_in_flight(&mut self, reason: &ClientError) {
        self.batches.clear_in_flight(false);
        let ids = BTreeSet::from_iter(self.in_flight.drain().map(|message| message.job));
        for id in ids {
            self.jobs[id.key].fail_in_flight(reason);
            self.end(id);
        }
    }

    /// Refreshes the metadata of one of this job's missing topics, in case it was created since.
    fn refresh_missing(&mut self, id: JobId) {
        if !self.topics.any_missing() {
            return;
        }
        let refreshed_at = self.topic_refreshed_at;
        if refreshed_at.is_some_and(|refreshed_at| refreshed_at.elapsed() < TOPIC_REFRESH_INTERVAL)
        {
            return;
        }
        let Some(active) = self.jobs.get(id.key) else {
            return;
        };
        let is_wanted = |topic: &str| active.topics().any(|other| other == topic);
        if self.topics.refresh_missing(&mut self.producers, is_wanted) {
            self.topic_refreshed_at = Some(Instant::now());
        }
    }

    fn handle_report(&mut self, number: u64, result: Result<(), NotWritten>) {
        let Some(InFlight { job: id, index, .. }) = self.in_flight.try_remove(number as usize)
        else {
            return;
        };
        if result.as_ref().is_err_and(NotWritten::is_purged) {
            // A broker thread may execute a purge after producing has resumed.
            self.begin_purge(Instant::now());
        }
        let active = &mut self.jobs[id.key];
        let Some((topic, bytes)) = active.message(index) else {
            return;
        };
        match &result {
            Ok(()) => {
                self.window.acknowledged(bytes);
                self.lanes.record_written(active.at().lane, id.number);
            }
            Err(failure) => self.batches.record_delivery_failure(topic, failure),
        }
        self.batches.reported(topic, bytes, result.is_ok());
        active.report(index, result);
        self.end(id);
    }

    fn flush_acks(&mut self) {
        if !self.acknowledged.is_empty() {
            self.replies.send(WriterReply::Acknowledged {
                sent: std::mem::take(&mut self.acknowledged),
                recovered: std::mem::take(&mut self.recovered),
            });
        }
    }
}
