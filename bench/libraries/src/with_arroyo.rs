//! `sentry_arroyo` with `RunTask` for a handler that never waits, and `RunTaskInThreads`, which keeps no order, for the others.

use std::convert::Infallible;
use std::{process, thread};

use sentry_arroyo::backends::kafka::InitialOffset;
use sentry_arroyo::backends::kafka::config::KafkaConfig;
use sentry_arroyo::backends::kafka::types::KafkaPayload;
use sentry_arroyo::processing::StreamProcessor;
use sentry_arroyo::processing::strategies::commit_offsets::CommitOffsets;
use sentry_arroyo::processing::strategies::run_task::RunTask;
use sentry_arroyo::processing::strategies::run_task_in_threads::{
    ConcurrencyConfig, RunTaskFunc, RunTaskInThreads,
};
use sentry_arroyo::processing::strategies::{ProcessingStrategy, ProcessingStrategyFactory};
use sentry_arroyo::types::{Message, Topic};
use tokio::runtime::Handle;

use crate::contender::protocol::Task;
use crate::contender::settings::{COMMIT_INTERVAL, TUNED_FETCHING};
use crate::contender::work::Work;

/// librdkafka's default of `max.poll.interval.ms`, which Arroyo wants to be given.
const MAX_POLL_INTERVAL_MILLIS: usize = 300_000;

struct Strategies {
    work: Work,
    concurrency: ConcurrencyConfig,
}

impl ProcessingStrategyFactory<KafkaPayload> for Strategies {
    fn create(&self) -> Box<dyn ProcessingStrategy<KafkaPayload>> {
        let (work, commit) = (self.work, CommitOffsets::new(COMMIT_INTERVAL));
        if !work.is_async() {
            let handle = move |message: Message<KafkaPayload>| {
                work.handle(value_of(&message));
                Ok(message)
            };
            return Box::new(RunTask::new(handle, commit));
        }
        let handle = move |message: Message<KafkaPayload>| -> RunTaskFunc<_, Infallible> {
            Box::pin(async move {
                work.handle_async(value_of(&message)).await;
                Ok(message)
            })
        };
        Box::new(RunTaskInThreads::new(
            commit,
            handle,
            &self.concurrency,
            None,
        ))
    }
}

fn value_of(message: &Message<KafkaPayload>) -> &[u8] {
    message.payload().payload().map_or(&[], |value| value)
}

/// Starts the processor on a thread.
pub fn start(task: &Task, concurrency: usize, runtime: &Handle) {
    let fetching = TUNED_FETCHING.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let config = KafkaConfig::new_consumer_config(
        vec![task.brokers.clone()],
        task.group.clone(),
        InitialOffset::Earliest,
        false,
        MAX_POLL_INTERVAL_MILLIS,
        Some(fetching.into()),
    );
    let strategies = Strategies {
        work: task.work,
        // `ConcurrencyConfig::new` would start a thread for each concurrent call.
        concurrency: ConcurrencyConfig::with_runtime(concurrency, runtime.clone()),
    };
    let topic = Topic::new(&task.topic);
    thread::spawn(move || {
        if let Err(error) = StreamProcessor::with_kafka(config, strategies, topic, None).run() {
            eprintln!("Arroyo has stopped: {error:?}");
            process::exit(1);
        }
    });
}
