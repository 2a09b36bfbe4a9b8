//! The status of a partition's deferred keys.

use std::time::Duration;

use keyway_core::Timestamp;

use super::MemberView;
use crate::cluster::Cluster;
use crate::member::context::Context;
use crate::status::snapshot::DeferredStatus;

pub(super) fn deferred_status(
    view: &MemberView<'_, impl Cluster>,
    cx: &Context,
    part: &keyway_core::PartitionStatus,
    now: Timestamp,
) -> Option<DeferredStatus> {
    let keys = part.deferred.as_ref()?;
    let reads = view.records.deferred();
    let oldest = keys.oldest_timestamp.map(|timestamp| {
        let age = cx.shared.clock().wall_millis().saturating_sub(timestamp);
        Duration::from_millis(u64::try_from(age).unwrap_or(0))
    });
    let failure = reads.failure(part.slot);
    Some(DeferredStatus {
        keys: keys.keys,
        max_keys: keys.max_keys,
        remaining: keys.unread + keys.buffered as u64,
        oldest,
        // `RetentionWatch` fills this in.
        retention_used: None,
        rate_limited: reads.rate_limited_until(now).is_some(),
        error: failure.map(|failure| failure.error.clone()),
        failing_for: failure.map_or(Duration::ZERO, |failure| now.since(failure.since)),
    })
}
