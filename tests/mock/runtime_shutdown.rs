//! A tokio runtime that shuts down, or lacks a driver, uses no attempt of any record.
//!
//! Needs real runtimes, whose threads race with the member's.

use std::future::pending;
use std::time::Duration;

use keyway::{Builder, Exhausted, Record, RecordStream, Retry, StopReason};
use keyway_tests::{count, wait};
use tokio::runtime::{self, Runtime};

use crate::world::{Gate, Run, WAIT_TIMEOUT, World};

const RECORDS: u64 = 60;

/// The calls from this offset on never return.
const FIRST_PENDING: i64 = 20;

fn runtime() -> Runtime {
    let mut builder = runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(2).enable_all().build();
    runtime.expect("a runtime")
}

/// One failed attempt skips a record.
fn skipping(world: &World) -> Builder {
    let retry = Retry::every(Duration::from_millis(1)).attempts(1, Exhausted::Skip);
    world.builder().concurrency(8).retry(retry)
}

fn start_on(runtime: &Runtime, builder: Builder) -> Run {
    let _inside = runtime.enter();
    Run::of(builder)
}

fn filled() -> World {
    let world = World::of(1);
    world.produce(RECORDS, RECORDS);
    world
}

async fn handle(record: Record) {
    if record.offset() >= FIRST_PENDING {
        pending::<()>().await;
    }
}

async fn handle_batch(records: Vec<Record>) {
    for record in records {
        handle(record).await;
    }
}

async fn spawn_each(mut records: RecordStream) {
    while let Some((record, ack)) = records.recv().await {
        tokio::spawn(async move {
            handle(record).await;
            ack.done();
        });
    }
}

#[track_caller]
fn assert_stops_without_loss(world: &World, run: &Run) {
    let result = wait::until("the engine's end", WAIT_TIMEOUT, || run.engine.ended());
    assert_eq!(result, Err(StopReason::RuntimeShutDown));
    assert_eq!(run.status().failed, 0);
    let done = run.seen.done().len() as i64;
    assert_eq!(world.committed(0), Some((done, String::new())));
}

fn drop_runtime_during_calls(world: &World, runtime: Runtime, run: &Run) {
    world.until_committed(FIRST_PENDING);
    wait::until("pending calls", WAIT_TIMEOUT, || {
        count::more_than(run.seen.started().len(), FIRST_PENDING).then_some(())
    });
    drop(runtime);
    assert_stops_without_loss(world, run);
}

#[test]
fn dropped_calls_stay_incomplete() {
    let handlers: [fn(Builder) -> Builder; 3] = [
        |builder| builder.async_handler(handle),
        |builder| builder.async_handler(handle).single_task(),
        |builder| builder.async_batch_handler(handle_batch).batch_max(1),
    ];
    for with_handler in handlers {
        let (world, runtime) = (filled(), runtime());
        let run = start_on(&runtime, with_handler(skipping(&world)));
        drop_runtime_during_calls(&world, runtime, &run);
    }
}

/// The engine may have a runtime of its own, which outlives the stream's.
#[test]
fn dropped_acks_stay_incomplete() {
    for shares_runtime in [true, false] {
        let (world, runtime) = (filled(), runtime());
        let (builder, records) = skipping(&world).stream();
        runtime.spawn(spawn_each(records));
        let run = if shares_runtime {
            start_on(&runtime, builder)
        } else {
            Run::of(builder)
        };
        drop_runtime_during_calls(&world, runtime, &run);
    }
}

#[test]
fn stream_outlives_the_runtime_of_an_ack() {
    let world = World::filled(1);
    let (outer, inner) = (runtime(), runtime());
    let (builder, mut records) = skipping(&world).stream();
    let run = Run::of(builder);
    let mut next = || {
        let received =
            outer.block_on(async { tokio::time::timeout(WAIT_TIMEOUT, records.recv()).await });
        received.expect("a delivery").expect("an open stream")
    };
    let (_, ack) = next();
    inner.spawn(async move {
        pending::<()>().await;
        ack.done();
    });
    drop(inner);
    let (record, ack) = next();
    assert_eq!((record.offset(), record.attempt()), (0, 1));
    ack.done();
    assert_eq!(run.stop().failed, 0);
}

/// One thread cancels the runtime's tasks while another still polls a handler, which sees its connection or subtask fail.
#[test]
fn error_during_the_shutdown_uses_no_attempt() {
    let (world, runtime, gate) = (World::filled(1), runtime(), Gate::default());
    let subtask = runtime.spawn(pending::<()>());
    let in_handler = gate.clone();
    let builder = skipping(&world).async_handler(move |_: Record| {
        in_handler.pass();
        async { Err::<(), _>("the connection's task was cancelled") }
    });
    let run = start_on(&runtime, builder);
    gate.until_blocking();
    runtime.shutdown_background();
    wait::until("the cancellation", WAIT_TIMEOUT, || {
        subtask.is_finished().then_some(())
    });
    gate.open();
    assert_stops_without_loss(&world, &run);
}

#[test]
fn idle_engine_stops_with_its_runtime() {
    let (world, runtime) = (World::filled(3), runtime());
    let run = start_on(&runtime, skipping(&world).async_handler(handle));
    world.until_committed(3);
    drop(runtime);
    assert_stops_without_loss(&world, &run);
}

#[test]
fn requested_stop_stays_graceful() {
    let (world, runtime) = (filled(), runtime());
    let run = start_on(&runtime, skipping(&world).async_handler(handle));
    world.until_committed(FIRST_PENDING);
    run.until_status("pending calls", |status| status.running > 0);
    run.engine.stop(WAIT_TIMEOUT);
    run.until_status("the stop", |status| status.stopping);
    drop(runtime);
    assert_eq!(run.end().expect("a requested stop").failed, 0);
    assert_eq!(world.committed(0), Some((FIRST_PENDING, String::new())));
}

#[test]
fn blocking_handler_needs_no_runtime() {
    let (world, runtime) = (filled(), runtime());
    let run = start_on(&runtime, skipping(&world).handler(|_: &Record| ()));
    drop(runtime);
    world.until_committed(RECORDS as i64);
    run.stop();
}

#[test]
fn timeout_without_a_time_driver_stops() {
    let world = filled();
    let runtime = runtime::Builder::new_multi_thread().build();
    let runtime = runtime.expect("a runtime");
    let builder = skipping(&world).async_handler(handle).timeout(WAIT_TIMEOUT);
    let run = start_on(&runtime, builder);
    let result = wait::until("the engine's end", WAIT_TIMEOUT, || run.engine.ended());
    assert!(
        matches!(&result, Err(StopReason::Handler { reason, .. }) if reason.contains("enable_time")),
        "{result:?}"
    );
    assert_eq!(world.committed(0), Some((0, String::new())));
}
