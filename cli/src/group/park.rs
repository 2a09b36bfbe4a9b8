//! `keyway group park`: moves the holes of a stopped group into a topic, so that its offsets alone say what is done.
//!
//! ```text
//!   before   |.###..####......      after   ##########|......      and three records in --to
//! ```

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::process::ExitCode;

use keyway::group::{Group, OpenTransactions, Rewrite, Transaction};
use keyway::{Output, Record, TopicPartition};
use keyway_offsets::{DEFAULT_CAP_CHARS, HoleMap, Limits, OffsetRange};
use keyway_rider::with_complete_for;
use serde::Serialize;

use super::{Fault, Target, answer, chars, say};
use crate::cluster::standing::{Standing, holes, offset, standings_in};
use crate::cluster::table::{Row, counted, table};
use crate::cluster::topic_ids;
use crate::exit;
use crate::refusal::Refusal;

/// The header of a copy that names its original, as in `orders/4/5112`.
const FROM: &str = "keyway.parked.from";

/// Move a stopped group's holes into a topic, for a consumer that reads no hole maps. This is a dry run unless --yes is
/// given
///
/// One transaction copies the records in the holes to --to, and commits one past the highest complete offset. A plain
/// consumer of both topics then repeats nothing and misses nothing, if it has isolation.level=read_committed. The order of
/// the parked keys is given up: their later records may run first. If the command is broken off, repeat it.
///
/// Answers {"group":..,"dry_run":..,"to":..,"parked":N,"changed":N,"partitions":[{"topic":..,"partition":..,
/// "committed":..,"committed_after":..,"holes":N,"parked":N,"spared":N}],"warnings":[..]}.
///
/// Exit code 1 if the group is live or causal, a map can't be read, --to does not exist, or the transaction failed.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,

    /// The topic for the copies, which must exist. Their keys decide the partition
    #[arg(long, value_name = "TOPIC")]
    to: String,

    /// Park only the holes in this topic. May be repeated [default: all topics]
    #[arg(long = "topic", value_name = "TOPIC", short_alias = 't', num_args = 1..)]
    topics: Vec<String>,

    /// The transaction's id. Use the same one when you repeat the command [default: keyway-park.GROUP]
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    transactional_id: Option<String>,

    /// Copy and commit. Without this option nothing is changed
    #[arg(long)]
    yes: bool,
}

const WARNINGS: &[&str] = &[
    "The order of the parked keys is given up: their later records may run first.",
    "Read the copies with isolation.level=read_committed, which is not Java's default.",
    "The copies keep their timestamps: the topic's retention has to exceed their age.",
];

#[derive(Debug, Serialize)]
struct Answer<'a> {
    group: &'a str,
    dry_run: bool,
    to: &'a str,
    parked: u64,
    changed: usize,
    partitions: Vec<Partition>,
    warnings: &'static [&'static str],
}

/// A partition with complete offsets above its committed one.
#[derive(Debug, Serialize)]
struct Partition {
    topic: String,
    partition: i32,
    committed: i64,
    committed_after: i64,
    /// The holes that the log still reaches. Some may have no record, as after a compaction.
    holes: u64,
    /// The records that were copied.
    parked: u64,
    /// The complete offsets that a plain consumer would have run again.
    spared: u64,
    #[serde(skip)]
    map: HoleMap,
    #[serde(skip)]
    change: Rewrite,
}

type Plan = BTreeMap<TopicPartition, Partition>;

pub(super) fn park(args: &Args, json: bool) -> Result<ExitCode, Fault> {
    // A run that was killed has left its transaction open, and only a run with --yes ends that.
    let group = args.target.open(None, OpenTransactions::LookPast)?;
    let mut planned = plan(&group, args)?;
    if group.partitions_of(&args.to)?.is_empty() {
        return Err(Fault::no_such_topic(&args.to));
    }
    if args.yes {
        planned = carry_out(args)?;
    }
    let whole = Answer {
        group: group.id(),
        dry_run: !args.yes,
        to: &args.to,
        parked: planned.values().map(|one| one.parked).sum(),
        changed: if args.yes { planned.len() } else { 0 },
        warnings: if planned.is_empty() { &[] } else { WARNINGS },
        partitions: planned.into_values().collect(),
    };
    match json {
        true => answer(&whole)?,
        false => say(&whole.to_text())?,
    }
    Ok(exit::SUCCESS)
}

fn plan(group: &Group, args: &Args) -> Result<Plan, Fault> {
    let all = standings_in(group, &args.topics)?;
    if all.iter().all(Standing::is_uncommitted) {
        let place = if args.topics.is_empty() {
            ""
        } else {
            " in these topics"
        };
        return Err(Fault::nothing_committed(group, place));
    }
    group.ensure_stopped()?;
    let mut plan = Plan::new();
    for one in &all {
        plan.extend(Partition::of(one)?.map(|planned| (one.at.clone(), planned)));
    }
    if plan.values().any(|one| one.topic == args.to) {
        let fault = "--to is a topic whose holes are to be parked, so its other groups would get these records twice: name another topic";
        return Err(Refusal::BadInput(fault.to_owned()).into());
    }
    Ok(plan)
}

