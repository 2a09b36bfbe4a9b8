use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway_core::{Epoch, Work};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Barrier, Notify, Semaphore};

use crate::api::handler::Handler;
use crate::api::outcome::Outcome;
use crate::api::record::Record;
use crate::workers::testing::{
    CONCURRENCY, EPOCH, Fixture, LONG_TIMEOUT, SHORT_TIMEOUT, SLOT, describe_result, wait_until,
};
use crate::workers::{RouteContext, WorkerPool};

const HIGH_CONCURRENCY: u32 = 20_000;

fn runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime starts")
}

fn pool_on(fixture: &Fixture, runtime: &Runtime, handler: Handler) -> WorkerPool {
    WorkerPool::start(
        handler,
        HIGH_CONCURRENCY,
        fixture.context(),
        Some(runtime.handle().clone()),
    )
    .expect("the pool starts")
}

#[test]
fn record_can_outlive_handler_call() {
    let fixture = Fixture::new();
    let retained = Arc::new(Mutex::new(Vec::new()));
    let keep = Arc::clone(&retained);
    let mut pool = fixture.pool(Handler::asynchronous(move |record: Record| {
        let keep = Arc::clone(&keep);
        async move {
            tokio::task::yield_now().await;
            tokio::time::sleep(std::time::Duration::from_micros(10)).await;
            assert_eq!(record.topic(), "orders");
            keep.lock().expect("no panic").push(record);
        }
    }));
    pool.dispatch(None, fixture.records(&[(1, 0), (2, 0)]));
    pool.flush(CONCURRENCY);
    assert_eq!(fixture.results(2), ["1 done", "2 done"]);
    let offsets: Vec<_> = retained
        .lock()
        .expect("no panic")
        .drain(..)
        .map(|record| record.offset())
        .collect();
    assert_eq!(offsets, [1, 2]);
    assert_eq!(fixture.live_messages(), 0);
    assert_eq!(
        fixture.journal.log_lines(),
        ["start 1", "done 1", "start 2", "done 2"]
    );
}

/// Outputs are sent in the order of the results.
#[test]
fn results_stay_ordered_without_awaits() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::asynchronous(|_: Record| async {}));
    pool.dispatch(None, fixture.records(&[(1, 0), (2, 0), (3, 0)]));
    pool.flush(CONCURRENCY);
    assert_eq!(fixture.results(3), ["1 done", "2 done", "3 done"]);
}

#[test]
fn simultaneous_runs_share_one_report() {
    let fixture = Fixture::new();
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_all().build().expect("a runtime starts");
    let mut pool = pool_on(
        &fixture,
        &runtime,
        Handler::asynchronous(|_: Record| async {}),
    );
    for offset in 0..20 {
        pool.dispatch(None, fixture.records(&[(i64::from(offset), offset)]));
    }
    pool.flush(HIGH_CONCURRENCY);
    runtime.block_on(async {
        while fixture.journal.log_lines().len() < 40 {
            tokio::task::yield_now().await;
        }
    });
    drop(runtime);
    assert_eq!(fixture.report().finished.len(), 20);
}

/// Each call waits until all have started, so each has a worker of its own.
#[test]
fn single_task_polls_all_calls() {
    for (single_task, expected_tasks) in [(false, 10), (true, 1)] {
        let fixture = Fixture::new();
        let (tasks, all_started) = (
            Arc::new(Mutex::new(HashSet::new())),
            Arc::new(Barrier::new(10)),
        );
        let seen = Arc::clone(&tasks);
        let handler = Handler::asynchronous(move |_: Record| {
            seen.lock().expect("no panic").insert(tokio::task::id());
            let all_started = Arc::clone(&all_started);
            async move { _ = all_started.wait().await }
        });
        let context = RouteContext {
            single_task,
            ..fixture.context()
        };
        let mut pool = WorkerPool::start(handler, 10, context, None).expect("the pool starts");
        for lane in 0..10 {
            pool.dispatch(None, fixture.records(&[(lane.into(), lane)]));
        }
        pool.flush(10);
        assert!(
            fixture
                .results(10)
                .iter()
                .all(|result| result.ends_with("done"))
        );
        assert_eq!(tasks.lock().expect("no panic").len(), expected_tasks);
    }
}

