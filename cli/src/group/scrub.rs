//! `keyway group scrub`.

use std::process::ExitCode;

use keyway::TopicPartition;
use keyway::group::{Commit, Group, GroupError, OpenTransactions, Rewrite};
use keyway_offsets::{DEFAULT_CAP_CHARS, DEFAULT_MAX_WINDOW, HoleMap, Limits, Offset, Progress};
use keyway_rider::{CommitMap, Metadata, Offer, Rider, TextFormat, without_rider};
use serde::Serialize;

use super::scope::Scope;
use super::{
    CommandError, NamedError, RiderJson, Target, print_json, print_text, summary_line, utf16_len,
};
use crate::cluster::position::{copied_maps, remaining_below};
use crate::cluster::topic_ids::{self, TopicIds};
use crate::output::table::{Row, pluralize, table};
use crate::output::{escape, exit};

/// Remove riders from the commits of a stopped group and convert its hole maps to Java's format, or remove all metadata.
/// This is a dry run unless --yes is given
///
/// Use this before a group switches to Java's Parallel Consumer. The hole maps keep their holes, so the next member
/// runs exactly the incomplete records. A map that can't be read, or that was copied from another cluster, is not
/// converted. Offsets and leader epochs don't change.
///
/// All members must be stopped first; a live group is rejected.
///
/// Prints {"group":..,"dry_run":..,"partitions":[..],"changed":N}.
///
/// Exit code 1 if the group is live, nothing is committed, a rider's envelope can't be parsed, a commit has deferred
/// keys, or a map lacks its leader epoch or is too long for Java's format (only --all removes such metadata), or writing failed.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,

    /// Change only commits in this topic, or in these partitions of it. May be repeated [default: all topics]
    #[arg(long = "topic", value_name = "TOPIC[:P,..]", short_alias = 't', num_args = 1.., value_parser = Scope::parse)]
    scopes: Vec<Scope>,

    /// Remove the hole maps too. Records that are complete above the committed offsets then run again
    #[arg(long)]
    all: bool,

    /// The broker's size limit for offset metadata (offset.metadata.max.bytes)
    #[arg(long, value_name = "CHARS", default_value_t = DEFAULT_CAP_CHARS)]
    limit: usize,

    /// Write the change. Without this option nothing is changed
    #[arg(long)]
    yes: bool,
}

/// What scrubbing does to a partition's commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    None,
    /// The rider is removed. A compact hole map in the same commit is converted to Java's format.
    DropRider,
    /// A compact map without a rider is rewritten in Java's format.
    Convert,
    Clear,
    /// The envelope that wraps the rider and the hole map can't be parsed, or the map is a copy.
    Unreadable,
    /// The map does not fit in Java's format, so the metadata is left unchanged.
    TooLong,
    /// Java's format has no key offsets, so the metadata is left unchanged.
    DeferredKeys,
}

impl Action {
    fn needs_write(self) -> bool {
        matches!(self, Self::DropRider | Self::Convert | Self::Clear)
    }

    fn is_failure(self) -> bool {
        matches!(self, Self::Unreadable | Self::TooLong | Self::DeferredKeys)
    }
}

/// The planned change to one partition's metadata.
#[derive(Debug, PartialEq, Eq)]
struct ScrubPlan {
    action: Action,
    text: String,
    rider: Rider,
    /// The number of complete records above the committed offset that will be reprocessed; `None` if unknown.
    repeated: Option<u64>,
    /// The error from decoding the metadata or its map.
    error: Option<NamedError>,
}

/// The command's output.
#[derive(Debug, Serialize)]
struct Report {
    group: String,
    dry_run: bool,
    partitions: Vec<Partition>,
    /// The number of partitions that were rewritten and read back.
    changed: usize,
}

#[derive(Debug, Serialize)]
struct Partition {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    action: Action,
    chars_before: usize,
    chars_after: usize,
    rider: RiderJson,
    /// The number of records that will be reprocessed because their map is removed.
    repeated: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<NamedError>,
}

