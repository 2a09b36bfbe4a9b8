//! `keyway group complete`: marks a poison record, which crashes every member that handles it, as complete.

mod deferred;

use std::iter;
use std::process::ExitCode;

use keyway::TopicPartition;
use keyway::group::{Commit, Group, GroupError, LogEnd, OpenTransactions, Rewrite};
use keyway_offsets::{DEFAULT_CAP_CHARS, Limits, Offset, OffsetRange, Partition};
use keyway_rider::{CommitMap, MapFormat, NotCompleted, Offer, WithComplete, with_complete_for};
use serde::Serialize;

use super::{CommandError, NamedError, RiderJson, Target, print_json, print_text, utf16_len};
use crate::cluster::position;
use crate::cluster::position::copied_maps::{self, has_compact_map};
use crate::cluster::topic_ids::{self, TopicIds};
use crate::output::error::CliError;
use crate::output::table::{Row, pluralize, table};
use crate::output::{escape, exit};
use crate::parse;

/// Mark records of a stopped group as complete, so that no member runs them. This is a dry run unless --yes is given
///
/// Use this for a poison record that crashes the process that handles it. In an event log (keyway run --events FILE) it
/// is the last start without a done; keyway group inspect shows all incomplete records. The rest of the hole map and
/// the rider are unchanged. If the record is the lowest incomplete one, the committed offset advances. State that is
/// committed with the offsets does not include the record.
///
/// The records of a deferred key complete only in order: the command reads the log from that key's offset, and rejects
/// a record that has an incomplete one before it.
///
/// All members must be stopped first; a live group is rejected.
///
/// Prints {"group":..,"dry_run":..,"topic":..,"partition":..,
/// "committed":..,"committed_after":..,"completed":N,"changed":N,..}.
///
/// Exit code 1 if the group is live, nothing is committed for the partition, the offset metadata can't be decoded, the
/// new map does not fit, or writing failed. Exit code 2 for offsets below the committed one or past the end of the log.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,

    /// The record, as logs and the status page name it: orders/4/5112. Replaces the next three options
    #[arg(long, value_name = "TOPIC/P/OFFSET", value_parser = parse::record, conflicts_with_all = ["topic", "partition", "offset"])]
    record: Option<keyway::RecordId>,

    /// Topic of the records
    #[arg(
        long,
        value_name = "TOPIC",
        short_alias = 't',
        required_unless_present = "record"
    )]
    topic: Option<String>,

    /// Partition of the records
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(i32).range(0..), required_unless_present = "record")]
    partition: Option<i32>,

    /// Offset of the record, or the first and the last offset of several
    #[arg(long, value_name = "N[-M]", value_parser = parse::offsets, required_unless_present = "record")]
    offset: Option<OffsetRange>,

    /// The broker's size limit for offset metadata (offset.metadata.max.bytes)
    #[arg(long, value_name = "CHARS", default_value_t = DEFAULT_CAP_CHARS)]
    limit: usize,

    /// Write the change. Without this option nothing is changed
    #[arg(long)]
    yes: bool,
}

impl Args {
    /// Returns the target records, from --record or from --topic, --partition and --offset.
    fn records(&self) -> (TopicPartition, OffsetRange) {
        let by_name = self.record.as_ref().map(|record| {
            let tp = TopicPartition::new(&*record.topic, record.partition);
            (tp, OffsetRange::single(position::offset(record.offset)))
        });
        let by_parts = || {
            Some((
                TopicPartition::new(self.topic.as_deref()?, self.partition?),
                self.offset?,
            ))
        };
        by_name
            .or_else(by_parts)
            .expect("clap requires --record, or --topic with --partition and --offset")
    }
}

