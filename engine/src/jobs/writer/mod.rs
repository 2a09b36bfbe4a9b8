//! The thread that writes a record's outputs and its dead letter to the broker.
//!
//! ```text
//!   core --Send, WriteDeadLetter--> writer's thread --> producer --> broker
//!     ^                                   |                |
//!     '--- acknowledged, or failed -------'<--- reports ---'
//! ```
//!
//! librdkafka gets a limited number of messages at once. The rest waits here, and the core counts its records in the buffers.
//!
//! If a message can't be written, its record goes back to the core, which decides what follows. If another message or nobody
//! is to blame, the message is sent again from here, without another call of the handler, for as long as the record's partition
//! is assigned to this member.
//!
//! When the engine ends, messages without a delivery report are dropped. Their records are incomplete, and the next owner of
//! the partition runs them again.
//!
//! - `job` the messages of one record, from the first to the last delivery report; `outcomes` what follows from them
//! - `queues` jobs that wait; `lanes` one record of a lane after the other
//!
//! Transactions share the rest (`jobs/commits/transactions/`):
//!
//! - `messages` outputs and dead letters as messages
//! - `producers` the producer, and its successor after a fatal error
//! - `batches` how much is under way at once, and smaller batches after a refusal
//! - `topics` topics that refuse messages
//! - `telling` what the core and the observer hear

mod batches;
mod job;
mod lanes;
mod messages;
mod outcomes;
mod producers;
mod queues;
mod telling;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, TryRecvError};
use keyway_core::{Exhausted, RetryPolicy, Sent};
use rdkafka::ClientConfig;
use tokio::runtime::Handle;

pub(crate) use self::batches::Batches;
use self::job::Open;
pub(crate) use self::job::{Job, LetterJob, OutputsJob, Unsent};
use self::lanes::SendLanes;
pub(crate) use self::messages::Messages;
pub(crate) use self::producers::{ProducerKind, Producers};
use self::queues::Queues;
pub(crate) use self::telling::{WriterReply, fail_attempt, note_failure, tell, unsent_text};
pub(crate) use self::topics::FailingTopics;
use crate::context::Shared;
use crate::kafka::{ClientError, Delivered, NotWritten, TokenProvider};
use crate::observer::Observer;
use crate::owned::Owned;
use crate::replies::Replies;

/// The longest wait for delivery reports before looking for new jobs.
pub(super) const LOOK_FOR_REPORTS: Duration = Duration::from_millis(1);

/// The time between two polls of the producer without jobs, since it may need a new token.
pub(super) const LOOK_IDLE: Duration = Duration::from_secs(1);

/// The shortest time between two questions for a missing topic.
const LOOK_FOR_TOPIC: Duration = Duration::from_millis(250);

/// The delays before a message is sent again that was not written and is not to blame.
///
/// While a broker is away, librdkafka itself tries for `message.timeout.ms`. So these delays are for errors that come
/// at once. The first is short, for errors that pass quickly. The longest is also the longest time that a message still
/// waits after an outage has ended.
const SEND_AGAIN: RetryPolicy = RetryPolicy {
    initial: Duration::from_millis(100),
    factor: 2.0,
    max: Duration::from_secs(5),
    jitter: 0.2,
    attempts: None,
    exhausted: Exhausted::Hold,
};

/// The time between two reports that messages to a topic are delayed. The status forgets such a report after 5 minutes.
const TELL_AGAIN: Duration = Duration::from_secs(10);

/// The error of outputs that were not sent because of an earlier record.
pub(crate) const HELD_BACK: &str =
    "an earlier record of its batch runs again, and outputs are sent in the order of their records";

/// The writer's thread.
pub(crate) struct Writer {
    producers: Producers,
    owned: Arc<Owned>,
    shared: Arc<Shared>,
    observer: Option<Arc<dyn Observer>>,
    replies: Replies<WriterReply>,
    /// Jobs by the number of their first message. Their other messages have the numbers that follow.
    jobs: BTreeMap<u64, Open>,
    last_number: u64,
    /// Outputs that wait for those of an earlier record of their lane.
    behind: SendLanes,
    queues: Queues,
    batches: Batches,
    topics: FailingTopics,
    looked_for_topic: Option<Instant>,
    /// Topics that accept messages again. The member's thread has not been told yet.
    healed: Vec<String>,
    /// Records whose outputs are acknowledged. The member's thread has not been told yet.
    acknowledged: Vec<Sent>,
}

impl Writer {
    /// Creates a writer. Its producer is created with the first message.
    pub(crate) fn new(
        config: ClientConfig,
        provider: Option<TokenProvider>,
        runtime: Option<Handle>,
        owned: Arc<Owned>,
        shared: Arc<Shared>,
        observer: Option<Arc<dyn Observer>>,
        replies: Replies<WriterReply>,
    ) -> Self {
        Self {
            producers: Producers::new(ProducerKind::Plain, config, provider, runtime),
            owned,
            shared,
            observer,
            replies,
            jobs: BTreeMap::new(),
            last_number: 0,
            behind: SendLanes::default(),
            queues: Queues::default(),
            batches: Batches::default(),
            topics: FailingTopics::default(),
            looked_for_topic: None,
            healed: Vec::new(),
            acknowledged: Vec::new(),
        }
    }

    /// Creates the producer at once, so that the first dead letter does not wait for it.
    ///
    /// # Errors
    /// When librdkafka refuses the configuration.
    pub(crate) fn opened(mut self) -> Result<Self, ClientError> {
        self.producers.current()?;
        Ok(self)
    }