pub(super) fn scrub(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    let group = args.target.open(None, OpenTransactions::WaitFor)?;
    let commits = select(&group, &args.scopes)?;
    if let Some(suffix) = missing_commits_suffix(&commits, &args.scopes) {
        return Err(CommandError::nothing_committed(&group, &suffix));
    }
    group.ensure_stopped()?;

    let limits = Limits {
        cap_chars: args.limit,
        ..Limits::default()
    };
    let mut ids = TopicIds::new(&group);
    let kept = commits.iter().filter(|_| !args.all);
    let copied = copied_maps::find(&group, kept.map(|(tp, commit)| (tp, commit)))?;
    let plans: Vec<ScrubPlan> = commits
        .iter()
        .map(|(tp, commit)| {
            let partition = topic_ids::partition(tp, ids.for_map(tp, &commit.metadata));
            let plan = plan(&partition, commit, args.all, &limits);
            if plan.error.is_some() || !copied.contains(tp) {
                return plan;
            }
            ScrubPlan {
                rider: plan.rider,
                ..unreadable(
                    commit,
                    NamedError::new(copied_maps::NAME, copied_maps::DETAIL),
                )
            }
        })
        .collect();
    let mut report = Report::new(group.id(), !args.yes, &commits, &plans);
    let mut failed = plans.iter().any(|plan| plan.action.is_failure());
    if args.yes {
        failed |= !write(&group, commits, plans, &mut report)?;
    }
    if json {
        print_json(&report)?;
    } else {
        print_text(&report.to_text())?;
    }
    Ok(if failed {
        exit::negative()
    } else {
        exit::SUCCESS
    })
}

/// Returns the commits in the selected partitions. Fails if one of them can't be read.
fn select(group: &Group, scopes: &[Scope]) -> Result<Vec<(TopicPartition, Commit)>, GroupError> {
    group
        .commits()?
        .into_iter()
        .filter(|(tp, _)| scopes.is_empty() || scopes.iter().any(|scope| scope.includes(tp)))
        .map(|(partition, commit)| match commit {
            Ok(commit) => Ok((partition, commit)),
            Err(error) => Err(GroupError::Unreadable { partition, error }),
        })
        .collect()
}

/// Returns the suffix for the error message if a selected topic or partition, or the whole group, has no commits.
fn missing_commits_suffix(
    commits: &[(TopicPartition, Commit)],
    scopes: &[Scope],
) -> Option<String> {
    let found = || commits.iter().map(|(tp, _)| tp);
    let mut named = scopes.iter().flat_map(Scope::named);
    if let Some(missing) = named.find(|named| found().all(|tp| tp != named)) {
        return Some(format!(" in partition {missing}"));
    }
    match scopes.iter().find(|it| !found().any(|tp| it.includes(tp))) {
        Some(scope) => Some(format!(" in topic {}", scope.topic)),
        None => commits.is_empty().then(String::new),
    }
}

fn plan(
    partition: &keyway_offsets::Partition<'_>,
    commit: &Commit,
    all: bool,
    limits: &Limits,
) -> ScrubPlan {
    let text = &commit.metadata;
    let Some(committed) = Offset::new(commit.offset) else {
        return unreadable(commit, NamedError::new("bad_offset", commit.offset));
    };
    // Java's format has no checksum, so the compact map's checksum must be verified before the conversion.
    let found = Metadata::decode(Some(partition), committed, text, DEFAULT_MAX_WINDOW);
    let error = found
        .map
        .as_ref()
        .err()
        .map(|error| NamedError::new(error.name(), error));
    let unchanged = |action, error| ScrubPlan {
        action,
        text: String::from_utf8_lossy(text).into_owned(),
        rider: found.rider.clone(),
        repeated: Some(0),
        error,
    };
    if text.is_empty() {
        return unchanged(Action::None, None);
    }
    if all {
        return ScrubPlan {
            action: Action::Clear,
            text: String::new(),
            rider: found.rider,
            repeated: found.map.ok().map(|it| complete_above(&it.into_progress())),
            error,
        };
    }
    if found
        .map
        .as_ref()
        .is_ok_and(|it| it.with_key_offsets.is_some())
    {
        let detail = "Java's format can't store the offsets of deferred keys: let them catch up, move their records with \
            keyway group park, or clear the metadata with --all";
        return unchanged(
            Action::DeferredKeys,
            Some(NamedError::new("deferred_keys", detail)),
        );
    }
    if let (TextFormat::Dense, Ok(decoded)) = (found.format, &found.map) {
        return match (in_java_format(&decoded.map, limits), &found.rider) {
            (Err(error), _) => unchanged(Action::TooLong, Some(error)),
            (Ok(text), Rider::None) => ScrubPlan {
                text,
                ..unchanged(Action::Convert, None)
            },
            (Ok(text), _) => ScrubPlan {
                text,
                ..unchanged(Action::DropRider, None)
            },
        };
    }
    match without_rider(text) {
        Ok(None) => unchanged(Action::None, error),
        Err(_) => unchanged(Action::Unreadable, error),
        Ok(Some(text)) => ScrubPlan {
            text,
            ..unchanged(Action::DropRider, error)
        },
    }
}

