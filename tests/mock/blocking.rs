//! Calls the blocking methods `wait` and `commit` from every kind of thread and runtime. Also blocks within an async handler.
//!
//! Needs the wall clock: real threads block each other here.

use std::sync::Arc;
use std::time::Duration;

use keyway::{Builder, Engine, Record, Report, StopReason};
use keyway_tests::{count, wait};
use tokio::runtime::{Builder as Tokio, Runtime};
use tokio::task::{LocalSet, spawn_blocking};

use crate::world::{WAIT_TIMEOUT, World};

const RECORDS: u64 = 20;

fn current_thread_runtime() -> Runtime {
    let runtime = Tokio::new_current_thread().enable_all().build();
    runtime.expect("a runtime")
}

/// Creates a runtime with this many worker threads.
fn multi_thread_runtime(number: usize) -> Runtime {
    let mut builder = Tokio::new_multi_thread();
    let runtime = builder.worker_threads(number).enable_all().build();
    runtime.expect("a runtime")
}

/// Starts an engine with async handlers that stops when all records are done.
fn start(builder: Builder) -> Engine {
    let keyway = builder
        .record_limit(RECORDS)
        .async_handler(|_: Record| tokio::time::sleep(Duration::from_millis(5)))
        .build();
    keyway
        .expect("a valid configuration")
        .start()
        .expect("started")
}

/// Waits for a condition without blocking a thread.
async fn until(condition: impl Fn() -> bool) {
    let mut timeout = count::Timeout::start(WAIT_TIMEOUT);
    while !timeout.poll(&condition) {
        assert!(!timeout.is_expired(), "timed out");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[track_caller]
fn assert_done(result: Result<Report, StopReason>) {
    let report = result.expect("a graceful shutdown");
    assert_eq!(report.records, RECORDS);
}

/// Regression test: if `wait` did not return an error on the runtime's only thread, the program would hang without a
/// message.
#[test]
fn wait_on_only_runtime_thread_is_an_error() {
    let world = World::filled(RECORDS);
    current_thread_runtime().block_on(async {
        let engine = start(world.builder());
        assert_eq!(engine.wait(), Err(StopReason::RuntimeBlocked));
        assert!(engine.ended().is_none());
        // Awaiting the engine still works.
        assert_done(engine.finished().await);
        assert_done(engine.wait());
    });
}

/// No handler can finish while `wait` blocks the runtime, but the requested stop can. If `wait` returned
/// `RuntimeBlocked` here, complete records would not be committed.
#[test]
fn wait_after_stop_works_on_any_thread() {
    let world = World::filled(RECORDS);
    current_thread_runtime().block_on(async {
        let keyway = world.builder().async_handler(|record: Record| async move {
            if record.offset() % 2 == 1 {
                std::future::pending::<()>().await;
            }
        });
        let engine = keyway.build().expect("a valid configuration").start();
        let engine = engine.expect("started");
        until(|| engine.status().completed > 0 && engine.status().running > 0).await;
        engine.stop(Duration::from_secs(3));
        let report = engine.wait().expect("a requested stop");
        assert!(report.records > 0 && report.left_running > 0, "{report:?}");
    });
    assert!(world.committed(0).is_some());
}

/// Regression test: without `block_in_place`, `wait` would hang, since the runtime has no other worker thread.
#[test]
fn wait_in_task_yields_its_thread() {
    let world = World::filled(RECORDS);
    let builder = world.builder();
    let waited = async {
        let engine = start(builder);
        tokio::spawn(async move { engine.wait() }).await
    };
    assert_done(multi_thread_runtime(1).block_on(waited).expect("no panic"));
}

/// Each `wait` call blocks a thread that the async handlers don't need.
#[test]
fn wait_outside_runtime_threads_works() {
    for runtime in [current_thread_runtime(), multi_thread_runtime(1)] {
        let world = World::filled(4 * RECORDS).with_short_sessions();
        let start = || Arc::new(start(world.builder()));
        runtime.block_on(async {
            let engine = start();
            let waiting = Arc::clone(&engine);
            let waited = spawn_blocking(move || waiting.wait());
            assert_done(waited.await.expect("no panic"));

            let engine = start();
            let handle = tokio::runtime::Handle::current();
            let thread = std::thread::spawn(move || {
                let _inside = handle.enter();
                engine.wait()
            });
            let joined = spawn_blocking(move || thread.join().expect("no panic"));
            assert_done(joined.await.expect("no panic"));

            // Call `wait` from async code, but not on the thread that runs the handlers.
            let engine = start();
            let handle = tokio::runtime::Handle::current();
            let waited = spawn_blocking(move || handle.block_on(async { engine.wait() }));
            assert_done(waited.await.expect("no panic"));
        });
    }
}

/// Regression test: if `wait` used `block_in_place` in every multi-threaded runtime, it would panic inside a
/// `LocalSet`.
#[test]
fn wait_in_local_task_works() {
    let world = World::filled(RECORDS);
    let local = LocalSet::new();
    let builder = world.builder();
    let waited = local.run_until(async {
        let task = tokio::task::spawn_local(async move { start(builder).wait() });
        task.await.expect("no panic")
    });
    assert_done(multi_thread_runtime(1).block_on(waited));
}

#[test]
fn thread_handlers_and_commit_need_no_runtime() {
    let world = World::filled(RECORDS);
    current_thread_runtime().block_on(async {
        let keyway = world.builder().handler(|_: &Record| ()).build();
        let engine = keyway
            .expect("a valid configuration")
            .start()
            .expect("started");
        until(|| count::exactly(engine.status().completed, RECORDS)).await;
        assert_eq!(engine.commit(WAIT_TIMEOUT), Ok(()));
        engine.stop(WAIT_TIMEOUT);
        assert_done(engine.wait());
    });
}

#[test]
#[cfg(target_os = "linux")]
fn blocking_handler_gets_its_own_advice() {
    let mut builder = Tokio::new_multi_thread();
    let runtime = builder
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    let world = World::of(1);
    world.produce(2_000, 2_000);
    let handler = |_| async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        std::thread::sleep(Duration::from_millis(200));
    };
    let run = {
        let _inside = runtime.enter();
        world.start(|builder| builder.async_handler(handler).concurrency(8))
    };
    let status = wait::until("the advice", WAIT_TIMEOUT, || {
        Some(run.engine.answer("GET", "/status").body).filter(|it| it.contains("`spawn_blocking`"))
    });
    assert!(!status.contains("Raise the concurrency"), "{status}");
}
