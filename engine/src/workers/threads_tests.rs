use std::time::Instant;

use keyway_core::{Verdict, WorkerReport};

use super::*;
use crate::api::context::Fence;
use crate::api::failure::Failure;
use crate::api::handler::Handler;
use crate::api::observer::Observer;
use crate::api::outcome::Outcome;
use crate::api::record::Record;
use crate::kafka::TopicPartition;
use crate::workers::testing::{
    Barrier, EPOCH, FIRST_WORKER, Fixture, Journal, LONG_TIMEOUT, SHORT_TIMEOUT, SLOT,
    describe_result, wait_until,
};
use crate::workers::{RouteContext, WorkerPool};

/// Fails the records whose offset is a multiple of ten.
fn fail_multiples_of_ten(record: &Record) -> Result<(), String> {
    if record.offset() % 10 == 0 {
        Err(format!("no {}", record.offset()))
    } else {
        Ok(())
    }
}

#[test]
fn records_run_in_order_and_drop_before_report() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::threads(|_: &Record| ()));
    pool.dispatch(
        Some(FIRST_WORKER),
        fixture.records(&[(1, 0), (2, 1), (3, 0)]),
    );
    assert_eq!(fixture.results(3), ["1 done", "2 done", "3 done"]);
    assert_eq!(fixture.live_messages(), 0);
    assert_eq!(
        fixture.journal.log_lines(),
        [
            "start 1", "done 1", "start 2", "done 2", "start 3", "done 3"
        ]
    );
    let recycled = pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(4, 0)]));
    assert!(
        recycled
            .expect("the first dispatch's vector is recycled")
            .is_empty()
    );
}

#[test]
fn failure_closes_lane_until_reopened() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::threads(fail_multiples_of_ten));
    pool.dispatch(
        Some(FIRST_WORKER),
        fixture.records(&[(10, 0), (11, 0), (12, 1), (13, 0)]),
    );
    assert_eq!(
        fixture.results(4),
        ["10 failed", "11 returned", "12 done", "13 returned"]
    );
    assert_eq!(
        fixture.journal.log_lines(),
        ["start 10", "failed 10: no 10", "start 12", "done 12"]
    );

    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(14, 0)]));
    assert_eq!(
        fixture.results(1),
        ["14 returned"],
        "the lane is still closed for records dispatched later"
    );

    pool.reopen(FIRST_WORKER, LaneIndex(0));
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(11, 0)]));
    assert_eq!(fixture.results(1), ["11 done"]);
}

#[test]
fn closed_lane_is_open_in_next_assignment() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::threads(fail_multiples_of_ten));
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(10, 0)]));
    assert_eq!(fixture.results(1), ["10 failed"]);
    let later = Epoch(EPOCH.0 + 1);
    fixture.shared.leases().grant(SLOT, later);
    let mut task = fixture.task(11, 0);
    task.at.epoch = later;
    pool.dispatch(Some(FIRST_WORKER), Work::Records(vec![task]));
    assert_eq!(fixture.results(1), ["11 done"]);
}

#[test]
fn nothing_starts_after_assignment_ends() {
    let fixture = Fixture::new();
    let barrier = Barrier::new();
    let at_barrier = barrier.clone();
    let mut pool = fixture.pool(Handler::threads(move |record: &Record| {
        at_barrier.block_until_opened(record);
        assert!(record.cancelled());
    }));
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(1, 0), (2, 1)]));
    assert_eq!(barrier.wait_for_arrival(), 1);
    fixture.shared.leases().end(SLOT);
    barrier.open();
    assert_eq!(fixture.results(2), ["1 done", "2 returned"]);
}

#[test]
fn stop_finishes_running_record_only() {
    let fixture = Fixture::new();
    let barrier = Barrier::new();
    let at_barrier = barrier.clone();
    let mut pool = fixture.pool(Handler::threads(move |record: &Record| {
        at_barrier.block_until_opened(record);
    }));
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(1, 0), (2, 1)]));
    assert_eq!(barrier.wait_for_arrival(), 1);
    fixture.shared.leases().set_stopping();
    pool.close();
    barrier.open();
    assert_eq!(fixture.results(2), ["1 done", "2 returned"]);
    assert_eq!(pool.join(LONG_TIMEOUT), 0);
}

#[test]
fn panic_fails_attempt_with_its_message() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::threads(|record: &Record| {
        assert!(record.offset() != 1, "one is too few");
    }));
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(1, 0), (2, 1)]));
    assert_eq!(fixture.results(2), ["1 failed", "2 done"]);
    assert_eq!(
        fixture.journal.log_lines()[1],
        "failed 1: panicked: one is too few"
    );
}

