//! Chooses a stage's partition assignor.

use keyway::__private::{prefer_sticky_assignor, use_range_assignor};
use keyway::Builder;

use crate::error::Fault;

/// Sets the assignor unless the user has. A merge needs the same partition of each source on one member.
pub(crate) fn with_assignor(builder: Builder, has_merge: bool) -> Result<Builder, Fault> {
    if !has_merge {
        // librdkafka's default revokes all partitions at each rebalance, and all their state would be restored.
        return Ok(prefer_sticky_assignor(builder));
    }
    use_range_assignor(builder).map_err(|name| {
        Fault::Declaration(format!(
            "`in_timestamp_order` needs the same partition of each source on one member: remove the property `{name}`, or set it to `range`"
        ))
    })
}
