//! `exec:` and `http:` on a host that runs out of file descriptors. That limit also binds root, unlike the process limit.

use std::fs;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use crate::common::server::ServerProcess;
use crate::common::{
    BINARY_VALUES, Run, count_events, failure_reasons, keyway_with_ulimit, poll_until, temp_file,
};
use crate::count;
use crate::exec_child::{self, COMPLETE_ALL};
use crate::http::{OK, Server};

/// More concurrent calls than the descriptors of `LIMIT` allow.
const LOAD: &str = "--concurrency 150 --generate 600,600,10";
const LIMIT: &str = "-n 128";

/// Returns a handler whose children complete nothing until `release` exists. Each appends to it when its stdin ends.
fn held_children(release: &Path) -> String {
    let release = release.display();
    exec_child::handler(&format!(
        "until [ -e {release} ]; do sleep 0.2; done; {COMPLETE_ALL}; echo >> {release}"
    ))
}

fn start(handler: &str, options: &str) -> Run {
    Run::from_command(
        keyway_with_ulimit(LIMIT).env("RUST_LOG", "error"),
        &[BINARY_VALUES, "--handler", handler],
        &format!("{LOAD} --records 600 --handler-timeout 1m {options}"),
    )
}

/// Calls `release` once a call has hit the limit, and asserts that every record completes with its first attempt.
fn assert_no_attempt_is_used(mut run: Run, release: impl FnOnce()) {
    run.wait_until("exhaustion", |events| count_events(events, "failed") > 0);
    release();
    let (summary, events) = run.success();
    let reasons = failure_reasons(&events);
    assert_eq!(summary["failed"], 0, "{reasons:?}");
    assert_eq!(count_events(&events, "done"), 600);
    let mut starts = events.iter().filter(|event| event.is("start"));
    assert!(starts.all(|event| event.attempt() == 1));
    for reason in reasons {
        assert!(reason.contains("out of file descriptors"), "{reason}");
    }
}

#[test]
fn soft_limit_is_raised_for_children() {
    let calls = temp_file("");
    let path = calls.path().display();
    let run = Run::from_command(
        &mut keyway_with_ulimit("-S -n 64"),
        &[
            "--handler",
            &format!("exec:read -r line; echo >> {path}; read -r line"),
        ],
        "--concurrency 50 --generate 50,50,10 --handler-timeout 1m",
    );
    poll_until("all children have a record", || {
        assert_eq!(failure_reasons(&run.events()).first(), None);
        count::exactly(fs::read(calls.path()).unwrap().len(), 50).then_some(())
    });
}

#[test]
fn failed_spawn_uses_no_attempt() {
    for options in ["", "--batch 2"] {
        let folder = tempfile::tempdir().unwrap();
        let release = folder.path().join("release");
        let run = start(&held_children(&release), options);
        assert_no_attempt_is_used(run, || fs::write(&release, "").unwrap());
    }
}

/// With a host name, the resolver may be the one that lacks a descriptor.
#[test]
fn failed_socket_uses_no_attempt() {
    for (host, options) in [
        ("127.0.0.1", ""),
        ("127.0.0.1", "--batch 2"),
        ("localhost", ""),
    ] {
        let release = Arc::new(OnceLock::new());
        let released = Arc::clone(&release);
        let server = Server::start(move |_| {
            released.wait();
            OK.to_owned()
        });
        let run = start(&server.address.replace("127.0.0.1", host), options);
        assert_no_attempt_is_used(run, || release.set(()).unwrap());
    }
}

#[test]
fn concurrency_drops_and_recovers() {
    let folder = tempfile::tempdir().unwrap();
    let release = folder.path().join("release");
    let run = ServerProcess::spawn(
        keyway_with_ulimit(LIMIT)
            .args(format!("run --brokers mock {LOAD} --handler-timeout 1m").split(' '))
            .args(["--handler", &held_children(&release)]),
    );
    let warning = run.wait_for_log("lowered the concurrency");
    assert!(warning.contains("ulimit -n"), "{warning}");
    fs::write(&release, "").unwrap();
    poll_until("extra children exit", || fs::read(&release).unwrap().pop());
    run.wait_for_log("restored the concurrency");
    run.wait_for_status("/totals/calls_limit", 150);
}
