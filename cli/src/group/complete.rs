//! `keyway group complete`: completes a record that kills every member that handles it.

use std::process::ExitCode;

use keyway::TopicPartition;
use keyway::group::{Commit, Group, GroupError, LogEnd, OpenTransactions, Rewrite};
use keyway_offsets::{DEFAULT_CAP_CHARS, Limits, Offset, OffsetRange, Partition};
use keyway_rider::{NotCompleted, WithComplete, with_complete_for};
use serde::Serialize;

use super::{Fault, Named, RiderAnswer, Target, answer, chars, say};
use crate::cluster::standing;
use crate::cluster::table::{Row, counted, table};
use crate::cluster::topic_ids::{self, TopicIds};
use crate::refusal::Refusal;
use crate::{exit, units};

/// Mark records of a stopped group as complete, so that no member runs them. This is a dry run unless --yes is given
///
/// Use this for a record that kills the process that handles it. In an event log (keyway run --events FILE) it is the
/// last start without a done; keyway group inspect shows all incomplete records. The hole map and the rider stay as
/// they are otherwise. If the record is the lowest incomplete one, the committed offset moves up. A state that is
/// committed beside the offsets does not include the record.
///
/// All members must be stopped first; a live group is refused.
///
/// Answers {"group":..,"dry_run":..,"topic":..,"partition":..,
/// "committed":..,"committed_after":..,"completed":N,"changed":N,..}.
///
/// Exit code 1 if the group is live, nothing is committed for the partition, the committed text can't be read or has no
/// room for the new map, or writing failed. Exit code 2 for offsets below the committed one or past the end of the log.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,

    /// The record, as logs and the status page name it: orders/4/5112. In place of the next three options
    #[arg(long, value_name = "TOPIC/P/OFFSET", value_parser = units::record, conflicts_with_all = ["topic", "partition", "offset"])]
    record: Option<units::RecordName>,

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
    #[arg(long, value_name = "N[-M]", value_parser = units::offsets, required_unless_present = "record")]
    offset: Option<OffsetRange>,

    /// The broker's limit for the text beside an offset (offset.metadata.max.bytes)
    #[arg(long, value_name = "CHARS", default_value_t = DEFAULT_CAP_CHARS)]
    limit: usize,

    /// Write the change. Without this option nothing is changed
    #[arg(long)]
    yes: bool,
}

impl Args {
    /// Returns the records, in whichever form they were named.
    fn records(&self) -> (TopicPartition, OffsetRange) {
        let by_name = self.record.as_ref().map(|record| {
            let at = TopicPartition::new(&*record.topic, record.partition);
            (at, OffsetRange::single(standing::offset(record.offset)))
        });
        let by_parts = || {
            Some((
                TopicPartition::new(self.topic.as_deref()?, self.partition?),
                self.offset?,
            ))
        };
        by_name
            .or_else(by_parts)
            .expect("the parser demands one of the two forms")
    }
}

/// The whole answer.
#[derive(Debug, Serialize)]
struct Answer {
    group: String,
    dry_run: bool,
    topic: String,
    partition: i32,
    /// The first and the last offset that were asked for.
    offsets: (i64, i64),
    committed: i64,
    committed_after: i64,
    /// The number of offsets that were incomplete before.
    completed: u64,
    chars_before: usize,
    chars_after: usize,
    rider: RiderAnswer,
    /// The number of partitions that were rewritten and read back.
    changed: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Named>,
}

pub(super) fn complete(args: &Args, json: bool) -> Result<ExitCode, Fault> {
    let group = args.target.open(None, OpenTransactions::WaitFor)?;
    let (partition, _) = args.records();
    let seen = committed(&group, &partition)?;
    group.ensure_stopped()?;
    let end = log_end(&group, &partition)?;
    let topic_id = TopicIds::new(&group).for_map(&partition, &seen.metadata);
    let bound = topic_ids::partition(&partition, topic_id);
    let made = plan(&bound, &seen, end.offset, args)?;

    let mut whole = Answer::new(group.id(), args, &seen, &made);
    if args.yes && made.newly > 0 {
        whole.write(&group, &rewrite(partition, seen, made, end))?;
    }
    if json {
        answer(&whole)?;
    } else {
        say(&whole.to_text())?;
    }
    Ok(match whole.error {
        None => exit::SUCCESS,
        Some(_) => exit::negative(),
    })
}