fn in_java_format(map: &HoleMap, limits: &Limits) -> Result<String, NamedError> {
    let java = CommitMap::new(map, limits).with(&Offer::Nothing);
    if java.stripped {
        let detail = format!(
            "the map needs {} characters in Java's format, and the limit is {}: let Keyway finish more records first, \
             or clear the map with --all",
            java.inner_chars, limits.cap_chars
        );
        return Err(NamedError::new("too_long", detail));
    }
    Ok(java.text)
}

fn unreadable(commit: &Commit, error: NamedError) -> ScrubPlan {
    ScrubPlan {
        action: Action::Unreadable,
        text: String::from_utf8_lossy(&commit.metadata).into_owned(),
        rider: Rider::Unreadable,
        repeated: Some(0),
        error: Some(error),
    }
}

/// Returns the number of complete offsets above the committed one.
fn complete_above(progress: &Progress) -> u64 {
    let end = progress.map().highest().saturating_add(1);
    end.abs_diff(progress.committed().get()) - remaining_below(progress, end)
}

/// Writes the changes and records each result. Returns true if all were written.
fn write(
    group: &Group,
    commits: Vec<(TopicPartition, Commit)>,
    plans: Vec<ScrubPlan>,
    report: &mut Report,
) -> Result<bool, GroupError> {
    let (indexes, changes): (Vec<usize>, Vec<Rewrite>) = commits
        .into_iter()
        .zip(plans)
        .enumerate()
        .filter(|(_, (_, plan))| plan.action.needs_write())
        .map(|(index, ((partition, seen), plan))| {
            (index, Rewrite::text(partition, seen, plan.text))
        })
        .unzip();
    let mut all = true;
    for (index, result) in indexes.into_iter().zip(group.rewrite(&changes)?) {
        match result {
            Ok(()) => report.changed += 1,
            Err(error) => {
                all = false;
                report.partitions[index].error = Some(NamedError::new("not_rewritten", error));
            }
        }
    }
    Ok(all)
}

impl Report {
    fn new(
        group: &str,
        dry_run: bool,
        commits: &[(TopicPartition, Commit)],
        plans: &[ScrubPlan],
    ) -> Self {
        let partition = |((tp, commit), plan): (&(TopicPartition, Commit), &ScrubPlan)| Partition {
            topic: tp.topic.to_string(),
            partition: tp.partition,
            committed: Some(commit.offset),
            action: plan.action,
            chars_before: utf16_len(&commit.metadata),
            chars_after: utf16_len(plan.text.as_bytes()),
            rider: RiderJson::from(&plan.rider),
            repeated: plan.repeated,
            error: plan.error.clone(),
        };
        Self {
            group: group.to_owned(),
            dry_run,
            partitions: commits.iter().zip(plans).map(partition).collect(),
            changed: 0,
        }
    }

