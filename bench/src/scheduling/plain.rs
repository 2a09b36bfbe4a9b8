//! What one would write by hand: a queue for each key, with semaphores for the workers and the memory.
//!
//! It relies on auto-commit, so it may commit records that it has not finished.

use std::collections::HashMap;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use keyway::__private::DEFAULT_MEMORY_BUDGET;
use rdkafka::consumer::{Consumer as _, StreamConsumer};
use rdkafka::{ClientConfig, Message as _};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};

use super::consumer::handle;
use super::load::number_of;
use super::rows::{BATCH_MAX, BATCH_WAIT, Metric, Row};
use crate::contender::tune_fetching;
use crate::sweep::{RECORD_OVERHEAD, unix_millis};

/// One permit for each byte of Keyway's default buffers.
static MEMORY: Semaphore = Semaphore::const_new(DEFAULT_MEMORY_BUDGET / 16 * 3);

/// Starts a thread that consumes until the process ends.
pub(super) fn start(
    mut client: ClientConfig,
    topics: Vec<String>,
    row: Row,
    delay: Option<Duration>,
) {
    // The prefetch is nearly always full here, so a shorter backoff would only take CPU from the other contenders.
    tune_fetching(&mut client)
        .set("fetch.queue.backoff.ms", "50")
        .set("auto.offset.reset", "earliest");
    let consume = async move {
        let consumer: StreamConsumer = client.create().expect("failed to create the consumer");
        let topics = Vec::from_iter(topics.iter().map(String::as_str));
        consumer.subscribe(&topics).expect("failed to subscribe");
        match row.metric {
            Metric::Batches { .. } => gather(&consumer, row).await,
            _ => queue_by_key(&consumer, &topics, row, delay).await,
        }
    };
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    thread::spawn(move || runtime.block_on(consume));
}

/// A key's queue is a chain of tasks, each of which awaits the one before.
async fn queue_by_key(
    consumer: &StreamConsumer,
    topics: &[&str],
    row: Row,
    delay: Option<Duration>,
) {
    let pool = || Arc::new(Semaphore::new(row.workers as usize));
    let workers: HashMap<_, _> = topics.iter().map(|topic| (*topic, pool())).collect();
    let mut tails: HashMap<Vec<u8>, JoinHandle<()>> = HashMap::new();
    loop {
        let message = consumer.recv().await.expect("failed to consume a record");
        let bytes = message.key_len() + message.payload_len() + RECORD_OVERHEAD as usize;
        let memory = MEMORY.acquire_many(bytes as u32).await;
        let (key, number) = (
            message.key().unwrap_or_default(),
            number_of(message.payload()),
        );
        let timestamp = message.timestamp().to_millis().unwrap_or_default() as u64;
        let age = Duration::from_millis(unix_millis().saturating_sub(timestamp));
        let due = delay.map(|delay| sleep(delay.saturating_sub(age)));
        let (previous, workers) = (tails.remove(key), Arc::clone(&workers[message.topic()]));
        let task = tokio::spawn(async move {
            if let Some(previous) = previous {
                previous.await.expect("no handler panics");
            }
            if let Some(due) = due {
                due.await;
            }
            let worker = workers.acquire().await;
            handle(vec![number], row.call).await;
            drop((worker, memory));
        });
        tails.insert(key.to_vec(), task);
    }
}

async fn gather(consumer: &StreamConsumer, row: Row) {
    let next = || async {
        let message = consumer.recv().await.expect("failed to consume a record");
        number_of(message.payload())
    };
    loop {
        let mut batch = vec![next().await];
        let deadline = Instant::now() + BATCH_WAIT;
        while batch.len() < BATCH_MAX && Instant::now() < deadline {
            batch.extend(timeout_at(deadline, next()).await);
        }
        handle(batch, row.call).await;
    }
}
