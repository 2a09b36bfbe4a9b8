//! The thread that writes a record's outputs and its dead letter to the broker.
//!
//! ```text
//!   core --Send, WriteDeadLetter--> a queue for each output partition --one batch--> librdkafka --> broker
//!     ^                                   |            ^                                 |
//!     '--- acknowledged, or failed -------'            '------------ reports ------------'
//! ```
//!
//! librdkafka has at most one batch of a partition, and gets it while the partition is paused, so that it can't split it. A broker
//! stores all of a batch or none. So no output can pass a rejected one, however far the handlers run ahead.
//!
//! If a message is rejected, its record returns to the core, and so do the later records of its lane, unsent. If the cause is
//! another message or the broker, the message is resent from here, without calling the handler again, for as long as the
//! record's partition is assigned to this member.
//!
//! When the engine stops, messages without a delivery report are dropped. Their records are incomplete, and the
//! partition's next owner processes them again.
//!
//! - `job`, `job_table`: the messages of one record; `routing`: their way into the queues; `outcomes`: what happens when they end
//! - `topics`: the queues of each topic; `queue`: one partition's batches; `room`: which may leave; `sending`: their way into librdkafka
//! - `lanes`: lanes with a rejected output; `window`: the limit on in-flight bytes, which adapts to a quota
//! - `purge`: the messages of partitions that move; `overdue`: late messages; `topic_ids`: recreated topics
//!
//! The rest is shared with transactions (`commits/transactions/`):
//!
//! - `messages`: outputs and dead letters as Kafka messages; `layouts`: the choice of their partitions
//! - `producers`: the producer, and its replacement
//! - `failing_topics`: topics that reject messages

mod failing_topics;
mod job;
mod job_table;
mod lanes;
mod layouts;
mod messages;
mod outcomes;
mod overdue;
mod producers;
mod purge;
mod queue;
mod room;
mod routing;
mod sending;
mod topic_ids;
mod topics;
mod window;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, TryRecvError};
use keyway_core::{Sending, TaskRef};
use tokio::runtime::Handle;

pub(crate) use self::failing_topics::FailingTopics;
use self::job_table::JobTable;
use self::lanes::RejectedLanes;
pub(crate) use self::layouts::{Layout, Placement};
pub(crate) use self::messages::Messages;
pub(crate) use self::producers::{ProducerKind, Producers};
use self::purge::{PURGE_INTERVAL, Purge, Writable};
use self::sending::linger_under_load;
pub(crate) use self::topic_ids::TopicIdSource;
use self::topics::Topics;
use self::window::Window;
use crate::api::context::Shared;
use crate::api::observer::Observer;
use crate::api::record::Message;
use crate::base::replies::Replies;
use crate::cluster::jobs::writes::{Job, WriterReply};
use crate::cluster::owned::OwnedPartitions;
use crate::config::resolved::Settings;
use crate::kafka::{Batching, ClientError, ProducerWaker, writer_config};

/// The max wait for delivery reports before checking for new jobs.
pub(crate) const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// How often an idle producer is polled, since it may need a new token.
pub(crate) const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The writer's thread.
pub(crate) struct Writer {
    producers: Producers,
    /// Its linger follows the load.
    batching: Batching,
    /// `linger.ms`.
    min_linger: Duration,
    /// The budget for outputs, which the queues share.
    output_bytes: usize,
    owned: Arc<OwnedPartitions>,
    writable: Writable,
    shared: Arc<Shared>,
    observer: Option<Arc<dyn Observer>>,
    replies: Replies<WriterReply>,
    jobs: JobTable,
    last_job_number: u64,
    topics: Topics,
    lanes: RejectedLanes,
    window: Window,
    /// Nothing is produced while this is set.
    purge: Option<Purge>,
    /// True if the producer has used a partition that is gone.
    is_producer_stale: bool,
    /// True if the queues may have messages that must not be written.
    has_doomed: bool,
    /// Jobs that have waited for a retry of their lane, which has ended.
    released: VecDeque<usize>,
    scanned_at: Instant,
    /// What the member thread has not been told yet: see [`WriterReply`].
    acknowledged: Vec<Sending<Message>>,
    not_sent: Vec<Sending<Message>>,
    backlogged: Vec<TaskRef>,
    recovered: Vec<String>,
}

