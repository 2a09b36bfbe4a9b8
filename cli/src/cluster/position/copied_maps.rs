//! Hole maps that were copied from another cluster, where their records had other offsets.
//!
//! Members discard them. A command that acted on one would complete records that never ran, and one that gave it a leader epoch or
//! Java's format would make members use it.

use std::collections::BTreeSet;

use keyway::TopicPartition;
use keyway::group::{Commit, Group, GroupError};
use keyway_rider::bound_of;

use crate::cluster::CommandError;
use crate::output::error::CliError;

/// The error's name, as members report it.
pub(crate) const NAME: &str = "no_leader_epoch";

pub(crate) const DETAIL: &str = "the hole map has no leader epoch, as after a copy from another cluster, so its holes may be wrong. \
    Let a member replace it, or remove it with keyway group scrub --all";

pub(crate) fn has_compact_map(metadata: &[u8]) -> bool {
    bound_of(metadata).is_some()
}

/// Returns the partitions whose commit has a copied map.
pub(crate) fn find<'c>(
    group: &Group,
    commits: impl Iterator<Item = (&'c TopicPartition, &'c Commit)>,
) -> Result<BTreeSet<TopicPartition>, GroupError> {
    let compact = commits.filter(|(_, commit)| has_compact_map(&commit.metadata));
    Ok(group.missing_epochs(compact)?.into_keys().collect())
}

/// Fails if one of these commits has a copied map.
pub(crate) fn reject<'c>(
    group: &Group,
    commits: impl Iterator<Item = (&'c TopicPartition, &'c Commit)>,
) -> Result<(), CommandError> {
    match find(group, commits)?.first() {
        None => Ok(()),
        Some(partition) => Err(CommandError::Rejected {
            name: NAME,
            error: CliError::Failed(format!("nothing was changed: in {partition}, {DETAIL}")),
        }),
    }
}