fn carry_out(args: &Args) -> Result<Plan, Fault> {
    let group = args.target.open(None, OpenTransactions::WaitFor)?;
    let usual = format!("keyway-park.{}", group.id());
    let mut transaction = group.transaction(args.transactional_id.as_ref().unwrap_or(&usual))?;
    // Only now is it certain whether an earlier run has committed.
    let mut plan = plan(&group, args)?;
    if plan.is_empty() {
        return Ok(plan);
    }
    let ranges = plan.iter().filter_map(|(at, one)| {
        let last = one.map.holes().last()?.last;
        Some((at.clone(), one.map.base().get()..last.next().get()))
    });
    let mut copied = Ok(());
    group.read_ranges(&ranges.collect::<Vec<_>>(), |record| {
        copied = copy(record, &mut plan, &args.to, &mut transaction);
        match copied {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    })?;
    copied?;
    let changes: Vec<_> = plan.values().map(|one| one.change.clone()).collect();
    transaction.commit(&changes)?;
    Ok(plan)
}

/// Adds a record to the transaction if it is in a hole.
fn copy(
    record: &Record,
    plan: &mut Plan,
    to: &str,
    transaction: &mut Transaction<'_>,
) -> Result<(), Fault> {
    let planned = plan.get_mut(&TopicPartition::new(record.topic(), record.partition()));
    let Some(planned) = planned.filter(|one| !one.map.is_complete(offset(record.offset()))) else {
        return Ok(());
    };
    let from = format!(
        "{}/{}/{}",
        record.topic(),
        record.partition(),
        record.offset()
    );
    let copy = Output::copy_of(record, to).map_err(|error| {
        let fault = format!("{from} can't be copied: {error}. To do without it: keyway group complete --record {from}");
        refused("headers_unreadable", &fault)
    })?;
    transaction.send(&copy.header(FROM, from))?;
    planned.parked += 1;
    Ok(())
}

fn refused(name: &'static str, fault: &str) -> Fault {
    let fault = Refusal::Failed(format!("nothing was parked: {fault}"));
    Fault::Incompletable { name, fault }
}

impl Partition {
    /// Plans a partition; `None` if its committed offset says it all.
    fn of(one: &Standing) -> Result<Option<Self>, Fault> {
        let (at, start, seen) = (&one.at, one.start()?, one.seen());
        if one.has_shard() {
            let fault = format!(
                "{at} is consumed with causal delivery, and the effects of a parked record would run before it. Let the group finish its holes"
            );
            return Err(refused("causal_group", &fault));
        }
        if let Some(error) = one.error() {
            let fault = format!(
                "the holes of {at} are not known: {}. Choose other topics with --topic, or remove the text with keyway group scrub --all",
                error.detail
            );
            return Err(refused(error.name, &fault));
        }
        let Some(done) = one.map().filter(|map| holes(map) > 0) else {
            return Ok(None);
        };
        let passed = OffsetRange {
            first: done.base(),
            last: offset(done.highest_complete()),
        };
        let limits = Limits {
            cap_chars: DEFAULT_CAP_CHARS.max(chars(&seen.metadata)),
            ..Limits::default()
        };
        let bound = topic_ids::partition(at, one.topic_id);
        let after = with_complete_for(&bound, done.base(), &seen.metadata, passed, &limits)
            .map_err(|fault| refused("too_long", &format!("{at}: {fault}")))?;
        let map = start.clip_above(passed.last.next());
        let committed_after = after.map.base().get();
        Ok(Some(Self {
            topic: at.topic.to_string(),
            partition: at.partition,
            committed: seen.offset,
            committed_after,
            holes: map.hole_count(),
            parked: 0,
            spared: passed.len() - after.newly,
            map,
            // The old leader epoch stays: it covers the highest complete record.
            change: Rewrite {
                offset: committed_after,
                ..Rewrite::text(at.clone(), seen, after.text)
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

impl Answer<'_> {
    fn to_text(&self) -> String {
        const HEADS: &[&str] = &["TOPIC", "PARTITION", "COMMITTED", "HOLES", "REPEATS SPARED"];
        let Self { group, to, .. } = self;
        if self.partitions.is_empty() {
            return format!(
                "group {group} has no holes: a plain consumer can take over. Nothing was changed.\n"
            );
        }
        let rows: Vec<Row> = self.partitions.iter().map(Partition::row).collect();
        let end = match self.dry_run {
            true => format!(
                "A dry run: nothing was changed. With --yes the records in the holes would be copied to {to}."
            ),
            false => format!(
                "{} copied to {to}, and the offsets committed.",
                counted(self.parked as usize, "record")
            ),
        };
        format!(
            "group {group}\n\n{}\n{}\n{end}\n",
            table(HEADS, &rows),
            self.warnings.join("\n")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::standing::tests::{MAP, standing};

    fn planned(text: &str, log: std::ops::Range<i64>) -> Result<Option<(i64, u64)>, &'static str> {
        match Partition::of(&standing(Some((100, text)), log)) {
            Ok(plan) => Ok(plan.map(|plan| (plan.committed_after, plan.holes))),
            Err(Fault::Incompletable { name, .. }) => Err(name),
            Err(_) => Err("another"),
        }
    }

    #[test]
    fn only_holes_that_are_known_and_still_in_the_log_are_parked() {
        assert_eq!(planned(MAP, 0..150), Ok(Some((110, 3))));
        assert_eq!(planned(MAP, 104..150), Ok(Some((110, 1))));
        assert_eq!(planned(MAP, 106..150), Ok(Some((110, 0))));
        assert_eq!(planned("", 0..150), Ok(None));
        assert_eq!(planned("?!", 0..150), Err("bad_text"));
        assert_eq!(planned(MAP, 0..105), Err("past_log_end"));
    }
}