/// The command's output.
#[derive(Debug, Serialize)]
struct Report {
    group: String,
    dry_run: bool,
    topic: String,
    partition: i32,
    /// The first and last requested offset.
    offsets: (i64, i64),
    committed: i64,
    committed_after: i64,
    /// The number of offsets that were incomplete before.
    completed: u64,
    chars_before: usize,
    chars_after: usize,
    rider: RiderJson,
    /// The number of partitions that were rewritten and read back.
    changed: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<NamedError>,
}

pub(super) fn complete(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    let mut connection = args.target.connection(None)?;
    // This command skips damaged batches, and behind a deferred key it has to read them.
    connection.client.set("check.crcs", "false");
    let group = connection.open(args.target.timeout(), OpenTransactions::WaitFor)?;
    let (partition, _) = args.records();
    let seen = committed(&group, &partition)?;
    group.ensure_stopped()?;
    let end = log_end(&group, &partition)?;
    let topic_id = TopicIds::new(&group).for_map(&partition, &seen.metadata);
    let bound = topic_ids::partition(&partition, topic_id);
    let advanced = deferred::advance_keys(&group, &partition, &bound, &seen, args.records().1)?;
    let updated = plan(&bound, advanced.as_ref().unwrap_or(&seen), end.offset, args)?;
    copied_maps::reject(&group, iter::once((&partition, &seen)))?;

    let mut report = Report::new(group.id(), args, &seen, &updated);
    if args.yes && updated.newly > 0 {
        let mut change = rewrite(partition, seen, updated, end);
        add_missing_epoch(&group, &mut change)?;
        report.write(&group, &change)?;
    }
    if json {
        print_json(&report)?;
    } else {
        print_text(&report.to_text())?;
    }
    Ok(match report.error {
        None => exit::SUCCESS,
        Some(_) => exit::negative(),
    })
}

/// Returns the partition's commit.
fn committed(group: &Group, partition: &TopicPartition) -> Result<Commit, CommandError> {
    let commits = group.commits()?;
    match commits.into_iter().find(|(tp, _)| tp == partition) {
        Some((_, Ok(commit))) => Ok(commit),
        Some((partition, Err(error))) => Err(GroupError::Unreadable { partition, error }.into()),
        None => Err(CommandError::nothing_committed(
            group,
            &format!(" for {partition}"),
        )),
    }
}

fn log_end(group: &Group, partition: &TopicPartition) -> Result<LogEnd, CommandError> {
    let about = "the log end offset";
    let ends = group.log_ends(std::slice::from_ref(partition))?;
    let Some((_, end)) = ends.into_iter().next() else {
        return Err(CommandError::NotFound {
            name: "nothing_committed",
            error: format!("{partition} has no log"),
        });
    };
    end.map_err(|error| GroupError::Refused { about, error }.into())
}

/// Returns the updated hole map and its encoded metadata.
fn plan(
    partition: &Partition<'_>,
    seen: &Commit,
    log_end: i64,
    args: &Args,
) -> Result<WithComplete, CommandError> {
    let (_, offsets) = args.records();
    let OffsetRange { first, last } = offsets;
    let committed = Offset::new(seen.offset).filter(|&committed| committed <= first);
    let Some(committed) = committed.filter(|_| last.get() < log_end) else {
        return Err(CommandError::Rejected {
            name: "offset_outside",
            error: CliError::BadInput(format!(
                "{} is not between the committed offset {} and the end of the log {log_end}: lower offsets are \
                 already complete, and higher ones have no record yet",
                offsets, seen.offset
            )),
        });
    };
    let limits = Limits {
        cap_chars: args.limit,
        ..Limits::default()
    };
    let text = &seen.metadata;
    let mut updated =
        with_complete_for(partition, committed, text, offsets, &limits).map_err(|error| {
            let name = match &error {
                NotCompleted::Unreadable(error) => error.name(),
                _ => "too_long",
            };
            CommandError::Rejected {
                name,
                error: CliError::Failed(error.to_string()),
            }
        })?;
    // Empty metadata has no format to preserve, so infer the writer: Keyway commits a leader epoch, and Java's Parallel
    // Consumer doesn't.
    if text.is_empty() && seen.leader_epoch.is_some() {
        let map = CommitMap::in_format(MapFormat::Compact, &updated.map, &limits);
        updated.text = map.with(&Offer::Nothing).text;
    }
    Ok(updated)
}

