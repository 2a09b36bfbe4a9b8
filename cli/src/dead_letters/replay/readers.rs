//! Finds the other groups that read a replay's topics. They get its records too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use keyway::group::Group;

use super::{Args, Report};
use crate::cluster::CommandError;
use crate::cluster::groups::query_each;

/// For each destination topic, the groups that gave its records up.
pub(super) type FailedGroups = BTreeMap<String, BTreeSet<Option<String>>>;

/// Adds the groups to the report that will read records which they have not given up.
///
/// This only warns, so it neither fails for lack of an ACL, nor starts a query after `--timeout`.
pub(super) fn report_others(
    args: &Args,
    progress: &Group,
    failed: &FailedGroups,
    report: &mut Report,
) -> Result<(), CommandError> {
    if failed.is_empty() {
        return Ok(());
    }
    let target = &args.topic_args.target;
    let (clients, started) = (target.admin_clients()?, Instant::now());
    let names = progress.all_groups().unwrap_or_else(|error| {
        report.warnings.push(format!(
            "Other groups may get these records too. They can't be listed: {error}"
        ));
        Vec::new()
    });
    let results = query_each(&names, |name| {
        let group = (started.elapsed() < target.timeout()).then(|| clients.group(name))?;
        let topics = group.ok()?.topics().ok()?;
        let mut senders = topics
            .iter()
            .filter_map(|topic| failed.get(topic))
            .flatten();
        Some(
            senders
                .any(|sender| sender.as_deref() != Some(name))
                .then(|| name.to_owned()),
        )
    });
    let unknown = results.iter().filter(|result| result.is_none()).count();
    report.other_groups = results.into_iter().flatten().flatten().collect();
    report.other_groups.sort();
    if !report.other_groups.is_empty() {
        report.warnings.push(format!(
            "These groups get the records too, although they did not give them up: {}. To avoid that, replay with --to to a topic that only your service reads.",
            report.other_groups.join(", ")
        ));
    }
    if unknown > 0 {
        report.warnings.push(format!(
            "{unknown} group(s) could not be queried within --timeout, and may get these records too."
        ));
    }
    Ok(())
}