#[test]
fn each_outcome_maps_to_a_result() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::threads(|record: &Record| match record.offset() {
        1 => Outcome::Skip,
        2 => Outcome::Failed(Failure::retry_after(Duration::from_secs(5), "again")),
        3 => Outcome::Failed("again".into()),
        4 => Outcome::Failed(Failure::stop("enough")),
        _ => Outcome::Done,
    }));
    pool.dispatch(
        Some(FIRST_WORKER),
        fixture.records(&[(1, 0), (2, 1), (3, 2), (4, 3), (5, 0), (6, 3)]),
    );
    let expected = [
        "1 skipped",
        "2 failed, after 5s",
        "3 failed",
        "4 stop: enough",
        "5 done",
        "6 returned",
    ];
    assert_eq!(fixture.results(6), expected);
}

#[test]
fn counted_result_is_not_confused_with_skip() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::threads(|record: &Record| match record.offset() {
        1 => Outcome::Skip,
        _ => Outcome::Done,
    }));
    for (offset, expected) in [(1, "1 skipped"), (2, "2 done")] {
        pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(offset, 0)]));
        assert_eq!(fixture.results(1), [expected]);
    }
}

#[test]
fn failed_attempt_returns_its_message() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::threads(fail_multiples_of_ten));
    let mut work = fixture.tasks(&[(10, 0)]);
    work[0].at.attempt = 4;
    pool.dispatch(Some(FIRST_WORKER), Work::Records(work));
    let report = fixture.report();
    assert_eq!(fixture.live_messages(), 1);
    let [finished] = &report.finished[..] else {
        panic!("expected exactly one result")
    };
    assert_eq!(finished.at.attempt, 4);
    let Verdict::Failed { payload, .. } = &finished.verdict else {
        panic!("failed: {}", describe_result(finished))
    };
    assert!(format!("{payload:?}").ends_with("/10)"), "{payload:?}");
    assert!(
        payload.failures().is_some(),
        "the status needs the record's error"
    );
    assert!(
        matches!(payload, Message::Shared(only) if std::sync::Arc::strong_count(only) == 1),
        "the worker must keep no reference to the message"
    );
}

#[test]
fn record_carries_fencing_token() {
    let fixture = Fixture::new();
    fixture.shared.set_fence(SLOT, Fence::new(41));
    let mut pool = fixture.pool(Handler::threads(|record: &Record| {
        assert_eq!(record.fence().map(Fence::get), Some(41));
    }));
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(1, 0)]));
    assert_eq!(fixture.results(1), ["1 done"]);
}

#[test]
fn queue_is_reclaimed_from_slow_worker() {
    let fixture = Fixture::new();
    let barrier = Barrier::new();
    let at_barrier = barrier.clone();
    let mut pool = fixture.pool(Handler::threads(move |record: &Record| {
        if record.offset() == 2 {
            at_barrier.block_until_opened(record);
        }
    }));
    let is_slow = |pool: &WorkerPool| pool.is_slow(FIRST_WORKER, fixture.shared.clock().now());
    assert!(!is_slow(&pool));
    pool.dispatch(
        Some(FIRST_WORKER),
        fixture.records(&[(1, 0), (2, 1), (3, 2), (4, 0)]),
    );
    assert_eq!(barrier.wait_for_arrival(), 2);
    wait_until("the attempt counts as slow", || is_slow(&pool));
    let mut back = Vec::new();
    pool.take_back(FIRST_WORKER, &mut back);
    assert_eq!(
        back.iter()
            .map(|task| task.at.offset.get())
            .collect::<Vec<_>>(),
        [3, 4]
    );
    assert_eq!(
        fixture.results(1),
        ["1 done"],
        "finished records must not wait for the slow one"
    );
    barrier.open();
    assert_eq!(fixture.results(1), ["2 done"]);
    wait_until("the worker is idle", || !is_slow(&pool));
}