fn rewrite(partition: TopicPartition, seen: Commit, updated: WithComplete, end: LogEnd) -> Rewrite {
    let offset = updated.map.base().get();
    // If no leader epoch was committed, write none, so that the commit is still recognizable as another client's.
    let leader_epoch = seen.leader_epoch.and(end.leader_epoch);
    Rewrite {
        partition,
        seen,
        offset,
        leader_epoch,
        metadata: updated.text,
    }
}

/// Gives a compact map a leader epoch if its commit had none, as a first commit with a rider. Members would discard the map.
fn add_missing_epoch(group: &Group, change: &mut Rewrite) -> Result<(), GroupError> {
    if has_compact_map(change.metadata.as_bytes()) {
        let missing = group.missing_epochs([(&change.partition, &change.seen)])?;
        change.leader_epoch = change.leader_epoch.or(missing.into_values().next());
    }
    Ok(())
}

impl Report {
    fn new(group: &str, args: &Args, seen: &Commit, updated: &WithComplete) -> Self {
        let (tp, offsets) = args.records();
        Self {
            group: group.to_owned(),
            dry_run: !args.yes,
            topic: tp.topic.to_string(),
            partition: tp.partition,
            offsets: (offsets.first.get(), offsets.last.get()),
            committed: seen.offset,
            committed_after: updated.map.base().get(),
            completed: updated.newly,
            chars_before: utf16_len(&seen.metadata),
            chars_after: utf16_len(updated.text.as_bytes()),
            rider: RiderJson::from(&updated.rider),
            changed: 0,
            error: None,
        }
    }

    fn write(&mut self, group: &Group, change: &Rewrite) -> Result<(), GroupError> {
        for result in group.rewrite(std::slice::from_ref(change))? {
            match result {
                Ok(()) => self.changed += 1,
                Err(error) => self.error = Some(NamedError::new("not_rewritten", error)),
            }
        }
        Ok(())
    }

    fn to_text(&self) -> String {
        const HEADERS: &[&str] = &["TOPIC", "PARTITION", "COMMITTED", "COMPLETED", "CHARS"];
        let error = self.error.as_ref().map(NamedError::to_string);
        let row = Row {
            cells: vec![
                self.topic.clone(),
                self.partition.to_string(),
                format!("{} -> {}", self.committed, self.committed_after),
                pluralize(self.completed as usize, "record"),
                format!("{} -> {}", self.chars_before, self.chars_after),
            ],
            below: error.into_iter().collect(),
        };
        let end = match (self.completed, self.dry_run, self.changed) {
            (0, ..) => "All of these records are already complete: nothing was changed.",
            (_, true, _) => "A dry run: nothing was changed. Pass --yes to apply the change.",
            (_, false, 0) => "Nothing was changed.",
            _ => "Rewritten and read back.",
        };
        format!(
            "group {}\n\n{}\n{end}\n",
            escape::line(&self.group),
            table(HEADERS, &[row])
        )
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use keyway_offsets::{Bound, HoleMap};
    use keyway_rider::{RiderBytes, bound_of};

    use super::*;

    fn offset(value: i64) -> Offset {
        Offset::new(value).unwrap()
    }

    const PARTITION: Partition<'_> = Partition {
        topic: "t",
        topic_id: None,
        number: 3,
    };

    /// Offsets 10 and 15 are incomplete, and the rider is "hello".
    fn seen(leader_epoch: Option<i32>) -> Commit {
        let holes = [10, 15].map(|hole| OffsetRange::single(offset(hole)));
        let map = HoleMap::new(offset(10), 19, holes).unwrap();
        let rider = Offer::Rider(RiderBytes::new(b"hello".to_vec()).unwrap());
        let text = CommitMap::new(&map, &Limits::default()).with(&rider).text;
        Commit {
            offset: 10,
            leader_epoch,
            metadata: text.into_bytes(),
        }
    }

