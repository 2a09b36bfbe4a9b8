//! The threads and clients that run the application's partition preparation, its work before a partition's first
//! record.

use std::ops::Range;
use std::slice;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use rdkafka::ClientConfig;

use crate::admin::{Group, OpenTransactions, TokenSource};
use crate::api::errors::group::GroupError;
use crate::api::hooks::{LogReader, Preparation, Preparers, Visit, Work};
use crate::base::replies::Replies;
use crate::cluster::Response;
use crate::kafka::{TopicPartition, partition_of};

/// The max number of concurrent preparations. Each may hold a client with its connections and a few fetches in memory.
const MAX_PREPARE_THREADS: usize = 8;

/// The request timeout, after which the request is logged and retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for an open transaction between two checks for cancellation.
const TRANSACTION_WAIT: Duration = Duration::from_secs(3);

type Job = (Preparation, Work);

/// A pool of partition preparation threads. They start lazily, and exit once the engine and its last preparation have
/// ended.
pub(crate) struct PreparingThreads {
    /// The client properties as the user supplied them.
    pub(crate) client: ClientConfig,
    pub(crate) tokens: Option<TokenSource>,
    pub(crate) responses: Replies<Response>,
    pub(crate) threads: Mutex<[Option<Sender<Job>>; MAX_PREPARE_THREADS]>,
}

impl Preparers for PreparingThreads {
    fn spawn(&self, preparation: Preparation, work: Work) {
        // Always the same thread for a partition, so that its work stays in order.
        let TopicPartition { topic, partition } = preparation.partition();
        let first = partition_of(topic.as_bytes(), MAX_PREPARE_THREADS as u32);
        let index = first.wrapping_add(*partition).unsigned_abs() as usize % MAX_PREPARE_THREADS;
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        let start =
            || super::spawn::start("keyway-prepare", self.responses.map(Response::Defect), run);
        match threads[index].take().map_or_else(start, Ok) {
            // If the thread has exited, its panic has already stopped the engine.
            Ok(thread) => drop(threads[index].insert(thread).send((preparation, work))),
            Err(error) => preparation.failed(error.to_string()),
        }
    }

    fn open(&self) -> Result<Box<dyn LogReader>, GroupError> {
        let mut client = self.client.clone();
        client.set("isolation.level", "read_committed");
        let tokens = self.tokens.clone();
        let group = Group::open_as(&client, REQUEST_TIMEOUT, OpenTransactions::WaitFor, tokens)?;
        Ok(Box::new(group.wait_for_transactions(TRANSACTION_WAIT)))
    }
}

fn run(jobs: &Receiver<Job>) {
    for (preparation, work) in jobs {
        preparation.run(work);
    }
}

impl LogReader for Group {
    fn range(&self, partition: &TopicPartition) -> Result<Range<i64>, GroupError> {
        // A new client may have started from a former leader, whose log lacks the latest records.
        self.cross_check_metadata(&partition.topic);
        self.log_range(partition)
    }

    fn current_id(
        &self,
        partition: &TopicPartition,
    ) -> Result<Option<keyway_causal::TopicId>, GroupError> {
        let detail = match self.topic_id(&partition.topic) {
            Ok(None) => "the brokers reported none".to_owned(),
            Err(error) => error.to_string(),
            found => return found,
        };
        // This ends the retries if the topic is missing or not authorized.
        self.log_range(partition)?;
        Err(GroupError::NoAnswer {
            about: "the topic's id",
            within: REQUEST_TIMEOUT,
            detail,
        })
    }

    fn visit(
        &self,
        partition: &TopicPartition,
        offsets: Range<i64>,
        visit: Visit<'_>,
    ) -> Result<(), GroupError> {
        if offsets.is_empty() {
            return Ok(());
        }
        self.scan(slice::from_ref(&(partition.clone(), offsets)), visit)
    }
}
