//! `keyway group wait`: waits until a record is done, or all records of some topics.

use std::process::ExitCode;
use std::time::Duration;

use keyway::RecordId;
use keyway::group::{Group, GroupError, OpenTransactions};
use serde_json::{Value, json};

use super::{CommandError, Target, print_json, print_text};
use crate::output::exit;
use crate::parse;

const DEFAULT_WITHIN: Duration = Duration::from_secs(60);

/// Wait until the group has committed that a record is done, even if earlier ones are stuck
///
/// Done means that the record will not run: it was handled, skipped, given up or deleted, or the group's offset was set
/// beyond it.
///
/// Prints {"group":..,"topic":..,"partition":..,"offset":..,"done":true}, or with --topic {"group":..,"topics":[..],"done":true}.
///
/// Exit code 1 if a record is not done in time, or its partition or topic does not exist.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,

    /// The record, as logs and the status page name it: orders/4/5112
    #[arg(value_name = "TOPIC/PARTITION/OFFSET", value_parser = parse::record, required_unless_present = "topics")]
    record: Option<RecordId>,

    /// Wait for all records that this topic has now, in place of one record. May be repeated
    #[arg(
        long = "topic",
        short_alias = 't',
        value_name = "TOPIC",
        value_delimiter = ',',
        conflicts_with = "record"
    )]
    topics: Vec<String>,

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
    let (result, text) = match &args.record {
        Some(position) => wait_for_record(&group, position, within)?,
        None => wait_for_topics(&group, &args.topics, within)?,
    };
    if json {
        print_json(&result)?;
    } else {
        print_text(&text)?;
    }
    Ok(exit::SUCCESS)
}

/// Returns the result as JSON and as text.
fn wait_for_record(
    group: &Group,
    record: &RecordId,
    within: Duration,
) -> Result<(Value, String), CommandError> {
    group.wait_for_record(record, within)?;
    let RecordId {
        topic,
        partition,
        offset,
    } = record;
    let result = json!({"group": group.id(), "topic": topic, "partition": partition, "offset": offset, "done": true});
    Ok((result, format!("{record} is done.\n")))
}

fn wait_for_topics(
    group: &Group,
    topics: &[String],
    within: Duration,
) -> Result<(Value, String), CommandError> {
    let mut ends = Vec::new();
    for topic in topics {
        let partitions = group.partitions_of(topic.trim())?;
        if partitions.is_empty() {
            return Err(CommandError::no_such_topic(topic));
        }
        for (partition, end) in group.log_ends(&partitions)? {
            ends.push((partition, end.map_err(GroupError::Client)?.offset));
        }
    }
    group.wait_for_offsets(&ends, within)?;
    let result = json!({"group": group.id(), "topics": topics, "done": true});
    Ok((
        result,
        format!("All records of {} are done.\n", topics.join(", ")),
    ))
}
