//! `keyway dead-letters replay`: sends records back to the topics that they came from.
//!
//! The engine itself consumes the dead letters, as a group of its own whose handler sends each record on. So records
//! that were acknowledged and committed are not sent again, however often the command is interrupted, and records of
//! one key stay in order.
//!
//! A record that fails again becomes a new dead letter at the end of the topic, and could go round for ever. Two things
//! prevent that. A replay ends where the partitions ended when it began. And each record carries the number of its
//! replays, so that the next replay leaves out those that came back. With --again these are sent too, by another group.
//! To the first group they count as done, which keeps its commits short.
//!
//! With filters, `chosen` sends the letters, and `ledger` commits them for the same groups.

mod chosen;
mod ledger;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use keyway::dead_letters::DeadLetter;
use keyway::group::{Group, GroupError, OpenTransactions};
use keyway::{Keyway, Outcome, Output, Rate, Record, StartAt, Status, TopicPartition};
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset};
use keyway_rider::{Metadata, read_for};
use serde::Serialize;

use self::chosen::{Chosen, Replay};
use super::filter::Filter;
use super::{Hidden, Letters, each};
use crate::cluster::topic_ids::{self, TopicIds};
use crate::cluster::{Fault, answer, pace, say};
use crate::refusal::Refusal;
use crate::run::{Cause, Ending, Progress, Signal, Watch};
use crate::{exit, units};

/// A member that gets no partition from the group within this time ends: other members have them all.
const WITHOUT_PARTITIONS: Duration = Duration::from_secs(3);

/// The longest time in which nothing arrives, runs or waits although the end is not reached. A coordinator or a leader
/// takes less time to move.
const STALLED: Duration = Duration::from_secs(60);

/// The delay for records that were written after the replay began. It is longer than any replay.
const NOT_NOW: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Send records of a dead-letter topic back to where they came from. This is a dry run unless --yes is given
///
/// A record is sent with its own key, value, headers and timestamp. Only the headers that told why it failed are gone,
/// and keyway.dlq.replays says how many times it has been sent back. The dead letters stay in the topic. Letters that
/// arrive after the start are not sent. A record that was sent back before and failed again is left out, unless --again
/// is given.
///
/// The progress is committed for a group. So you can interrupt the command and repeat it: it goes on where it was, and
/// sends again at most what was not committed. Another --group begins from the start. A record that can't be sent is
/// tried again until it succeeds or a signal comes; its key waits for it.
///
/// With filters, the other letters are left for a later replay, and "filtered_out" in the answer counts them. A record
/// that can't be sent ends such a replay.
///
/// Answers {"topic":..,"group":..,"dry_run":..,"letters":N,"replayed_before":N,"others":N,"topics":{"orders":N,..},
/// "replayed":N,"hidden":[{"partition":..,"offset":..}]}.
///
/// "letters" is how many are to be sent, and "topics" to which topics. "replayed_before" were left out because they had
/// been sent back before. "others" are records in the topic that are not dead letters. "hidden" are places from which an
/// open transaction hides a partition.
///
/// Exit code 1 if the topic does not exist, or if not everything was sent.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    letters: Letters,

    /// Send the records to this topic instead. Their keys decide the partition
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,

    /// Also send records that were sent back before and failed again. This replay commits its progress for the group
    /// GROUP.again
    #[arg(long)]
    again: bool,

    #[command(flatten)]
    filter: Filter,

    /// Send at most so many records, such as 50/s or 600/min [default: no limit]
    #[arg(long, value_name = "N/s", value_parser = units::rate)]
    rate: Option<Rate>,

    /// Don't commit which of the filtered letters were sent, so that any later replay sends them again
    #[arg(long, requires = "Filter")]
    no_commit: bool,

    /// Send the records. Without this option nothing is sent
    #[arg(long)]
    yes: bool,
}

/// The whole answer.
#[derive(Debug, Default, Serialize)]
struct Answer {
    topic: String,
    group: String,
    dry_run: bool,
    letters: u64,
    replayed_before: u64,
    filtered_out: u64,
    others: u64,
    topics: BTreeMap<String, u64>,
    replayed: u64,
    hidden: Vec<Hidden>,
}

