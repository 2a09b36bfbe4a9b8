//! A bulk sink that flushes 50,000 records at a time, or what it has after 30 s: by hand, and as a batch handler.

use std::hint::black_box;
use std::thread;
use std::time::{Duration, Instant};

use keyway::{Builder, Record};
use rdkafka::Message as _;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};

use super::{Measurement, Task, loops, meter};

const BATCH_RECORDS: usize = 50_000;

const BATCH_WAIT: Duration = Duration::from_secs(30);

/// How long the store takes for a flush.
const FLUSH_TIME: Duration = Duration::from_millis(100);

/// Copies the values into one request, and waits for the store.
fn flush<'v>(values: impl ExactSizeIterator<Item = Option<&'v [u8]>>) {
    meter::start_clocks();
    let (count, mut request) = (values.len(), Vec::new());
    values.for_each(|value| request.extend_from_slice(value.unwrap_or_default()));
    black_box(request);
    thread::sleep(FLUSH_TIME);
    (0..count).for_each(|_| meter::count_handled());
}

/// Waits for all batches but the last, which may be incomplete and so wait for its deadline.
pub(super) fn measure(task: &Task) -> Measurement {
    meter::wait_for_records(task.records.saturating_sub(BATCH_RECORDS as u64).max(1))
}

/// Gathers, flushes and commits on one thread.
pub(super) fn gather_loop(task: &Task) -> Measurement {
    let consumer = loops::client(task)
        .set("enable.auto.commit", "false")
        .create();
    let consumer: BaseConsumer = consumer.expect("failed to create the consumer");
    loops::subscribe(&consumer, task);
    thread::spawn(move || {
        loop {
            let (mut batch, began) = (Vec::new(), Instant::now());
            while batch.len() < BATCH_RECORDS && (batch.is_empty() || began.elapsed() < BATCH_WAIT)
            {
                let message = consumer.poll(Duration::from_millis(100));
                batch.extend(message.transpose().expect("failed to consume a record"));
            }
            flush(batch.iter().map(|message| message.payload()));
            consumer
                .commit_consumer_state(CommitMode::Async)
                .expect("the commit is queued");
        }
    });
    measure(task)
}

/// Configures the sink as `docs/batches.md` does.
pub(super) fn with_batch_handler(builder: Builder) -> Builder {
    builder
        .batch_handler(|batch: Vec<Record>| flush(batch.iter().map(Record::value)))
        .batch_max(BATCH_RECORDS)
        .batch_bytes(128 << 20)
        .batch_wait(BATCH_WAIT)
        .batch_same_lane(true)
        .concurrency(1)
        .memory_budget(1536 << 20)
}
