//! `keyway group inspect`.

mod partition;
mod stages;

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use keyway::group::{Group, GroupError, GroupState, Liveness, OpenTransactions};
use keyway_offsets::DEFAULT_CAP_CHARS;
use serde::Serialize;

use self::partition::Partition;
use super::{CommandError, Target, finish_command, print_json, print_text};
use crate::cluster::members::{LeftTopics, set_owners};
use crate::cluster::polling;
use crate::cluster::position::{PartitionPosition, fetch_positions_checked, totals};
use crate::output::log::print_error;
use crate::output::table::{Row, or_unknown, pluralize, table};
use crate::output::{escape, exit};

/// Moves the cursor home and clears the screen.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

/// Show a group's committed offsets, remaining work, holes and riders, and each partition's member
///
/// REMAINING counts the incomplete offsets. KAFKA LAG is the log end offset minus the committed offset: it includes all
/// finished records above a stuck one. The records of deferred keys are an estimate.
///
/// Prints {"group":..,"state":..,"members":..,"live":..,"remaining":..,"lag":..,"partitions":[..],"uncommitted":[..]}.
/// "live" is null if it is not known. For metadata that can't be decoded, the output has the error and any parts that
/// could be.
///
/// Given the name of an application with stages, it lists their groups: "stages":[{"stage":..,"group":..}].
///
/// Exit code 1 if nothing is committed, or if offset metadata can't be decoded.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,

    /// Show only this topic. May be repeated [default: all topics in which the group has a commit]
    #[arg(long = "topic", value_name = "TOPIC", short_alias = 't', num_args = 1.., value_delimiter = ',')]
    topics: Vec<String>,

    /// Show only partitions with holes, lag or an error
    #[arg(long)]
    trouble: bool,

    /// Refresh at this interval until a signal arrives. With JSON output, each refresh is one line [default without a
    /// value: 2s]
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "2s", value_parser = polling::interval)]
    watch: Option<Duration>,

    /// The broker's size limit for offset metadata (offset.metadata.max.bytes)
    #[arg(long, value_name = "CHARS", default_value_t = DEFAULT_CAP_CHARS)]
    limit: usize,
}

/// The command's output.
#[derive(Debug, Serialize)]
struct Report {
    group: String,
    state: String,
    members: Option<usize>,
    live: Option<bool>,
    remaining: Option<u64>,
    lag: Option<u64>,
    partitions: Vec<Partition>,
    /// The partitions of the group's topics that have no commit.
    uncommitted: Vec<Partition>,
    /// The topics in which the group has commits, but which no member reads. They are not counted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    left_topics: Vec<String>,
    /// The stages of the application with this name, if no such group has committed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stages: Vec<stages::Stage>,
    /// The number of partitions that --trouble hides.
    #[serde(skip)]
    hidden_count: usize,
}

pub(super) fn inspect(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    let group = args.target.open(None, OpenTransactions::LookPast)?;
    let code = query_and_print(&group, args, json)?;
    let Some(every) = args.watch else {
        return Ok(code);
    };
    let signals = polling::signals()?;
    while signals.recv_timeout(every).is_err() {
        // Only a signal ends the watch, so the exit code of one query does not count.
        let _ = match query_and_print(&group, args, json) {
            // The first query succeeded, so the error may be transient: keep polling.
            Err(error @ CommandError::Group(_)) => finish_command(Err(error), json),
            other => other?,
        };
    }
    Ok(exit::SUCCESS)
}

