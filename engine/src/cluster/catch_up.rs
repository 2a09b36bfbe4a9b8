//! The jobs of the catch-up consumer, which reads the log again for deferred keys.

use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Arrival, CatchUp};
use keyway_offsets::Offset;

use crate::api::record::Message;
use crate::api::wake::wake_time;
use crate::config::budget::buffered_bytes;
use crate::kafka::{ClientError, NativeRecord, TopicPartition};

/// A job of the catch-up consumer.
#[derive(Debug)]
pub(crate) enum CatchUpJob {
    Read(Box<Read>),
    /// Fetches the retention settings of a topic.
    Retention(Arc<str>),
}

/// The response to a [`CatchUpJob`].
#[derive(Debug)]
pub(crate) enum CatchUpResponse {
    Read(Box<Read>),
    Retention(Arc<str>, Retention),
}

/// One read of a partition: the core's request, which also collects the result.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) partition: TopicPartition,
    pub(crate) range: CatchUp<Message>,
    pub(crate) skips_wakes: bool,
    /// The read ends once it has fetched this many bytes.
    pub(crate) max_bytes: u64,
    /// The bytes of all keys and values that were fetched for it.
    pub(crate) fetched_bytes: u64,
    pub(crate) error: Option<ClientError>,
    /// The log start offset, if it was queried after an error.
    pub(crate) log_start: Option<Offset>,
}

/// When a topic's old records are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    /// `retention.ms`, unless it is unlimited.
    pub(crate) time: Option<Duration>,
    /// True if `retention.bytes` is limited.
    pub(crate) is_limited_by_size: bool,
}

impl Retention {
    /// What is assumed of a topic whose settings can't be read: Kafka's default of 7 days, and a possible size limit.
    pub(crate) const UNKNOWN: Self = Self {
        time: Some(Duration::from_secs(7 * 24 * 3600)),
        is_limited_by_size: true,
    };

    /// Interprets the topic configs that `setting` returns by name.
    pub(crate) fn of(mut setting: impl FnMut(&str) -> Option<String>) -> Option<Self> {
        let deletes = setting("cleanup.policy")?.contains("delete");
        let mut limit = |name| {
            let value: i64 = setting(name)?.trim().parse().ok()?;
            Some(u64::try_from(value).ok().filter(|_| deletes))
        };
        Some(Self {
            time: limit("retention.ms")?.map(Duration::from_millis),
            is_limited_by_size: limit("retention.bytes")?.is_some(),
        })
    }
}

impl Read {
    /// Returns true while it is worth fetching more records.
    pub(crate) fn wants_more(&self) -> bool {
        self.range.wants_more() && self.fetched_bytes < self.max_bytes
    }

    /// Offers the log's next record. Returns false if the read has ended before it.
    #[inline]
    pub(crate) fn offer(&mut self, record: &NativeRecord) -> bool {
        let Some(offset) = Offset::new(record.offset()) else {
            return true;
        };
        let (leader_epoch, hash) = (
            record.leader_epoch(),
            record
                .ordering_hash(self.range.selector())
                .filter(|_| !self.skips_wakes || wake_time(record).is_none()),
        );
        self.range
            .offer(offset, leader_epoch, hash, |lane| Arrival {
                offset,
                lane,
                bytes: buffered_bytes(record),
                leader_epoch,
                // A copy, or a few records would keep the whole fetch and its client in memory.
                payload: Message::from(record.copy()),
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retention(policy: &str, millis: &str, bytes: &str) -> Option<(Option<u64>, bool)> {
        let retention = Retention::of(|name| match name {
            "cleanup.policy" => Some(policy.to_owned()),
            "retention.ms" => Some(millis.to_owned()),
            _ => Some(bytes.to_owned()),
        })?;
        Some((
            retention.time.map(|time| time.as_secs()),
            retention.is_limited_by_size,
        ))
    }

    #[test]
    fn retention_follows_the_topic_configs() {
        assert_eq!(retention("delete", "60000", "-1"), Some((Some(60), false)));
        assert_eq!(
            retention("compact,delete", "-1", "1024"),
            Some((None, true))
        );
        assert_eq!(retention("compact", "60000", "1024"), Some((None, false)));
        assert_eq!(retention("delete", "soon", "-1"), None);
    }
}
