//! `keyway dead-letters replay`: sends records back to the topics that they came from.
//!
//! The engine consumes the dead letters in a dedicated group whose handler forwards each record. So acknowledged and
//! committed records are not sent again, however often the command is interrupted, and records of one key stay in
//! order.
//!
//! A record that fails again becomes a new dead letter at the end of the topic, and could loop forever. Two things
//! prevent that. A replay stops at the log end offsets that it saw at its start. And each record carries a replay
//! count, so that the next replay skips records that failed again. With --again a second group sends these too. The
//! first group counts them as done, which keeps its commits short.
//!
//! With filters, the `filtered` module sends the dead letters and the `commits` module commits the progress, to the
//! same groups.

mod commits;
mod filtered;
mod outputs;
mod preflight;
mod readers;
mod report;
mod stale;

use std::collections::BTreeMap;
use std::mem;
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use keyway::dead_letters::DeadLetter;
use keyway::group::{Group, GroupError, OpenTransactions};
use keyway::{Failure, Outcome, Rate, Record, Status, TopicPartition};

use self::filtered::{Replay, Selection};
use self::outputs::{OutputOptions, Outputs, Timestamps};
use self::report::Report;
use super::filter::Filter;
use super::progress::{Pass, committed, default_group, is_complete};
use super::{READER_GROUP, TopicArgs, for_each_record};

use crate::cluster::{CommandError, polling};
use crate::output::error::CliError;
use crate::output::log::print_error;
use crate::output::progress::Progress;
use crate::output::{exit, print_json, print_text};
use crate::parse;
use crate::properties::START;
use crate::supervisor::signals::{ShutdownOptions, Signal};
use crate::supervisor::{StopCause, Supervisor};

/// A member that is assigned no partition within this time exits: other members own them all.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the replay may be idle before the end is reached. A coordinator or leader change takes less time.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The retry delay for records written after the replay started. It is longer than any replay.
const DEFERRED_DELAY: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Send the records of a dead-letter topic back to their original topics. This is a dry run unless --yes is given
///
/// A record is sent with its original key, value, headers and timestamp. Only the failure headers are removed.
/// It gets the current time instead if less than a day of its topic's retention is left, or a tenth if that is shorter.
/// keyway.dlq.replays counts its replays, and keyway.replay names the group that gave it up.
/// The dead letters stay in the topic. Dead letters that arrive after the start
/// are not sent. A record that was replayed before and failed again is skipped, unless --again is given.
///
/// Progress is committed to a consumer group, so you can interrupt the command and rerun it: it resumes, and resends at
/// most the uncommitted records. A different --progress-group starts from the beginning. A failed send is retried until
/// it succeeds or a signal arrives, and blocks its key meanwhile.
///
/// A replayed record follows the newer records of its key. So nothing is sent without --allow-stale if the destination
/// is compacted or another group reads it. Checking that needs the ACLs DescribeConfigs for the topic and Describe for
/// all groups. The readers of another topic in --to are not checked.
///
/// With filters, the other dead letters are left for a later replay and counted in "filtered_out". A failed send aborts
/// a filtered replay.
///
/// Prints {"topic":..,"group":..,"dry_run":..,"letters":N,"replayed_before":N,"others":N,"topics":{"orders":N,..},
/// "keep_identity":..,"new_timestamps":N,"replayed":N,"hidden":[{"partition":..,"offset":..}],"other_groups":[..],"warnings":[..]}.
///
/// "letters" is the number of records to send, and "topics" their destinations. "replayed_before" were skipped because
/// they had already been replayed. "others" are records in the topic that are not dead letters. "hidden" are the
/// offsets from which an open transaction hides a partition's records. "other_groups" get records that they did not give up.
/// If --allow-stale is needed, "error" says why.
///
/// Exit code 1 if the topic does not exist, --allow-stale is needed, --to is missing for records of another cluster, the progress group has members, or not everything was sent.
/// Exit code 2 if the progress group has commits for another topic, or a group.id has commits for this one and --progress-group is missing.
#[derive(Debug, clap::Args)]
#[command(mut_arg("group", |group| group.hide(true)))]
pub(crate) struct Args {
    #[command(flatten)]
    pub(super) topic_args: TopicArgs,

    #[command(flatten)]
    outputs: OutputOptions,

    /// Send the records even if their topic is compacted, another group reads it, or that can't be checked. A key may
    /// then end on an older value
    #[arg(long)]
    allow_stale: bool,

    /// The consumer group that stores the replay's progress. Never the service's group [default: keyway-replay.TOPIC]
    #[arg(long, value_name = "GROUP", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    progress_group: Option<String>,

