//! Finds the other groups that read a replay's topics. They get its records too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use keyway::__private::{all_groups, describe_group};
use keyway::group::{Group, GroupError};

use crate::cluster::groups::query_each;

/// For each topic to which records return, the groups that gave them up.
pub(super) type FailedGroups = BTreeMap<String, BTreeSet<Option<String>>>;

/// A name that only an ACL for all groups covers. Brokers silently omit the groups that a client may not describe, so
/// their list counts as complete only if this one can be described.
const ANY_GROUP: &str = "~any-group";

/// The groups that will read records which they have not given up.
#[derive(Debug, Default)]
pub(super) struct Readers {
    /// Their names, sorted.
    pub(super) names: Vec<String>,
    /// Why there may be more.
    pub(super) incomplete: Option<String>,
}

/// Queries the cluster's groups, until one query fails or `max_time` has passed. `timeout` is that of one query.
pub(super) fn find_others(
    cluster: &Group,
    failed: &FailedGroups,
    timeout: Duration,
    max_time: Option<Duration>,
) -> Readers {
    if failed.is_empty() {
        return Readers::default();
    }
    let (started, incomplete) = (Instant::now(), OnceLock::new());
    let groups = all_groups(cluster).unwrap_or_else(|error| {
        incomplete.get_or_init(|| error.to_string());
        Vec::new()
    });
    let query = |name: &str| {
        if max_time.is_some_and(|max| started.elapsed() >= max) {
            incomplete.get_or_init(|| "not all were queried within --timeout".to_owned());
        }
        if incomplete.get().is_some() {
            return None;
        }
        let (state, commits) = describe_group(cluster, name)
            .inspect_err(|error| _ = incomplete.set(format!("group {name}: {error}")))
            .ok()?;
        let assigned = state.assignments.iter().flat_map(|it| &it.partitions);
        let mut senders = assigned
            .chain(commits.iter().map(|(partition, _)| partition))
            .filter_map(|partition| failed.get(&*partition.topic))
            .flatten();
        senders
            .any(|sender| sender.as_deref() != Some(name))
            .then(|| name.to_owned())
    };
    let mut names = Vec::from_iter(query_each(&groups, timeout, query).into_iter().flatten());
    names.sort();
    Readers {
        names,
        incomplete: incomplete
            .into_inner()
            .or_else(|| check_all_visible(cluster).err()),
    }
}

fn check_all_visible(cluster: &Group) -> Result<(), String> {
    match describe_group(cluster, ANY_GROUP) {
        Ok(_) => Ok(()),
        Err(GroupError::Refused { .. }) => {
            Err("this client lacks the Describe ACL for all groups".to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}
