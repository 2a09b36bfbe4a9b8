//! `keyway run --handler exec:CMD` with real child processes.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{Run, assert_keys_in_order, count_events, failure_reasons, keyway, run_stderr};
use crate::count;
use crate::exec_child;

/// Returns a handler whose child reads one record per line. It runs the shell code `first` on each record's first
/// attempt, and otherwise responds "done".
fn child_handler(first: &str) -> String {
    exec_child::handler(&format!(
        r#"while read -r line; do
            case "$line" in *'"attempt":1,'*) {first};; esac
            respond done
        done"#
    ))
}

fn run(handler: &str, arguments: &str) -> Run {
    Run::with_args(&["--handler", handler], arguments)
}

/// Asserts that every record failed once with `reason` and succeeded on its second attempt.
fn assert_each_failed_once(run: Run, records: usize, reason: &str) {
    let (summary, events) = run.success();
    assert_eq!(summary["records"], records);
    assert_eq!(
        count_events(&events, "failed"),
        records,
        "{:?}",
        failure_reasons(&events)
    );
    for actual in failure_reasons(&events) {
        assert!(actual.contains(reason), "{actual}");
    }
    assert_keys_in_order(&events);
}

fn read_pids(path: &Path) -> BTreeSet<String> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

fn is_alive(pid: &str) -> bool {
    let status = Command::new("sh")
        .args(["-c", "kill -0 \"$0\" 2>&-", pid])
        .status();
    status.unwrap().success()
}

fn assert_all_exited(pids: &BTreeSet<String>) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while pids.iter().any(|pid| is_alive(pid)) {
        assert!(
            Instant::now() < deadline,
            "child processes outlived the engine"
        );
        thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn keeps_key_order_and_bounds_children() {
    let folder = tempfile::tempdir().unwrap();
    let started = folder.path().join("pids");
    let handler =
        child_handler(":").replace("exec:", &format!("exec:echo $$ >> {};", started.display()));
    let run = run(
        &handler,
        "--concurrency 4 --generate 300,10,20 --records 300",
    );
    let (summary, events) = run.success();
    assert_eq!(
        (&summary["records"], &summary["failed"]),
        (&300.into(), &0.into())
    );
    assert_keys_in_order(&events);
    let pids = read_pids(&started);
    assert!((1..=4).contains(&pids.len()), "{pids:?}");
    assert_all_exited(&pids);
}

/// Times out unless the engine reads while it writes a record: otherwise both pipes fill up and deadlock.
#[test]
fn echoing_large_records_does_not_deadlock() {
    let (summary, events) = run(
        r#"exec:while [ -n "$(head -c 1)" ]; do printf '{"outcome":"done",'; head -n 1; done"#,
        "--handler-timeout 20s --concurrency 2 --generate 20,5,300000 --records 20",
    )
    .success();
    assert_eq!(
        (&summary["records"], &summary["failed"]),
        (&20.into(), &0.into()),
        "{:?}",
        failure_reasons(&events)
    );
}

#[test]
fn response_selects_outcome() {
    for response in [
        r#"respond dead-letter '"error":"no order"'"#,
        "respond dead-letter",
    ] {
        let run = run(
            &child_handler(&format!("{response}; continue")),
            "--retry 1ms,1,1ms,3 --dead-letter generated.dead --generate 20,5,10 --records 20",
        );
        let (summary, events) = run.success();
        assert_eq!(summary["records"], 20);
        assert_eq!(count_events(&events, "dead"), 20);
    }
}

/// The outputs go to the input topic, so the test can observe them.
#[test]
fn response_outputs_are_produced() {
    let handler = &exec_child::handler(
        r#"while read -r line; do
        case "$line" in
            *'"key":"key-'*) respond done '"outputs":[{"key":{"hex":"00ff"},"value":"v","headers":[["a",null]]}]';;
            *'"key":{"hex":"00ff"},"value":"v","headers":[["a",null]]'*) respond skip;;
            *) respond stop '"error":"what is that?"';;
        esac
    done"#,
    );
    let run = run(
        handler,
        "--output generated --allow-loop --generate 20,5,10 --until-idle 2s",
    );
    let (summary, events) = run.success();
    assert_eq!(summary["records"], 40);
    let sent = events
        .iter()
        .filter(|event| event.is("done") && event.key().as_deref() == Some("00ff"));
    assert_eq!(sent.count(), 20);
}

