//! Runs the engine inside a single-threaded async program. No call blocks that thread, from start to shutdown.
//!
//! Needs the wall clock: it measures how long a real thread is blocked.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering as Atomic};
use std::time::{Duration, Instant};

use keyway::for_command::with_sample_timeout;
use keyway::{ClientConfig, Keyway, Observer, Record, StartAt, TopicPartition};

use crate::world::World;

/// The maximum delay of a task that wakes every 10 ms. A call that blocks on a broker takes seconds; a busy machine
/// delays the task by a fraction of a second.
const MAX_GAP: Duration = Duration::from_millis(400);

/// Runs `body` on a single-threaded runtime, next to a task that ticks every 10 ms. Returns the longest gap between two
/// ticks.
fn max_gap<F: Future<Output = ()>>(body: F) -> Duration {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let longest = Arc::new(AtomicU64::new(0));
    let (gap, over) = (Arc::clone(&longest), Arc::new(AtomicBool::new(false)));
    let done = Arc::clone(&over);
    runtime.block_on(async move {
        // Start measuring now, so that blocking before the first tick counts too.
        let mut last = Instant::now();
        let ticker = tokio::spawn(async move {
            while !done.load(Atomic::Relaxed) {
                tokio::time::sleep(Duration::from_millis(10)).await;
                gap.fetch_max(last.elapsed().as_millis() as u64, Atomic::Relaxed);
                last = Instant::now();
            }
        });
        body.await;
        over.store(true, Atomic::Relaxed);
        ticker.await.expect("no panic");
    });
    Duration::from_millis(longest.load(Atomic::Relaxed))
}

/// Regression test: if `finished` blocked the thread on which the handlers run, the test would hang.
#[test]
fn lifecycle_never_blocks_async_thread() {
    lifecycle();
}

/// Returns the longest time for which the runtime's thread was blocked.
fn lifecycle() -> Duration {
    let world = World::of(1);
    world.produce(200, 200);
    let builder = world.builder();
    let gap = max_gap(async move {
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
        tokio::time::sleep(Duration::from_millis(100)).await;
    });
    world.until_committed(200);
    gap
}

/// Regression test: if dropping the engine waited for it to stop, the thread would block for 11 s.
#[test]
fn drop_never_blocks_async_thread() {
    drop_while_running();
}

/// Returns the longest time for which the runtime's thread was blocked.
fn drop_while_running() -> Duration {
    let world = World::of(1);
    world.produce(2_000, 200);
    let builder = world.builder();
    max_gap(async move {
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
        tokio::time::sleep(Duration::from_millis(300)).await;
    })
}

/// Regression test: if `start` waited for its sample of the topics, the test would hang.
#[test]
fn silent_broker_never_blocks_async_thread() {
    start_with_silent_broker();
}

/// Returns the longest time for which the runtime's thread was blocked.
fn start_with_silent_broker() -> Duration {
    // Accepts connections and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free loopback port");
    let address = silent
        .local_addr()
        .expect("the listener is bound")
        .to_string();
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", address);
    max_gap(async move {
        let engine = with_sample_timeout(Keyway::builder(client), Duration::from_secs(3_600))
            .group("g")
            .topics(["t"])
            .start_at(StartAt::Earliest)
            .async_handler(|_: Record| async {})
            .build()
            .expect("a valid configuration")
            .start()
            .expect("started");
        tokio::time::sleep(Duration::from_millis(200)).await;
        engine.stop(Duration::from_millis(200));
        let report = engine.finished().await.expect("a requested stop");
        assert_eq!(report.records, 0);
        drop(engine);
        tokio::time::sleep(Duration::from_millis(200)).await;
    })
}

#[test]
#[ignore = "costs"]
fn calls_return_at_once() {
    let took = lifecycle();
    assert!(took < MAX_GAP, "lifecycle: {took:?}");
    let took = drop_while_running();
    assert!(took < MAX_GAP, "drop_while_running: {took:?}");
    let took = start_with_silent_broker();
    assert!(took < MAX_GAP, "start_with_silent_broker: {took:?}");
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
