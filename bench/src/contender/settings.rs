//! The settings that contenders share, so that they are compared on equal terms.

use std::time::Duration;

/// The concurrency if the task has none. It is Keyway's default too.
pub(crate) const CONCURRENCY: u32 = 16;

/// The commit interval without transactions, which is Keyway's default.
pub(crate) const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The records that a consumer queues for its keys: about as many as Keyway buffers by default.
pub(crate) const MAX_QUEUED: usize = 50_000;

/// Verifies each batch's checksum, as Keyway and Java's consumer do by default.
pub(crate) const CHECK_CRCS: (&str, &str) = ("check.crcs", "true");

/// The fetch properties of a tuned consumer. By default, librdkafka fetches nothing for a second after its queue was full,
/// which would throttle every peer.
pub(crate) const TUNED_FETCHING: [(&str, &str); 4] = [
    CHECK_CRCS,
    ("fetch.queue.backoff.ms", "1"),
    ("queued.min.messages", "5000"),
    ("fetch.max.bytes", "4194304"),
];