/// Returns the partition's commit.
fn committed(group: &Group, partition: &TopicPartition) -> Result<Commit, Fault> {
    let commits = group.commits()?;
    match commits.into_iter().find(|(at, _)| at == partition) {
        Some((_, Ok(commit))) => Ok(commit),
        Some((partition, Err(error))) => Err(GroupError::Unreadable { partition, error }.into()),
        None => Err(Fault::nothing_committed(
            group,
            &format!(" for {partition}"),
        )),
    }
}

fn log_end(group: &Group, partition: &TopicPartition) -> Result<LogEnd, Fault> {
    let about = "the end of the log";
    let ends = group.log_ends(std::slice::from_ref(partition))?;
    let Some((_, end)) = ends.into_iter().next() else {
        return Err(Fault::NotThere {
            name: "nothing_committed",
            fault: format!("{partition} has no log"),
        });
    };
    end.map_err(|error| GroupError::Refused { about, error }.into())
}

/// Returns the new map and its text.
fn plan(
    partition: &Partition<'_>,
    seen: &Commit,
    log_end: i64,
    args: &Args,
) -> Result<WithComplete, Fault> {
    let (_, offsets) = args.records();
    let OffsetRange { first, last } = offsets;
    let committed = Offset::new(seen.offset).filter(|&committed| committed <= first);
    let Some(committed) = committed.filter(|_| last.get() < log_end) else {
        return Err(Fault::Incompletable {
            name: "offset_outside",
            fault: Refusal::BadInput(format!(
                "{} is not between the committed offset {} and the end of the log {log_end}: everything below is complete, \
                 and after the end there is no record yet",
                offsets, seen.offset
            )),
        });
    };
    let limits = Limits {
        cap_chars: args.limit,
        ..Limits::default()
    };
    let text = &seen.metadata;
    with_complete_for(partition, committed, text, offsets, &limits).map_err(|fault| {
        let name = match &fault {
            NotCompleted::Unreadable(error) => error.name(),
            _ => "too_long",
        };
        Fault::Incompletable {
            name,
            fault: Refusal::Failed(fault.to_string()),
        }
    })
}

fn rewrite(partition: TopicPartition, seen: Commit, made: WithComplete, end: LogEnd) -> Rewrite {
    let offset = made.map.base().get();
    // If no leader epoch was committed, none is written, so that it is still known that the commit came from elsewhere.
    let leader_epoch = seen.leader_epoch.and(end.leader_epoch);
    Rewrite {
        partition,
        seen,
        offset,
        leader_epoch,
        metadata: made.text,
    }
}

impl Answer {
    fn new(group: &str, args: &Args, seen: &Commit, made: &WithComplete) -> Self {
        let (at, offsets) = args.records();
        Self {
            group: group.to_owned(),
            dry_run: !args.yes,
            topic: at.topic.to_string(),
            partition: at.partition,
            offsets: (offsets.first.get(), offsets.last.get()),
            committed: seen.offset,
            committed_after: made.map.base().get(),
            completed: made.newly,
            chars_before: chars(&seen.metadata),
            chars_after: chars(made.text.as_bytes()),
            rider: RiderAnswer::from(&made.rider),
            changed: 0,
            error: None,
        }
    }

    fn write(&mut self, group: &Group, change: &Rewrite) -> Result<(), GroupError> {
        for result in group.rewrite(std::slice::from_ref(change))? {
            match result {
                Ok(()) => self.changed += 1,
                Err(error) => self.error = Some(Named::new("not_rewritten", error)),
            }
        }
        Ok(())
    }

