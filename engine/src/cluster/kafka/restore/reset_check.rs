//! `auto.offset.reset=error`: finds the partitions whose commit is missing or beyond the log end.
//!
//! Deleted records are checked by the member, which may have a newer hole map than the commit.

use super::pre_join::PreJoinSnapshot;
use super::start_offset::PartitionOffsets;
use crate::api::errors::stop::StopReason;
use crate::config::resolved::OffsetResets;

/// Returns the reason to stop, if the partition needs a reset that is not allowed.
pub(super) fn forbidden_reset(
    offsets: &PartitionOffsets,
    resets: OffsetResets,
    pre_join: &PreJoinSnapshot,
) -> Option<StopReason> {
    // Without topic ids, the only sign is a log that shares no record with the one that was read.
    let is_recreated = pre_join
        .has_new_id(offsets)
        .unwrap_or(offsets.truncated_at == Some(0));
    let is_new_log =
        offsets.range.start == 0 && (is_recreated || pre_join.was_absent(&offsets.name));
    let committed = offsets.committed.offset;
    let is_allowed = match (resets, committed) {
        (OffsetResets::Always, _) | (OffsetResets::WithoutCommit, None) => true,
        (_, Some(committed)) => committed <= offsets.range.end || is_recreated,
        (OffsetResets::Never, None) => is_new_log,
    };
    (!is_allowed).then(|| StopReason::NoOffset {
        partition: offsets.name.clone(),
        committed,
    })
}
