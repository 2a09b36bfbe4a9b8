//! `keyway group wait`: waits until a record is done.

use std::process::ExitCode;
use std::time::Duration;

use keyway::RecordId;
use keyway::group::OpenTransactions;
use serde_json::json;

use super::{CommandError, Target, print_json, print_text};
use crate::output::exit;
use crate::parse::{self, RecordPosition};

const DEFAULT_WITHIN: Duration = Duration::from_secs(60);

/// Wait until the group has committed that a record is done, even if earlier ones are stuck
///
/// Done means that the record will not run: it was handled, skipped, given up or deleted, or the group's offset was set
/// beyond it.
///
/// Prints {"group":..,"topic":..,"partition":..,"offset":..,"done":true}.
///
/// Exit code 1 if the record is not done in time, or its partition does not exist.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,

    /// The record, as logs and the status page name it: orders/4/5112
    #[arg(value_name = "TOPIC/PARTITION/OFFSET", value_parser = parse::record)]
    record: RecordPosition,

    /// How long to wait. 0s checks once [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    within: Option<Duration>,
}

pub(super) fn wait(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    if args.target.has_timeout() && args.within.is_none() {
        tracing::warn!(
            runbook = crate::output::log::SETTINGS,
            "--timeout limits each request, and the wait ends after {DEFAULT_WITHIN:?}: set --within to change that"
        );
    }
    let within = args.within.unwrap_or(DEFAULT_WITHIN);
    let group = args.target.open(None, OpenTransactions::LookPast)?;
    let RecordPosition {
        ref topic,
        partition,
        offset,
    } = args.record;
    let record = RecordId {
        topic: topic.clone(),
        partition,
        offset,
    };
    group.wait_for_record(&record, within)?;
    if json {
        print_json(
            &json!({"group": group.id(), "topic": topic, "partition": partition, "offset": offset, "done": true}),
        )?;
    } else {
        print_text(&format!("{record} is done.\n"))?;
    }
    Ok(exit::SUCCESS)
}
