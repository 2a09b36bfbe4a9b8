//! `keyway group inspect`.

mod partition;
mod stages;

use std::process::ExitCode;
use std::time::Duration;

use keyway::group::{Group, GroupError, GroupState, Liveness, OpenTransactions};
use keyway_offsets::DEFAULT_CAP_CHARS;
use serde::Serialize;

use self::partition::Partition;
use super::{Fault, Target, answer, conclude, say};
use crate::cluster::pace;
use crate::cluster::standing::{Standing, standings_in, totals};
use crate::cluster::table::{Row, counted, known, table};
use crate::exit;

/// Moves to the terminal's first line and erases all lines.
const CLEAR: &str = "\x1b[H\x1b[J";

/// Show what a group has committed: offsets, what is left, holes, riders, and whether it is live
///
/// LEFT counts the offsets that are not complete. KAFKA'S LAG is the log's end minus the committed offset: it includes
/// all finished records above a stuck one.
///
/// Answers {"group":..,"state":..,"members":..,"live":..,"remaining":..,"lag":..,"partitions":[..],"uncommitted":[..]}.
/// "live" is null if it is not known. For a text that can't be read, the answer has the error and whatever could be read.
///
/// Given the name of an application with stages, it names their groups: "stages":[{"stage":..,"group":..}].
///
/// Exit code 1 if nothing is committed, or if a text can't be read.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,

    /// As --group
    #[arg(value_name = "GROUP", hide = true, conflicts_with = "group")]
    named: Option<String>,

    /// Show only this topic. May be repeated [default: all topics in which the group has a commit]
    #[arg(long = "topic", value_name = "TOPIC", short_alias = 't', num_args = 1.., value_delimiter = ',')]
    topics: Vec<String>,

    /// Show only partitions with holes, lag or an error
    #[arg(long)]
    trouble: bool,

    /// Show it again after this time, until a signal comes. As JSON, each reading is a line [default without a value: 2s]
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "2s", value_parser = pace::interval)]
    watch: Option<Duration>,

    /// The broker's limit for the text beside an offset (offset.metadata.max.bytes)
    #[arg(long, value_name = "CHARS", default_value_t = DEFAULT_CAP_CHARS)]
    limit: usize,
}

/// The whole answer.
#[derive(Debug, Serialize)]
struct Answer {
    group: String,
    state: String,
    members: Option<usize>,
    live: Option<bool>,
    remaining: Option<u64>,
    lag: Option<u64>,
    partitions: Vec<Partition>,
    /// The other partitions of the group's topics.
    uncommitted: Vec<Partition>,
    /// The stages of the application with this name, if no such group has committed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stages: Vec<stages::Stage>,
    /// The number of partitions that --trouble hides.
    #[serde(skip)]
    left_out: usize,
}

pub(super) fn inspect(args: &Args, json: bool) -> Result<ExitCode, Fault> {
    let group = match &args.named {
        Some(group) => args.target.open_named(group, OpenTransactions::LookPast),
        None => args.target.open(None, OpenTransactions::LookPast),
    }?;
    let code = look(&group, args, json)?;
    let Some(every) = args.watch else {
        return Ok(code);
    };
    let signals = pace::signals()?;
    while signals.recv_timeout(every).is_err() {
        match look(&group, args, json) {
            // The cluster has answered before, so it may again.
            Err(fault @ Fault::Group(_)) => conclude(Err(fault), json),
            other => other?,
        };
    }
    Ok(exit::SUCCESS)
}

/// Reads the group and prints it.
fn look(group: &Group, args: &Args, json: bool) -> Result<ExitCode, Fault> {
    let all = standings_in(group, &args.topics)?;
    let state = group.state();
    let of_logs = all.iter().find_map(|one| one.log.as_ref().err());
    for error in state.as_ref().err().into_iter().chain(of_logs) {
        tracing::warn!("{error}");
    }
    let mut whole = Answer::new(group.id(), state, &all);
    for one in &all {
        let is_fine =
            one.remaining() == Some(0) && one.lag().unwrap_or(0) == 0 && one.error().is_none();
        match (args.trouble && is_fine, one.is_uncommitted()) {
            (true, _) => whole.left_out += 1,
            (false, true) => whole.uncommitted.push(Partition::of(one, args.limit)),
            (false, false) => whole.partitions.push(Partition::of(one, args.limit)),
        }
    }
    let found = !all.iter().all(Standing::is_uncommitted);
    if !found && whole.live == Some(false) {
        whole.stages = stages::of(group);
    }
    match (json, args.watch) {
        (true, _) => answer(&whole)?,
        (false, None) => say(&whole.to_text())?,
        (false, Some(_)) => say(&format!("{CLEAR}{}", whole.to_text()))?,
    }
    if !found {
        let place = if all.is_empty() {
            ""
        } else {
            " in these topics"
        };
        eprintln!("keyway: group {} has committed nothing{place}", whole.group);
    }
    Ok(exit::of(
        found && all.iter().all(|one| one.error().is_none()),
    ))
}

impl Answer {
    fn new(group: &str, state: Result<GroupState, GroupError>, all: &[Standing]) -> Self {
        let (remaining, lag) = totals(all);
        let (state, members, live) = match state {
            Err(_) => ("unknown".to_owned(), None, None),
            Ok(state) => {
                let live = match state.liveness() {
                    Liveness::Live => Some(true),
                    Liveness::Stopped => Some(false),
                    Liveness::Absent if all.iter().all(Standing::is_uncommitted) => Some(false),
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
            stages: Vec::new(),
            left_out: 0,
        }
    }

    fn to_text(&self) -> String {
        const HEADS: &[&str] = &[
            "TOPIC",
            "PARTITION",
            "COMMITTED",
            "LOG END",
            "LEFT",
            "KAFKA'S LAG",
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
        let (left, lag) = (known(self.remaining), known(self.lag));
        let mut text = format!(
            "group {}: {live} ({}), {left} left (Kafka's lag: {lag})\n",
            self.group, self.state
        );
        if self.left_out > 0 {
            text += &format!(
                "not shown: {} with nothing left\n",
                counted(self.left_out, "partition")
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
        text.push_str(&table(HEADS, &rows));
        if self
            .partitions
            .iter()
            .any(|partition| partition.picture.is_some())
        {
            text.push_str(
                "\n# done   + some of it done   . not done   | the committed offset: all below is done\n",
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
    fn an_unknown_state_is_neither_live_nor_not() {
        let gone = Err(GroupError::Unclear {
            group: "g".to_owned(),
            state: "x".to_owned(),
        });
        let answer = to_value(Answer::new("g", gone, &[])).unwrap();
        assert_eq!(
            (&answer["state"], &answer["live"]),
            (&json!("unknown"), &Value::Null)
        );
    }
}