/// A worker reuses one timer for its calls.
#[test]
fn each_call_gets_the_whole_timeout() {
    let fixture = Fixture::new();
    let mut runtime = Builder::new_current_thread();
    let runtime = runtime
        .enable_all()
        .start_paused(true)
        .build()
        .expect("a runtime starts");
    let handler = Handler::asynchronous(|record: Record| {
        tokio::time::sleep(Duration::from_secs(record.offset() as u64))
    });
    let context = RouteContext {
        timeout: Some(Duration::from_secs(10)),
        ..fixture.context()
    };
    let mut pool = WorkerPool::start(handler, 1, context, Some(runtime.handle().clone()))
        .expect("the pool starts");
    pool.dispatch(None, fixture.records(&[(8, 0), (9, 1), (11, 2)]));
    pool.flush(1);
    runtime.block_on(async { tokio::time::sleep(Duration::from_secs(60)).await });
    assert_eq!(fixture.results(3), ["8 done", "9 done", "11 failed"]);
}

#[test]
fn run_stops_at_first_failure() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::asynchronous(|record: Record| async move {
        match record.offset() {
            2 => Outcome::Failed("two".into()),
            _ => Outcome::Done,
        }
    }));
    pool.dispatch(None, fixture.records(&[(1, 0), (2, 0), (3, 0)]));
    pool.flush(CONCURRENCY);
    assert_eq!(fixture.results(3), ["1 done", "2 failed", "3 returned"]);
}

#[test]
fn panic_in_call_or_future_fails_attempt() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::asynchronous(|record: Record| {
        assert!(record.offset() != 1, "in the call");
        async move {
            tokio::task::yield_now().await;
            assert!(record.offset() != 2, "in the future");
        }
    }));
    for offset in 1..=3 {
        pool.dispatch(None, fixture.records(&[(offset, 0)]));
        pool.flush(CONCURRENCY);
        fixture.results(1);
    }
    let journal = fixture.journal.log_lines();
    assert_eq!(journal[1], "failed 1: panicked: in the call");
    assert_eq!(journal[3], "failed 2: panicked: in the future");
    assert_eq!(journal[5], "done 3");
}

#[test]
fn nothing_starts_after_assignment_ends() {
    let fixture = Fixture::new();
    let gate = Arc::new(Notify::new());
    let at_gate = Arc::clone(&gate);
    let mut pool = fixture.pool(Handler::asynchronous(move |record: Record| {
        let gate = Arc::clone(&at_gate);
        async move {
            gate.notified().await;
            assert!(record.cancelled());
        }
    }));
    pool.dispatch(None, fixture.records(&[(1, 0), (2, 0)]));
    pool.flush(CONCURRENCY);
    wait_until("the handler starts", || {
        fixture.journal.log_lines() == ["start 1"]
    });
    fixture.shared.leases().end(SLOT);
    gate.notify_one();
    assert_eq!(fixture.results(2), ["1 done", "2 returned"]);
}

#[test]
fn results_are_not_delayed_by_pending_future() {
    let fixture = Fixture::new();
    let gate = Arc::new(Notify::new());
    let at_gate = Arc::clone(&gate);
    let mut pool = fixture.pool(Handler::asynchronous(move |record: Record| {
        let gate = Arc::clone(&at_gate);
        async move {
            if record.offset() == 2 {
                gate.notified().await;
            }
        }
    }));
    pool.dispatch(None, fixture.records(&[(1, 0), (2, 0)]));
    pool.flush(CONCURRENCY);
    wait_until("the second call starts", || {
        fixture.journal.log_lines().len() == 3
    });
    assert!(pool.needs_polling());
    pool.flush_results();
    assert_eq!(fixture.results(1), ["1 done"]);
    gate.notify_one();
    assert_eq!(fixture.results(1), ["2 done"]);
}