    fn args(offsets: &str) -> Args {
        use clap::Parser;
        #[derive(Parser)]
        struct TestParser {
            #[command(flatten)]
            args: Args,
        }
        let line = format!("x --group g --topic t --partition 3 --offset {offsets}");
        TestParser::parse_from(line.split(' ')).args
    }

    fn rejected(offsets: &str) -> &'static str {
        match plan(&PARTITION, &seen(None), 20, &args(offsets)) {
            Err(CommandError::Rejected { name, .. }) => name,
            _ => panic!("{offsets} was not rejected"),
        }
    }

    #[test]
    fn first_map_uses_the_groups_format() {
        for (leader_epoch, bound) in [(Some(0), Some(Bound::Offset)), (None, None)] {
            let seen = Commit {
                metadata: Vec::new(),
                ..seen(leader_epoch)
            };
            let updated = plan(&PARTITION, &seen, 20, &args("15")).ok().unwrap();
            assert!(!updated.text.is_empty());
            assert_eq!(bound_of(updated.text.as_bytes()), bound);
        }
    }

    #[test]
    fn offsets_must_be_between_commit_and_log_end() {
        for offsets in ["9", "9-12", "20", "19-20", "500"] {
            assert_eq!(rejected(offsets), "offset_outside", "{offsets}");
        }
        for offsets in ["10", "19", "10-19"] {
            assert!(
                plan(&PARTITION, &seen(None), 20, &args(offsets)).is_ok(),
                "{offsets}"
            );
        }
    }

    #[test]
    fn unreadable_metadata_reports_its_error() {
        let seen = Commit {
            metadata: b"not base64!".to_vec(),
            ..seen(None)
        };
        match plan(&PARTITION, &seen, 20, &args("12")) {
            Err(CommandError::Rejected { name, .. }) => assert_eq!(name, "bad_text"),
            _ => panic!("expected a decode error"),
        }
    }

    /// If the commit kept a leader epoch older than the map's complete records, the next member would conclude that the
    /// log was truncated below those records.
    #[test]
    fn rewrite_uses_the_log_end_epoch() {
        let end = LogEnd {
            offset: 20,
            leader_epoch: Some(7),
        };
        for (committed, offsets, expected) in [
            (Some(3), "15", (10, Some(7))),
            (Some(3), "10", (15, Some(7))),
            (None, "10", (15, None)),
        ] {
            let seen = seen(committed);
            let updated = plan(&PARTITION, &seen, end.offset, &args(offsets))
                .unwrap_or_else(|_| panic!("{offsets}"));
            let change = rewrite(TopicPartition::new("t", 3), seen, updated, end);
            assert_eq!((change.offset, change.leader_epoch), expected);
        }
    }

    #[test]
    fn report_shows_before_and_after() {
        let (seen, args) = (seen(None), args("10-12"));
        let updated = plan(&PARTITION, &seen, 20, &args)
            .unwrap_or_else(|_| panic!("the offsets can be completed"));
        let report = Report::new("g", &args, &seen, &updated);
        assert_eq!(
            serde_json::to_value(&report).unwrap(),
            serde_json::json!({
                "group": "g", "dry_run": true, "topic": "t", "partition": 3, "offsets": [10, 12], "committed": 10,
                "committed_after": 15, "completed": 1, "chars_before": seen.metadata.len(),
                "chars_after": updated.text.len(), "rider": {"state": "present", "bytes": 5, "hex": "68656c6c6f"},
                "changed": 0,
            })
        );
        let text = report.to_text();
        assert!(
            text.contains("10 -> 15") && text.contains("A dry run"),
            "{text}"
        );
    }
}