    fn to_text(&self) -> String {
        const HEADERS: &[&str] = &["TOPIC", "PARTITION", "COMMITTED", "ACTION", "CHARS", "LOST"];
        let rows: Vec<Row> = self.partitions.iter().map(Partition::row).collect();
        let planned = self
            .partitions
            .iter()
            .filter(|partition| partition.action.needs_write())
            .count();
        let end = summary_line(self.dry_run, self.changed, planned);
        format!(
            "group {}\n\n{}\n{end}",
            escape::line(&self.group),
            table(HEADERS, &rows)
        )
    }
}

impl Partition {
    fn row(&self) -> Row {
        let action = match self.action {
            Action::None => "none",
            Action::DropRider => "drop the rider",
            Action::Convert => "convert the map",
            Action::Clear => "clear",
            Action::TooLong => "too long, left alone: --all clears it",
            Action::DeferredKeys => "deferred keys, left alone: --all clears them",
            Action::Unreadable => "unreadable, left alone: --all clears it",
        };
        let cells = vec![
            self.topic.clone(),
            self.partition.to_string(),
            self.committed
                .map_or_else(|| "?".to_owned(), |committed| committed.to_string()),
            action.to_owned(),
            format!("{} -> {}", self.chars_before, self.chars_after),
            self.lost(),
        ];
        let error = self.error.as_ref().map(NamedError::to_string);
        Row {
            cells,
            below: error.into_iter().collect(),
        }
    }

