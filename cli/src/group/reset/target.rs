//! The options that select the partitions to reset and their target offsets.

use keyway::group::{Group, GroupError};

use crate::cluster::CommandError;
use crate::cluster::position::{PartitionPosition, fetch_positions_checked};
use crate::group::scope::Scope;
use crate::output::log::print_error;
use crate::parse;

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(super) struct ResetTarget {
    /// Move to the log start offset
    #[arg(long)]
    to_earliest: bool,

    /// Move to the log end offset
    #[arg(long)]
    to_latest: bool,

    /// Move to the first record of this time or later, such as 2026-12-01T08:00:00Z or "2h ago". The default time zone
    /// is UTC
    #[arg(long, value_name = "TIME", aliases = ["to-datetime", "by-duration"], allow_hyphen_values = true, value_parser = parse::start::millis)]
    to_time: Option<i64>,

    /// Move to this offset, clamped to the log start and end offsets
    #[arg(long, value_name = "N", value_parser = parse::number)]
    to_offset: Option<u64>,

    /// Stay at the committed offset, with the hole map. Nothing is written
    #[arg(long)]
    pub(super) to_current: bool,
}

impl ResetTarget {
    /// Returns the new offset of each partition; `None` to leave one without a commit.
    pub(super) fn offsets(
        &self,
        group: &Group,
        positions: &[PartitionPosition],
    ) -> Result<Vec<Option<i64>>, GroupError> {
        if self.to_current {
            return Ok(positions
                .iter()
                .map(|position| Some(position.committed()?.offset))
                .collect());
        }
        // `None` means the log end offset.
        let targets: Vec<Option<i64>> = match (self.to_time, self.to_offset) {
            (Some(time), _) => offsets_at_time(group, positions, time)?,
            (_, Some(offset)) => vec![i64::try_from(offset).ok(); positions.len()],
            _ => vec![self.to_earliest.then_some(0); positions.len()],
        };
        let within = |(position, target): (&PartitionPosition, Option<i64>)| {
            let log = position.log.clone()?;
            let offset = target.unwrap_or(log.end).min(log.end).max(log.start);
            if let Some(requested) = self.to_offset.filter(|_| target != Some(offset)) {
                print_error(format!(
                    "{} has no offset {requested}: the nearest is {offset}",
                    position.tp
                ));
            }
            Ok(Some(offset))
        };
        positions.iter().zip(targets).map(within).collect()
    }
}

fn offsets_at_time(
    group: &Group,
    positions: &[PartitionPosition],
    millis: i64,
) -> Result<Vec<Option<i64>>, GroupError> {
    let partitions: Vec<_> = positions
        .iter()
        .map(|position| position.tp.clone())
        .collect();
    let to_error = |error| GroupError::Refused {
        about: "the offset for that timestamp",
        error,
    };
    let found = group.offsets_at(&partitions, millis)?.into_iter();
    found.map(|(_, offset)| offset.map_err(to_error)).collect()
}

/// Fetches the positions of the selected partitions; without `scopes`, those of all topics in which the group has a
/// commit.
pub(super) fn select(
    group: &Group,
    scopes: &[Scope],
) -> Result<Vec<PartitionPosition>, CommandError> {
    let topics: Vec<_> = scopes.iter().map(|scope| scope.topic.clone()).collect();
    let mut positions = fetch_positions_checked(group, &topics)?;
    positions.retain(|position| {
        scopes.is_empty() || scopes.iter().any(|scope| scope.includes(&position.tp))
    });
    let mut named = scopes.iter().flat_map(Scope::named);
    if let Some(missing) = named.find(|tp| positions.iter().all(|position| position.tp != *tp)) {
        return Err(CommandError::NotFound {
            name: "no_such_partition",
            error: format!("there is no partition {missing}"),
        });
    }
    Ok(positions)
}