    fn to_text(&self) -> String {
        const HEADS: &[&str] = &["TOPIC", "PARTITION", "COMMITTED", "COMPLETED", "CHARS"];
        let error = self.error.as_ref().map(Named::to_string);
        let row = Row {
            cells: vec![
                self.topic.clone(),
                self.partition.to_string(),
                format!("{} -> {}", self.committed, self.committed_after),
                counted(self.completed as usize, "record"),
                format!("{} -> {}", self.chars_before, self.chars_after),
            ],
            below: error.into_iter().collect(),
        };
        let end = match (self.completed, self.dry_run, self.changed) {
            (0, ..) => "All of it is complete already: nothing was changed.",
            (_, true, _) => "A dry run: nothing was changed. With --yes it would be.",
            (_, false, 0) => "Nothing was changed.",
            _ => "Rewritten and read back.",
        };
        format!("group {}\n\n{}\n{end}\n", self.group, table(HEADS, &[row]))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use keyway_offsets::HoleMap;
    use keyway_rider::{CommitMap, Offer, RiderBytes};

    use super::*;

    fn offset(at: i64) -> Offset {
        Offset::new(at).unwrap()
    }

    const PARTITION: Partition<'_> = Partition {
        topic: "t",
        topic_id: None,
        number: 3,
    };

    /// Offsets 10 and 15 are incomplete, and the rider is "hello".
    fn seen(leader_epoch: Option<i32>) -> Commit {
        let holes = [10, 15].map(|at| OffsetRange::single(offset(at)));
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
        struct Alone {
            #[command(flatten)]
            args: Args,
        }
        let line = format!("x --group g --topic t --partition 3 --offset {offsets}");
        Alone::parse_from(line.split(' ')).args
    }

    fn refused(offsets: &str) -> &'static str {
        match plan(&PARTITION, &seen(None), 20, &args(offsets)) {
            Err(Fault::Incompletable { name, .. }) => name,
            _ => panic!("{offsets} was not refused"),
        }
    }

    #[test]
    fn only_what_is_between_commit_and_log_end_can_be_completed() {
        for offsets in ["9", "9-12", "20", "19-20", "500"] {
            assert_eq!(refused(offsets), "offset_outside", "{offsets}");
        }
        for offsets in ["10", "19", "10-19"] {
            assert!(
                plan(&PARTITION, &seen(None), 20, &args(offsets)).is_ok(),
                "{offsets}"
            );
        }
    }

    #[test]
    fn a_text_that_cannot_be_read_is_named() {
        let seen = Commit {
            metadata: b"not base64!".to_vec(),
            ..seen(None)
        };
        match plan(&PARTITION, &seen, 20, &args("12")) {
            Err(Fault::Incompletable { name, .. }) => assert_eq!(name, "bad_text"),
            _ => panic!("it was read"),
        }
    }

    /// Fails with an epoch older than the records that the map calls complete: the next member then believes that the
    /// log was cut off below them.
    #[test]
    fn a_commit_of_more_records_takes_the_epoch_of_the_log_end() {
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
            let made = plan(&PARTITION, &seen, end.offset, &args(offsets))
                .unwrap_or_else(|_| panic!("{offsets}"));
            let change = rewrite(TopicPartition::new("t", 3), seen, made, end);
            assert_eq!((change.offset, change.leader_epoch), expected);
        }
    }

    #[test]
    fn the_answer_says_what_was_and_what_will_be() {
        let (seen, args) = (seen(None), args("10-12"));
        let made =
            plan(&PARTITION, &seen, 20, &args).unwrap_or_else(|_| panic!("it can be completed"));
        let answer = Answer::new("g", &args, &seen, &made);
        assert_eq!(
            serde_json::to_value(&answer).unwrap(),
            serde_json::json!({
                "group": "g", "dry_run": true, "topic": "t", "partition": 3, "offsets": [10, 12], "committed": 10,
                "committed_after": 15, "completed": 1, "chars_before": seen.metadata.len(),
                "chars_after": made.text.len(), "rider": {"state": "present", "bytes": 5, "hex": "68656c6c6f"},
                "changed": 0,
            })
        );
        let text = answer.to_text();
        assert!(
            text.contains("10 -> 15") && text.contains("A dry run"),
            "{text}"
        );
    }
}
