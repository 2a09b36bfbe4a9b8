//! Shutdown of `keyway run` by signals.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;

use crate::common::{Event, Run, assert_keys_in_order, count_events, keyway, temp_file};
use crate::count;
use crate::exec_child;

/// The default concurrency.
const WORKERS: usize = 16;

fn record_ids(events: &[Event], kind: &str) -> BTreeSet<(String, i64, i64)> {
    let events = events.iter().filter(|event| event.is(kind));
    events.map(Event::record_id).collect()
}

/// Asserts that all started records are finished and committed.
fn assert_finished(events: &[Event]) {
    assert_keys_in_order(events);
    assert_eq!(record_ids(events, "start"), record_ids(events, "done"));
    let last = events.iter().rposition(|event| event.is("done"));
    let after = &events[last.unwrap()..];
    assert!(count_events(after, "committed") > 0, "no final commit");
}

/// A signal must stop the run without draining the backlog, which would take ten minutes and time out this test.
#[test]
fn signal_finishes_only_in_flight_records() {
    for signal in ["TERM", "INT", "HUP"] {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let mut command = keyway("");
        command.env("RUST_LOG", "off,keyway=info");
        command.stderr(File::create(&log).unwrap());
        let arguments = "--grace 1h --handler sleep:500ms --generate 20000,1000,10";
        let mut run = Run::from_command(&mut command, &[], arguments);
        run.wait_until("some records are done", |events| {
            count::at_least(count_events(events, "done"), WORKERS)
        });
        run.signal(signal);
        run.wait_until("the signal is logged", |_| {
            fs::read_to_string(&log).unwrap().contains("signalled: ")
        });
        let before = count_events(&run.events(), "start");
        let (summary, events) = run.success();
        assert_finished(&events);
        assert_eq!(summary["records"], count_events(&events, "done"));
        // Between the log line and the stop itself, each worker may start one more record.
        let after = count_events(&events, "start") - before;
        assert!(
            after <= WORKERS,
            "{signal}: {after} records started after the signal"
        );
    }
}

/// Neither a stop nor a drain may wait for a retry that is hours away.
#[test]
fn signal_does_not_wait_for_distant_retry() {
    for more in ["", "--drain"] {
        let mut run = Run::start(&format!(
            "--grace 1h --handler fail:1 --retry 10h,1,10h,0 --generate 20,20,10 {more}"
        ));
        run.wait_until("all records have failed", |events| {
            count::exactly(count_events(events, "failed"), 20)
        });
        run.signal("TERM");
        let (summary, events) = run.success();
        assert_eq!(summary["records"], 0);
        assert_eq!(count_events(&events, "start"), 20);
    }
}

#[test]
fn drain_finishes_buffered_records() {
    let mut run = Run::start("--drain --handler sleep:20ms --generate 1000,100,10");
    // A drain stops fetching, and the first fetch may cover only one partition.
    run.wait_until("each partition has completed records", |events| {
        let done = record_ids(events, "done");
        (0..4).all(|partition| {
            count::at_least(
                done.iter()
                    .filter(|record_id| record_id.1 == partition)
                    .count(),
                50,
            )
        })
    });
    run.signal("TERM");
    let (summary, events) = run.success();
    assert_finished(&events);
    assert_eq!(summary["records"], 1000);
}

/// `--grace` must bound the whole shutdown, and not only the wait for the stuck handler.
#[test]
fn grace_period_bounds_shutdown() {
    for handler in ["sleep:1h", "spin:1h", "exec:read -r line; sleep 3600"] {
        for more in ["", "--drain"] {
            let words = ["--handler", handler];
            let log = temp_file("");
            let mut command = keyway("");
            command.env("RUST_LOG", "off,keyway=info");
            command.stderr(log.reopen().unwrap());
            let timeout = if handler.starts_with("exec:") {
                "--handler-timeout 1h"
            } else {
                ""
            };
            let arguments = format!("--grace 1s --generate 50,50,10 {timeout} {more}");
            let mut run = Run::from_command(&mut command, &words, &arguments);
            run.wait_until("some records are in flight", |events| {
                count::at_least(count_events(events, "start"), 2)
            });
            run.signal("TERM");
            let (status, summary, events) = run.wait_for_exit();
            assert_eq!(
                status.code(),
                Some(1),
                "{handler}: abandoned records must run again"
            );
            assert!(summary.is_some(), "{handler}");
            assert_eq!(count_events(&events, "done"), 0);
            // The default grace period would end the run too.
            let log = fs::read_to_string(log.path()).unwrap();
            assert!(log.contains("records, within 1s;"), "{handler}: {log}");
        }
    }
}

