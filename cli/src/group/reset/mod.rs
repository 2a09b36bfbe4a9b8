//! `keyway group reset`: moves committed offsets, and leaves a commit alone if its offset stays.

mod place;

use std::process::ExitCode;

use keyway::group::{Group, GroupError, OpenTransactions, Rewrite};
use keyway_rider::Rider;
use serde::Serialize;

use self::place::{Place, Scope, chosen};
use super::{Fault, Named, Target, answer, ending, say};
use crate::cluster::standing::{Standing, incomplete_below};
use crate::cluster::table::{Row, table};
use crate::exit;

/// Move the committed offsets of a stopped group. This is a dry run unless --yes is given
///
/// Where the offset moves, everything from there on runs, and the hole map and the rider are removed. Where it stays, they
/// stay too; kafka-consumer-groups --reset-offsets would remove them. To pass over one record, use keyway group complete.
///
/// Answers {"group":..,"dry_run":..,"changed":N,"partitions":[{"topic":..,"partition":..,"committed":..,
/// "committed_after":..,"repeated":N,"skipped":N,"remaining":N,"map":..,"rider":..,"causal_shard":..}]}.
///
/// Exit code 1 if the group is live, a topic or partition does not exist, or writing failed.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,

    #[command(flatten)]
    place: Place,

    /// Move only this topic, or these partitions of it. May be repeated [default: all topics in which the group has a
    /// commit]
    #[arg(long = "topic", value_name = "TOPIC[:P,..]", short_alias = 't', num_args = 1.., value_parser = Scope::parse)]
    scopes: Vec<Scope>,

    /// The default, as Kafka's tool spells it
    #[arg(long, hide = true, conflicts_with = "scopes")]
    all_topics: bool,

    /// The default, as Kafka's tool spells it
    #[arg(long, hide = true, conflicts_with = "yes")]
    dry_run: bool,

    /// Write the change. Without this option nothing is changed
    #[arg(long, alias = "execute")]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct Answer {
    group: String,
    dry_run: bool,
    /// The number of partitions that were rewritten and read back.
    changed: usize,
    partitions: Vec<Partition>,
}

const KEPT: &str = "kept";
const REMOVED: &str = "removed";
const NONE: &str = "none";

#[derive(Debug, Serialize)]
struct Partition {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    committed_after: Option<i64>,
    /// The complete offsets that run again.
    repeated: u64,
    /// The incomplete offsets that never run.
    skipped: u64,
    /// The offsets that are left afterwards.
    remaining: u64,
    map: &'static str,
    rider: &'static str,
    causal_shard: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Named>,
    #[serde(skip)]
    change: Option<Rewrite>,
}

pub(super) fn reset(args: &Args, json: bool) -> Result<ExitCode, Fault> {
    let group = args.target.open(None, OpenTransactions::WaitFor)?;
    let all = chosen(&group, &args.scopes)?;
    if all.is_empty() {
        return Err(Fault::nothing_committed(
            &group,
            ": for a new group, name its topics with --topic",
        ));
    }
    match all.iter().all(Standing::is_uncommitted) {
        true => group.ensure_stopped_or_new()?,
        false => group.ensure_stopped()?,
    }
    let offsets = args.place.offsets(&group, &all)?;
    let plans = all
        .iter()
        .zip(offsets)
        .map(|(one, to)| Partition::of(one, to));
    let mut whole = Answer {
        group: group.id().to_owned(),
        dry_run: !args.yes,
        changed: 0,
        partitions: plans.collect::<Result<_, _>>()?,
    };
    if args.yes {
        whole.write(&group)?;
    }
    match json {
        true => answer(&whole)?,
        false => say(&whole.to_text())?,
    }
    Ok(exit::of(
        whole.partitions.iter().all(|one| one.error.is_none()),
    ))
}

