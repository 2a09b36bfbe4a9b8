//! Rejects a replay that can leave others on stale values.
//!
//! A replayed record follows the newer records of its key. The group that gave it up asks for that. A group that has
//! already processed it does not, and compaction would keep it in place of the newer ones.

use keyway::group::Group;

use super::readers::{self, FailedGroups};
use super::{Args, Report};
use crate::cluster::compaction;
use crate::output::NamedError;

/// The error's name if a check could not be made.
const UNCHECKED: &str = "unchecked";

/// Adds what the checks find to the report: as its error, or with `--allow-stale` as warnings.
pub(super) fn check(args: &Args, cluster: &Group, failed: &FailedGroups, report: &mut Report) {
    let mut findings = Vec::from_iter(
        report
            .topics
            .keys()
            .filter_map(|topic| check_compaction(cluster, topic)),
    );
    // A mere warning is not worth a long wait in a cluster with many groups.
    let timeout = args.topic_args.target.timeout();
    let readers = readers::find_others(
        cluster,
        failed,
        timeout,
        args.allow_stale.then_some(timeout),
    );
    if !readers.names.is_empty() {
        let detail = format!(
            "These groups get the records too, although they did not give them up, and can end on older values: {}.",
            readers.names.join(", ")
        );
        findings.push(NamedError::new("other_groups", detail));
    }
    if let Some(why) = readers.incomplete {
        let detail = format!("Which groups get the records can't be checked: {why}.");
        findings.push(NamedError::new(UNCHECKED, detail));
    }
    report.other_groups = readers.names;

    findings.sort_by_key(|finding| finding.name == UNCHECKED);
    let name = findings.first().map(|finding| finding.name);
    let mut details = Vec::from_iter(findings.into_iter().map(|finding| finding.detail));
    if args.allow_stale {
        report.warnings.append(&mut details);
    } else if let Some(name) = name {
        let detail = format!(
            "nothing was sent. {} If a record may follow newer ones of its key there, pass --allow-stale. Otherwise \
             replay with --to to an uncompacted topic that only your service reads. Don't use --to if the service has \
             receipts: they would take each replay for a new record",
            details.join(" ")
        );
        report.error = Some(NamedError::new(name, detail));
    }
}

fn check_compaction(group: &Group, topic: &str) -> Option<NamedError> {
    let why = match compaction::is_compacted(group, topic) {
        Ok(Some(false)) => return None,
        Ok(Some(true)) => {
            let detail = format!(
                "Topic {topic} is compacted, so a replayed record replaces newer values of its key."
            );
            return Some(NamedError::new("compacted_topic", detail));
        }
        Ok(None) => "it does not exist, or this client lacks its DescribeConfigs ACL".to_owned(),
        Err(error) => error.to_string(),
    };
    let detail = format!("Whether topic {topic} is compacted can't be checked: {why}.");
    Some(NamedError::new(UNCHECKED, detail))
}
