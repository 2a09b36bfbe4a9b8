//! The command when its stderr or stdout is closed, full or stalled.

use std::io::{BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use crate::common::{
    KillOnDrop, Run, TIMEOUT, count_events, keyway, keyway_with_ulimit, poll_until, signal,
    temp_file,
};
use crate::count;
use crate::exec_child;

/// A child that logs 100 lines of 1,000 bytes for each record, and exits if it can't. 50 records overflow every buffer.
const VERBOSE_CHILD: &str = r#"lines=$(yes "$(printf %0999d 0)" | head -n 100)
    while read -r line; do echo "$lines" >&2 || exit 1; respond done; done"#;
const LOAD: &str = "--generate 50,50,10 --concurrency 1";

/// Returns a stream whose reader is gone.
fn closed() -> OwnedFd {
    let (_, writer) = UnixStream::pair().unwrap();
    writer.shutdown(Shutdown::Write).unwrap();
    writer.into()
}

/// Returns the reader and the writer of a stream whose buffer is full.
fn stalled() -> (UnixStream, OwnedFd) {
    let (reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(b"\n").is_ok() {}
    writer.set_nonblocking(false).unwrap();
    (reader, writer.into())
}

fn start(stderr: impl Into<Stdio>, arguments: &str) -> Run {
    Run::from_command(
        keyway("").env_remove("RUST_LOG").stderr(stderr),
        &["--handler", &exec_child::handler(VERBOSE_CHILD)],
        &format!("{LOAD} {arguments}"),
    )
}

fn wait_until_done(run: &mut Run) {
    run.wait_until("all records are done", |events| {
        assert_eq!(count_events(events, "failed"), 0);
        count::exactly(count_events(events, "done"), 50)
    });
}

fn exit_code(mut child: KillOnDrop) -> Option<i32> {
    poll_until("the exit", || child.0.try_wait().unwrap()).code()
}

#[test]
fn closed_stderr_fails_no_record() {
    let mut run = start(closed(), "--records 50");
    wait_until_done(&mut run);
    run.success();
}

#[test]
fn full_stderr_fails_no_record() {
    let log = temp_file("");
    let output = keyway_with_ulimit("-f 0")
        .args(format!("run --brokers mock {LOAD} --retry 1 --until-idle 100ms").split(' '))
        .args(["--handler", &exec_child::handler(VERBOSE_CHILD)])
        .stderr(log.reopen().unwrap())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

#[test]
fn closed_streams_keep_exit_codes() {
    for (arguments, code) in [
        ("run --brokers mock --generate 1,1,1 --records 1", 0),
        ("run --brokers mock --expired dead-letter --log json", 2),
        ("config check --brokers mock --expired dead-letter", 2),
    ] {
        let child = keyway(arguments).stdout(closed()).stderr(closed()).spawn();
        let child = KillOnDrop(child.unwrap());
        assert_eq!(exit_code(child), Some(code), "{arguments}");
    }
}

#[test]
fn stalled_stderr_drops_and_counts_lines() {
    let (reader, writer) = stalled();
    let mut run = start(writer, "");
    wait_until_done(&mut run);
    reader.set_read_timeout(Some(TIMEOUT)).unwrap();
    let (mut written, mut dropped) = (0, 0);
    for line in BufReader::new(reader).lines().map(Result::unwrap) {
        written += line.bytes().filter(|_| line.starts_with("00")).count();
        if let Some((_, rest)) = line.split_once("keyway: dropped ") {
            if dropped == 0 {
                run.signal("TERM");
            }
            dropped += rest.split(' ').next().unwrap().parse::<usize>().unwrap();
        }
    }
    assert!(dropped > 0 && written > 0);
    // A line of the child may be cut where the dropping begins or ends.
    assert!(
        written.div_ceil(999) + dropped >= 5_000,
        "{written} {dropped}"
    );
    run.success();
}

/// As with `2>&1` into a pipe that nobody reads.
#[test]
fn signal_ends_run_with_stalled_streams() {
    let (_reader, writer) = stalled();
    let events = temp_file("");
    let child = keyway("run --brokers mock --generate 1,1,1 --grace 5s --events")
        .arg(events.path())
        .env_remove("RUST_LOG")
        .stdout(writer.try_clone().unwrap())
        .stderr(writer)
        .spawn();
    let child = KillOnDrop(child.unwrap());
    poll_until("the record is done", || {
        let events = std::fs::read_to_string(events.path()).unwrap();
        events.contains(r#""done""#).then_some(())
    });
    signal(&child.0, "TERM");
    assert_eq!(exit_code(child), Some(0));
}

#[test]
fn working_stderr_gets_every_line() {
    let log = temp_file("");
    start(log.reopen().unwrap(), "--records 50").success();
    let log = std::fs::read_to_string(log.path()).unwrap();
    let lines = log.lines().filter(|line| line.ends_with("0000000000"));
    assert!(lines.count() >= 5_000);
    assert!(!log.contains("dropped"));
}