impl Writer {
    /// Creates a writer. Its producer is created with the first message.
    pub(crate) fn new(
        settings: &Settings,
        runtime: Option<Handle>,
        owned: Arc<OwnedPartitions>,
        shared: Arc<Shared>,
        replies: Replies<WriterReply>,
    ) -> Self {
        let (config, provider) = settings.producer_login();
        let (config, batching) = writer_config(config);
        Self {
            producers: Producers::new(ProducerKind::Plain, config, provider, runtime),
            batching,
            min_linger: batching.linger,
            output_bytes: settings.buffers.output_bytes,
            owned,
            writable: Writable::default(),
            shared,
            observer: settings.observer.clone(),
            replies,
            jobs: JobTable::default(),
            last_job_number: 0,
            topics: Topics::default(),
            lanes: RejectedLanes::default(),
            window: Window::new(Instant::now()),
            purge: None,
            is_producer_stale: false,
            has_doomed: false,
            released: VecDeque::new(),
            scanned_at: Instant::now(),
            acknowledged: Vec::new(),
            not_sent: Vec::new(),
            backlogged: Vec::new(),
            recovered: Vec::new(),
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
        self.min_linger.is_zero().then(|| self.producers.waker())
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
            if !self.jobs.is_empty()
                && let Some(reason) = self.producers.discard_if_fatal()
            {
                self.on_producer_discarded(&reason, now);
            }
            self.poll_metadata(now);
            self.settle(now);
            self.batching.linger = linger_under_load(self.min_linger, self.jobs.len());
            if self.purge.is_none() {
                self.send_batches(now);
            }
            self.update_window(now);
            self.flush_replies();
            let timeout = if self.has_in_flight() {
                REPORT_POLL_INTERVAL
            } else {
                Duration::ZERO
            };
            let reports = self.producers.poll(timeout);
            let now = Instant::now();
            reports
                .into_iter()
                .for_each(|report| self.handle_report(report, now));
            self.settle(now);
            self.flush_replies();
        }
        // Drop the records first: the consumer can't be destroyed before them, and closing the producer may take long.
        self.jobs = JobTable::default();
        (self.acknowledged, self.not_sent) = Default::default();
        self.producers.close_current();
    }

    /// Follows up on rejections and cancellations. Call it before anything is sent.
    fn settle(&mut self, now: Instant) {
        while self.has_doomed || !self.released.is_empty() {
            if std::mem::take(&mut self.has_doomed) {
                self.drop_doomed();
            }
            while let Some(key) = self.released.pop_front() {
                self.admit(key, now);
            }
        }
        self.topics.prune();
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
        // Only those that have arrived, so that a busy member can't keep the writer from sending.
        jobs.try_iter()
            .take(jobs.len())
            .for_each(|batch| self.enter(batch));
        match jobs.try_recv() {
            Ok(batch) => self.enter(batch),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return false,
        }
        true
    }

    /// Returns how long the thread may wait for new jobs; `None` if it waits for delivery reports instead.
    fn idle_time(&self) -> Option<Duration> {
        if self.has_in_flight() {
            return None;
        }
        if self.jobs.is_empty() && self.purge.is_none() {
            return Some(IDLE_POLL_INTERVAL);
        }
        // A revoke waits for the jobs in backoff to be cancelled.
        let max = if self.producers.awaits_layouts() {
            2 * REPORT_POLL_INTERVAL
        } else {
            PURGE_INTERVAL
        };
        let due_at = self.next_due_at().filter(|_| self.purge.is_none());
        Some(due_at.map_or(max, |at| {
            at.saturating_duration_since(Instant::now()).min(max)
        }))
    }
}
