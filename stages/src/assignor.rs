//! Chooses a stage's partition assignor.

use keyway::Builder;
use keyway::for_stages::property;

use crate::error::Fault;

const CLASSIC_ASSIGNOR: &str = "partition.assignment.strategy";
const REMOTE_ASSIGNOR: &str = "group.remote.assignor";

/// Sets the assignor unless the user has. A merge needs `range`, the only one that keeps co-partitioned partitions on one
/// member.
pub(crate) fn with_assignor(builder: Builder, has_merge: bool) -> Result<Builder, Fault> {
    let is_classic = property(&builder, "group.protocol")
        .is_none_or(|protocol| protocol.eq_ignore_ascii_case("classic"));
    let name = if is_classic {
        CLASSIC_ASSIGNOR
    } else {
        REMOTE_ASSIGNOR
    };
    match property(&builder, name) {
        None if has_merge => Ok(builder.property(name, "range")),
        // librdkafka's default revokes all partitions at each rebalance, and all their state would be restored.
        None if is_classic => Ok(builder.property(name, "cooperative-sticky")),
        Some(assignor) if has_merge && assignor.trim() != "range" => {
            Err(Fault::Declaration(format!(
                "`in_timestamp_order` needs the same partition of each source on one member: remove the property `{name}`, or set it to `range`"
            )))
        }
        _ => Ok(builder),
    }
}