#[test]
fn second_signal_abandons_and_commits() {
    // Each child finishes one record and blocks on its second.
    let handler = &exec_child::handler("read -r line; respond done; read -r line; read -r never");
    let mut run = Run::with_args(
        &["--handler", handler],
        "--handler-timeout 1h --concurrency 5 --commit-interval 1h --generate 2000,100,10",
    );
    run.wait_until("some records are done and others in flight", |events| {
        count::each_exactly(
            ["done", "start"].map(|kind| count_events(events, kind)),
            &[5, 10],
        )
    });
    run.signal("TERM");
    run.signal("INT");
    let (status, _, events) = run.wait_for_exit();
    assert_eq!(status.code(), Some(1));
    assert!(count_events(&events, "start") > count_events(&events, "done"));
    let last = events.iter().rposition(|event| event.is("done"));
    assert!(count_events(&events[last.unwrap()..], "committed") > 0);
}

/// SIGQUIT requests an immediate exit.
#[test]
fn sigquit_exits_immediately() {
    let mut run = Run::start("--handler sleep:1h --generate 50,50,10");
    run.wait_until("some records are in flight", |events| {
        count::at_least(count_events(events, "start"), 2)
    });
    run.signal("QUIT");
    let (status, summary, events) = run.wait_for_exit();
    assert_eq!((status.code(), summary), (Some(1), None));
    assert_eq!(count_events(&events, "revoked"), 0);
}

/// A command that was started with SIGHUP ignored, as by `nohup`, must keep ignoring it.
#[test]
fn nohup_ignores_sighup() {
    const RECORDS: usize = 20_000;
    let mut command = std::process::Command::new("sh");
    command.env("RUST_LOG", "error");
    command.args(["-c", "trap '' HUP; exec \"$0\" \"$@\""]);
    command.arg(keyway("").get_program());
    let mut run = Run::from_command(
        &mut command,
        &[],
        &format!("--handler sleep:5ms --records {RECORDS} --generate {RECORDS},100,10"),
    );
    run.wait_until("some records are done", |events| {
        count::at_least(count_events(events, "done"), 50)
    });
    run.signal("HUP");
    let done = count_events(&run.events(), "done");
    assert!(done < RECORDS, "the run finished before the signal");
    let (summary, _) = run.success();
    assert_eq!(summary["records"], RECORDS);
}

/// A terminal sends ^C to the whole process group. If the children were in that group, their work would be interrupted.
#[test]
fn ctrl_c_does_not_reach_children() {
    let mut command = keyway("");
    command.env("RUST_LOG", "error").process_group(0);
    let handler = &exec_child::handler("while read -r line; do sleep 0.5; respond done; done");
    let words = ["--handler", handler];
    let mut run = Run::from_command(&mut command, &words, "--generate 2000,100,10");
    run.wait_until("some records are done", |events| {
        count::at_least(count_events(events, "done"), 16)
    });
    run.signal_group("INT");
    let (summary, events) = run.success();
    assert_finished(&events);
    assert_eq!(summary["failed"], 0);
}

/// The signal thread must be able to exit the process during startup, without waiting until the mock broker is filled.
#[test]
fn third_signal_exits_during_startup() {
    let mut run = Run::start("--generate 100000000,100,10");
    run.wait_until_started();
    run.signal_until_exit(100);
    let (status, summary, _) = run.wait_for_exit();
    assert_eq!((status.code(), summary), (Some(1), None));
}
