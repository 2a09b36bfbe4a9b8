//! `keyway group park`: copies the records in a stopped group's holes to a topic, so that plain offsets describe its
//! progress.
//!
//! ```text
//!   before   |.###..####......      after   ##########|......      and three records in --to
//! ```

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::process::ExitCode;

use keyway::__private::Retention;
use keyway::group::{Group, OpenTransactions, Rewrite, Transaction};
use keyway::{Output, Record, TopicPartition};
use keyway_offsets::{DEFAULT_CAP_CHARS, Limits, OffsetRange, Progress};
use keyway_rider::with_complete_for;
use serde::Serialize;

use super::{CommandError, Target, print_json, print_text, utf16_len};
use crate::cluster::position::{
    PartitionPosition, copied_maps, deferring, fetch_positions_checked, offset, remaining_below,
};
use crate::cluster::retention::{self, expires_soon};
use crate::cluster::{compaction, topic_ids};
use crate::output::error::CliError;
use crate::output::table::{Row, pluralize, table};
use crate::output::{escape, exit};

/// The header that holds a copy's original position, such as `orders/4/5112`.
const ORIGIN_HEADER: &str = "keyway.parked.from";

/// Move a stopped group's holes into a topic, for a consumer that can't read hole maps. This is a dry run unless --yes
/// is given
///
/// One transaction copies the records in the holes, and those of deferred keys, to --to, and commits one past the
/// highest complete offset. A plain consumer of both topics then repeats nothing and misses nothing, if it has isolation.level=read_committed. Parked
/// keys lose their ordering guarantee: their later records may run first. If the command is interrupted, run it again.
///
/// Prints {"group":..,"dry_run":..,"to":..,"parked":N,"changed":N,"partitions":[{"topic":..,"partition":..,
/// "committed":..,"committed_after":..,"holes":N,"parked":N,"spared":N}],"warnings":[..]}.
///
/// Exit code 1 if the group is live or causal, a map can't be read, --to does not exist or is compacted, or the transaction failed.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,

    /// The topic for the copies, which must exist and not be compacted. Their keys decide the partition
    #[arg(long, value_name = "TOPIC")]
    to: String,

    /// Park only the holes in this topic. May be repeated [default: all topics]
    #[arg(long = "topic", value_name = "TOPIC", short_alias = 't', num_args = 1..)]
    topics: Vec<String>,

    /// The transactional.id. Use the same one when you repeat the command [default: keyway-park.GROUP]
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    transactional_id: Option<String>,

    /// Copy and commit. Without this option nothing is changed
    #[arg(long)]
    yes: bool,
}

const WARNINGS: &[&str] = &[
    "Parked keys lose their ordering guarantee: their later records may run first.",
    "Read the copies with isolation.level=read_committed, which is not Java's default.",
    "A copy that the topic's retention would soon delete gets the current time.",
];

#[derive(Debug, Serialize)]
struct Report<'a> {
    group: &'a str,
    dry_run: bool,
    to: &'a str,
    parked: u64,
    changed: usize,
    partitions: Vec<Partition>,
    warnings: Vec<&'a str>,
}

/// A partition with complete offsets above its committed one.
#[derive(Debug, Serialize)]
struct Partition {
    topic: String,
    partition: i32,
    committed: i64,
    committed_after: i64,
    /// The number of holes within the log's range. Some may have no record, for example after compaction. For
    /// deferred keys it is an estimate.
    holes: u64,
    /// The number of copied records.
    parked: u64,
    /// The number of complete offsets that a plain consumer would otherwise have reprocessed.
    spared: u64,
    #[serde(skip)]
    progress: Progress,
    #[serde(skip)]
    change: Rewrite,
}

type ParkPlan = BTreeMap<TopicPartition, Partition>;

pub(super) fn park(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    // A killed run may have left its transaction open, and only a run with --yes aborts it, so don't wait for it.
    let group = args.target.open(None, OpenTransactions::LookPast)?;
    let mut planned = plan(&group, args)?;
    if group.partitions_of(&args.to)?.is_empty() {
        return Err(CommandError::no_such_topic(&args.to));
    }
    let unchecked = compaction::check_target(&group, &args.to)?;
    if args.yes {
        planned = copy_and_commit(args)?;
    }
    let warnings = WARNINGS.iter().copied().chain(unchecked.as_deref());
    let report = Report {
        group: group.id(),
        dry_run: !args.yes,
        to: &args.to,
        parked: planned.values().map(|entry| entry.parked).sum(),
        changed: if args.yes { planned.len() } else { 0 },
        warnings: warnings.filter(|_| !planned.is_empty()).collect(),
        partitions: planned.into_values().collect(),
    };
    if json {
        print_json(&report)?;
    } else {
        print_text(&report.to_text())?;
    }
    Ok(exit::SUCCESS)
}

