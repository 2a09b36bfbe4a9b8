use keyway_core::{Next, TaskRef};

use super::*;
use crate::workers::testing::Fixture;

fn failed_result(at: TaskRef, payload: Message) -> TaskResult<Message> {
    let after = None;
    let verdict = Verdict::failed(payload, after);
    TaskResult::new(at, verdict)
}

fn buffer(fixture: &Fixture) -> ReportBuffer {
    ReportBuffer::new(RouteId(0), Some(WorkerIndex(2)), fixture.sender.clone())
}

#[test]
fn only_a_failure_wakes_a_quiet_member() {
    let (fixture, (woken, wake_ups)) = (Fixture::new(), crossbeam_channel::unbounded());
    let hook = move || woken.send(()).expect("a receiver");
    let (sender, reports) = reports(Arc::new(Wake::new(hook)));
    let mut buffer = ReportBuffer::new(RouteId(0), Some(WorkerIndex(0)), sender);
    let Task { at, payload } = fixture.task(1, 0);
    assert!(reports.may_sleep_until_failure());
    for (result, expected) in [
        (TaskResult::new(at, Verdict::Done), 0),
        (failed_result(at, payload), 1),
    ] {
        buffer.push(result);
        buffer.send();
        assert_eq!(wake_ups.len(), expected);
    }
    assert!(!reports.may_sleep_until_failure());
}

/// The member has slept through the signal of the success, so its results are still in the queue.
#[test]
fn pool_failure_wakes_a_quiet_member() {
    let (fixture, (woken, wake_ups)) = (Fixture::new(), crossbeam_channel::unbounded());
    let hook = move || woken.send(()).expect("a receiver");
    let (sender, reports) = reports(Arc::new(Wake::new(hook)));
    let queue = Arc::new(ReadyQueue::<Message>::default());
    queue.push(fixture.records(&[(1, 0), (2, 1)]));
    let mut calls = Vec::new();
    for mut worker in queue.staff(2).new_workers {
        let (Next::Record(task, ()), _) = queue.next(&mut worker, None, |_| Some(())) else {
            panic!("each worker has a record");
        };
        calls.push((worker, task));
    }
    assert!(reports.may_sleep_until_failure());
    for ((mut worker, Task { at, payload }), fails) in calls.into_iter().zip([false, true]) {
        let result = if fails {
            failed_result(at, payload)
        } else {
            TaskResult::new(at, Verdict::Done)
        };
        let must_signal = queue.finish(&mut worker, (result, Duration::ZERO));
        assert!(must_signal, "fails: {fails}");
        sender.signal(RouteId(0), &queue);
        assert_eq!(wake_ups.len(), usize::from(fails));
    }
    assert!(!reports.may_sleep_until_failure());
}

#[test]
fn report_has_results_and_busy_time() {
    let fixture = Fixture::new();
    let mut buffer = buffer(&fixture);
    buffer.push_returned(fixture.task(1, 0));
    buffer.push_returned(fixture.task(2, 0));
    assert!(!buffer.add_duration(Duration::from_micros(10)));
    assert!(buffer.add_duration(Duration::from_millis(2)));
    buffer.send();
    let report = fixture.report();
    assert_eq!(report.worker, Some(WorkerIndex(2)));
    assert_eq!(report.finished.len(), 2);
    assert_eq!((report.busy, report.slow), (Duration::from_micros(2010), 1));
    assert!(!report.batch_failed);
    buffer.send();
    assert!(
        fixture.reports.try_next().is_none(),
        "an empty buffer sends nothing"
    );
}

#[test]
fn failed_batch_gets_own_report() {
    let fixture = Fixture::new();
    let mut buffer = buffer(&fixture);
    buffer.push_returned(fixture.task(1, 0));
    let failed = vec![failed_result(
        fixture.task(2, 0).at,
        fixture.task(2, 0).payload,
    )];
    buffer.push_batch(
        BatchResult {
            finished: failed,
            failed: true,
        },
        Duration::ZERO,
    );
    let (first, second) = (fixture.report(), fixture.report());
    assert_eq!((first.finished.len(), first.batch_failed), (1, false));
    assert_eq!((second.finished.len(), second.batch_failed), (1, true));
}

#[test]
fn vectors_are_recycled() {
    let fixture = Fixture::new();
    let mut vector = Vec::with_capacity(1000);
    let address = vector.as_ptr();
    vector.push(failed_result(
        fixture.task(2, 0).at,
        fixture.task(2, 0).payload,
    ));
    fixture.reports.recycle(vector);
    let mut buffer = buffer(&fixture);
    buffer.push_returned(fixture.task(1, 0));
    buffer.send();
    let report = fixture.report();
    assert_eq!(report.finished.as_ptr(), address);
    assert_eq!(report.finished.len(), 1);
}

#[test]
fn pending_report_prevents_sleep() {
    let fixture = Fixture::new();
    assert!(fixture.reports.may_sleep());
    fixture.reports.mark_awake();
    let mut buffer = buffer(&fixture);
    buffer.push_returned(fixture.task(1, 0));
    buffer.send();
    assert!(!fixture.reports.may_sleep());
}

/// Otherwise a pause would wait for the next report while the buffers are full.
#[test]
fn other_channel_ends_the_wait() {
    let (sender, inbox) = crossbeam_channel::unbounded();
    sender.send(()).expect("the receiver exists");
    Fixture::new()
        .reports
        .wait_with(&inbox, Duration::from_secs(86_400));
    assert_eq!(inbox.len(), 1, "the message is left for the member");
}

#[test]
fn report_is_due_by_count_or_time() {
    let fixture = Fixture::new();
    let mut buffer = buffer(&fixture);
    let mut report_timer = ReportTimer::new(Timestamp::from_nanos(1_000));
    let linger = u64::try_from(LINGER.as_nanos()).expect("the interval fits in a u64");
    assert!(!report_timer.is_due(Timestamp::from_nanos(linger), &buffer));
    assert!(report_timer.is_due(Timestamp::from_nanos(1_000 + linger), &buffer));
    report_timer.mark_sent(Timestamp::from_nanos(1_000 + linger));
    assert!(!report_timer.is_due(Timestamp::from_nanos(1_001 + linger), &buffer));
    for offset in 0..256 {
        buffer.push_returned(fixture.task(offset, 0));
    }
    assert!(report_timer.is_due(Timestamp::from_nanos(1_001 + linger), &buffer));
}
