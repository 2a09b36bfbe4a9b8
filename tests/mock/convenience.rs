//! The convenience API for writing a service.
//!
//! Needs the wall clock: it runs on a real tokio runtime, as a service does.

use std::collections::HashMap;
use std::error::Error;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use keyway::{Failure, Keyway, Output, Record};
use keyway_tests::count;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::world::{Run, WAIT_TIMEOUT, World};

type Order = Vec<u32>;

#[derive(Default)]
struct App {
    posted: Notify,
}

impl App {
    async fn post(&self, _: &Order) -> std::io::Result<()> {
        self.posted.notify_one();
        // The stop arrives during this sleep, and must wait for it.
        sleep(Duration::from_millis(50)).await;
        Ok(())
    }
}

async fn charge(app: Arc<App>, record: Record) -> Result<Output, Failure> {
    let order: Order = record.json()?;
    app.post(&order).await?;
    Ok(Output::to("charged").key_of(&record).json(&order)?)
}

#[tokio::test]
async fn minimal_service_drains_on_signal() -> Result<(), Box<dyn Error>> {
    let world = World::of(1);
    world.broker.create_topic("charged", 3)?;
    world.broker.produce("t", 0, b"ann", b"[1]")?;
    let app = Arc::new(App::default());
    let kafka = HashMap::from([("auto.offset.reset".to_owned(), "earliest".to_owned())]);
    let engine = Keyway::connect(world.broker.bootstrap())
        .properties(kafka)
        .group("g")
        .topics(["t"])
        .async_handler_with(Arc::clone(&app), charge)
        .build()?
        .start()?;
    let running = async move { engine.run_until(app.posted.notified(), WAIT_TIMEOUT).await };
    let report = timeout(WAIT_TIMEOUT, tokio::spawn(running)).await???;
    assert_eq!((report.records, report.all_committed), (1, true));
    let charged = world.broker.records("charged")?;
    assert_eq!(charged.len(), 1);
    assert_eq!(charged[0].json::<Order>()?, [1]);
    assert!(world.broker.records("missing").is_err());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_pipeline_keeps_key_order() {
    let world = World::of(3);
    world.produce(600, 20);
    let builder = world.builder().retry_delay(Duration::from_millis(1));
    let (builder, records) = builder.record_limit(600).stream();
    let run = Run::of(builder);
    let pipeline = records.for_each_concurrent(8, |(record, ack)| async move {
        sleep(Duration::from_millis(record.offset() as u64 % 3)).await;
        if record.offset() % 50 != 0 || record.attempt() > 1 {
            ack.done();
        }
    });
    let both = async {
        tokio::join!(
            run.engine.run_until(pending::<()>(), WAIT_TIMEOUT),
            pipeline
        )
    };
    let (end, ()) = timeout(WAIT_TIMEOUT, both)
        .await
        .expect("the pipeline finishes before the timeout");
    assert!(end.expect("a graceful shutdown").all_committed);
    run.seen.assert_each_done_once(600);
    run.seen.assert_key_order();
}

#[tokio::test]
async fn dropped_stream_commits_only_acked() {
    let world = World::filled(50);
    let (builder, records) = world.builder().stream();
    let run = Run::of(builder);
    let five = records.take(5).for_each(async |(_, ack)| ack.done());
    timeout(WAIT_TIMEOUT, five)
        .await
        .expect("five records arrive before the timeout");
    let end = timeout(WAIT_TIMEOUT, run.engine.finished())
        .await
        .expect("the engine stops before the timeout");
    let report = end.expect("a graceful shutdown");
    assert_eq!(
        (report.records, report.failed, report.left_running),
        (5, 0, 0)
    );
    assert!(report.all_committed);
}

#[test]
fn stalled_stream_does_not_delay_stop() {
    let world = World::filled(50);
    let builder = world.builder().stuck_after(Duration::from_millis(100));
    let (builder, _records) = builder.concurrency(2).stream();
    let run = Run::of(builder);
    run.until_status("two stuck records", |status| {
        count::at_least(status.stuck, 2)
    });
    assert_eq!(run.status().replaced, 0);
    let report = run.stop();
    assert_eq!((report.failed, report.left_running), (0, 0));
}
