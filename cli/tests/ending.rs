//! Ends `keyway run` with signals.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::time::{Duration, Instant};

use crate::common::{Event, Run, assert_keys_in_order, count, keyway};

/// The bound for an end: far shorter than the wait that must not happen, and far longer than an end takes on a busy
/// machine.
const SOON: Duration = Duration::from_secs(15);

/// The number of handlers that run at once.
const WORKERS: usize = 16;

fn offsets(events: &[Event], kind: &str) -> BTreeSet<(String, i64, i64)> {
    let events = events.iter().filter(|event| event.is(kind));
    events.map(Event::place).collect()
}

/// Asserts that all started records are finished and committed.
fn assert_finished(events: &[Event]) {
    assert_keys_in_order(events);
    assert_eq!(offsets(events, "start"), offsets(events, "done"));
    let last = events.iter().rposition(|event| event.is("done"));
    let after = &events[last.unwrap()..];
    assert!(count(after, "committed") > 0, "a last commit");
}

/// Times out if the signal starts a drain: all records together take ten minutes.
#[test]
fn a_signal_finishes_what_runs_and_leaves_what_is_buffered() {
    for signal in ["TERM", "INT", "HUP"] {
        let folder = tempfile::tempdir().unwrap();
        let said = folder.path().join("said");
        let mut command = keyway("");
        command.env("RUST_LOG", "off,keyway=info");
        command.stderr(File::create(&said).unwrap());
        let arguments = "--grace 1h --handler sleep:500ms --generate 20000,1000,10";
        let mut run = Run::of(&mut command, &[], arguments);
        run.wait_until("some are done", |events| count(events, "done") >= WORKERS);
        run.signal(signal);
        run.wait_until("the signal is heard", |_| {
            fs::read_to_string(&said).unwrap().contains("signalled: ")
        });
        let before = count(&run.events(), "start");
        let (summary, events) = run.success();
        assert_finished(&events);
        assert_eq!(summary["records"], count(&events, "done"));
        // In the moment between the line and what it says a call may end and another begin.
        let after = count(&events, "start") - before;
        assert!(after <= WORKERS, "{signal}: {after} began after the signal");
    }
}

/// Times out if the command's stop or drain waits for the retry.
#[test]
fn a_signal_does_not_wait_for_a_late_retry_and_the_exit_code_is_0() {
    for more in ["", "--drain"] {
        let mut run = Run::start(&format!(
            "--grace 1h --handler fail:1 --retry 10h,1,10h,0 --generate 20,20,10 {more}"
        ));
        run.wait_until("all have failed", |events| count(events, "failed") == 20);
        run.signal("TERM");
        let (summary, events) = run.success();
        assert_eq!(summary["records"], 0);
        assert_eq!(count(&events, "start"), 20);
    }
}

#[test]
fn with_drain_a_signal_finishes_what_is_buffered() {
    let mut run = Run::start("--drain --handler sleep:20ms --generate 1000,100,10");
    // A drain fetches nothing, and the first fetch may be of one partition alone.
    run.wait_until("some of each partition are done", |events| {
        let done = offsets(events, "done");
        (0..4).all(|partition| done.iter().filter(|place| place.1 == partition).count() >= 50)
    });
    run.signal("TERM");
    let (summary, events) = run.success();
    assert_finished(&events);
    assert_eq!(summary["records"], 1000);
}

/// Fails if --grace does not bound the whole end: the command then waits for the stuck handler until --grace is over,
/// and needs more time for the rest.
#[test]
fn what_takes_longer_than_grace_is_given_up_in_time() {
    for handler in ["sleep:1h", "spin:1h", "exec:read -r line; sleep 3600"] {
        for more in ["", "--drain"] {
            let words = ["--handler", handler];
            let mut run = Run::with(&words, &format!("--grace 1s --generate 50,50,10 {more}"));
            run.wait_until("some run", |events| count(events, "start") >= 2);
            let began = Instant::now();
            run.signal("TERM");
            let (status, summary, events) = run.end();
            assert!(began.elapsed() < SOON, "{handler}: {:?}", began.elapsed());
            assert_eq!(
                status.code(),
                Some(1),
                "{handler}: what ran has to run again"
            );
            assert!(summary.is_some(), "{handler}");
            assert_eq!(count(&events, "done"), 0);
        }
    }
}

#[test]
fn a_second_signal_gives_up_what_runs_and_commits_what_is_done() {
    let mut run = Run::start(
        "--handler sleep:3s --concurrency 5 --commit-interval 1h --generate 2000,100,10",
    );
    run.wait_until("some are done and the next run", |events| {
        let done = count(events, "done");
        done >= 5 && count(events, "start") > done
    });
    run.signal("TERM");
    run.signal("INT");
    let (status, _, events) = run.end();
    assert_eq!(status.code(), Some(1));
    assert!(count(&events, "start") > count(&events, "done"));
    let last = events.iter().rposition(|event| event.is("done"));
    assert!(count(&events[last.unwrap()..], "committed") > 0);
}

/// SIGQUIT asks for an immediate end.
#[test]
fn sigquit_ends_the_process_at_once() {
    let mut run = Run::start("--handler sleep:1h --generate 50,50,10");
    run.wait_until("some run", |events| count(events, "start") >= 2);
    run.signal("QUIT");
    let (status, summary, events) = run.end();
    assert_eq!((status.code(), summary), (Some(1), None));
    assert_eq!(count(&events, "revoked"), 0);
}

/// Fails if the command always handles SIGHUP: it then ends even if it was started to ignore that signal.
#[test]
fn who_is_started_with_nohup_outlives_the_terminal() {
    const RECORDS: usize = 20_000;
    let mut command = std::process::Command::new("sh");
    command.env("RUST_LOG", "error");
    command.args(["-c", "trap '' HUP; exec \"$0\" \"$@\""]);
    command.arg(keyway("").get_program());
    let mut run = Run::of(
        &mut command,
        &[],
        &format!("--handler sleep:5ms --records {RECORDS} --generate {RECORDS},100,10"),
    );
    run.wait_until("some are done", |events| count(events, "done") >= 50);
    run.signal("HUP");
    let done = count(&run.events(), "done");
    assert!(done < RECORDS, "it was through before the signal");
    let (summary, _) = run.success();
    assert_eq!(summary["records"], RECORDS);
}

/// A terminal sends ^C to all processes of the command's group. Fails if the children are among them: their work is
/// then interrupted.
#[test]
fn an_interrupt_from_the_terminal_does_not_reach_the_children() {
    let mut command = keyway("");
    command.env("RUST_LOG", "error").process_group(0);
    let handler = "exec:while read -r line; do sleep 0.5; echo ok; done";
    let words = ["--handler", handler];
    let mut run = Run::of(&mut command, &words, "--generate 2000,100,10");
    run.wait_until("some are done", |events| count(events, "done") >= 16);
    run.signal_group("INT");
    let (summary, events) = run.success();
    assert_finished(&events);
    assert_eq!(summary["failed"], 0);
}

/// Fails if the thread that listens to signals can't end the process: it then continues until the broker is filled.
#[test]
fn a_third_signal_ends_a_run_that_has_not_begun() {
    let mut run = Run::start("--generate 100000000,100,10");
    run.wait_until_it_listens();
    run.signal_until_end(100);
    let (status, summary, _) = run.end();
    assert_eq!((status.code(), summary), (Some(1), None));
}
