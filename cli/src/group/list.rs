//! `keyway group list`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::process::ExitCode;
use std::sync::Arc;

use keyway::__private::{all_groups, describe_group};
use keyway::group::{Commit, Group, GroupError, GroupState, PerPartition};
use keyway::{ClientError, TopicPartition};
use serde::Serialize;

use super::{CommandError, NamedError, print_json, print_text};
use crate::cluster::groups::query_each;
use crate::cluster::members::{LeftTopics, set_owners};
use crate::cluster::position::{Logs, PartitionPosition, log_of, totals};
use crate::cluster::{ClusterArgs, topic_ids};
use crate::output::exit;
use crate::output::table::{Row, or_unknown, pluralize, table};

/// List all consumer groups with their remaining work and lag
///
/// Prints {"groups":[{"group":..,"state":..,"members":..,"topics":[..],"remaining":..,"lag":..,"hole_maps":..}]}.
/// "hole_maps" is the number of partitions whose current commit has a hole map. A group that can't be read has an
/// "error".
///
/// Exit code 1 if a group can't be read.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    cluster_args: ClusterArgs,
}

#[derive(Debug, Serialize)]
struct Report {
    groups: Vec<GroupSummary>,
}

#[derive(Debug, Default, Serialize)]
struct GroupSummary {
    group: String,
    state: Option<String>,
    members: Option<usize>,
    topics: Vec<String>,
    remaining: Option<u64>,
    lag: Option<u64>,
    hole_maps: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<NamedError>,
}

struct Topic {
    partitions: Vec<TopicPartition>,
    /// Fetched only if a hole map is bound to it.
    id: Option<topic_ids::Id>,
    logs: Logs,
}

type Topics = HashMap<String, Result<Topic, GroupError>>;

pub(super) fn list(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    let cluster = args.cluster_args.admin_clients()?.cluster()?;
    let names = all_groups(&cluster)?;
    let described = query_each(&names, |name| {
        (name.to_owned(), describe_group(&cluster, name))
    });
    let commits = described
        .iter()
        .flat_map(|(_, group)| group)
        .flat_map(|(_, commits)| commits);
    // After the commits: logs only grow, so no commit is then beyond its log end offset.
    let topics = fetch_topics(&cluster, commits);
    let mut groups = Vec::from_iter(described.into_iter().map(|(group, described)| {
        let mut summary = GroupSummary {
            group,
            ..GroupSummary::default()
        };
        let read = described.and_then(|(state, commits)| summary.read(state, commits, &topics));
        summary.error = read.err().map(|error| NamedError::new(error.name(), error));
        summary
    }));
    groups.sort_by(|entry, other| entry.group.cmp(&other.group));
    let report = Report { groups };
    if json {
        print_json(&report)?;
    } else {
        print_text(&report.to_text())?;
    }
    Ok(exit::of(
        report.groups.iter().all(|entry| entry.error.is_none()),
    ))
}

/// Queries each topic that has one of these commits, once for all groups.
fn fetch_topics<'c>(
    cluster: &Group,
    commits: impl Iterator<Item = &'c (TopicPartition, Result<Option<Commit>, ClientError>)>,
) -> Topics {
    let mut needs_id = BTreeMap::<_, bool>::new();
    for (partition, commit) in commits {
        let mut found = commit.iter().flatten();
        *needs_id.entry(&*partition.topic).or_default() |=
            found.any(|it| topic_ids::is_needed(&it.metadata));
    }
    let names = Vec::from_iter(needs_id.keys().map(|name| (*name).to_owned()));
    // One by one, since a partition without a leader fails the whole request.
    let topics = query_each(&names, |name| {
        let topic = cluster.partitions_of(name).map(|partitions| Topic {
            id: needs_id[name]
                .then(|| topic_ids::fetch(cluster, name))
                .flatten(),
            logs: cluster.log_ranges(&partitions).map(HashMap::from_iter),
            partitions,
        });
        (name.to_owned(), topic)
    });
    topics.into_iter().collect()
}

impl GroupSummary {
    fn read(
        &mut self,
        state: GroupState,
        commits: PerPartition<Option<Commit>>,
        topics: &Topics,
    ) -> Result<(), GroupError> {
        let names = BTreeSet::from_iter(commits.iter().map(|(it, _)| Arc::clone(&it.topic)));
        let mut commits = HashMap::<_, _>::from_iter(commits);
        let mut positions = Vec::new();
        for name in names {
            let topic = topics[&*name].as_ref().map_err(GroupError::clone)?;
            positions.extend(topic.partitions.iter().map(|partition| {
                let commit = commits.remove(partition).unwrap_or(Ok(None));
                let log = log_of(&topic.logs, partition);
                PartitionPosition::new(partition.clone(), topic.id, commit, log)
            }));
        }
        set_owners(&mut positions, &state);
        LeftTopics::default().remove_from(&mut positions, &state);
        self.topics = positions
            .iter()
            .map(|entry| entry.tp.topic.to_string())
            .collect();
        self.topics.dedup();
        (self.remaining, self.lag) = totals(&positions);
        self.hole_maps = Some(positions.iter().filter(|entry| entry.has_map()).count());
        (self.state, self.members) = (Some(state.name), Some(state.members));
        positions
            .into_iter()
            .try_for_each(|entry| entry.log.map(drop))
    }

    fn row(&self) -> Row {
        Row {
            cells: vec![
                self.group.clone(),
                or_unknown(self.state.as_ref()),
                or_unknown(self.members),
                or_unknown(self.remaining),
                or_unknown(self.lag),
                or_unknown(self.hole_maps),
                self.topics.join(", "),
            ],
            below: self.error.iter().map(NamedError::to_string).collect(),
        }
    }
}

impl Report {
    fn to_text(&self) -> String {
        const HEADERS: &[&str] = &[
            "GROUP",
            "STATE",
            "MEMBERS",
            "REMAINING",
            "KAFKA LAG",
            "HOLE MAPS",
            "TOPICS",
        ];
        let rows: Vec<Row> = self.groups.iter().map(GroupSummary::row).collect();
        format!(
            "{}{}\n",
            table(HEADERS, &rows),
            pluralize(rows.len(), "group")
        )
    }
}