/// The record is too large to produce, so the error shows that the command tried.
#[test]
fn forwards_record_without_explicit_outputs() {
    let options = "--output generated.out --retry 1ms,1,1ms,1 -X message.max.bytes=2000 --generate 4,4,5000 --until-idle 2s";
    let (_, summary, events) = run(
        &exec_child::handler("while read -r line; do respond done; done"),
        options,
    )
    .wait_for_exit();
    assert_eq!(summary.unwrap()["failed"], 4);
    for reason in failure_reasons(&events) {
        assert!(reason.contains("generated.out"), "{reason}");
    }
    let none = &exec_child::handler(r#"while read -r line; do respond done '"outputs":[]'; done"#);
    let (summary, _) = run(none, options).success();
    assert_eq!(
        (&summary["records"], &summary["failed"]),
        (&4.into(), &0.into())
    );
}

/// The child logs each record it sees and writes two responses. The extra one must not count as the response to the
/// next record. The engine must check the pipe before sending the next record, or it would complete records that no
/// child has seen.
#[test]
fn child_with_extra_response_is_retired() {
    let folder = tempfile::tempdir().unwrap();
    let seen = folder.path().join("seen");
    let handler = exec_child::handler(&format!(
        r#"read -r line; echo x >> {}; printf '%s\n%s\n' "$(respond done)" "$(respond done)"; read -r line; exit 1"#,
        seen.display()
    ));
    let (summary, events) =
        run(&handler, "--concurrency 1 --generate 8,8,10 --records 8").success();
    assert_eq!(
        (&summary["records"], &summary["failed"]),
        (&8.into(), &0.into()),
        "{:?}",
        failure_reasons(&events)
    );
    let seen = std::fs::read_to_string(&seen).unwrap();
    assert_eq!(seen.lines().count(), 8);
}

/// The child's second response arrives after it got the next record. Unless the engine checks which record a response
/// names, the late line counts for the next record, and the child hangs on the one after.
#[test]
fn late_response_is_not_misattributed() {
    let folder = tempfile::tempdir().unwrap();
    let finished = folder.path().join("finished");
    let handler = exec_child::handler(&format!(
        r#"while read -r line; do
            if [ -n "$before" ]; then printf '%s\n' "$before"; sleep 90; fi
            before=$(respond done); echo x >> {}; respond done
        done"#,
        finished.display()
    ));
    let (summary, events) = run(
        &handler,
        "--concurrency 1 --handler-timeout 2s --retry 1ms,1,1ms,0 --generate 6,1,10 --records 6",
    )
    .success();
    assert_eq!(summary["records"], 6);
    for reason in failure_reasons(&events) {
        assert!(reason.contains("but the request was for"), "{reason}");
    }
    assert!(count_events(&events, "failed") > 0);
    let finished = std::fs::read_to_string(&finished).unwrap();
    assert_eq!(finished.lines().count(), 6);
}

/// Regression test: an exiting child may still be alive when the next record is written to it. That attempt must not
/// count as failed, since the child never read the record.
#[test]
fn idle_child_exit_costs_no_attempt() {
    for handler in [
        &exec_child::handler("read -r line; respond done"),
        &exec_child::handler("read -r line; respond done; sleep 0.1"),
    ] {
        let (summary, events) =
            run(handler, "--concurrency 2 --generate 20,20,10 --records 20").success();
        assert_eq!(
            (&summary["records"], &summary["failed"]),
            (&20.into(), &0.into()),
            "{handler}: {:?}",
            failure_reasons(&events)
        );
    }
}

#[test]
fn crashed_child_is_replaced_and_record_retried() {
    let run = run(
        &child_handler("exit 1"),
        "--retry 1ms,1,1ms,0 --generate 12,12,10 --records 12",
    );
    assert_each_failed_once(run, 12, "exited");
}

/// Runs a handler that must stop the run, without an event log. Returns the exit code and stderr.
fn run_until_stopped(handler: &str) -> (Option<i32>, String) {
    let run = "run --brokers mock --generate 20,5,10 --records 20";
    run_stderr(run, &["--handler", handler])
}

/// A missing or non-executable handler command must stop the run, which would otherwise retry forever.
#[test]
fn missing_command_stops_the_run() {
    let folder = tempfile::tempdir().unwrap();
    let plain = folder.path().join("plain");
    std::fs::write(&plain, "").unwrap();
    for (handler, expected) in [
        (
            "exec:no-such-command --at all",
            "127: the shell did not find",
        ),
        (
            &*format!("exec:{}", plain.display()),
            "126: the shell could not execute",
        ),
    ] {
        let (code, text) = run_until_stopped(handler);
        assert_eq!(code, Some(1), "{text}");
        assert!(text.contains(expected), "{text}");
    }
}

/// A handler command that worked before and is now missing may be in the middle of a redeployment, so it is retried.
#[test]
fn temporarily_missing_command_is_retried() {
    let responds_first = &exec_child::handler(
        r#"while read -r line; do
        case "$line" in *'"offset":0,'*) respond done;; *'"attempt":1,'*) exit 127;; *) respond done;; esac
    done"#,
    );
    let (summary, events) = run(
        responds_first,
        "--concurrency 1 --retry 1ms,1,1ms,0 --generate 4,1,10 --records 4",
    )
    .success();
    assert_eq!(summary["records"], 4);
    assert_eq!(
        count_events(&events, "failed"),
        3,
        "{:?}",
        failure_reasons(&events)
    );
}