/// Queries the group once and prints the result.
fn query_and_print(group: &Group, args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    let mut positions = fetch_positions_checked(group, &args.topics)?;
    let state = group.state();
    let mut left_topics = LeftTopics::default();
    if let Ok(state) = &state {
        set_owners(&mut positions, state);
        if args.topics.is_empty() {
            left_topics.remove_from(&mut positions, state);
        }
    }
    let log_error = positions
        .iter()
        .find_map(|position| position.log.as_ref().err());
    for error in state.as_ref().err().into_iter().chain(log_error) {
        tracing::warn!("{error}");
    }
    let mut report = Report::new(group.id(), state, &positions);
    report.left_topics = left_topics.names();
    for position in &positions {
        let is_healthy = position.remaining() == Some(0)
            && position.lag().unwrap_or(0) == 0
            && position.error().is_none();
        match (args.trouble && is_healthy, position.is_uncommitted()) {
            (true, _) => report.hidden_count += 1,
            (false, true) => report.uncommitted.push(Partition::of(position, args.limit)),
            (false, false) => report.partitions.push(Partition::of(position, args.limit)),
        }
    }
    let found =
        !positions.iter().all(PartitionPosition::is_uncommitted) || !report.left_topics.is_empty();
    if !found && report.live == Some(false) {
        report.stages = stages::of(group);
    }
    match (json, args.watch) {
        (true, _) => print_json(&report)?,
        (false, None) => print_text(&report.to_text())?,
        (false, Some(_)) => {
            // Written directly, since `print_text` would escape the control codes.
            io::stdout().write_all(CLEAR_SCREEN.as_bytes())?;
            print_text(&report.to_text())?;
        }
    }
    if !found {
        let suffix = if positions.is_empty() {
            ""
        } else {
            " in these topics"
        };
        print_error(format!(
            "group {} has committed nothing{suffix}",
            report.group
        ));
    }
    Ok(exit::of(
        found && positions.iter().all(|position| position.error().is_none()),
    ))
}

impl Report {
    fn new(
        group: &str,
        state: Result<GroupState, GroupError>,
        positions: &[PartitionPosition],
    ) -> Self {
        let (remaining, lag) = totals(positions);
        let (state, members, live) = match state {
            Err(_) => ("unknown".to_owned(), None, None),
            Ok(state) => {
                let live = match state.liveness() {
                    Liveness::Live => Some(true),
                    Liveness::Stopped => Some(false),
                    Liveness::Absent if positions.iter().all(PartitionPosition::is_uncommitted) => {
                        Some(false)
                    }
                    _ => None,
                };
                (state.name, Some(state.members), live)
            }
        };
        Self {
            group: group.to_owned(),
            state,
            members,
            live,
            remaining,
            lag,
            partitions: Vec::new(),
            uncommitted: Vec::new(),
            left_topics: Vec::new(),
            stages: Vec::new(),
            hidden_count: 0,
        }
    }

    fn to_text(&self) -> String {
        const HEADERS: &[&str] = &[
            "TOPIC",
            "PARTITION",
            "COMMITTED",
            "LOG END",
            "REMAINING",
            "KAFKA LAG",
            "HOLES",
            "ENCODING",
            "CHARS",
            "RIDER",
        ];
        let live = match (self.live, self.members) {
            (Some(true), Some(members)) => format!("live, {members} member(s)"),
            (Some(false), _) => "not live".to_owned(),
            _ => "live or not: unknown".to_owned(),
        };
        let (left, lag) = (or_unknown(self.remaining), or_unknown(self.lag));
        let mut text = format!(
            "group {}: {live} ({}), {left} remaining (Kafka lag: {lag})\n",
            escape::line(&self.group),
            self.state
        );
        if self.hidden_count > 0 {
            text += &format!(
                "not shown: {} with nothing remaining\n",
                pluralize(self.hidden_count, "partition")
            );
        }
        if !self.left_topics.is_empty() {
            text += &format!(
                "not counted, since no member reads them: {}\n",
                self.left_topics.join(", ")
            );
        }
        if !self.stages.is_empty() {
            text += &stages::to_text(&self.stages);
        }
        let shown = self.partitions.iter().chain(&self.uncommitted);
        let rows: Vec<Row> = shown.map(Partition::row).collect();
        if rows.is_empty() {
            return text;
        }
        text.push('\n');
        text.push_str(&table(HEADERS, &rows));
        if self
            .partitions
            .iter()
            .any(|partition| partition.picture.is_some())
        {
            text.push_str(
                "\n# done   + partly done   . not done   | committed offset: everything below is done\n",
            );
        }
        text
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json, to_value};

    use super::*;

    #[test]
    fn unknown_state_has_null_liveness() {
        let gone = Err(GroupError::Unclear {
            group: "g".to_owned(),
            state: "x".to_owned(),
        });
        let report = to_value(Report::new("g", gone, &[])).unwrap();
        assert_eq!(
            (&report["state"], &report["live"]),
            (&json!("unknown"), &Value::Null)
        );
    }
}