impl Partition {
    fn of(one: &Standing, to: Option<i64>) -> Result<Self, GroupError> {
        let (before, end) = (one.start()?, one.log.clone()?.end);
        let committed = one.committed().map(|commit| commit.offset);
        let moved = to.filter(|_| to != committed);
        let left = incomplete_below(&before, end);
        let skipped = moved.map_or(0, |to| incomplete_below(&before, to));
        let remaining = moved.map_or(left, |to| end.abs_diff(to));
        let fate = |is_there: bool| match (is_there, moved) {
            (false, _) => NONE,
            (true, None) => KEPT,
            (true, Some(_)) => REMOVED,
        };
        Ok(Self {
            topic: one.at.topic.to_string(),
            partition: one.at.partition,
            committed,
            committed_after: to,
            repeated: remaining + skipped - left,
            skipped,
            remaining,
            map: fate(one.map().is_some_and(|map| !map.is_caught_up())),
            rider: fate(*one.rider() != Rider::None && !one.has_shard()),
            causal_shard: fate(one.has_shard()),
            error: None,
            change: moved.map(|offset| Rewrite {
                partition: one.at.clone(),
                seen: one.seen(),
                offset,
                // No record was read at the new offset, so there is no epoch for the log to confirm.
                leader_epoch: None,
                metadata: String::new(),
            }),
        })
    }

    fn row(&self) -> Row {
        let shown = |offset: Option<i64>| offset.map_or(NONE.to_owned(), |at| at.to_string());
        Row {
            cells: vec![
                self.topic.clone(),
                self.partition.to_string(),
                format!(
                    "{} -> {}",
                    shown(self.committed),
                    shown(self.committed_after)
                ),
                self.repeated.to_string(),
                self.skipped.to_string(),
                self.remaining.to_string(),
                self.map.to_owned(),
                match self.causal_shard {
                    NONE => self.rider.to_owned(),
                    fate => format!("causal shard {fate}"),
                },
            ],
            below: self.error.iter().map(Named::to_string).collect(),
        }
    }
}

impl Answer {
    fn write(&mut self, group: &Group) -> Result<(), GroupError> {
        let moved = self
            .partitions
            .iter_mut()
            .filter_map(|one| Some((one.change.clone()?, one)));
        let (changes, partitions): (Vec<_>, Vec<_>) = moved.unzip();
        for (partition, result) in partitions.into_iter().zip(group.rewrite(&changes)?) {
            self.changed += usize::from(result.is_ok());
            partition.error = result.err().map(|error| Named::new("not_rewritten", error));
        }
        Ok(())
    }

    fn to_text(&self) -> String {
        const HEADS: &[&str] = &[
            "TOPIC",
            "PARTITION",
            "COMMITTED",
            "RUN AGAIN",
            "SKIPPED",
            "LEFT THEN",
            "MAP",
            "RIDER",
        ];
        let all = || self.partitions.iter();
        let rows: Vec<Row> = all().map(Partition::row).collect();
        let mut text = format!(
            "group {}\n\n{}\nFinished records that run again: {}. Unfinished ones that never run: {}.\n",
            self.group,
            table(HEADS, &rows),
            all().map(|one| one.repeated).sum::<u64>(),
            all().map(|one| one.skipped).sum::<u64>(),
        );
        if all().any(|one| one.map == KEPT) {
            text += "Where the map is kept, finished records stay finished. To run them again: keyway group scrub --all\n";
        }
        if all().any(|one| one.rider == REMOVED) {
            text += "A rider belongs to its old offset: where it is removed, the application starts without one.\n";
        }
        if all().any(|one| one.causal_shard == REMOVED) {
            text += "Without its shards the group has lost its frontier: start it with --rebuild-lost-frontier or --accept-lost-frontier.\n";
        }
        let planned = all().filter(|one| one.change.is_some()).count();
        text + &ending(self.dry_run, self.changed, planned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::standing::tests::{MAP, standing};

    #[test]
    fn a_move_counts_what_runs_again_and_what_never_runs() {
        let one = standing(Some((100, MAP)), 90..120);
        for (to, expected) in [
            (90, (17, 0, 30, REMOVED)),
            (100, (0, 0, 13, KEPT)),
            (104, (5, 2, 16, REMOVED)),
            (115, (0, 8, 5, REMOVED)),
            (120, (0, 13, 0, REMOVED)),
        ] {
            let plan = Partition::of(&one, Some(to)).expect("all is known");
            assert_eq!(
                (plan.repeated, plan.skipped, plan.remaining, plan.map),
                expected,
                "{to}"
            );
            assert_eq!(plan.change.is_some(), to != 100);
        }
    }
}