    /// Describes what is lost with the old metadata.
    fn lost(&self) -> String {
        if !self.action.needs_write() {
            return "nothing".to_owned();
        }
        let mut lost = Vec::new();
        match self.rider.bytes {
            0 if self.rider.state == Rider::Dropped.name() => {
                lost.push("the marker of a lost rider".to_owned());
            }
            0 => {}
            bytes => lost.push(format!("a rider of {}", pluralize(bytes, "byte"))),
        }
        lost.extend(
            self.rider
                .sections
                .as_ref()
                .map(|sections| sections.to_text()),
        );
        match self.repeated {
            Some(0) => {}
            Some(repeated) => lost.push(format!("the map: {repeated} complete records run again")),
            None => lost.push("unreadable metadata".to_owned()),
        }
        if lost.is_empty() {
            "nothing".to_owned()
        } else {
            lost.join(", ")
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use keyway_offsets::{OffsetRange, Partition, encode, text};
    use keyway_rider::RiderBytes;
    use serde_json::{json, to_value};

    use super::*;

    const TEST_PARTITION: Partition<'_> = Partition {
        topic: "t",
        topic_id: None,
        number: 3,
    };

    fn plan(commit: &Commit, all: bool) -> ScrubPlan {
        super::plan(&TEST_PARTITION, commit, all, &Limits::default())
    }

    fn compact(partition: Option<&Partition<'_>>, offer: &Offer) -> Commit {
        let map = CommitMap::compact(&map(), &Limits::default(), partition);
        commit(map.with(offer).text)
    }

    fn map() -> HoleMap {
        let base = Offset::new(10).unwrap();
        HoleMap::new(base, 19, [OffsetRange::single(base)]).unwrap()
    }

    fn commit(metadata: impl Into<Vec<u8>>) -> Commit {
        Commit {
            offset: 10,
            leader_epoch: None,
            metadata: metadata.into(),
        }
    }

    fn with_rider(map: &HoleMap) -> Commit {
        let rider = Offer::Rider(RiderBytes::new(b"hello".to_vec()).unwrap());
        commit(CommitMap::new(map, &Limits::default()).with(&rider).text)
    }

    fn planned(commit: &Commit, all: bool) -> (Action, String) {
        let plan = plan(commit, all);
        (plan.action, plan.text)
    }

    #[test]
    fn rider_is_dropped_and_map_is_kept() {
        let commit = with_rider(&map());
        assert_eq!(
            planned(&commit, false),
            (Action::DropRider, encode(&map()).text)
        );
        let cleared = plan(&commit, true);
        assert_eq!((cleared.action, &*cleared.text), (Action::Clear, ""));
        assert_eq!(cleared.repeated, Some(9));
    }

    #[test]
    fn compact_maps_are_converted() {
        let java = encode(&map()).text;
        for partition in [None, Some(&TEST_PARTITION)] {
            let alone = compact(partition, &Offer::Nothing);
            assert_eq!(planned(&alone, false), (Action::Convert, java.clone()));
            let marked = compact(partition, &Offer::Marker);
            assert_eq!(planned(&marked, false), (Action::DropRider, java.clone()));
        }
    }

    #[test]
    fn deferred_keys_are_only_cleared_by_all() {
        let text = crate::cluster::position::tests::deferred_metadata();
        let commit = Commit {
            offset: 100,
            ..commit(text.clone())
        };
        assert_eq!(planned(&commit, false), (Action::DeferredKeys, text));
        let cleared = plan(&commit, true);
        assert_eq!(
            (cleared.action, cleared.repeated),
            (Action::Clear, Some(4_410))
        );
    }

    #[test]
    fn copied_maps_are_not_converted() {
        let shifted = Commit {
            offset: 7,
            ..compact(None, &Offer::Nothing)
        };
        let elsewhere = Partition {
            number: 4,
            ..TEST_PARTITION
        };
        for commit in [shifted, compact(Some(&elsewhere), &Offer::Nothing)] {
            let plan = plan(&commit, false);
            assert_eq!(plan.action, Action::None);
            assert_eq!(plan.error.unwrap().name, "bad_check");
        }
    }

    #[test]
    fn map_too_long_for_java_is_unchanged() {
        let commit = compact(None, &Offer::Marker);
        let plan = super::plan(
            &TEST_PARTITION,
            &commit,
            false,
            &Limits::default().lowered_to(4),
        );
        assert!(plan.action.is_failure() && !plan.action.needs_write());
        assert_eq!(plan.text.as_bytes(), commit.metadata);
        assert_eq!(plan.error.unwrap().name, "too_long");
    }

    #[test]
    fn bare_metadata_is_only_cleared_by_all() {
        for text in [encode(&map()).text, "not base64!".to_owned()] {
            let commit = commit(text.clone());
            assert_eq!(planned(&commit, false), (Action::None, text));
            assert_eq!(planned(&commit, true), (Action::Clear, String::new()));
        }
        for all in [false, true] {
            assert_eq!(planned(&commit(""), all), (Action::None, String::new()));
        }
    }

    #[test]
    fn bad_envelope_is_only_cleared_by_all() {
        for bytes in [&b"X\x00\x05abc"[..], b"X\x00\x00X\x00\x00"] {
            let text = text::write(bytes);
            let commit = commit(text.clone());
            assert_eq!(planned(&commit, false), (Action::Unreadable, text));
            let cleared = plan(&commit, true);
            assert_eq!((cleared.action, cleared.repeated), (Action::Clear, None));
        }
    }

    #[test]
    fn corrupt_map_is_kept_and_reported() {
        let commit = commit(text::write(b"X\x00\x01an\xff\xff"));
        let plan = plan(&commit, false);
        assert_eq!(plan.action, Action::DropRider);
        assert_eq!(plan.text, text::write(b"n\xff\xff"));
        assert_eq!(plan.error.unwrap().name, "bad_run");
    }

    #[test]
    fn report_shows_before_and_after() {
        let commits = [(TopicPartition::new("t", 3), with_rider(&map()))];
        let plans = [plan(&commits[0].1, false)];
        let report = Report::new("g", true, &commits, &plans);
        assert_eq!(
            to_value(&report).unwrap(),
            json!({"group": "g", "dry_run": true, "changed": 0, "partitions": [{
                "topic": "t", "partition": 3, "committed": 10, "action": "drop_rider",
                "chars_before": commits[0].1.metadata.len(), "chars_after": plans[0].text.len(),
                "rider": {"state": "present", "bytes": 5, "hex": "68656c6c6f"}, "repeated": 0,
            }]})
        );
        let text = report.to_text();
        assert!(text.contains("a rider of 5 bytes") && text.contains("With --yes 1 partition"));
    }
}
