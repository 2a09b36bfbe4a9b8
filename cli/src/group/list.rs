//! `keyway group list`.

use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;

use keyway::group::GroupError;
use serde::Serialize;

use super::{Fault, Named, answer, say};
use crate::cluster::standing::{standings, totals};
use crate::cluster::table::{Row, counted, known, table};
use crate::cluster::{Access, Viewer};
use crate::exit;

/// The groups that are read at once. Each takes a client with a thread for each broker, and mostly waits.
const AT_ONCE: usize = 16;

/// List all consumer groups, with what is left for each
///
/// Answers {"groups":[{"group":..,"state":..,"members":..,"topics":[..],"remaining":..,"lag":..,"hole_maps":..}]}.
/// "hole_maps" is the number of partitions whose commit has one now. A group that can't be read has an "error".
///
/// Exit code 1 if a group can't be read.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    access: Access,
}

#[derive(Debug, Serialize)]
struct Answer {
    groups: Vec<Listed>,
}

#[derive(Debug, Default, Serialize)]
struct Listed {
    group: String,
    state: Option<String>,
    members: Option<usize>,
    topics: Vec<String>,
    remaining: Option<u64>,
    lag: Option<u64>,
    hole_maps: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Named>,
}

pub(super) fn list(args: &Args, json: bool) -> Result<ExitCode, Fault> {
    let viewer = args.access.viewer()?;
    let names = viewer.cluster()?.all_groups()?;
    let (next, (sender, read)) = (AtomicUsize::new(0), mpsc::channel());
    let work = || {
        while let Some(name) = names.get(next.fetch_add(1, Ordering::Relaxed)) {
            // The receiver outlives these threads.
            let _ = sender.send(Listed::of(&viewer, name));
        }
    };
    thread::scope(|scope| {
        for _ in 1..AT_ONCE.min(names.len()) {
            // With fewer threads it only takes longer.
            let _ = thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
    let mut groups: Vec<Listed> = read.try_iter().collect();
    groups.sort_by(|one, other| one.group.cmp(&other.group));
    let whole = Answer { groups };
    match json {
        true => answer(&whole)?,
        false => say(&whole.to_text())?,
    }
    Ok(exit::of(whole.groups.iter().all(|one| one.error.is_none())))
}

impl Listed {
    fn of(viewer: &Viewer, name: &str) -> Self {
        let mut listed = Self {
            group: name.to_owned(),
            ..Self::default()
        };
        if let Err(error) = listed.read(viewer) {
            listed.error = Some(Named::new(error.name(), error));
        }
        listed
    }

    fn read(&mut self, viewer: &Viewer) -> Result<(), GroupError> {
        let group = viewer.group(&self.group)?;
        let all = standings(&group, &[])?;
        self.topics = all.iter().map(|one| one.at.topic.to_string()).collect();
        self.topics.dedup();
        (self.remaining, self.lag) = totals(&all);
        let maps = all.iter().filter_map(|one| one.map());
        self.hole_maps = Some(maps.filter(|map| !map.is_caught_up()).count());
        let state = group.state()?;
        (self.state, self.members) = (Some(state.name), Some(state.members));
        all.into_iter().try_for_each(|one| one.log.map(drop))
    }

    fn row(&self) -> Row {
        Row {
            cells: vec![
                self.group.clone(),
                known(self.state.as_ref()),
                known(self.members),
                known(self.remaining),
                known(self.lag),
                known(self.hole_maps),
                self.topics.join(", "),
            ],
            below: self.error.iter().map(Named::to_string).collect(),
        }
    }
}

impl Answer {
    fn to_text(&self) -> String {
        const HEADS: &[&str] = &[
            "GROUP",
            "STATE",
            "MEMBERS",
            "LEFT",
            "KAFKA'S LAG",
            "HOLE MAPS",
            "TOPICS",
        ];
        let rows: Vec<Row> = self.groups.iter().map(Listed::row).collect();
        format!("{}{}\n", table(HEADS, &rows), counted(rows.len(), "group"))
    }
}