/// The dead letters that one group sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    /// Letters of records that had been replayed before. They come first, because their records are older than the
    /// others.
    Again,
    /// All other letters.
    First,
}

impl Pass {
    fn of(dead: &DeadLetter<'_>) -> Self {
        match dead.replays() {
            0 => Self::First,
            _ => Self::Again,
        }
    }

    /// Returns the name of the group whose commits tell what this pass has sent.
    fn group(self, group: &str) -> String {
        match self {
            Self::First => group.to_owned(),
            Self::Again => format!("{group}.again"),
        }
    }
}

/// The work of a replay.
#[derive(Debug, Default)]
struct Plan {
    /// The end of each partition of the topic when the command began.
    ends: BTreeMap<i32, i64>,
    /// The number of letters that each pass has to send.
    letters: BTreeMap<Pass, u64>,
    /// The offsets of these letters, if filters have chosen them.
    chosen: BTreeMap<Pass, Chosen>,
}

pub(super) fn replay(args: &Args, json: bool) -> Result<ExitCode, Fault> {
    let otherwise = format!("keyway-replay.{}", args.letters.topic);
    let (plan, mut whole) = look(args, &otherwise)?;
    let is_whole = match args.yes {
        _ if args.filter.is_set() => send_chosen(args, &plan, &mut whole)?,
        true => send(args, plan, json, &mut whole)?,
        false => true,
    };
    match json {
        true => answer(&whole)?,
        false => say(&whole.to_text())?,
    }
    Ok(match is_whole && whole.hidden.is_empty() {
        true => exit::SUCCESS,
        false => exit::negative(),
    })
}

/// Finds the letters that no replay has committed as sent.
fn look(args: &Args, otherwise: &str) -> Result<(Plan, Answer), Fault> {
    let group = args.letters.open(otherwise, OpenTransactions::WaitFor)?;
    let partitions = args.letters.partitions(&group)?;
    let mut plan = Plan {
        ends: ends(&group, &partitions)?,
        ..Plan::default()
    };
    let first = committed(&group, &partitions)?;
    let sent_again = || {
        let again = Pass::Again.group(group.id());
        let target = &args.letters.target;
        let again = target.open_named(&again, OpenTransactions::WaitFor)?;
        committed(&again, &partitions)
    };
    let again = match args.again {
        true => sent_again()?,
        false => BTreeMap::new(),
    };
    let mut left_out = Vec::new();
    let mut whole = Answer {
        topic: args.letters.topic.clone(),
        group: group.id().to_owned(),
        dry_run: !args.yes,
        ..Answer::default()
    };
    let hidden = each(&group, partitions.clone(), |record, opened| {
        if record.offset() >= plan.end_of(record.partition()) {
            return ControlFlow::Continue(());
        }
        let pass = opened.as_ref().map_or(Pass::First, Pass::of);
        let committed = match pass {
            Pass::First => &first,
            Pass::Again => &again,
        };
        let place = (record.partition(), record.offset());
        match opened {
            _ if is_complete(committed, place) => {}
            Ok(dead) if !args.filter.takes(record, &dead) => whole.filtered_out += 1,
            Ok(_) if pass == Pass::Again && !args.again => left_out.push(place),
            Ok(dead) => {
                whole.letters += 1;
                *plan.letters.entry(pass).or_default() += 1;
                if args.filter.is_set() {
                    plan.chosen.entry(pass).or_default().push(record);
                }
                let to = args.to.clone().unwrap_or(dead.story.topic);
                *whole.topics.entry(to).or_default() += 1;
            }
            Err(_) => whole.others += 1,
        }
        ControlFlow::Continue(())
    })?;
    if !left_out.is_empty() {
        // Some of them may have been sent again already. Without the right to read that group, none are known.
        let again = sent_again().unwrap_or_default();
        left_out.retain(|place| !is_complete(&again, *place));
        whole.replayed_before = left_out.len() as u64;
    }
    for hidden in &hidden {
        // Nobody can read further than this, not even the engine.
        let end = plan.end_of(hidden.partition).min(hidden.offset);
        plan.ends.insert(hidden.partition, end);
    }
    whole.hidden = hidden;
    Ok((plan, whole))
}