fn plan(group: &Group, args: &Args) -> Result<ParkPlan, CommandError> {
    let positions = fetch_positions_checked(group, &args.topics)?;
    if positions.iter().all(PartitionPosition::is_uncommitted) {
        let suffix = if args.topics.is_empty() {
            ""
        } else {
            " in these topics"
        };
        return Err(CommandError::nothing_committed(group, suffix));
    }
    group.ensure_stopped()?;
    let mut plan = ParkPlan::new();
    for entry in &positions {
        plan.extend(Partition::of(entry)?.map(|planned| (entry.tp.clone(), planned)));
    }
    copied_maps::reject(
        group,
        plan.iter().map(|(tp, entry)| (tp, &entry.change.seen)),
    )?;
    if plan.values().any(|entry| entry.topic == args.to) {
        let message = "--to is a topic whose holes are to be parked, so its other groups would get these records twice: name another topic";
        return Err(CliError::BadInput(message.to_owned()).into());
    }
    Ok(plan)
}

fn copy_and_commit(args: &Args) -> Result<ParkPlan, CommandError> {
    let group = args.target.open(None, OpenTransactions::WaitFor)?;
    let retention = retention::read(&group, &args.to)?;
    let default_id = format!("keyway-park.{}", group.id());
    let mut transaction =
        group.transaction(args.transactional_id.as_ref().unwrap_or(&default_id))?;
    // Read the commits again: only after earlier runs of this command are fenced is it certain whether one of them
    // committed.
    let mut plan = plan(&group, args)?;
    if plan.is_empty() {
        return Ok(plan);
    }
    let ranges = plan.iter().filter_map(|(tp, entry)| {
        let (progress, map) = (&entry.progress, entry.progress.map());
        let last = match progress.key_offsets() {
            [] => map.holes().last()?.last.get(),
            _ => map.highest(),
        };
        Some((tp.clone(), progress.committed().get()..last + 1))
    });
    let mut copied = Ok(());
    group.read_ranges(&ranges.collect::<Vec<_>>(), |record| {
        copied = copy(record, &mut plan, &args.to, retention, &mut transaction);
        match copied {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    })?;
    copied?;
    let changes: Vec<_> = plan.values().map(|entry| entry.change.clone()).collect();
    transaction.commit(&changes)?;
    Ok(plan)
}

/// Adds a record to the transaction if it is incomplete.
fn copy(
    record: &Record,
    plan: &mut ParkPlan,
    to: &str,
    retention: Retention,
    transaction: &mut Transaction<'_>,
) -> Result<(), CommandError> {
    let planned = plan.get_mut(&TopicPartition::new(record.topic(), record.partition()));
    let is_complete = |progress: &Progress| {
        progress.map().is_complete(offset(record.offset())) && deferring(progress, record).is_none()
    };
    let Some(planned) = planned.filter(|entry| !is_complete(&entry.progress)) else {
        return Ok(());
    };
    let from = format!(
        "{}/{}/{}",
        record.topic(),
        record.partition(),
        record.offset()
    );
    let mut copy = Output::copy_of(record, to).map_err(|error| {
        let message = format!(
            "{from} can't be copied: {error}. To skip it: keyway group complete --record {from}"
        );
        rejected("headers_unreadable", &message)
    })?;
    if record
        .timestamp()
        .is_some_and(|millis| expires_soon(retention, millis))
    {
        copy = copy.timestamp(jiff::Timestamp::now().as_millisecond());
    }
    transaction.send(&copy.header(ORIGIN_HEADER, from))?;
    planned.parked += 1;
    Ok(())
}

fn rejected(name: &'static str, message: &str) -> CommandError {
    let error = CliError::Failed(format!("nothing was parked: {message}"));
    CommandError::Rejected { name, error }
}

impl Partition {
    /// Computes the records to copy and the new commit for a partition; `None` if it has no holes.
    fn of(entry: &PartitionPosition) -> Result<Option<Self>, CommandError> {
        let (tp, start, seen) = (
            &entry.tp,
            entry.starting_progress()?,
            entry.expected_commit(),
        );
        if entry.has_causal_shard() {
            let message = format!(
                "{tp} is consumed with causal delivery, and the effects of a parked record would run before it. Let the group finish its holes"
            );
            return Err(rejected("causal_group", &message));
        }
        if let Some(error) = entry.error() {
            let message = format!(
                "the holes of {tp} are not known: {}. Choose other topics with --topic, or remove the metadata with \
                 keyway group scrub --all",
                error.detail
            );
            return Err(rejected(error.name, &message));
        }
        let Some(done) = entry
            .progress
            .as_ref()
            .filter(|_| entry.skips_records() == Some(true))
        else {
            return Ok(None);
        };
        let passed = OffsetRange {
            first: done.committed(),
            last: offset(done.map().highest_complete()),
        };
        let limits = Limits {
            cap_chars: DEFAULT_CAP_CHARS.max(utf16_len(&seen.metadata)),
            ..Limits::default()
        };
        let bound = topic_ids::partition(tp, entry.topic_id);
        let after = with_complete_for(&bound, passed.first, &seen.metadata, passed, &limits)
            .map_err(|error| rejected("too_long", &format!("{tp}: {error}")))?;
        let (end, progress) = (
            passed.last.next().get(),
            start.clip_above(passed.last.next()),
        );
        let committed_after = after.map.base().get();
        Ok(Some(Self {
            topic: tp.topic.to_string(),
            partition: tp.partition,
            committed: seen.offset,
            committed_after,
            holes: match progress.key_offsets() {
                [] => progress.map().hole_count(),
                _ => remaining_below(&progress, end),
            },
            parked: 0,
            spared: passed.len() - remaining_below(done, end),
            progress,
            // The old leader epoch stays: it covers the highest complete record.
            change: Rewrite {
                offset: committed_after,
                ..Rewrite::text(tp.clone(), seen, after.text)
            },
        }))
    }

    fn row(&self) -> Row {
        let cells = vec![
            self.topic.clone(),
            self.partition.to_string(),
            format!("{} -> {}", self.committed, self.committed_after),
            self.holes.to_string(),
            self.spared.to_string(),
        ];
        Row {
            cells,
            ..Row::default()
        }
    }
}

impl Report<'_> {
    fn to_text(&self) -> String {
        const HEADERS: &[&str] = &[
            "TOPIC",
            "PARTITION",
            "COMMITTED",
            "HOLES",
            "DUPLICATES AVOIDED",
        ];
        let (group, to) = (escape::line(self.group), escape::line(self.to));
        if self.partitions.is_empty() {
            return format!(
                "group {group} has no holes: a plain consumer can take over. Nothing was changed.\n"
            );
        }
        let rows: Vec<Row> = self.partitions.iter().map(Partition::row).collect();
        let end = if self.dry_run {
            format!(
                "A dry run: nothing was changed. With --yes the records in the holes would be copied to {to}."
            )
        } else {
            format!(
                "{} copied to {to}, and the offsets committed.",
                pluralize(self.parked as usize, "record")
            )
        };
        format!(
            "group {group}\n\n{}\n{}\n{end}\n",
            table(HEADERS, &rows),
            self.warnings.join("\n")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::position::tests::{MAP, test_position};

    fn planned(text: &str, log: std::ops::Range<i64>) -> Result<Option<(i64, u64)>, &'static str> {
        match Partition::of(&test_position(Some((100, text)), log)) {
            Ok(plan) => Ok(plan.map(|plan| (plan.committed_after, plan.holes))),
            Err(CommandError::Rejected { name, .. }) => Err(name),
            Err(_) => Err("another"),
        }
    }

    #[test]
    fn parks_only_known_holes_within_the_log() {
        assert_eq!(planned(MAP, 0..150), Ok(Some((110, 3))));
        assert_eq!(planned(MAP, 104..150), Ok(Some((110, 1))));
        assert_eq!(planned(MAP, 106..150), Ok(Some((110, 0))));
        assert_eq!(planned("", 0..150), Ok(None));
        assert_eq!(planned("?!", 0..150), Err("bad_text"));
        assert_eq!(planned(MAP, 0..105), Err("past_log_end"));
    }
}
