//! `keyway group reset`: moves committed offsets, so that every record from the new offset on runs.

mod target;

use std::hash::{BuildHasher, RandomState};
use std::process::ExitCode;

use keyway::group::{Group, GroupError, OpenTransactions, Rewrite};
use keyway_offsets::Offset;
use keyway_rider::descriptor::metadata_after_reset;
use serde::Serialize;

use self::target::{ResetTarget, select};
use super::scope::Scope;
use super::{CommandError, NamedError, Target, print_json, print_text, summary_line};
use crate::cluster::position::{PartitionPosition, remaining_below};
use crate::output::table::{Row, table};
use crate::output::{escape, exit};

/// Move the committed offsets of a stopped group. This is a dry run unless --yes is given
///
/// Every record from the new offset on is processed, even if the offset does not change: the hole map and the rider are
/// removed. Commits that need no change are left alone, as are all commits with --to-current. To skip one record, use
/// keyway group complete.
///
/// Prints {"group":..,"dry_run":..,"changed":N,"partitions":[{"topic":..,"partition":..,"committed":..,
/// "committed_after":..,"repeated":N,"skipped":N,"remaining":N,"map":..,"rider":..,"causal_shard":..}]}.
///
/// Exit code 1 if the group is live, a topic or partition does not exist, or writing failed.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,

    #[command(flatten)]
    reset_target: ResetTarget,

    /// Move only this topic, or these partitions of it. May be repeated [default: all topics in which the group has a
    /// commit]
    #[arg(long = "topic", value_name = "TOPIC[:P,..]", short_alias = 't', num_args = 1.., value_parser = Scope::parse)]
    scopes: Vec<Scope>,

    /// Write the change. Without this option nothing is changed
    #[arg(long, alias = "execute")]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct Report {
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
    /// The number of complete offsets that will be reprocessed.
    repeated: u64,
    /// The number of incomplete offsets that will be skipped.
    skipped: u64,
    /// The number of offsets remaining after the reset.
    remaining: u64,
    map: &'static str,
    rider: &'static str,
    causal_shard: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<NamedError>,
    #[serde(skip)]
    erases_fold_map: bool,
    #[serde(skip)]
    change: Option<Rewrite>,
}

pub(super) fn reset(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    let group = args.target.open(None, OpenTransactions::WaitFor)?;
    let positions = select(&group, &args.scopes)?;
    if positions.is_empty() {
        return Err(CommandError::nothing_committed(
            &group,
            ": for a new group, name its topics with --topic",
        ));
    }
    if positions.iter().all(PartitionPosition::is_uncommitted) {
        group.ensure_stopped_or_new()?;
    } else {
        group.ensure_stopped()?;
    }
    let offsets = args.reset_target.offsets(&group, &positions)?;
    let nonce = RandomState::new().hash_one(group.id()) as u32;
    let plans = positions
        .iter()
        .zip(offsets)
        .map(|(entry, to)| Partition::of(entry, to, args.reset_target.to_current, nonce));
    let mut report = Report {
        group: group.id().to_owned(),
        dry_run: !args.yes,
        changed: 0,
        partitions: plans.collect::<Result<_, _>>()?,
    };
    report.warn_of_erased_fold_maps();
    if args.yes {
        report.write(&group)?;
    }
    if json {
        print_json(&report)?;
    } else {
        print_text(&report.to_text())?;
    }
    Ok(exit::of(
        report.partitions.iter().all(|entry| entry.error.is_none()),
    ))
}

impl Partition {
    fn of(
        entry: &PartitionPosition,
        to: Option<i64>,
        keeps_map: bool,
        nonce: u32,
    ) -> Result<Self, GroupError> {
        let (before, end) = (entry.starting_progress()?, entry.log.clone()?.end);
        let committed = entry.committed().map(|commit| commit.offset);
        // A hole map that this command can't decode may still be valid for a member, so assume that it skips records.
        let skips_records = entry.skips_records().unwrap_or(true);
        let fold_mark = committed.and_then(|from| {
            metadata_after_reset(Offset::new(from)?, entry.rider(), skips_records, nonce)
        });
        // A fold's rebuild needs the mark also where nothing was consumed.
        let rebuilds_fold = fold_mark.is_some() && to == Some(0);
        let moved =
            to.filter(|_| to != committed || ((skips_records || rebuilds_fold) && !keeps_map));
        let remaining_before = remaining_below(&before, end);
        let skipped = moved.map_or(0, |to| remaining_below(&before, to));
        let remaining = moved.map_or(remaining_before, |to| end.abs_diff(to));
        let effect = |exists: bool| match (exists, moved) {
            (false, _) => NONE,
            (true, None) => KEPT,
            (true, Some(_)) => REMOVED,
        };
        Ok(Self {
            topic: entry.tp.topic.to_string(),
            partition: entry.tp.partition,
            committed,
            committed_after: to,
            repeated: (remaining + skipped).saturating_sub(remaining_before),
            skipped,
            remaining,
            map: effect(entry.has_map()),
            rider: effect(entry.has_application_rider()),
            causal_shard: effect(entry.has_causal_shard()),
            error: None,
            erases_fold_map: fold_mark.is_some() && skips_records && moved.is_some(),
            change: moved.map(|offset| Rewrite {
                partition: entry.tp.clone(),
                seen: entry.expected_commit(),
                offset,
                // No record was read at the new offset, so its leader epoch is unknown.
                leader_epoch: None,
                metadata: fold_mark.unwrap_or_default(),
            }),
        })
    }