/// Returns true if a group has committed this record as complete.
fn is_complete(committed: &BTreeMap<i32, HoleMap>, (partition, offset): (i32, i64)) -> bool {
    Offset::new(offset)
        .zip(committed.get(&partition))
        .is_some_and(|(offset, map)| map.is_complete(offset))
}

fn ends(group: &Group, partitions: &[TopicPartition]) -> Result<BTreeMap<i32, i64>, Fault> {
    let ends = group.log_ends(partitions)?.into_iter();
    let ends = ends.map(|(partition, end)| match end {
        Ok(end) => Ok((partition.partition, end.offset)),
        Err(error) => Err(Fault::Group(GroupError::Refused {
            about: "the end of the topic",
            error,
        })),
    });
    ends.collect()
}

/// Returns what a group has committed for these partitions.
fn committed(
    group: &Group,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<i32, HoleMap>, Fault> {
    let mut committed = BTreeMap::new();
    let mut ids = TopicIds::new(group);
    for (partition, commit) in group.commits()? {
        if let (true, Ok(commit)) = (partitions.contains(&partition), commit) {
            let Some(base) = Offset::new(commit.offset) else {
                continue;
            };
            let text = &commit.metadata;
            let bound = topic_ids::partition(&partition, ids.for_map(&partition, text));
            let map = match read_for(&bound, base, text, DEFAULT_MAX_WINDOW) {
                Metadata {
                    map: Ok(decoded), ..
                } => decoded.map,
                // Starts at the committed offset, as the engine does by default.
                Metadata { .. } => HoleMap::caught_up(base),
            };
            committed.insert(partition.partition, map);
        }
    }
    Ok(committed)
}

/// Sends the records that filters have chosen; a dry run only checks that it could. Returns true if no signal came.
fn send_chosen(args: &Args, plan: &Plan, whole: &mut Answer) -> Result<bool, Fault> {
    let passes = plan
        .chosen
        .iter()
        .map(|(pass, chosen)| Replay::prepare(args, *pass, chosen, &whole.group));
    let passes = passes.collect::<Result<Vec<_>, _>>()?;
    if args.yes {
        let signals = pace::signals()?;
        for pass in passes {
            if !pass.send(&signals, whole)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Sends the records. Returns true if all were sent.
fn send(args: &Args, plan: Plan, json: bool, whole: &mut Answer) -> Result<bool, Fault> {
    let signals = pace::signals()?;
    let plan = Arc::new(plan);
    for pass in plan.letters.keys() {
        if !send_pass(args, *pass, &plan, &signals, json, whole)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn send_pass(
    args: &Args,
    pass: Pass,
    plan: &Arc<Plan>,
    signals: &Receiver<Signal>,
    json: bool,
    whole: &mut Answer,
) -> Result<bool, Fault> {
    let replayed = Arc::new(AtomicU64::new(0));
    let group = pass.group(&whole.group);
    let (of_lanes, of_handler, to) = (Arc::clone(plan), Arc::clone(plan), args.to.clone());
    let mut builder = Keyway::builder(args.letters.target.client_named(&group)?);
    if let Some(rate) = args.rate {
        builder = builder.rate(rate);
    }
    let builder = builder
        .topics([args.letters.topic.clone()])
        .start_at(StartAt::Earliest)
        .observer(Sent(Arc::clone(&replayed)))
        .handler(move |letter: &Record| match of_handler.holds(letter) {
            true => back(letter, pass, to.as_deref()),
            false => later(),
        })
        .lane_by(move |letter| match letter.key() {
            _ if !of_lanes.holds(letter) => Lane::Later,
            Some(key) => Lane::Key(key.to_vec()),
            None => Lane::WithoutKey(letter.offset()),
        });
    let engine = crate::run::start(builder)?;
    let watch = Watch {
        engine: &engine,
        signals,
        ending: Ending::default(),
        until_idle: Some(STALLED),
        until: Box::new(|status| plan.is_carried_out(status)),
        faults: Vec::new(),
        progress: if json { None } else { Progress::on_terminal() },
        at_signal: Box::new(|| ()),
        before_exit: Box::new(|| ()),
    };
    let end = watch.until_end();
    whole.replayed += replayed.load(Ordering::Relaxed);
    let report = end.result.map_err(Refusal::Failed)?;
    if end.cause == Cause::Idle {
        eprintln!(
            "keyway: no record has come for {STALLED:?}, and the end of the topic was not reached: repeat the replay when the cluster answers"
        );
    }
    let had_some = !engine.status().partitions.is_empty();
    if end.cause == Cause::Done && !had_some {
        eprintln!(
            "keyway: other members of group {group} own the topic's partitions: make sure that no other replay runs, and repeat this one. A replay that was killed counts as a member until its session ends"
        );
    }
    Ok(end.cause == Cause::Done && had_some && report.all_committed)
}

/// The records that run one after another.
#[derive(Hash)]
enum Lane {
    Key(Vec<u8>),
    WithoutKey(i64),
    /// Records that were written after the replay began. The first of them waits, and so all do.
    Later,
}

impl Plan {
    fn end_of(&self, partition: i32) -> i64 {
        // A partition that was added later had nothing at the beginning.
        self.ends.get(&partition).copied().unwrap_or(0)
    }

    /// Returns true if the letter was there when the replay began.
    fn holds(&self, letter: &Record) -> bool {
        letter.offset() < self.end_of(letter.partition())
    }

    /// Returns true if this member has finished all its partitions up to their ends.
    fn is_carried_out(&self, status: &Status) -> bool {
        if status.partitions.is_empty() {
            let idle = status.idle_for;
            return idle.is_some_and(|idle| idle >= WITHOUT_PARTITIONS);
        }
        let mut partitions = status.partitions.iter();
        status.restoring.is_empty()
            && partitions.all(|part| part.base >= self.end_of(part.partition.partition))
    }
}

/// The most records of which each is logged because it is not a dead letter. So many are enough to see what they are.
const MOST_TOLD: u64 = 10;

static TOLD: AtomicU64 = AtomicU64::new(0);

fn back(letter: &Record, pass: Pass, to: Option<&str>) -> Outcome {
    match DeadLetter::open(letter) {
        Ok(dead) if Pass::of(&dead) != pass => Outcome::Skip,
        Ok(dead) => output(&dead, to).into(),
        Err(why) => {
            // A topic may have millions of them. Their number is in the answer.
            if pass == Pass::First && TOLD.fetch_add(1, Ordering::Relaxed) < MOST_TOLD {
                tracing::warn!(
                    partition = %format_args!("{}-{}", letter.topic(), letter.partition()),
                    offset = letter.offset(),
                    %why,
                    "skipped a record that is not a dead letter; only the first ones are logged"
                );
            }
            Outcome::Skip
        }
    }
}

/// Returns a letter's record on its way back, or to the topic of --to.
fn output(dead: &DeadLetter<'_>, to: Option<&str>) -> Output {
    to.map_or_else(|| dead.replay(), |topic| dead.replay_to(topic))
}

/// Leaves a letter, and so all later ones, to another replay.
fn later() -> Outcome {
    Outcome::retry_after(
        NOT_NOW,
        "no fault: letters from here on were written after the replay began, and are left for another one",
    )
}

/// Counts what was sent.
struct Sent(Arc<AtomicU64>);

impl keyway::Observer for Sent {
    fn done(&self, _: &Record) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn skipped(&self, _: &Record) {}
}

impl Answer {
    fn to_text(&self) -> String {
        let mut text = String::new();
        for (topic, letters) in &self.topics {
            text.push_str(&format!("{letters} to {topic}\n"));
        }
        if self.filtered_out > 0 {
            text.push_str(&format!(
                "{} filtered out, and left for a later replay\n",
                self.filtered_out
            ));
        }
        if self.others > 0 {
            text.push_str(&format!("{} that are not dead letters\n", self.others));
        }
        if self.replayed_before > 0 {
            text.push_str(&format!(
                "{} left out: their records were replayed before and became dead letters again. --again sends them\n",
                self.replayed_before
            ));
        }
        match self.dry_run {
            true => text.push_str(&format!(
                "{} to replay as group {}. This is a dry run: --yes sends them\n",
                self.letters, self.group
            )),
            false => text.push_str(&format!(
                "{} replayed as group {}\n",
                self.replayed, self.group
            )),
        }
        text
    }
}
