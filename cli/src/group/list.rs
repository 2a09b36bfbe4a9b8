//! `keyway group list`.

use std::process::ExitCode;

use keyway::__private::all_groups;
use keyway::group::GroupError;
use serde::Serialize;

use super::{CommandError, NamedError, print_json, print_text};
use crate::cluster::groups::query_each;
use crate::cluster::members::{LeftTopics, set_owners};
use crate::cluster::position::{fetch_positions, totals};
use crate::cluster::{AdminClients, ClusterArgs};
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

pub(super) fn list(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    let admin_clients = args.cluster_args.admin_clients()?;
    let names = all_groups(&admin_clients.cluster()?)?;
    let mut groups = query_each(&names, |name| GroupSummary::of(&admin_clients, name));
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

impl GroupSummary {
    fn of(admin_clients: &AdminClients, name: &str) -> Self {
        let mut listed = Self {
            group: name.to_owned(),
            ..Self::default()
        };
        if let Err(error) = listed.read(admin_clients) {
            listed.error = Some(NamedError::new(error.name(), error));
        }
        listed
    }

    fn read(&mut self, admin_clients: &AdminClients) -> Result<(), GroupError> {
        let group = admin_clients.group(&self.group)?;
        let mut positions = fetch_positions(&group, &[])?;
        let state = group.state();
        if let Ok(state) = &state {
            set_owners(&mut positions, state);
            LeftTopics::default().remove_from(&mut positions, state);
        }
        self.topics = positions
            .iter()
            .map(|entry| entry.tp.topic.to_string())
            .collect();
        self.topics.dedup();
        (self.remaining, self.lag) = totals(&positions);
        self.hole_maps = Some(positions.iter().filter(|entry| entry.has_map()).count());
        let state = state?;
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
