//! `keyway group serve`: the status page and metrics of whole groups.
//!
//! ```text
//!   names of the groups --> a thread for each group --> board <-- HTTP requests
//! ```
//!
//! So a coordinator that does not answer delays only its own groups, and no request.

mod board;
mod follower;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use clap::builder::NonEmptyStringValueParser;
use keyway::group::Group;

use self::board::Board;
pub(crate) use self::follower::Follower;
use crate::cluster::{Access, Fault, Viewer, pace};
use crate::{exit, http, units};

/// Serve the status page and Prometheus metrics for whole groups, from what they have committed
///
/// This works without members, so a scaler can go down to none. It also works for groups of Java's Parallel Consumer. The
/// paths are /, /status, /metrics, /live and /ready. Nothing can be changed through them. It runs until a signal comes.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    access: Access,

    /// Address to listen on: a port for this machine alone, or 0.0.0.0:PORT for all networks
    #[arg(long, value_name = "ADDR", value_parser = http::address)]
    http: SocketAddr,

    /// A host name under which the page is reached, as for keyway run. May be repeated
    #[arg(long, value_name = "NAME", value_parser = http::host_name)]
    http_host: Vec<String>,

    #[command(flatten)]
    wanted: Wanted,
}

// No doc comment: clap would take it for the command's.
#[derive(Clone, Debug, clap::Args)]
struct Wanted {
    /// Consumer group. May be repeated [default: all, as they come and go]
    #[arg(long = "group", value_name = "GROUP", short_alias = 'G', num_args = 1.., value_parser = NonEmptyStringValueParser::new())]
    groups: Vec<String>,

    /// Show only this topic; for a named group even before its first commit. May be repeated [default: all topics in
    /// which a group has a commit]
    #[arg(long = "topic", value_name = "TOPIC", short_alias = 't', num_args = 1.., value_delimiter = ',')]
    topics: Vec<String>,

    /// Time between two readings of a group
    #[arg(long, value_name = "DURATION", default_value = "10s", alias = "interval", value_parser = pace::interval)]
    every: Duration,

    /// Most groups to show without --group. Each takes a Kafka client, with a thread and a connection for each broker
    #[arg(long, value_name = "N", default_value = "100", value_parser = units::count::<usize>)]
    max_groups: usize,
}

pub(super) fn serve(args: &Args) -> Result<ExitCode, Fault> {
    let signals = pace::signals()?;
    let viewer = args.access.viewer()?;
    let cluster = viewer.cluster()?;
    let board = Arc::<Mutex<Board>>::default();
    let mut roster = Roster {
        viewer,
        wanted: args.wanted.clone(),
        board: Arc::clone(&board),
        followed: BTreeMap::new(),
    };
    let cluster = args.wanted.groups.is_empty().then_some(cluster);
    let listener = http::Listener::bind(args.http, &args.http_host)?;
    let _server =
        listener.serve(move |request| lock(&board).answer(&request.method, &request.target))?;
    pace::in_background("keyway-roster", move || {
        loop {
            let error = roster.update(cluster.as_ref()).err();
            let before = std::mem::replace(&mut lock(&roster.board).error, error.clone());
            if let (None, Some(error)) = (before, error) {
                tracing::warn!("{error}");
            }
            thread::sleep(roster.wanted.every);
        }
    })?;
    // Any signal ends it: there is nothing to finish.
    let _ = signals.recv();
    Ok(exit::SUCCESS)
}

fn lock(board: &Mutex<Board>) -> MutexGuard<'_, Board> {
    board.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The groups that are followed.
struct Roster {
    viewer: Viewer,
    wanted: Wanted,
    board: Arc<Mutex<Board>>,
    /// A group's thread ends when its sender is dropped.
    followed: BTreeMap<String, Sender<Infallible>>,
}

impl Roster {
    /// Follows the groups of the cluster, or else the named ones. Returns why some are missing.
    fn update(&mut self, cluster: Option<&Group>) -> Result<(), String> {
        let (names, most) = match cluster {
            Some(cluster) => (
                cluster.all_groups().map_err(|error| error.to_string())?,
                self.wanted.max_groups,
            ),
            None => (self.wanted.groups.clone(), usize::MAX),
        };
        self.followed.retain(|name, _| names.contains(name));
        lock(&self.board)
            .groups
            .retain(|name, _| names.contains(name));
        let mut outcome = Ok(());
        for name in &names {
            if self.followed.len() < most && !self.followed.contains_key(name) {
                outcome = outcome.and(
                    self.begin(name)
                        .map_err(|error| format!("group {name:?}: {error}")),
                );
            }
        }
        lock(&self.board).has_names = true;
        match names.len() {
            count if count > most => Err(format!(
                "only {most} of {count} groups are shown: name them with --group, or raise --max-groups"
            )),
            _ => outcome,
        }
    }

    fn begin(&mut self, name: &str) -> Result<(), String> {
        let group = self.viewer.group(name).map_err(|error| error.to_string())?;
        let (wanted, board) = (self.wanted.clone(), Arc::clone(&self.board));
        let (keep, kept) = mpsc::channel();
        lock(&board).groups.insert(name.to_owned(), None);
        pace::in_background("keyway-follow", move || {
            follow(&group, &wanted, &board, &kept);
        })
        .map_err(|refusal| refusal.fault().to_owned())?;
        self.followed.insert(name.to_owned(), keep);
        Ok(())
    }
}

fn follow(group: &Group, wanted: &Wanted, board: &Mutex<Board>, kept: &Receiver<Infallible>) {
    let mut follower = Follower::new(&wanted.topics, !wanted.groups.is_empty(), wanted.every);
    let (mut wait, mut has_failed) = (Duration::ZERO, false);
    while kept.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
        let begun = Instant::now();
        let reading = follower.read(group);
        match (&reading.error, has_failed) {
            (Some(error), false) => tracing::warn!(group = group.id(), "{error}"),
            (None, true) => tracing::info!(group = group.id(), "the group can be read again"),
            _ => {}
        }
        has_failed = reading.error.is_some();
        if let Some(place) = lock(board).groups.get_mut(group.id()) {
            *place = Some(reading);
        }
        wait = wanted.every.saturating_sub(begun.elapsed());
    }
}