#[test]
fn call_in_flight_is_visible() {
    let fixture = Fixture::new();
    let barrier = Barrier::new();
    let at_barrier = barrier.clone();
    let mut pool = fixture.pool(Handler::threads(move |record: &Record| {
        at_barrier.block_until_opened(record);
    }));
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(1, 0), (2, 1)]));
    assert_eq!(barrier.wait_for_arrival(), 1);
    let calls = |pool: &WorkerPool| {
        let mut calls = Vec::new();
        pool.calls(|worker, call| calls.push((worker, call.slot, call.offset.get())));
        calls
    };
    assert_eq!(calls(&pool), [(Some(FIRST_WORKER), SLOT, 1)]);
    barrier.open();
    assert_eq!(barrier.wait_for_arrival(), 2);
    wait_until("the second call is in flight", || {
        calls(&pool) == [(Some(FIRST_WORKER), SLOT, 2)]
    });
    barrier.open();
    wait_until("no call is in flight", || calls(&pool).is_empty());
}

#[test]
fn retired_worker_exits_after_call_and_respawns() {
    let fixture = Fixture::new();
    let barrier = Barrier::new();
    let at_barrier = barrier.clone();
    let mut pool = fixture.pool(Handler::threads(move |record: &Record| {
        at_barrier.block_until_opened(record);
    }));
    let idle = Arc::strong_count(&fixture.shared);
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(1, 0)]));
    assert_eq!(barrier.wait_for_arrival(), 1);
    pool.retire(FIRST_WORKER);
    assert!(
        Arc::strong_count(&fixture.shared) > idle,
        "the worker is still inside its call"
    );
    barrier.open();
    assert_eq!(fixture.results(1), ["1 done"]);
    wait_until("the worker thread exits", || {
        Arc::strong_count(&fixture.shared) == idle
    });
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(2, 0)]));
    assert_eq!(barrier.wait_for_arrival(), 2);
    barrier.open();
    assert_eq!(fixture.results(1), ["2 done"]);
    assert_eq!(pool.join(LONG_TIMEOUT), 0);
    assert_eq!(
        Arc::strong_count(&fixture.shared),
        idle,
        "no thread is left"
    );
}

#[test]
fn slow_attempt_is_reported_immediately() {
    let fixture = Fixture::new();
    let barrier = Barrier::new();
    let at_barrier = barrier.clone();
    let mut pool = fixture.pool(Handler::threads(move |record: &Record| {
        at_barrier.block_until_opened(record);
    }));
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(1, 0), (2, 1)]));
    assert_eq!(barrier.wait_for_arrival(), 1);
    let begun = Instant::now();
    wait_until("the attempt counts as slow", || {
        begun.elapsed() > keyway_core::SLOW_ATTEMPT * 2
    });
    barrier.open();
    assert_eq!(barrier.wait_for_arrival(), 2);
    let (report, results) = fixture.described_report();
    assert_eq!(results, ["1 done"]);
    assert_eq!(report.slow, 1);
    assert!(report.busy > keyway_core::SLOW_ATTEMPT);
    barrier.open();
}

fn batch_report(handler: Handler, lanes: &[(i64, u32)]) -> (Fixture, WorkerReport<Message>) {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(handler);
    pool.dispatch(Some(FIRST_WORKER), fixture.batch(lanes));
    let report = fixture.report();
    (fixture, report)
}

#[test]
fn batch_is_one_handler_call() {
    let handler = Handler::threads_batch(|records: Vec<Record>| {
        assert_eq!(
            records.iter().map(Record::offset).collect::<Vec<_>>(),
            [1, 2, 3]
        );
    });
    let (fixture, report) = batch_report(handler, &[(1, 0), (2, 1), (3, 0)]);
    let results: Vec<_> = report.finished.iter().map(describe_result).collect();
    assert_eq!(results, ["1 done", "2 done", "3 done"]);
    assert!(!report.batch_failed);
    assert_eq!(fixture.live_messages(), 0);
    let journal = [
        "start 1", "start 2", "start 3", "done 1", "done 2", "done 3",
    ];
    assert_eq!(fixture.journal.log_lines(), journal);
}

#[test]
fn batch_panic_fails_batch_and_closes_lanes() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::threads_batch(|records: Vec<Record>| {
        assert!(records.len() < 2, "too many");
    }));
    pool.dispatch(Some(FIRST_WORKER), fixture.batch(&[(1, 0), (2, 1)]));
    pool.dispatch(Some(FIRST_WORKER), fixture.batch(&[(3, 0), (4, 2)]));
    let report = fixture.report();
    assert!(report.batch_failed);
    assert_eq!(
        report
            .finished
            .iter()
            .map(describe_result)
            .collect::<Vec<_>>(),
        ["1 failed", "2 failed"]
    );
    assert_eq!(fixture.results(2), ["3 returned", "4 done"]);
}