    /// Also send records that were replayed before and failed again. This replay commits its progress for the group
    /// GROUP.again
    #[arg(long)]
    again: bool,

    #[command(flatten)]
    filter: Filter,

    /// Rate limit for sending, such as 50/s or 600/min [default: no limit]
    #[arg(long, value_name = "N/s", value_parser = parse::rate)]
    rate: Option<Rate>,

    /// Don't commit which of the filtered dead letters were sent, so that any later replay sends them again
    #[arg(long, requires = "Filter")]
    no_commit: bool,

    /// Send the records. Without this option nothing is sent
    #[arg(long)]
    yes: bool,
}

/// The dead letters that a replay has to send.
#[derive(Debug, Default)]
struct ReplayPlan {
    /// Each partition's log end offset when the command started.
    ends: BTreeMap<i32, i64>,
    /// The number of dead letters that each pass has to send.
    letters: BTreeMap<Pass, u64>,
    /// The offsets of the dead letters that each pass has to send, if filters are set.
    selection: BTreeMap<Pass, Selection>,
    failed_groups: readers::FailedGroups,
    timestamps: Timestamps,
    /// The number of dead letters to send whose records came from another cluster.
    from_other_cluster: u64,
}

pub(super) fn replay(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    let group = open_progress_group(args)?;
    let (mut plan, mut report) = plan_replay(args, &group)?;
    // The client that has read the topic may still fetch, which delays each other request on its connections.
    drop(group);
    preflight::check_cluster(args, plan.from_other_cluster)?;
    let cluster = args
        .topic_args
        .target
        .open_named(READER_GROUP, OpenTransactions::LookPast)?;
    stale::check(args, &cluster, &plan.failed_groups, &mut report);
    let outputs = Outputs::prepare(args, &cluster, mem::take(&mut plan.timestamps), &mut report)?;
    drop(cluster);
    for warning in &report.warnings {
        print_error(warning);
    }
    let is_finished = match args.yes {
        _ if report.error.is_some() => false,
        _ if args.filter.is_set() => send_filtered(args, &plan, &outputs, &mut report)?,
        true => send(args, plan, &outputs, json, &mut report)?,
        false => true,
    };
    if json {
        print_json(&report)?;
    } else {
        print_text(&report.to_text())?;
    }
    if let Some(error) = &report.error {
        print_error(&error.detail);
    }
    Ok(if is_finished && report.hidden.is_empty() {
        exit::SUCCESS
    } else {
        exit::negative()
    })
}

/// Opens the group of the first pass, after checking each group that the replay would commit for.
fn open_progress_group(args: &Args) -> Result<Group, CommandError> {
    let TopicArgs {
        target,
        topic,
        wait,
        ..
    } = &args.topic_args;
    if target.has_group() {
        let message = "a replay takes no --group, and never needs the service's: omit it. To continue replays that \
                       stored their progress in that group, pass it as --progress-group";
        return Err(CliError::BadInput(message.to_owned()).into());
    }
    let name = args
        .topic_args
        .progress_group(args.progress_group.as_deref())?;
    let again = args.again.then(|| Pass::Again.group(&name));
    for name in [&name].into_iter().chain(&again) {
        // Don't wait for open transactions: a transactional service always has pending offsets.
        let group = target.open_named(name, OpenTransactions::LookPast)?;
        preflight::check_progress_group(&group, topic)?;
    }
    let group = target.open_named(&name, OpenTransactions::WaitFor)?;
    Ok(group.wait_for_transactions(*wait))
}