#[test]
fn error_reports_how_child_exited() {
    for (end, expected) in [
        ("exit 3", "with exit code 3"),
        ("kill -9 $$", "with signal 9"),
        ("exec >&- <&-; sleep 90", "closed its stdin or stdout"),
    ] {
        let run = run(
            &child_handler(end),
            "--retry 1ms,1,1ms,0 --generate 2,2,10 --records 2",
        );
        assert_each_failed_once(run, 2, expected);
    }
}

/// The error hints that the child may buffer its output. Without the hint, users look for the bug in Keyway.
#[test]
fn timeout_error_hints_at_buffering() {
    let mut run = run(
        "exec:cat > /dev/null",
        "--handler-timeout 200ms --retry 1ms,1,1ms,0 --generate 1,1,10",
    );
    // On a busy machine, the first child may really be slow to start.
    run.wait_until("the hint", |events| {
        failure_reasons(events)
            .iter()
            .any(|reason| reason.contains("--unbuffered"))
    });
}

#[test]
fn timeout_error_names_a_slow_start() {
    // The second record is larger than a pipe's buffer.
    for bytes in [10, 300_000] {
        let options = format!(
            "--handler-timeout 200ms --retry 1 --dead-letter dead --generate 1,1,{bytes} --records 1"
        );
        let (_, events) = run("exec:sleep 90; cat", &options).success();
        let reason = failure_reasons(&events).pop_first().unwrap();
        assert!(
            reason.contains("is slow to start") && !reason.contains("flush"),
            "{reason}"
        );
    }
}

/// This test times out if `--handler-timeout` is ignored.
#[test]
fn hung_child_is_killed_with_descendants() {
    let folder = tempfile::tempdir().unwrap();
    let started = folder.path().join("pids");
    let hang = format!("sleep 90 & echo $! >> {}; wait", started.display());
    let run = run(
        &child_handler(&hang),
        "--handler-timeout 3s --retry 1ms,1,1ms,0 --generate 4,4,10 --records 4",
    );
    assert_each_failed_once(run, 4, "no response within 3s");
    let pids = read_pids(&started);
    assert_eq!(pids.len(), 4);
    assert_all_exited(&pids);
}

/// Without a size limit for responses, the attempt would fail with a timeout instead.
#[test]
fn oversized_response_fails_the_attempt() {
    let run = run(
        &child_handler("head -c 5000000 /dev/zero; sleep 90"),
        "--retry 1ms,1,1ms,0 --generate 2,2,10 --records 2",
    );
    assert_each_failed_once(run, 2, "more than 4194304 bytes");
}

#[test]
fn invalid_first_response_stops_the_run() {
    for line in ["ok", "{}", "'{\"outcome\":\"done\"}'", "\"$line\""] {
        let (code, text) =
            run_until_stopped(&format!("exec:while read -r line; do echo {line}; done"));
        assert_eq!(code, Some(1), "{text}");
        for advice in [r#"like {"offset":7,"outcome":"done"}"#, "logs to stderr"] {
            assert!(text.contains(advice), "{line}: {text}");
        }
    }
}

#[test]
fn invalid_later_response_fails_the_attempt() {
    let first = r#"case $line in *'"offset":0,'*) ;; *) echo fine;; esac"#;
    let options = "--retry 1ms,1,1ms,0 --generate 4,1,10 --records 4";
    let (summary, events) = run(&child_handler(first), options).success();
    assert_eq!([&summary["records"], &summary["failed"]], [4, 3]);
    for reason in failure_reasons(&events) {
        assert!(
            reason.contains("a response of 4 bytes: expected an object"),
            "{reason}"
        );
    }
}