#[test]
fn threads_are_spawned_lazily() {
    let fixture = Fixture::new();
    let names = Arc::new(std::sync::Mutex::new(Vec::new()));
    let seen = Arc::clone(&names);
    let handler = Handler::threads(move |_: &Record| {
        let name = std::thread::current().name().map(str::to_owned);
        seen.lock().expect("no panic").push(name);
    });
    let Handler::Threads(handler) = handler else {
        panic!("expected a thread handler")
    };
    let mut pool = ThreadPool::new(handler, 256, fixture.context());
    assert_eq!(pool.spawned_threads(), 0);
    for (offset, worker) in [(1, 0), (2, 5), (3, 0)] {
        pool.dispatch(WorkerIndex(worker), fixture.records(&[(offset, 0)]));
        fixture.results(1);
    }
    assert_eq!(pool.spawned_threads(), 2);
    let names: Vec<_> = names
        .lock()
        .expect("no panic")
        .iter()
        .flatten()
        .cloned()
        .collect();
    assert_eq!(
        names,
        ["keyway-worker-0", "keyway-worker-5", "keyway-worker-0"]
    );
}

#[test]
fn join_times_out_on_stuck_handler() {
    let fixture = Fixture::new();
    let barrier = Barrier::new();
    let at_barrier = barrier.clone();
    let mut pool = fixture.pool(Handler::threads(move |record: &Record| {
        if record.offset() == 2 {
            at_barrier.block_until_opened(record);
        }
    }));
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(1, 0), (2, 1)]));
    pool.dispatch(Some(WorkerIndex(1)), fixture.records(&[(3, 2)]));
    assert_eq!(barrier.wait_for_arrival(), 2);
    assert_ne!(pool.join(SHORT_TIMEOUT), 0);
    assert_eq!(fixture.sorted_results(2), ["1 done", "3 done"]);
    wait_until("the other worker exits", || pool.join(SHORT_TIMEOUT) == 1);
    drop(pool);
    barrier.open();
    assert_eq!(
        fixture.results(1),
        ["2 done"],
        "the stuck call still reports its result"
    );
}

#[test]
fn exiting_thread_does_not_count_as_stuck() {
    let Handler::Threads(handler) = Handler::threads(|_: &Record| ()) else {
        unreachable!()
    };
    let fixture = Fixture::new();
    let mut pool = ThreadPool::new(handler, 1, fixture.context());
    let _exiting_thread = pool.wait_group.guard();
    assert_eq!(pool.join(Instant::now()), 0);
}

#[test]
fn closed_pool_returns_work() {
    let fixture = Fixture::new();
    let mut pool = fixture.pool(Handler::threads(|_: &Record| ()));
    pool.close();
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(1, 0)]));
    assert_eq!(fixture.results(1), ["1 returned"]);
    assert_eq!(pool.join(LONG_TIMEOUT), 0);
}

/// An observer that panics in its callbacks. `done` writes to the journal first.
struct PanickingObserver(Arc<Journal>);

impl Observer for PanickingObserver {
    fn started(&self, record: &Record) {
        assert!(record.offset() != 1, "at the start");
    }

    fn done(&self, record: &Record) {
        self.0.done(record);
        panic!("at the end");
    }

    fn assigned(&self, _: &TopicPartition) {}
}

#[test]
fn observer_panic_fails_attempt_only_at_start() {
    let fixture = Fixture::new();
    let context = RouteContext {
        observer: Some(Arc::new(PanickingObserver(Arc::clone(&fixture.journal)))),
        timeout: None,
        ..fixture.context()
    };
    let mut pool = WorkerPool::start(Handler::threads(|_: &Record| ()), 1, context, None)
        .expect("the pool starts");
    pool.dispatch(Some(FIRST_WORKER), fixture.records(&[(1, 0), (2, 1)]));
    assert_eq!(fixture.results(2), ["1 failed", "2 done"]);
}

#[test]
fn failed_spawn_uses_no_attempt() {
    let fixture = Fixture::new();
    let Handler::Threads(handler) = Handler::threads(|_: &Record| ()) else {
        unreachable!()
    };
    let pool = ThreadPool::new(handler, 1, fixture.context());
    let work = fixture.records(&[(1, 0), (2, 0), (3, 1)]);
    let error = std::io::ErrorKind::WouldBlock.into();
    pool.on_spawn_failed(WorkerIndex(0), work, &error);
    assert_eq!(
        fixture.results(3),
        ["1 unavailable for 1s", "2 returned", "3 unavailable for 1s"]
    );
}