/// Finds the dead letters that no replay has committed as sent.
fn plan_replay(args: &Args, group: &Group) -> Result<(ReplayPlan, Report), CommandError> {
    let partitions = args.topic_args.partitions(group)?;
    let mut plan = ReplayPlan {
        ends: ends(group, &partitions)?,
        ..ReplayPlan::default()
    };
    let first = committed(group, &partitions)?;
    let sent_again = || {
        let again = Pass::Again.group(group.id());
        let target = &args.topic_args.target;
        let again = target.open_named(&again, OpenTransactions::WaitFor)?;
        committed(&again, &partitions)
    };
    let again = if args.again {
        sent_again()?
    } else {
        BTreeMap::new()
    };
    let mut skipped = Vec::new();
    let mut report = Report {
        topic: args.topic_args.topic.clone(),
        group: group.id().to_owned(),
        dry_run: !args.yes,
        keep_identity: args.outputs.keep_identity,
        ..Report::default()
    };
    let hidden = for_each_record(group, partitions.clone(), |record, decoded| {
        if record.offset() >= plan.end_offset_of(record.partition()) {
            return ControlFlow::Continue(());
        }
        let pass = decoded.as_ref().map_or(Pass::First, Pass::of);
        let committed = match pass {
            Pass::First => &first,
            Pass::Again => &again,
        };
        let position = (record.partition(), record.offset());
        match decoded {
            _ if is_complete(committed, position) => {}
            Ok(dead_letter) if !args.filter.matches(record, &dead_letter) => {
                report.filtered_out += 1;
            }
            Ok(_) if pass == Pass::Again && !args.again => skipped.push(position),
            Ok(dead_letter) => {
                report.letters += 1;
                plan.from_other_cluster += u64::from(dead_letter.story.other_cluster);
                *plan.letters.entry(pass).or_default() += 1;
                if args.filter.is_set() {
                    plan.selection.entry(pass).or_default().push(record);
                }
                let to = args.outputs.destination(&dead_letter).to_owned();
                let story = dead_letter.story;
                // The readers of another topic have not seen the record.
                if to == story.topic && !story.other_cluster {
                    plan.failed_groups
                        .entry(story.topic)
                        .or_default()
                        .insert(story.group);
                }
                plan.timestamps
                    .entry(to.clone())
                    .or_default()
                    .extend(story.timestamp);
                *report.topics.entry(to).or_default() += 1;
            }
            Err(_) => report.others += 1,
        }
        ControlFlow::Continue(())
    })?;
    for (pass, committed) in [(Pass::First, &first), (Pass::Again, &again)] {
        if committed.is_empty() && plan.letters.contains_key(&pass) {
            report
                .warnings
                .push(preflight::no_progress_warning(&pass.group(group.id())));
        }
    }
    if !skipped.is_empty() {
        // Some skipped dead letters may already have been sent with --again. If that pass's group can't be read for
        // lack of an ACL, assume that none were.
        let again = sent_again().unwrap_or_default();
        skipped.retain(|position| !is_complete(&again, *position));
        report.replayed_before = skipped.len() as u64;
    }
    for hidden in &hidden {
        // No consumer can read past an open transaction, including the engine.
        let end = plan.end_offset_of(hidden.partition).min(hidden.offset);
        plan.ends.insert(hidden.partition, end);
    }
    report.hidden = hidden;
    Ok((plan, report))
}

fn ends(group: &Group, partitions: &[TopicPartition]) -> Result<BTreeMap<i32, i64>, CommandError> {
    let ends = group.log_ends(partitions)?.into_iter();
    let ends = ends.map(|(partition, end)| match end {
        Ok(end) => Ok((partition.partition, end.offset)),
        Err(error) => Err(CommandError::Group(GroupError::Refused {
            about: "the topic's log end offsets",
            error,
        })),
    });
    ends.collect()
}

