//! The threads and clients that run the application's partition preparation, its work before a partition's first
//! record.
//!
//! Partitions that are assigned together share their clients, and their short changelogs are read in one scan. Each of
//! those clients is created after the assignment, so none can have kept a former leader from before it.

mod clients;
mod read_ahead;

use std::sync::{Arc, Mutex, PoisonError};

use crossbeam_channel::{Receiver, Sender};

use self::clients::ClientPool;
pub(super) use self::clients::LogClients;
use self::read_ahead::{ReadAhead, ReadAheadReader};
use crate::api::errors::group::GroupError;
use crate::api::hooks::{LogReader, Preparation, Preparers, Work};
use crate::base::replies::Replies;
use crate::cluster::Response;
use crate::kafka::{TopicPartition, partition_of};

/// The max number of concurrent preparations. Each may hold a client with its connections and a few fetches in memory.
const MAX_PREPARE_THREADS: usize = 8;

type Job = (Preparation, Work);

/// A pool of partition preparation threads. They start lazily, and exit once the engine and its last preparation have
/// ended.
pub(super) struct PreparingThreads {
    pub(super) clients: LogClients,
    pub(super) responses: Replies<Response>,
    pub(super) threads: Mutex<[Option<Sender<Job>>; MAX_PREPARE_THREADS]>,
}

impl PreparingThreads {
    /// Returns the preparers of one assignment, whose folds read these changelogs whole.
    pub(super) fn for_assignment(
        self: &Arc<Self>,
        changelogs: Vec<TopicPartition>,
    ) -> Arc<dyn Preparers> {
        Arc::new(AssignmentPreparers {
            threads: Arc::clone(self),
            pool: Arc::new(ClientPool::new(self.clients.clone())),
            read_ahead: Arc::new(ReadAhead::of(changelogs)),
        })
    }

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
}

fn run(jobs: &Receiver<Job>) {
    for (preparation, work) in jobs {
        preparation.run(work);
    }
}

/// Dropped with the assignment's last preparation, which closes the clients and frees the changelogs' records.
struct AssignmentPreparers {
    threads: Arc<PreparingThreads>,
    pool: Arc<ClientPool>,
    read_ahead: Arc<ReadAhead>,
}

impl Preparers for AssignmentPreparers {
    fn spawn(&self, preparation: Preparation, work: Work) {
        self.threads.spawn(preparation, work);
    }

    fn open(&self) -> Result<Box<dyn LogReader>, GroupError> {
        Ok(Box::new(ReadAheadReader {
            read_ahead: Arc::clone(&self.read_ahead),
            client: self.pool.lease(),
        }))
    }
}
