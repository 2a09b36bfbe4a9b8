//! `ruststream-rdkafka` with workers by record key, and the commit mode that its guide gives for at-least-once delivery.

use std::mem;
use std::num::NonZeroUsize;

use ruststream_rdkafka::prelude::*;
use tokio::sync::Semaphore;

use crate::contender::protocol::Task;
use crate::contender::settings::{COMMIT_INTERVAL, TUNED_FETCHING};
use crate::contender::work::Work;

/// A record's value, borrowed and not decoded.
#[derive(Deserialized)]
struct Value<'a>(&'a [u8]);

/// The semaphore limits the calls where there are more lanes than that.
struct Worker(Work, Option<Semaphore>);

impl<'a> Handle<Value<'a>> for Worker {
    async fn handle(
        &self,
        value: &Value<'a>,
        _: &(),
        _: &mut Context<'_>,
    ) -> Result<(), HandlerOutcome> {
        let _permit = match &self.1 {
            Some(calls) => calls.acquire().await.ok(),
            None => None,
        };
        self.0.handle_async(value.0).await;
        Ok(())
    }
}

/// Starts the service. With one worker, it handles records in its consuming task, which is its default.
pub async fn start(task: &Task, concurrency: usize) -> crate::Result<()> {
    // A worker is a lane, to which keys are hashed.
    let lanes = task.capacity.map_or(concurrency, |lanes| lanes as usize);
    let calls = (lanes > concurrency).then(|| Semaphore::new(concurrency));
    let workers = NonZeroUsize::new(lanes).ok_or("--at-once must be at least 1")?;
    let mut topic = KafkaTopic::new(task.topic.clone())
        .group(task.group.clone())
        .start(StartOffset::Earliest)
        .commit(Commit::Tracked)
        .lane_key(LaneKey::RecordKey)
        .config(
            "auto.commit.interval.ms",
            COMMIT_INTERVAL.as_millis().to_string(),
        );
    for (name, value) in TUNED_FETCHING {
        topic = topic.config(name, value);
    }
    let subscriber = subscriber(topic, Worker(task.work, calls))
        .workers_by_key(workers)
        .build();
    let broker = KafkaBroker::new(task.brokers.split(','));
    let app = RustStream::new(AppInfo::new("contender", "0")).with_broker(broker, |scope| {
        scope.include(subscriber);
    });
    mem::forget(app.start().await?);
    Ok(())
}