    /// Runs the thread, until the sender of its jobs is dropped.
    pub(crate) fn run(mut self, jobs: &Receiver<Vec<Job>>) {
        while self.take_jobs(jobs) {
            self.queues.take_due();
            self.write_crowded();
            while self.batches.have_room() {
                let Some(number) = self.queues.next() else {
                    break;
                };
                self.write(number);
            }
            let timeout = match self.batches.are_empty() {
                true => Duration::ZERO,
                false => LOOK_FOR_REPORTS,
            };
            for Delivered { number, result } in self.producers.poll(timeout) {
                self.take_report(number, result);
            }
            self.tell_acknowledged();
        }
        // The records first, since the consumer's end waits for them. The producer's end may take long.
        self.jobs.clear();
        self.behind.clear();
        self.producers.drop_current();
    }

    /// Takes new jobs, and waits for one if there is nothing else to do. Returns false when the engine has ended.
    fn take_jobs(&mut self, jobs: &Receiver<Vec<Job>>) -> bool {
        if let (true, Some(idle)) = (self.batches.are_empty(), self.queues.idle_time()) {
            match jobs.recv_timeout(idle.min(LOOK_IDLE)) {
                Ok(together) => self.enter(together),
                Err(RecvTimeoutError::Timeout) => return true,
                Err(RecvTimeoutError::Disconnected) => return false,
            }
        }
        loop {
            match jobs.try_recv() {
                Ok(together) => self.enter(together),
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Disconnected) => return false,
            }
        }
    }

    fn enter(&mut self, together: Vec<Job>) {
        for job in together {
            if let Some(job) = self.behind.enter(job) {
                let number = self.open(job);
                self.queues.add(number);
            }
        }
    }

    /// Numbers the messages of a job, and returns the first number.
    fn open(&mut self, job: Job) -> u64 {
        let mut open = Open::of(job, &self.shared);
        open.is_queued = true;
        let number = self.last_number + 1;
        self.last_number += open.len() as u64;
        self.jobs.insert(number, open);
        number
    }

    /// Goes on with the jobs that wait for room in their topic's batches.
    fn write_crowded(&mut self) {
        for topic in self.queues.crowded_topics() {
            while self.batches.have_room() {
                let Some(number) = self.queues.first_crowded(&topic) else {
                    break;
                };
                let open = self.jobs.get_mut(&number);
                let next = open.and_then(|open| {
                    let next = open.next()?;
                    open.message(next)
                });
                if next.is_some_and(|(topic, bytes)| self.batches.is_full_for(topic, bytes)) {
                    break;
                }
                self.queues.remove_first_crowded(&topic);
                self.write(number);
            }
        }
    }

    /// Gives the messages of a job to librdkafka, up to one that has to wait or was refused.
    fn write(&mut self, number: u64) {
        if let Some(reason) = self.producers.drop_fatal() {
            self.fail_under_way(&reason);
        }
        self.look_for_missing(number);
        let Some(open) = self.jobs.get_mut(&number) else {
            return;
        };
        open.is_queued = false;
        if !self.owned.holds(open.at()) {
            open.leave();
        }
        if !self.topics.is_empty() {
            let topics = open.topics().map(|topic| &**topic);
            let failing = topics.filter(|topic| self.topics.contains(topic));
            open.tried = failing.map(str::to_owned).collect();
        }
        while let Some(index) = open.next() {
            let Some((topic, bytes)) = open.message(index) else {
                break;
            };
            let topic = Arc::clone(topic);
            if self.batches.is_full_for(&topic, bytes) {
                open.is_queued = true;
                self.queues.add_crowded(topic, number);
                return;
            }
            let produced = match self.producers.current() {
                Ok(producer) => open.produce(producer, number + index as u64, &self.shared),
                Err(error) => Err(NotWritten::of_the_producer(error, &topic)),
            };
            match produced {
                Ok(()) => self.batches.add(&topic, bytes),
                Err(failure) => open.fail(failure),
            }
        }
        self.end(number);
    }

    /// Fails all messages that a producer had when it was given up: no delivery report comes for them.
    fn fail_under_way(&mut self, reason: &ClientError) {
        self.batches.all_reported(false);
        let jobs = self.jobs.iter_mut();
        let failed = jobs.filter_map(|(number, open)| open.lose_reports(reason).then_some(*number));
        for number in failed.collect::<Vec<_>>() {
            self.end(number);
        }
    }

    /// Asks for a topic of this job that was missing, in case it was created since.
    fn look_for_missing(&mut self, number: u64) {
        if !self.topics.any_missing() {
            return;
        }
        let looked_at = self.looked_for_topic;
        if looked_at.is_some_and(|looked_at| looked_at.elapsed() < LOOK_FOR_TOPIC) {
            return;
        }
        let Some(open) = self.jobs.get(&number) else {
            return;
        };
        let is_wanted = |topic: &str| open.topics().any(|its| **its == *topic);
        if self.topics.look_for_missing(&mut self.producers, is_wanted) {
            self.looked_for_topic = Some(Instant::now());
        }
    }

    fn take_report(&mut self, number: u64, result: Result<(), NotWritten>) {
        let Some((&first, open)) = self.jobs.range_mut(..=number).next_back() else {
            return;
        };
        let index = (number - first) as usize;
        let Some((topic, bytes)) = open.message(index) else {
            return;
        };
        if let Err(failure) = &result {
            self.batches.not_written(topic, failure);
        }
        self.batches.reported(topic, bytes, result.is_ok());
        open.report(index, result);
        self.end(first);
    }

    fn tell_acknowledged(&mut self) {
        if !self.acknowledged.is_empty() {
            self.replies.send(WriterReply::Acknowledged {
                sent: std::mem::take(&mut self.acknowledged),
                healed: std::mem::take(&mut self.healed),
            });
        }
    }
}
