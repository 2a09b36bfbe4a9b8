//! The closing JSON line and the exit code.

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use keyway::{Report, Status};
use serde::Serialize;

use super::guard::is_held_for_letters;
use super::handlers::Gauge;
use super::watch::{Cause, End};
use crate::exit;
use crate::log::complain;

/// The results of a run, in the names of the contract.
#[derive(Debug, Serialize)]
struct Summary {
    records: u64,
    seconds: f64,
    seconds_total: f64,
    rate: f64,
    commits: u64,
    failed: u64,
    max_running: u64,
    fetched_bytes: u64,
    processed_bytes: u64,
}

impl Summary {
    fn of_report(report: &Report, gauge: &Gauge) -> Self {
        Self {
            records: report.records,
            seconds: report.running.as_secs_f64(),
            seconds_total: report.assigned.as_secs_f64(),
            rate: rate(report.records, report.running),
            commits: report.commits,
            failed: report.failed,
            max_running: gauge.max_running(),
            fetched_bytes: report.fetched_bytes,
            processed_bytes: gauge.done_bytes(),
        }
    }

    /// Returns the results of an engine that had to stop, from its last status and the time since its start.
    fn of_status(status: &Status, elapsed: Duration, gauge: &Gauge) -> Self {
        Self {
            records: status.completed,
            seconds: elapsed.as_secs_f64(),
            seconds_total: elapsed.as_secs_f64(),
            rate: rate(status.completed, elapsed),
            commits: status.commits,
            failed: status.failed,
            max_running: gauge.max_running(),
            fetched_bytes: gauge.done_bytes(),
            processed_bytes: gauge.done_bytes(),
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

/// Prints the closing line. Returns the exit code.
pub(super) fn conclude(end: &End, status: &Status, gauge: &Gauge) -> ExitCode {
    let summary = match &end.result {
        Ok(report) => Summary::of_report(report, gauge),
        Err(reason) => {
            complain(reason);
            Summary::of_status(status, end.elapsed, gauge)
        }
    };
    let printed = serde_json::to_string(&summary)
        .map_err(io::Error::from)
        .and_then(|line| writeln!(io::stdout(), "{line}"));
    if let Err(error) = printed {
        complain(format!("the closing line can't be printed: {error}"));
    }
    if let Some(fault) = &end.fault {
        complain(fault);
        return exit::negative();
    }
    if is_held_for_letters(status) {
        complain(
            "records were left, because too many became dead letters. Find out why they are refused, or allow more \
             dead letters with --max-dead-letters",
        );
        return exit::negative();
    }
    match &end.result {
        Ok(report) if is_success(end.cause, report) => exit::SUCCESS,
        _ => exit::negative(),
    }
}

fn is_success(cause: Cause, report: &Report) -> bool {
    let orderly = report.all_committed && report.left_running == 0;
    match cause {
        Cause::Idle => orderly && report.left_open == 0,
        // Records that were received but not asked for are no failure.
        Cause::Engine | Cause::Signal | Cause::Done => orderly,
        Cause::Fault | Cause::Lack => false,
    }
}