/// A crashing child must be restarted with a backoff. The second handler checks that an unparsable line does not reset
/// the backoff, and completes the first record, so that the run continues.
#[test]
fn crash_looping_child_restarts_with_backoff() {
    let unparsable = r#"while read -r line; do case $line in *'"offset":0,'*) respond done;; *) echo fine;; esac; done"#;
    for handler in ["exec:exit 1", &exec_child::handler(unparsable)] {
        let mut run = run(
            handler,
            "--concurrency 1 --retry 1ms,1,1ms,5 --generate 2,1,10",
        );
        run.wait_until("five attempts", |events| {
            count::exactly(count_events(events, "failed"), 5)
        });
        run.signal("TERM");
        run.signal("INT");
        let (_, _, events) = run.wait_for_exit();
        let failed = events.iter().filter(|event| event.is("failed"));
        let times: Vec<u64> = failed
            .map(|event| event.0["ns"].as_u64().unwrap())
            .collect();
        // The backoffs are 100, 200, 400 and 800 ms.
        assert!(times[4] - times[0] >= 1_450_000_000, "{handler}: {times:?}");
    }
}

/// These child processes ignore EOF on stdin, so they would outlive the engine unless it killed them.
#[test]
fn child_that_ignores_eof_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    let started = folder.path().join("pids");
    let handler = exec_child::handler(&format!(
        "echo $$ >> {0}; while read -r line; do respond done; done; sleep 90 & echo $! >> {0}; wait",
        started.display()
    ));
    let run = run(&handler, "--concurrency 2 --generate 20,5,10 --records 20");
    run.success();
    let pids = read_pids(&started);
    assert!(pids.len() >= 2, "{pids:?}");
    assert_all_exited(&pids);
}

/// Hung child processes must not outlive the engine. A second signal kills those whose records are abandoned, and a
/// third kills all of them.
#[test]
fn hung_children_die_on_forced_exit() {
    for signals in [2, usize::MAX] {
        let folder = tempfile::tempdir().unwrap();
        let started = folder.path().join("pids");
        let handler = format!(
            "exec:read -r line; sleep 90 & echo $! >> {}; wait",
            started.display()
        );
        let mut run = run(
            &handler,
            "--handler-timeout 1h --concurrency 3 --generate 20,20,10",
        );
        run.wait_until("all children hang", |_| {
            count::exactly(read_pids(&started).len(), 3)
        });
        run.signal_until_exit(signals);
        let (status, _, _) = run.wait_for_exit();
        assert_eq!(status.code(), Some(1));
        assert_all_exited(&read_pids(&started));
    }
}

/// Each child's pipes are close-on-exec, so no other child keeps them open.
#[test]
fn children_exit_when_engine_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    let started = folder.path().join("pids");
    let handler =
        child_handler(":").replace("exec:", &format!("exec:echo $$ >> {};", started.display()));
    let mut run = run(&handler, "--concurrency 4 --generate 3000,10,20");
    run.wait_until("some records are done", |events| {
        count::at_least(count_events(events, "done"), 20)
    });
    run.signal("KILL");
    run.wait_for_exit();
    let pids = read_pids(&started);
    assert!(!pids.is_empty());
    assert_all_exited(&pids);
}

#[test]
fn locale_defaults_to_utf8() {
    let handler = &exec_child::handler(r#"read -r line; respond retry "\"error\":\"LANG=$LANG\"""#);
    let runs = [
        (None, "LANG=C.UTF-8"),
        (Some(("LANG", "")), "LANG=C.UTF-8"),
        (Some(("LANG", "C")), "LANG=C"),
        (Some(("LC_ALL", "C")), "LANG="),
        (Some(("LC_CTYPE", "C")), "LANG="),
    ];
    let runs = runs.map(|(variable, expected)| {
        let mut command = keyway("");
        command
            .env_remove("LANG")
            .env_remove("LC_ALL")
            .env_remove("LC_CTYPE");
        command.env("RUST_LOG", "error").envs(variable);
        let options = "--generate 1,1,1 --records 1 --retry 1 --dead-letter dead";
        (
            Run::from_command(&mut command, &["--handler", handler], options),
            expected,
        )
    });
    for (run, expected) in runs {
        assert_eq!(
            failure_reasons(&run.success().1),
            [expected.to_owned()].into()
        );
    }
}