    fn row(&self) -> Row {
        let shown =
            |offset: Option<i64>| offset.map_or(NONE.to_owned(), |offset| offset.to_string());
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
                    effect => format!("causal shard {effect}"),
                },
            ],
            below: self.error.iter().map(NamedError::to_string).collect(),
        }
    }
}

impl Report {
    fn warn_of_erased_fold_maps(&self) {
        for entry in self.partitions.iter().filter(|entry| entry.erases_fold_map) {
            tracing::warn!(
                "this reset erases the hole map of {}-{}, which says which records are in its fold's state. Resetting back can't \
                 undo that. To skip only a stuck record, use keyway group complete instead",
                entry.topic,
                entry.partition
            );
        }
    }

    fn write(&mut self, group: &Group) -> Result<(), GroupError> {
        let moved = self
            .partitions
            .iter_mut()
            .filter_map(|entry| Some((entry.change.clone()?, entry)));
        let (changes, partitions): (Vec<_>, Vec<_>) = moved.unzip();
        for (partition, result) in partitions.into_iter().zip(group.rewrite(&changes)?) {
            self.changed += usize::from(result.is_ok());
            partition.error = result
                .err()
                .map(|error| NamedError::new("not_rewritten", error));
        }
        Ok(())
    }

    fn to_text(&self) -> String {
        const HEADERS: &[&str] = &[
            "TOPIC",
            "PARTITION",
            "COMMITTED",
            "RUN AGAIN",
            "SKIPPED",
            "REMAINING",
            "MAP",
            "RIDER",
        ];
        let positions = || self.partitions.iter();
        let rows: Vec<Row> = positions().map(Partition::row).collect();
        let mut text = format!(
            "group {}\n\n{}\nFinished records that run again: {}. Unfinished ones that never run: {}.\n",
            escape::line(&self.group),
            table(HEADERS, &rows),
            positions().map(|entry| entry.repeated).sum::<u64>(),
            positions().map(|entry| entry.skipped).sum::<u64>(),
        );
        if positions().any(|entry| entry.map == KEPT) {
            text += "Where the map is kept, finished records stay finished. To run them again: keyway group scrub --all\n";
        }
        if positions().any(|entry| entry.rider == REMOVED) {
            text += "A rider is only valid for its old offset: where it is removed, the application starts without one.\n";
        }
        if positions().any(|entry| entry.causal_shard == REMOVED) {
            text += "Without its shards the group has lost its frontier: start it with --rebuild-lost-frontier or --accept-lost-frontier.\n";
        }
        if positions()
            .filter_map(|entry| entry.change.as_ref())
            .any(|change| !change.metadata.is_empty())
        {
            text += "A fold's state stays at its old offset: its stage stops, unless it starts from offset 0 with an empty changelog.\n";
        }
        let planned = positions().filter(|entry| entry.change.is_some()).count();
        text + &summary_line(self.dry_run, self.changed, planned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::position::tests::{MAP, test_position};

    #[test]
    fn reset_counts_repeated_and_skipped() {
        let entry = test_position(Some((100, MAP)), 90..120);
        for (to, expected) in [
            (90, (17, 0, 30, REMOVED)),
            (100, (7, 0, 20, REMOVED)),
            (104, (5, 2, 16, REMOVED)),
            (115, (0, 8, 5, REMOVED)),
            (120, (0, 13, 0, REMOVED)),
        ] {
            let plan = Partition::of(&entry, Some(to), false, 0)
                .expect("the commit and the log range are known");
            assert_eq!(
                (plan.repeated, plan.skipped, plan.remaining, plan.map),
                expected,
                "{to}"
            );
            assert!(plan.change.is_some());
        }
    }

    #[test]
    fn group_name_is_escaped() {
        let report = Report {
            group: "a\nb".to_owned(),
            dry_run: true,
            changed: 0,
            partitions: Vec::new(),
        };
        assert_eq!(report.to_text().lines().next(), Some(r"group a\nb"));
    }

    #[test]
    fn only_to_current_keeps_the_map() {
        for (text, keeps_map, is_rewritten) in [
            (MAP, true, false),
            (MAP, false, true),
            ("?!", false, true),
            ("", false, false),
        ] {
            let entry = test_position(Some((100, text)), 90..120);
            let plan = Partition::of(&entry, Some(100), keeps_map, 0)
                .expect("the commit and the log range are known");
            assert_eq!(plan.change.is_some(), is_rewritten, "{text:?} {keeps_map}");
        }
    }
}
