//! `keyway group serve`: the status page and metrics of whole groups.
//!
//! ```text
//!   names of the groups --> a thread for each group --> snapshots <-- HTTP requests
//! ```
//!
//! An unresponsive coordinator therefore delays only its own groups, and never an HTTP request.

mod snapshots;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::process::ExitCode;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use clap::builder::NonEmptyStringValueParser;
use keyway::__private::all_groups;
use keyway::group::Group;

use self::snapshots::Snapshots;
use crate::cluster::monitor::{Expectations, GroupMonitor};
use crate::cluster::status::Status;
use crate::cluster::{AdminClients, ClusterArgs, CommandError, polling};
use crate::output::exit;
use crate::{http, parse};

/// Serve the status page and Prometheus metrics for whole groups, from what they have committed
///
/// This works without members, so an autoscaler can scale to zero. It also works for groups of Java's Parallel
/// Consumer. The endpoints are /, /status, /metrics, /live, /ready and /runbook, all read-only. Runs until a signal arrives.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    cluster_args: ClusterArgs,

    /// Address to listen on: a port for loopback only, or '*:PORT' for all interfaces
    #[arg(long, value_name = "ADDR", value_parser = http::address)]
    http: http::ListenAddress,

    /// An allowed value of the Host header, as for keyway run. May be repeated
    #[arg(long, value_name = "NAME", value_parser = http::host_name)]
    http_host: Vec<String>,

    #[command(flatten)]
    filter: GroupFilter,
}

// Not a doc comment: clap would use it as the command's help.
#[derive(Clone, Debug, clap::Args)]
struct GroupFilter {
    /// Consumer group. May be repeated [default: all, including new ones]
    #[arg(long = "group", value_name = "GROUP", short_alias = 'G', num_args = 1.., value_parser = NonEmptyStringValueParser::new())]
    groups: Vec<String>,

    /// Show only this topic; for a named group even before its first commit. May be repeated [default: all topics in
    /// which a group has a commit]
    #[arg(long = "topic", value_name = "TOPIC", short_alias = 't', num_args = 1.., value_delimiter = ',')]
    topics: Vec<String>,

    /// Poll interval for each group
    #[arg(long, value_name = "DURATION", default_value = "10s", alias = "interval", value_parser = polling::interval)]
    every: Duration,

    /// Max number of groups to show without --group. Each needs a Kafka client, with one thread and connection per
    /// broker
    #[arg(long, value_name = "N", default_value = "100", value_parser = parse::count::<usize>)]
    max_groups: usize,

    /// The delay of a group, as with keyway run --delay: younger records are not late. Without a group it applies to all
    /// others. May be repeated
    #[arg(long, value_name = "[GROUP=]DURATION", value_parser = group_delay)]
    delay: Vec<(Option<String>, Duration)>,

    /// A group that may have no members while records remain. Any other is bad after five minutes. May be repeated
    #[arg(long, value_name = "GROUP", value_parser = NonEmptyStringValueParser::new())]
    scales_to_zero: Vec<String>,
}

fn group_delay(text: &str) -> Result<(Option<String>, Duration), String> {
    let (group, delay) = text
        .rsplit_once('=')
        .map_or((None, text), |(group, delay)| {
            (Some(group.to_owned()), delay)
        });
    Ok((group, parse::duration(delay)?))
}

impl GroupFilter {
    fn expectations(&self, group: &str) -> Expectations {
        let delay_of = |wanted| {
            self.delay
                .iter()
                .rfind(|(name, _)| name.as_deref() == wanted)
                .map(|(_, delay)| *delay)
        };
        Expectations {
            delay: delay_of(Some(group)).or(delay_of(None)),
            scales_to_zero: self.scales_to_zero.iter().any(|name| name == group),
        }
    }
}

pub(super) fn serve(args: &Args) -> Result<ExitCode, CommandError> {
    let signals = polling::signals()?;
    let admin_clients = args.cluster_args.admin_clients()?;
    let cluster = admin_clients.cluster()?;
    let snapshots = Arc::<Mutex<Snapshots>>::default();
    let mut monitored = MonitoredGroups {
        admin_clients,
        filter: args.filter.clone(),
        snapshots: Arc::clone(&snapshots),
        monitors: BTreeMap::new(),
    };
    let cluster = args.filter.groups.is_empty().then_some(cluster);
    let listener = http::Listener::bind(args.http, &args.http_host)?;
    let _server = listener
        .serve(move |request| lock(&snapshots).respond(&request.method, &request.target))?;
    polling::spawn_detached("keyway-roster", move || {
        loop {
            let error = monitored.update(cluster.as_ref()).err();
            let before = std::mem::replace(&mut lock(&monitored.snapshots).error, error.clone());
            if let (None, Some(error)) = (before, error) {
                tracing::warn!("{error}");
            }
            thread::sleep(monitored.filter.every);
        }
    })?;
    // Exit on any signal: there is nothing to drain.
    let _ = signals.recv();
    Ok(exit::SUCCESS)
}

fn lock(snapshots: &Mutex<Snapshots>) -> MutexGuard<'_, Snapshots> {
    snapshots.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The set of monitored groups.
struct MonitoredGroups {
    admin_clients: AdminClients,
    filter: GroupFilter,
    snapshots: Arc<Mutex<Snapshots>>,
    /// A stop handle for each group's polling thread, which ends when its sender is dropped.
    monitors: BTreeMap<String, Sender<Infallible>>,
}