#[test]
fn one_thread_holds_20k_pending_calls() {
    const CALL_COUNT: usize = 20_000;
    let fixture = Fixture::new();
    let runtime = runtime();
    let (inside, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
    let (count, at_gate) = (Arc::clone(&inside), Arc::clone(&gate));
    let handler = Handler::asynchronous(move |record: Record| {
        let (count, gate) = (Arc::clone(&count), Arc::clone(&at_gate));
        async move {
            count.fetch_add(1, Ordering::Relaxed);
            let permit = gate.acquire().await;
            assert!(permit.is_ok() && !record.cancelled());
        }
    });
    let mut pool = pool_on(&fixture, &runtime, handler);
    for offset in 0..CALL_COUNT {
        let lane = u32::try_from(offset).expect("the offset fits in a u32");
        pool.dispatch(None, fixture.records(&[(i64::from(lane), lane)]));
        pool.flush(HIGH_CONCURRENCY);
    }
    for calls in 1..=CALL_COUNT {
        wait_until("another call is in flight", || {
            inside.load(Ordering::Relaxed) >= calls
        });
    }
    gate.add_permits(1);
    let results = fixture.results(CALL_COUNT);
    assert!(results.iter().all(|result| result.ends_with("done")));
    assert_eq!(pool.join(LONG_TIMEOUT), 0);
}

/// The core counts a pool's in-flight batches by their reports. Two reports for one batch would make the core exceed
/// the concurrency limit.
#[test]
fn failed_batch_and_rejects_share_one_report() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::asynchronous_batch(|_: Vec<Record>| async {
        Err::<(), _>("no")
    }));
    let mut tasks = fixture.tasks(&[(1, 0), (2, 1), (3, 2)]);
    tasks[0].at.epoch = Epoch(EPOCH.0 - 1);
    pool.dispatch(None, Work::Batch(tasks));
    pool.flush(CONCURRENCY);
    let report = fixture.report();
    assert!(report.batch_failed);
    let results: Vec<_> = report.finished.iter().map(describe_result).collect();
    assert_eq!(results, ["1 returned", "2 failed", "3 failed"]);
    assert_eq!(pool.join(LONG_TIMEOUT), 0);
    assert!(fixture.reports.try_next().is_none());
}

/// A revoked partition's records are returned without waiting for the rest of the batch. That report must not mark the
/// batch as finished.
#[test]
fn pending_batch_returns_rejects_early() {
    let fixture = Fixture::new();
    let gate = Arc::new(Semaphore::new(0));
    let opened = Arc::clone(&gate);
    let mut pool = fixture.pool(Handler::asynchronous_batch(move |_: Vec<Record>| {
        let gate = Arc::clone(&opened);
        async move { drop(gate.acquire().await) }
    }));
    let mut tasks = fixture.tasks(&[(1, 0), (2, 1), (3, 2)]);
    tasks[0].at.epoch = Epoch(EPOCH.0 - 1);
    pool.dispatch(None, Work::Batch(tasks));
    pool.flush(CONCURRENCY);
    let next = || {
        fixture
            .reports
            .next_within(LONG_TIMEOUT)
            .expect("a report arrives")
    };
    let first = next();
    assert!(first.report.is_partial);
    let results: Vec<_> = first.report.finished.iter().map(describe_result).collect();
    assert_eq!(results, ["1 returned"]);
    gate.add_permits(1);
    let last = next();
    assert!(!last.report.is_partial);
    let results: Vec<_> = last.report.finished.iter().map(describe_result).collect();
    assert_eq!(results, ["2 done", "3 done"]);
    assert_eq!(pool.join(LONG_TIMEOUT), 0);
}

#[test]
fn batch_outcomes_map_to_results() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::asynchronous_batch(
        |records: Vec<Record>| async move {
            tokio::task::yield_now().await;
            match records.len() {
                1 => Ok(vec![Outcome::Done]),
                2 => Ok(vec![Outcome::Failed("again".into()), Outcome::Done]),
                _ => Err("too many"),
            }
        },
    ));
    pool.dispatch(None, fixture.batch(&[(1, 0), (2, 1), (3, 2)]));
    pool.flush(CONCURRENCY);
    let report = fixture.report();
    assert!(report.batch_failed);
    let results: Vec<_> = report.finished.iter().map(describe_result).collect();
    assert_eq!(results, ["1 failed", "2 failed", "3 failed"]);
    pool.dispatch(None, fixture.batch(&[(1, 0), (2, 1)]));
    pool.flush(CONCURRENCY);
    assert_eq!(fixture.results(2), ["1 failed", "2 done"]);
}

#[test]
fn runtime_shutdown_returns_all_records() {
    let fixture = Fixture::new();
    let runtime = runtime();
    let handler = Handler::asynchronous(|record: Record| async move {
        std::future::pending::<()>().await;
        drop(record);
    });
    let mut pool = pool_on(&fixture, &runtime, handler);
    pool.dispatch(None, fixture.records(&[(1, 0), (2, 0)]));
    pool.flush(HIGH_CONCURRENCY);
    wait_until("the handler starts", || {
        fixture.journal.log_lines() == ["start 1"]
    });
    runtime.shutdown_background();
    assert_eq!(fixture.results(2), ["1 unavailable for 1s", "2 returned"]);
    let lost = "failed 1: the tokio runtime shut down during the handler call";
    assert_eq!(fixture.journal.log_lines()[1], lost);
    wait_until("the pool notices", || pool.has_lost_runtime());

    pool.dispatch(None, fixture.records(&[(3, 0), (4, 0)]));
    pool.flush(HIGH_CONCURRENCY);
    assert_eq!(pool.join(LONG_TIMEOUT), 0);
    assert_eq!(fixture.results(2), ["3 returned", "4 returned"]);
}