/// Sends the records that match the filters; a dry run only checks the preconditions. Returns false if a signal
/// interrupted it.
fn send_filtered(
    args: &Args,
    plan: &ReplayPlan,
    outputs: &Outputs,
    report: &mut Report,
) -> Result<bool, CommandError> {
    let passes = plan
        .selection
        .iter()
        .map(|(pass, selection)| Replay::prepare(args, *pass, selection, &report.group));
    let passes = passes.collect::<Result<Vec<_>, _>>()?;
    if args.yes {
        let signals = polling::signals()?;
        for pass in passes {
            if !pass.send(outputs, &signals, report)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Sends the records. Returns true if all were sent.
fn send(
    args: &Args,
    plan: ReplayPlan,
    outputs: &Outputs,
    json: bool,
    report: &mut Report,
) -> Result<bool, CommandError> {
    let signals = polling::signals()?;
    let plan = Arc::new(plan);
    for pass in plan.letters.keys() {
        if !send_pass(args, *pass, &plan, outputs.clone(), &signals, json, report)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn send_pass(
    args: &Args,
    pass: Pass,
    plan: &Arc<ReplayPlan>,
    outputs: Outputs,
    signals: &Receiver<Signal>,
    json: bool,
    report: &mut Report,
) -> Result<bool, CommandError> {
    let replayed = Arc::new(AtomicU64::new(0));
    let group = pass.group(&report.group);
    let (lane_plan, handler_plan) = (Arc::clone(plan), Arc::clone(plan));
    let mut builder = args.topic_args.target.connection_named(&group)?.builder();
    if let Some(rate) = args.rate {
        builder = builder.rate(rate);
    }
    let builder = builder
        .topics([args.topic_args.topic.clone()])
        // This replaces the service's `error`, with which expired dead letters would stop each replay.
        .property(START, "earliest")
        .observer(SentCounter(Arc::clone(&replayed)))
        .handler(move |dlq_record: &Record| {
            if handler_plan.in_scope(dlq_record) {
                replay_record(dlq_record, pass, &outputs)
            } else {
                defer()
            }
        })
        .lane_by(move |dlq_record| match dlq_record.key() {
            _ if !lane_plan.in_scope(dlq_record) => Lane::AfterStart,
            Some(key) => Lane::Key(key.to_vec()),
            None => Lane::WithoutKey(dlq_record.offset()),
        });
    let engine = crate::supervisor::start(builder)?;
    let supervisor = Supervisor {
        engine: &engine,
        signals,
        shutdown: ShutdownOptions::default(),
        until_idle: Some(STALL_TIMEOUT),
        until_end: None,
        is_work_done: Box::new(|status| plan.is_done(status)),
        fatal_errors: Vec::new(),
        progress: if json { None } else { Progress::on_terminal() },
        on_signal: Box::new(|| ()),
        before_exit: Box::new(|| ()),
    };
    let end = supervisor.run_to_end();
    report.replayed += replayed.load(Ordering::Relaxed);
    let engine_report = end.result.map_err(CliError::Failed)?;
    if end.cause == StopCause::Idle {
        print_error(format!(
            "no record has arrived for {STALL_TIMEOUT:?}, and the end of the topic was not reached: repeat the \
             replay when the cluster responds"
        ));
    }
    let was_assigned = !engine.status().partitions.is_empty();
    if end.cause == StopCause::Done && !was_assigned {
        print_error(format!(
            "other members of group {group} own the topic's partitions: make sure that no other replay runs, and repeat this one. A replay that was killed counts as a member until its session ends"
        ));
    }
    Ok(end.cause == StopCause::Done && was_assigned && engine_report.all_committed)
}

/// The ordering key: records in the same lane run sequentially.
#[derive(Hash)]
enum Lane {
    Key(Vec<u8>),
    WithoutKey(i64),
    /// Dead letters written after the replay started. They share one lane, so delaying the first blocks them all.
    AfterStart,
}

impl ReplayPlan {
    fn end_offset_of(&self, partition: i32) -> i64 {
        // A partition that was added after the start has nothing to replay.
        self.ends.get(&partition).copied().unwrap_or(0)
    }

    /// Returns true if the dead letter existed when the replay started.
    fn in_scope(&self, dlq_record: &Record) -> bool {
        dlq_record.offset() < self.end_offset_of(dlq_record.partition())
    }

    /// Returns true if this member has finished all its partitions up to their ends.
    fn is_done(&self, status: &Status) -> bool {
        if status.partitions.is_empty() {
            let idle = status.idle_for;
            return idle.is_some_and(|idle| idle >= ASSIGNMENT_TIMEOUT);
        }
        let mut partitions = status.partitions.iter();
        status.restoring.is_empty()
            && partitions.all(|part| part.base >= self.end_offset_of(part.partition.partition))
    }
}

/// Max number of warnings about records that are not dead letters. A few are enough to identify them.
const MAX_WARNINGS: u64 = 10;

static WARNING_COUNT: AtomicU64 = AtomicU64::new(0);

fn replay_record(dlq_record: &Record, pass: Pass, outputs: &Outputs) -> Outcome {
    match DeadLetter::open(dlq_record) {
        Ok(dead_letter) if Pass::of(&dead_letter) != pass => Outcome::Skip,
        Ok(dead_letter) => outputs.output(dead_letter).into(),
        Err(why) => {
            // A topic may have millions of records that are not dead letters, so log only a few. The command's output
            // has their total.
            if pass == Pass::First && WARNING_COUNT.fetch_add(1, Ordering::Relaxed) < MAX_WARNINGS {
                tracing::warn!(
                    partition = %format_args!("{}-{}", dlq_record.topic(), dlq_record.partition()),
                    offset = dlq_record.offset(),
                    %why,
                    "skipped a record that is not a dead letter; only the first ones are logged"
                );
            }
            Outcome::Skip
        }
    }
}

/// Defers a dead letter, and with it all later ones, to the next replay.
fn defer() -> Outcome {
    Outcome::Failed(Failure::retry_after(
        DEFERRED_DELAY,
        "not an error: dead letters from here on were written after the replay started, and are left for another one",
    ))
}

/// An observer that counts the sent records.
struct SentCounter(Arc<AtomicU64>);

impl keyway::Observer for SentCounter {
    fn done(&self, _: &Record) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn skipped(&self, _: &Record) {}
}