impl MonitoredGroups {
    /// Monitors all groups of the cluster, or else the named ones. The error explains why some are missing.
    fn update(&mut self, cluster: Option<&Group>) -> Result<(), String> {
        let (mut names, max) = match cluster {
            Some(cluster) => (
                all_groups(cluster).map_err(|error| error.to_string())?,
                self.filter.max_groups,
            ),
            None => (self.filter.groups.clone(), usize::MAX),
        };
        keep_unlisted(&mut names, self.monitors.keys(), &lock(&self.snapshots));
        self.monitors.retain(|name, _| names.contains(name));
        lock(&self.snapshots)
            .groups
            .retain(|name, _| names.contains(name));
        let mut outcome = Ok(());
        for name in &names {
            if self.monitors.len() < max && !self.monitors.contains_key(name) {
                outcome = outcome.and(
                    self.start_monitor(name)
                        .map_err(|error| format!("group {name:?}: {error}")),
                );
            }
        }
        lock(&self.snapshots).has_group_list = true;
        match names.len() {
            count if count > max => Err(format!(
                "only {max} of {count} groups are shown: name them with --group, or raise --max-groups"
            )),
            _ => outcome,
        }
    }

    fn start_monitor(&mut self, name: &str) -> Result<(), String> {
        let group = self
            .admin_clients
            .group(name)
            .map_err(|error| error.to_string())?;
        let (filter, snapshots) = (self.filter.clone(), Arc::clone(&self.snapshots));
        let (stop_on_drop, stopped) = mpsc::channel();
        lock(&snapshots).groups.insert(name.to_owned(), None);
        polling::spawn_detached("keyway-follow", move || {
            poll_group(&group, &filter, &snapshots, &stopped);
        })
        .map_err(|error| error.message().to_owned())?;
        self.monitors.insert(name.to_owned(), stop_on_drop);
        Ok(())
    }
}

/// Adds the monitored groups that are missing from the listing `names`, unless their own latest poll confirms that they
/// are gone.
///
/// A broker that has unloaded its coordinator responds to `ListGroups` with an empty list and no error. Dropping its
/// groups would remove their metrics instead of reporting them as down, and let others take their `--max-groups` slots.
fn keep_unlisted<'a>(
    names: &mut Vec<String>,
    monitored: impl IntoIterator<Item = &'a String>,
    snapshots: &Snapshots,
) {
    for name in monitored {
        let snapshot = snapshots.groups.get(name).and_then(Option::as_ref);
        if !names.contains(name) && !snapshot.is_some_and(|snapshot| snapshot.is_gone) {
            names.push(name.clone());
        }
    }
}

fn poll_group(
    group: &Group,
    filter: &GroupFilter,
    snapshots: &Mutex<Snapshots>,
    stopped: &Receiver<Infallible>,
) {
    let mut monitor = GroupMonitor::new(&filter.topics, !filter.groups.is_empty(), filter.every)
        .expecting(filter.expectations(group.id()));
    let (mut wait, mut has_failed, mut logged_cause) = (Duration::ZERO, false, None);
    while stopped.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
        let started = Instant::now();
        let snapshot = monitor.read(group);
        match (&snapshot.error, has_failed) {
            (Some(error), false) => tracing::warn!(group = group.id(), "{error}"),
            (None, true) => tracing::info!(group = group.id(), "the group can be read again"),
            _ => {}
        }
        has_failed = snapshot.error.is_some();
        let cause =
            (snapshot.severity > Some(0) && !has_failed).then(|| snapshot.verdict["cause"].clone());
        if cause != logged_cause && !has_failed {
            log_verdict(&snapshot);
            logged_cause = cause;
        }
        if let Some(slot) = lock(snapshots).groups.get_mut(group.id()) {
            *slot = Some(snapshot);
        }
        wait = filter.every.saturating_sub(started.elapsed());
    }
}

fn log_verdict(snapshot: &Status) {
    let [cause, headline, explanation] = ["cause", "headline", "explanation"]
        .map(|field| snapshot.verdict[field].as_str().unwrap_or_default());
    let group = &snapshot.group;
    match snapshot.severity {
        Some(1..) => tracing::warn!(group, cause, explanation, "{headline}"),
        _ => tracing::info!(group, cause, explanation, "{headline}"),
    }
}

#[cfg(test)]
mod tests {
    use keyway::ClientError;
    use keyway::group::GroupError;

    use super::*;
    use crate::cluster::status::Status;

    #[test]
    fn unlisted_group_stays_until_confirmed_gone() {
        let timeout = GroupError::NoAnswer {
            about: "the group's state",
            within: Duration::ZERO,
            detail: String::new(),
        };
        let rejection = GroupError::Refused {
            about: "the group's state",
            error: ClientError::Closed,
        };
        let deleted = Status {
            is_gone: true,
            ..Status::default()
        };
        let mut snapshots = Snapshots::default();
        for (name, snapshot) in [
            ("deleted", Some(deleted)),
            ("healthy", Some(Status::default())),
            ("new", None),
            ("rejected", Some(Status::of_error(&rejection))),
            ("silent", Some(Status::of_error(&timeout))),
        ] {
            snapshots.groups.insert(name.to_owned(), snapshot);
        }
        let shown = |listed: &[&str]| {
            let mut names = listed.iter().map(|&name| name.to_owned()).collect();
            keep_unlisted(&mut names, snapshots.groups.keys(), &snapshots);
            names
        };
        assert_eq!(shown(&[]), ["healthy", "new", "silent"]);
        assert_eq!(
            shown(&["healthy", "other", "rejected"]),
            ["healthy", "other", "rejected", "new", "silent"]
        );
    }
}
