//! Runs the engine inside a single-threaded async program. No call blocks that thread, from start to shutdown.
//!
//! Needs the wall clock: the engine runs on real threads beside that of the runtime.

use std::net::TcpListener;
use std::time::Duration;

use keyway::__private::with_sample_timeout;
use keyway::{ClientConfig, Keyway, Observer, Record, StartAt, TopicPartition};
use keyway_tests::wait;

use crate::world::{AN_HOUR, WAIT_TIMEOUT, World, without_timeouts};

/// Runs `body` on a single-threaded runtime, and fails if that thread stays blocked.
#[track_caller]
fn on_async_thread(body: impl Future<Output = ()> + Send + 'static) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    wait::until_returned("the async thread", WAIT_TIMEOUT, move || {
        runtime.block_on(body);
    });
}

/// Regression test: if `finished` blocked the thread on which the handlers run, they would never finish.
#[test]
fn lifecycle_never_blocks_async_thread() {
    let world = World::of(1);
    world.produce(200, 200);
    let builder = world.builder();
    on_async_thread(async move {
        let engine = builder
            .record_limit(200)
            .async_handler(|_: Record| tokio::time::sleep(Duration::from_millis(1)))
            .build()
            .expect("a valid configuration")
            .start()
            .expect("started");
        let report = engine.finished().await.expect("a graceful shutdown");
        assert_eq!(report.records, 200);
        drop(engine);
    });
    world.until_committed(200);
}

/// Regression test: if dropping the engine waited for it to stop, the engine would have ended when the drop returns.
#[test]
fn drop_never_blocks_async_thread() {
    let world = World::of(1);
    world.produce(2_000, 200);
    let builder = world.builder();
    on_async_thread(async move {
        let engine = builder
            .async_handler(|_: Record| std::future::pending::<()>())
            .build()
            .expect("a valid configuration")
            .start()
            .expect("started");
        while engine.status().running == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let limits = engine.limits();
        drop(engine);
        assert_eq!(
            limits.set_rate(None),
            Ok(()),
            "the engine still waits for its handlers"
        );
    });
}

/// Regression test: if `start` waited for its sample of the topics, the test would time out.
#[test]
fn silent_broker_never_blocks_async_thread() {
    // Accepts connections and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free loopback port");
    let address = silent
        .local_addr()
        .expect("the listener is bound")
        .to_string();
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", address);
    on_async_thread(async move {
        let engine = with_sample_timeout(without_timeouts(Keyway::builder(client)), AN_HOUR)
            .group("g")
            .topics(["t"])
            .start_at(StartAt::Earliest)
            .async_handler(|_: Record| async {})
            .build()
            .expect("a valid configuration")
            .start()
            .expect("started");
        // The engine ends only after the stop, so `finished` has to yield to the timer.
        let end = tokio::time::timeout(Duration::from_millis(200), engine.finished()).await;
        assert!(end.is_err(), "{end:?}");
        engine.stop(Duration::from_millis(200));
        let report = engine.finished().await.expect("a requested stop");
        assert_eq!(report.records, 0);
        drop(engine);
    });
}

/// An observer that panics at each event of a partition or a commit.
struct PanickingObserver;

impl Observer for PanickingObserver {
    fn assigned(&self, partition: &TopicPartition) {
        panic!("{partition} is assigned");
    }

    fn revoked(&self, partition: &TopicPartition) {
        panic!("{partition} is revoked");
    }

    fn committed(&self, partition: &TopicPartition, offset: i64, _: &str) {
        panic!("{partition} is committed at {offset}");
    }
}

/// Regression test: an uncaught observer panic would kill the member's thread at the first assignment, or the commit
/// thread at the first commit.
#[test]
fn observer_panic_is_harmless() {
    let world = World::filled(10);
    let builder = world
        .builder()
        .observer(PanickingObserver)
        .handler(|_: &Record| ());
    let engine = builder
        .build()
        .expect("a valid configuration")
        .start()
        .expect("started");
    world.until_committed(10);
    world
        .broker
        .produce_numbered("t", 0, 10, 5)
        .expect("appended");
    world.until_committed(15);
    engine.stop(Duration::from_secs(10));
    let report = engine.wait().expect("a graceful shutdown");
    assert!(report.all_committed, "{report:?}");
}
