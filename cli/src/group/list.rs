//! `keyway group list`.

use std::collections::{BTreeSet, HashMap};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use keyway::__private::{all_groups, available_log_ranges, describe_group};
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

/// The topics in which any group has a commit.
struct Topics {
    partitions: HashMap<Arc<str>, Vec<TopicPartition>>,
    /// Only those to which a hole map is bound.
    ids: HashMap<String, topic_ids::Id>,
    logs: Logs,
}

pub(super) fn list(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    let cluster = args.cluster_args.admin_clients()?.cluster()?;
    let (names, timeout) = (all_groups(&cluster)?, args.cluster_args.timeout());
    let described = query_each(&names, timeout, |name| {
        (name.to_owned(), describe_group(&cluster, name))
    });
    let commits = described
        .iter()
        .flat_map(|(_, group)| group)
        .flat_map(|(_, commits)| commits);
    // After the commits: logs only grow, so no commit is then beyond its log end offset.
    let topics = Topics::fetch(&cluster, timeout, commits);
    let mut groups = Vec::from_iter(described.into_iter().map(|(group, described)| {
        let mut summary = GroupSummary {
            group,
            ..GroupSummary::default()
        };
        let read = described.and_then(|(state, commits)| {
            summary.read(state, commits, topics.as_ref().map_err(GroupError::clone)?)
        });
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

impl Topics {
    /// Queries the topics of these commits, once for all groups.
    fn fetch<'c>(
        cluster: &Group,
        timeout: Duration,
        commits: impl Iterator<Item = &'c (TopicPartition, Result<Option<Commit>, ClientError>)>,
    ) -> Result<Self, GroupError> {
        let (mut partitions, mut bound) = (HashMap::<_, Vec<_>>::new(), BTreeSet::new());
        for (partition, commit) in commits {
            partitions.entry(Arc::clone(&partition.topic)).or_default();
            if commit
                .iter()
                .flatten()
                .any(|it| topic_ids::is_needed(&it.metadata))
            {
                bound.insert(partition.topic.to_string());
            }
        }
        let mut all = cluster.all_partitions()?;
        all.retain(|partition| partitions.contains_key(&partition.topic));
        let logs = available_log_ranges(cluster, &all).map(HashMap::from_iter);
        for partition in all {
            partitions
                .entry(Arc::clone(&partition.topic))
                .or_default()
                .push(partition);
        }
        let ids = query_each(&Vec::from_iter(bound), timeout, |name| {
            Some((name.to_owned(), topic_ids::fetch(cluster, name)?))
        });
        let ids = ids.into_iter().flatten().collect();
        Ok(Self {
            partitions,
            ids,
            logs,
        })
    }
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
            let id = topics.ids.get(&*name).copied();
            positions.extend(topics.partitions[&name].iter().map(|partition| {
                let commit = commits.remove(partition).unwrap_or(Ok(None));
                let log = log_of(&topics.logs, partition);
                PartitionPosition::new(partition.clone(), id, commit, log)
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
