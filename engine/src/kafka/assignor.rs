//! The partition assignor for co-partitioned topics.

#[cfg(feature = "serde")]
pub(crate) mod conflicts;

use rdkafka::ClientConfig;

/// The property that names the assignor under the classic group protocol.
pub(crate) const CLASSIC_ASSIGNOR: &str = "partition.assignment.strategy";
const REMOTE_ASSIGNOR: &str = "group.remote.assignor";

/// The only assignor that keeps partitions with equal numbers on one member.
const RANGE: &str = "range";

/// Returns the property that names the assignor under the client's group protocol.
pub(crate) fn assignor_property(client: &ClientConfig) -> &'static str {
    match client.get("group.protocol").map(str::trim) {
        Some(protocol) if !protocol.eq_ignore_ascii_case("classic") => REMOTE_ASSIGNOR,
        _ => CLASSIC_ASSIGNOR,
    }
}

/// Chooses the `range` assignor. If the client has another, returns the property that names it.
pub(crate) fn use_range_assignor(client: &mut ClientConfig) -> Result<(), &'static str> {
    let property = assignor_property(client);
    if client
        .get(property)
        .is_some_and(|name| name.trim() != RANGE)
    {
        return Err(property);
    }
    client.set(property, RANGE);
    Ok(())
}
