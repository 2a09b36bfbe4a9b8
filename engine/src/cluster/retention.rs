//! A topic's retention settings.

use std::collections::HashMap;
use std::time::Duration;

/// When a topic's old records are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    /// `retention.ms`, unless it is unlimited.
    pub(crate) time: Option<Duration>,
    /// True if `retention.bytes` is limited.
    pub(crate) is_limited_by_size: bool,
    /// `delete.retention.ms` of a compacted topic: how long it keeps a tombstone.
    pub(crate) tombstone_time: Option<Duration>,
    /// Whether `cleanup.policy` has `compact`, if that is known.
    pub(crate) is_compacted: Option<bool>,
    /// False if the settings are assumed.
    pub(crate) is_known: bool,
}

impl Retention {
    /// What is assumed of a topic whose settings can't be read: Kafka's default of 7 days, and a possible size limit.
    pub(crate) const UNKNOWN: Self = Self {
        time: Some(Duration::from_secs(7 * 24 * 3600)),
        is_limited_by_size: true,
        tombstone_time: None,
        is_compacted: None,
        is_known: false,
    };

    /// Interprets a topic's configs.
    pub(crate) fn of(configs: &HashMap<String, String>) -> Option<Self> {
        let policies = configs.get("cleanup.policy")?;
        let limit = |policy, name| {
            if policies.contains(policy) {
                Some(u64::try_from(configs.get(name)?.trim().parse::<i64>().ok()?).ok())
            } else {
                Some(None)
            }
        };
        Some(Self {
            time: limit("delete", "retention.ms")?.map(Duration::from_millis),
            is_limited_by_size: limit("delete", "retention.bytes")?.is_some(),
            tombstone_time: limit("compact", "delete.retention.ms")?.map(Duration::from_millis),
            is_compacted: Some(policies.contains("compact")),
            is_known: true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the retention in seconds, whether it is limited by size, and whether tombstones expire.
    fn retention(policy: &str, millis: &str, bytes: &str) -> Option<(Option<u64>, bool, bool)> {
        let configs = [
            ("cleanup.policy", policy),
            ("retention.ms", millis),
            ("retention.bytes", bytes),
            ("delete.retention.ms", "1000"),
        ];
        let found = Retention::of(
            &configs
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
        )?;
        let seconds = found.time.map(|time| time.as_secs());
        Some((
            seconds,
            found.is_limited_by_size,
            found.tombstone_time.is_some(),
        ))
    }

    #[test]
    fn retention_follows_the_topic_configs() {
        assert_eq!(
            retention("delete", "60000", "-1"),
            Some((Some(60), false, false))
        );
        assert_eq!(
            retention("compact,delete", "-1", "1024"),
            Some((None, true, true))
        );
        assert_eq!(
            retention("compact", "60000", "1024"),
            Some((None, false, true))
        );
        assert_eq!(retention("delete", "soon", "-1"), None);
    }
}
