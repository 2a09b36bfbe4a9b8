//! Runs Keyway in each of the measured configurations.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use keyway::{
    Builder, Causal, CommitMode, Engine, Keyway, Ordering, Output, Rate, Record, StartAt,
};
use keyway_tests::{count, wait};
use rdkafka::consumer::BaseConsumer;

use super::{Contender, Measurement, Task, Work, loops, meter, sink};
use crate::committed::committed_records;
use crate::saga::start_pair;

/// The transaction interval of all contenders.
pub(super) const TRANSACTION_INTERVAL: Duration = Duration::from_millis(100);

/// The timeout for a commit, which only a broken run reaches.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The time between two status samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the engine until all records are handled or, if the task has outputs, until all are committed.
pub(super) fn run(task: &Task) -> Measurement {
    let builder = Keyway::builder(super::client_config(task))
        .group(&task.group)
        .topics(task.topic.split(','))
        .start_at(StartAt::Earliest);
    let builder = match &task.output {
        Some(topic) => with_outputs(builder, topic, task.work),
        None if task.contender == Contender::Sink => sink::with_batch_handler(builder),
        None if task.contender == Contender::Async => with_async_handler(builder, task.work),
        None => with_workload(builder, task.work),
    };
    let builder = match task.at_once {
        Some(at_once) => builder.concurrency(at_once),
        None => builder,
    };
    let builder = match task.rate {
        Some(per_second) => builder.rate(Rate::per_second(per_second)),
        None => builder,
    };
    let builder = match task.delay {
        Some(millis) => builder.delay(Duration::from_millis(millis)),
        None => builder,
    };
    let builder = match task.contender {
        Contender::Partition => builder.ordering(Ordering::Partition),
        Contender::Unordered => builder.ordering(Ordering::Unordered),
        Contender::Transactional => {
            builder.commit_mode(CommitMode::Transactional(TRANSACTION_INTERVAL))
        }
        Contender::Ledger => builder.remember_failures(),
        Contender::SingleTask => builder.single_task(),
        Contender::Causal | Contender::CausalPair => builder.causal(Causal::default()),
        Contender::StampOutputs => builder.stamp_outputs(),
        Contender::PerKey => builder.causal(Causal::default().per_key()),
        _ => builder,
    };
    let (engine, second) = match task.contender {
        Contender::CausalPair => {
            let [first, second] = start_pair(builder, task.topic.split(',').count());
            (first, Some(second))
        }
        _ => (
            start(builder.build().expect("the configuration is valid")),
            None,
        ),
    };
    let mut measured = match task.output {
        Some(_) if task.contender != Contender::Transactional => wait_for_acks(&engine, task),
        Some(_) if !matches!(task.work, Work::Spin(_)) => wait_for_commit(&engine, task.records),
        Some(_) => Measurement {
            full_map: Some(sample_full_map(&engine, task.records)),
            ..wait_for_commit(&engine, task.records)
        },
        None if task.contender == Contender::Sink => sink::measure(task),
        None => meter::measure(task),
    };
    let held = |engine: &Engine| {
        engine
            .status()
            .causal
            .as_ref()
            .map_or(0, |causal| causal.held_total)
    };
    // A run of some seconds has also held records that it never got to.
    if task.seconds.is_none() {
        measured.held = held(&engine) + second.as_ref().map_or(0, held);
    }
    measured
}

fn start(keyway: Keyway) -> Engine {
    keyway.start().expect("started")
}

/// Waits until this many records are handled and committed, and returns the measurement.
pub(super) fn wait_for_commit(engine: &Engine, records: u64) -> Measurement {
    meter::wait_for_records(records);
    // The last handlers count themselves just before they return, so the first commit may miss them.
    for _ in 0..2 {
        engine
            .commit(COMMIT_TIMEOUT)
            .expect("the transaction commits");
    }
    meter::measure_now()
}

/// Waits until all records are complete and committed.
fn wait_for_acks(engine: &Engine, task: &Task) -> Measurement {
    let reader: BaseConsumer = loops::client(task)
        .create()
        .expect("failed to create the consumer");
    meter::wait_for_records(task.records);
    let is_committed = || {
        engine
            .commit(COMMIT_TIMEOUT)
            .expect("the offsets are committed");
        let records = committed_records(&reader, &task.topic).expect("the group's offsets");
        count::at_least(records, task.records).then_some(())
    };
    wait::until("all acknowledgements", COMMIT_TIMEOUT, is_committed);
    meter::measure_now()
}

/// Samples the status while records are handled. Returns the fraction of samples with a full hole map.
fn sample_full_map(engine: &Engine, records: u64) -> f64 {
    let (mut samples, mut full) = (0, 0);
    while meter::handled_total() < records {
        let status = engine.status();
        samples += u32::from(status.buffered > 0);
        full += u32::from(
            status
                .partitions
                .iter()
                .any(|part| part.blocked_by_map || part.lanes_behind_map > 0),
        );
        thread::sleep(SAMPLE_INTERVAL.min(meter::poll_delay(records)));
    }
    f64::from(full) / f64::from(samples.max(1))
}

/// Installs the kind of handler that suits the workload: blocking, CPU or async.
fn with_workload(builder: Builder, work: Work) -> Builder {
    let handler = move |record: &Record| work.handle(record.value().unwrap_or_default());
    match work {
        Work::NoOp | Work::Transform | Work::Filter | Work::Headers => builder.handler(handler),
        Work::Spin(_) => builder.cpu_handler(handler),
        Work::Wait(_) | Work::Uneven | Work::Http(_) => with_async_handler(builder, work),
    }
}

fn with_async_handler(builder: Builder, work: Work) -> Builder {
    builder.async_handler(move |record: Record| async move {
        work.handle_async(record.value().unwrap_or_default()).await;
    })
}

/// Writes the workload's outputs, each with its record's key.
fn with_outputs(builder: Builder, topic: &str, work: Work) -> Builder {
    let topic: Arc<str> = topic.into();
    if work.is_async() {
        return builder.async_handler(move |record: Record| {
            let output = Output::to(Arc::clone(&topic));
            async move {
                let value = record.value().unwrap_or_default();
                work.handle_async(value).await;
                output.key_of(&record).value(value)
            }
        });
    }
    let handler = move |record: &Record| {
        let value = work.output(record.value().unwrap_or_default())?;
        let output = Output::to(Arc::clone(&topic)).key_of(record).value(value);
        let with_header = |output: Output, &(name, value)| output.header(name, value);
        Some(work.headers().iter().fold(output, with_header))
    };
    builder.handler(handler)
}
