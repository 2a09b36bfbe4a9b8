//! The final JSON summary and the exit code.

use std::process::ExitCode;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};
use std::{io, thread};

use keyway::{Report, Status};
use serde::Serialize;

use crate::handlers::HandlerStats;
use crate::options::guard::hit_dead_letter_limit;
use crate::output::log::print_error;
use crate::output::{exit, print_json, stderr};
use crate::supervisor::signals::Signal;
use crate::supervisor::{RunResult, StopCause};

/// How long stdout may block before the deadline and signals are checked, and between these checks.
const STDOUT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The statistics of a run. Scripts rely on the field names.
#[derive(Clone, Copy, Debug, Serialize)]
struct Summary {
    records: u64,
    seconds: f64,
    seconds_total: f64,
    rate: f64,
    commits: u64,
    failed: u64,
    expired: u64,
    superseded: u64,
    filtered: u64,
    max_running: u64,
    fetched_bytes: u64,
    processed_bytes: u64,
}

impl Summary {
    fn of_report(report: &Report, status: &Status, stats: &HandlerStats) -> Self {
        Self {
            records: report.records,
            seconds: report.running.as_secs_f64(),
            seconds_total: report.assigned.as_secs_f64(),
            rate: rate(report.records, report.running),
            commits: report.commits,
            failed: report.failed,
            expired: status.expired,
            superseded: status.superseded,
            filtered: keyway::__private::filtered(status),
            max_running: stats.max_running(),
            fetched_bytes: report.fetched_bytes,
            processed_bytes: stats.done_bytes(),
        }
    }

    /// Builds the summary for an engine that stopped with an error, from its last status and its uptime.
    fn of_status(status: &Status, elapsed: Duration, stats: &HandlerStats) -> Self {
        Self {
            records: status.completed,
            seconds: elapsed.as_secs_f64(),
            seconds_total: elapsed.as_secs_f64(),
            rate: rate(status.completed, elapsed),
            commits: status.commits,
            failed: status.failed,
            expired: status.expired,
            superseded: status.superseded,
            filtered: keyway::__private::filtered(status),
            max_running: stats.max_running(),
            fetched_bytes: stats.done_bytes(),
            processed_bytes: stats.done_bytes(),
        }
    }
}

/// Returns records per second; 0 if no time has passed, since JSON has no infinity.
fn rate(records: u64, time: Duration) -> f64 {
    if time.is_zero() {
        0.0
    } else {
        records as f64 / time.as_secs_f64()
    }
}

/// Prints the summary and returns the exit code.
pub(super) fn print_and_exit_code(
    end: &RunResult,
    status: &Status,
    stats: &HandlerStats,
    signals: &Receiver<Signal>,
) -> ExitCode {
    let summary = match &end.result {
        Ok(report) => Summary::of_report(report, status, stats),
        Err(reason) => {
            print_error(reason);
            Summary::of_status(status, end.elapsed, stats)
        }
    };
    if let Err(error) = print(summary, end.deadline, signals) {
        print_error(format!("the summary can't be printed: {error}"));
    }
    if let Some(fatal_error) = &end.fatal_error {
        print_error(fatal_error);
        return exit::negative();
    }
    if hit_dead_letter_limit(status) {
        print_error(
            "records were left unprocessed, because too many became dead letters. Find out why they are rejected, \
             or allow more dead letters with --max-dead-letters",
        );
        return exit::negative();
    }
    match &end.result {
        Ok(report) if is_success(end.cause, report) => exit::SUCCESS,
        _ => exit::negative(),
    }
}

/// Prints the summary. If stdout is not read, this waits until the exit deadline or a signal.
fn print(
    summary: Summary,
    deadline: Option<Instant>,
    signals: &Receiver<Signal>,
) -> io::Result<()> {
    stderr::catch_up();
    let (sender, printed) = channel();
    let printer = thread::Builder::new().spawn(move || sender.send(print_json(&summary)));
    if printer.is_err() {
        return print_json(&summary);
    }
    loop {
        if let Ok(result) = printed.recv_timeout(STDOUT_POLL_INTERVAL) {
            return result;
        }
        // Give up if the next check would come too late.
        let is_late = deadline.is_some_and(|end| Instant::now() + STDOUT_POLL_INTERVAL >= end);
        if is_late || signals.try_recv().is_ok() {
            return Err(io::Error::other("stdout is not read"));
        }
    }
}

fn is_success(cause: StopCause, report: &Report) -> bool {
    let orderly = report.all_committed && report.left_running == 0;
    match cause {
        StopCause::Idle => orderly && report.left_open == 0,
        // These stop causes don't require all fetched records to complete, so leftover records are not a failure.
        StopCause::Engine | StopCause::Signal | StopCause::Done => orderly,
        StopCause::FatalError | StopCause::Unavailable => false,
    }
}
