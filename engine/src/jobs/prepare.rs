//! The threads and clients with which the application prepares partitions.

use std::ops::Range;
use std::slice;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use rdkafka::ClientConfig;

use crate::group::{Group, GroupError, OpenTransactions, TokenSource};
use crate::hooks::{Logs, Preparation, Preparers, Visit, Work};
use crate::kafka::{TopicPartition, partition_of};
use crate::member::{Inbound, InboxSender};

/// The most preparations that run at once. Each may have a client with its connections and a few fetches in memory.
const THREADS: usize = 8;

/// The longest wait for a broker's answer, before the question is logged and repeated.
const ANSWER: Duration = Duration::from_secs(10);

/// The wait for an open transaction, between two looks whether the preparation is cancelled.
const TRANSACTION: Duration = Duration::from_secs(3);

type Job = (Preparation, Work);

/// Threads that start with their first work, and end after the engine and its last preparation.
pub(crate) struct PreparingThreads {
    /// The properties as the user gave them.
    pub(crate) client: ClientConfig,
    pub(crate) tokens: Option<TokenSource>,
    pub(crate) inbox: InboxSender,
    pub(crate) threads: Mutex<[Option<Sender<Job>>; THREADS]>,
}

impl Preparers for PreparingThreads {
    fn spawn(&self, preparation: Preparation, work: Work) {
        // Always the same thread for a partition, so that its work stays in order.
        let TopicPartition { topic, partition } = preparation.partition();
        let first = partition_of(topic.as_bytes(), THREADS as u32);
        let index = first.wrapping_add(*partition).unsigned_abs() as usize % THREADS;
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        let start = || super::start("keyway-prepare", self.inbox.replies(Inbound::Defect), run);
        match threads[index].take().map_or_else(start, Ok) {
            // A thread that has gone has stopped the engine.
            Ok(thread) => drop(threads[index].insert(thread).send((preparation, work))),
            Err(error) => preparation.failed(error.to_string()),
        }
    }

    fn open(&self) -> Result<Box<dyn Logs>, GroupError> {
        let mut client = self.client.clone();
        client.set("isolation.level", "read_committed");
        let tokens = self.tokens.clone();
        let group = Group::open_as(&client, ANSWER, OpenTransactions::WaitFor, tokens)?;
        Ok(Box::new(group.wait_for_transactions(TRANSACTION)))
    }
}

fn run(jobs: &Receiver<Job>) {
    for (preparation, work) in jobs {
        preparation.run(work);
    }
}

impl Logs for Group {
    fn range(&self, partition: &TopicPartition) -> Result<Range<i64>, GroupError> {
        self.log_range(partition)
    }

    fn visit(
        &self,
        partition: &TopicPartition,
        offsets: Range<i64>,
        visit: Visit<'_>,
    ) -> Result<(), GroupError> {
        match offsets.is_empty() {
            true => Ok(()),
            false => self.read_ranges(slice::from_ref(&(partition.clone(), offsets)), visit),
        }
    }
}