#[test]
fn runtime_shutdown_returns_batch_records() {
    let fixture = Fixture::new();
    let runtime = runtime();
    let handler = Handler::asynchronous_batch(|_: Vec<Record>| std::future::pending::<()>());
    let mut pool = pool_on(&fixture, &runtime, handler);
    pool.dispatch(None, fixture.batch(&[(1, 0), (2, 1)]));
    pool.flush(HIGH_CONCURRENCY);
    wait_until("the handler starts", || {
        fixture.journal.log_lines().len() == 2
    });
    runtime.shutdown_background();
    let report = fixture.report();
    assert!(
        !report.batch_failed,
        "no record of the batch caused the failure"
    );
    assert_eq!(
        report
            .finished
            .iter()
            .map(describe_result)
            .collect::<Vec<_>>(),
        ["1 unavailable for 1s", "2 unavailable for 1s"]
    );
}

#[test]
fn join_times_out_and_pool_drops_in_async_task() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::asynchronous(|_: Record| {
        std::future::pending::<()>()
    }));
    pool.dispatch(None, fixture.records(&[(1, 0)]));
    pool.flush(CONCURRENCY);
    wait_until("the handler starts", || {
        fixture.journal.log_lines() == ["start 1"]
    });
    assert_eq!(pool.join(SHORT_TIMEOUT), 1);
    pool.dispatch(None, fixture.records(&[(2, 1)]));
    pool.flush(CONCURRENCY);
    assert_eq!(fixture.results(1), ["2 returned"]);
    let user = Builder::new_current_thread()
        .build()
        .expect("a runtime starts");
    user.block_on(async move { drop(pool) });
    assert_eq!(fixture.results(1), ["1 unavailable for 1s"]);
}

/// Starts three calls on a runtime with one thread. Each repeats `step` until `check` has returned.
fn with_calls<F: Future<Output = ()> + Send + 'static>(
    started: usize,
    step: fn() -> F,
    check: impl FnOnce(&mut WorkerPool),
) {
    let (runtime, fixture, running) = (runtime(), Fixture::new(), Arc::new(()));
    let test = Arc::downgrade(&running);
    let handler = Handler::asynchronous(move |_: Record| {
        let test = test.clone();
        async move {
            while test.strong_count() > 0 {
                step().await;
            }
        }
    });
    let mut pool = pool_on(&fixture, &runtime, handler);
    pool.dispatch(None, fixture.records(&[(1, 0), (2, 1), (3, 2)]));
    pool.flush(HIGH_CONCURRENCY);
    wait_until("the calls start", || {
        fixture.journal.log_lines().len() == started
    });
    check(&mut pool);
    drop(running);
    assert_eq!(fixture.results(3).len(), 3);
    wait_until("the runtime is free", || !pool.sample_blocking());
}

#[test]
#[cfg(target_os = "linux")]
fn blocking_call_is_detected() {
    with_calls(
        1,
        || async { std::thread::sleep(SHORT_TIMEOUT) },
        |pool| {
            assert!(!pool.sample_blocking(), "one sample is not enough");
            wait_until("the pool notices", || pool.sample_blocking());
        },
    );
}

#[test]
fn other_slow_calls_are_not_blocking() {
    // The samples are spaced, so that they don't all fall into one page fault.
    let never = |pool: &mut WorkerPool| {
        for _ in 0..40 {
            assert!(!pool.sample_blocking());
            std::thread::sleep(Duration::from_millis(2));
        }
    };
    with_calls(3, || tokio::time::sleep(SHORT_TIMEOUT), never);
    with_calls(
        3,
        || async { tokio::task::block_in_place(|| std::thread::sleep(SHORT_TIMEOUT)) },
        never,
    );
    // As on a starved machine, the thread is runnable and no timer fires.
    with_calls(1, || async { std::thread::yield_now() }, never);
}
