//! The consumer loops that services write by hand, and that Keyway replaces. All join a group and rely on the client's
//! auto-commit, as often as Keyway commits. Only the poll loop, the queues and the sharded tasks keep a key's order, and the concurrent
//! ones may commit records that they have not finished.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::Duration;

use futures_util::StreamExt as _;
use rdkafka::consumer::{BaseConsumer, Consumer, StreamConsumer};
use rdkafka::error::KafkaResult;
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, Message as _};
use tokio::sync::{Semaphore, mpsc};

use super::output_loop::Outputs;
use super::settings::{CHECK_CRCS, COMMIT_INTERVAL, CONCURRENCY, MAX_QUEUED, TUNED_FETCHING};
use super::{Contender, Measurement, Task, Work, meter};

/// The capacity of a shard's channel, in records.
const SHARD_DEPTH: usize = 64;

/// Where the async loops send a copy of each record, if the task has outputs.
static OUTPUTS: OnceLock<Option<Outputs>> = OnceLock::new();

/// Sets the fetch properties that a tuned consumer has.
pub(crate) fn tune_fetching(client: &mut ClientConfig) -> &mut ClientConfig {
    for (name, value) in TUNED_FETCHING {
        client.set(name, value);
    }
    client
}

pub(super) fn client(task: &Task) -> ClientConfig {
    let mut client = super::client_config(task);
    match task.contender {
        Contender::PollDefaults => client.set(CHECK_CRCS.0, CHECK_CRCS.1),
        Contender::PollSmallFetches => tune_fetching(&mut client)
            .set("message.max.bytes", "524288")
            .set("fetch.max.bytes", "524288")
            .set("max.partition.fetch.bytes", "262144"),
        Contender::PollLargePrefetch => tune_fetching(&mut client)
            .set("fetch.queue.backoff.ms", "100")
            .set("queued.min.messages", "80000"),
        _ => tune_fetching(&mut client),
    }
    .set("group.id", &task.group)
    .set(
        "auto.commit.interval.ms",
        COMMIT_INTERVAL.as_millis().to_string(),
    )
    .set("auto.offset.reset", "earliest");
    // A rival's settings replace the tuned ones.
    super::set_properties(&mut client, task);
    client
}

pub(super) fn subscribe(consumer: &impl Consumer, task: &Task) {
    let topics: Vec<&str> = task.topic.split(',').collect();
    consumer.subscribe(&topics).expect("failed to subscribe");
}

/// Polls, processes and drops each record on one thread. A wait would delay all other records, so this loop is not
/// measured with waiting handlers.
pub(super) fn poll(task: &Task) -> Measurement {
    let work = task.work;
    assert!(!work.is_async(), "the poll loop can't run async handlers");
    let consumer: BaseConsumer = client(task)
        .create()
        .expect("failed to create the consumer");
    subscribe(&consumer, task);
    thread::spawn(move || {
        loop {
            if let Some(message) = consumer.poll(Duration::from_millis(100)) {
                let message = message.expect("failed to consume a record");
                work.handle(message.payload().unwrap_or_default());
            }
        }
    });
    meter::measure(task)
}

/// Runs one of the async loops with `block_on`, as `#[tokio::main]` does.
pub(super) fn run_async(task: &Task) -> Measurement {
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    let consumer: StreamConsumer = {
        let _context = runtime.enter();
        client(task)
            .create()
            .expect("failed to create the consumer")
    };
    subscribe(&consumer, task);
    // Leaked, so that tasks can borrow its messages instead of copying them.
    let consumer = &*Box::leak(Box::new(consumer));
    let (contender, work) = (task.contender, task.work);
    let at_once = task.at_once.unwrap_or(CONCURRENCY) as usize;
    let outputs = OUTPUTS.get_or_init(|| Outputs::of(task));
    thread::spawn(move || match contender {
        Contender::Spawn => runtime.block_on(spawn_each(consumer, work, at_once)),
        Contender::Sharded => runtime.block_on(shard_by_key(consumer, work, at_once)),
        Contender::KeyQueues => runtime.block_on(queue_by_key(consumer, work, at_once)),
        _ => runtime.block_on(buffer_unordered(consumer, work, at_once)),
    });
    let measured = meter::measure(task);
    outputs.as_ref().map_or(measured, |outputs| {
        outputs.flush();
        meter::measure_now()
    })
}

async fn handle(work: Work, message: KafkaResult<BorrowedMessage<'static>>) {
    let message = message.expect("failed to consume a record");
    let value = message.payload().unwrap_or_default();
    work.handle_async(value).await;
    if let Some(Some(outputs)) = OUTPUTS.get() {
        outputs.send(message.key().unwrap_or_default(), value);
    }
}

/// The loop of rdkafka's own examples. Its futures share one task, so CPU-bound handlers share one core.
async fn buffer_unordered(consumer: &'static StreamConsumer, work: Work, at_once: usize) {
    let calls = consumer.stream().map(|message| handle(work, message));
    calls
        .buffer_unordered(at_once)
        .for_each(|()| async {})
        .await;
}

async fn spawn_each(consumer: &'static StreamConsumer, work: Work, at_once: usize) {
    let (permits, mut messages) = (Arc::new(Semaphore::new(at_once)), consumer.stream());
    while let Some(message) = messages.next().await {
        let permit = Arc::clone(&permits).acquire_owned().await;
        tokio::spawn(async move {
            handle(work, message).await;
            drop(permit);
        });
    }
}

async fn shard_by_key(consumer: &'static StreamConsumer, work: Work, at_once: usize) {
    let start_shard = |_| {
        let (sender, mut messages) = mpsc::channel(SHARD_DEPTH);
        tokio::spawn(async move {
            while let Some(message) = messages.recv().await {
                handle(work, message).await;
            }
        });
        sender
    };
    let shards: Vec<_> = (0..at_once).map(start_shard).collect();
    let (hasher, mut messages) = (RandomState::new(), consumer.stream());
    while let Some(message) = messages.next().await {
        let key = message.as_ref().ok().and_then(BorrowedMessage::key);
        let shard = &shards[hasher.hash_one(key) as usize % at_once];
        assert!(shard.send(message).await.is_ok(), "a shard has panicked");
    }
}

/// A key's task keeps its permit until its queue is empty, so that a hot key never waits for a turn.
async fn queue_by_key(consumer: &'static StreamConsumer, work: Work, at_once: usize) {
    let queues = Mutex::new(HashMap::<u64, VecDeque<_>>::new());
    let (queues, calls, capacity) = &*Box::leak(Box::new((
        queues,
        Semaphore::new(at_once),
        Semaphore::new(MAX_QUEUED),
    )));
    let next_of = move |key| {
        let mut queues = queues.lock().expect("no panic");
        let next = queues.get_mut(&key)?.pop_front();
        if next.is_none() {
            queues.remove(&key);
        }
        next
    };
    let (hasher, mut messages) = (RandomState::new(), consumer.stream());
    while let Some(message) = messages.next().await {
        capacity.acquire().await.expect("never closed").forget();
        let key = hasher.hash_one(message.as_ref().ok().and_then(BorrowedMessage::key));
        match queues.lock().expect("no panic").entry(key) {
            Entry::Occupied(mut queue) => {
                queue.get_mut().push_back(message);
                continue;
            }
            Entry::Vacant(queue) => queue.insert(VecDeque::new()),
        };
        tokio::spawn(async move {
            let (_permit, mut next) = (calls.acquire().await, Some(message));
            while let Some(message) = next {
                handle(work, message).await;
                capacity.add_permits(1);
                next = next_of(key);
            }
        });
    }
}
