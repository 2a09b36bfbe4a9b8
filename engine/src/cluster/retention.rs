//! A topic's retention settings.

pub(crate) mod outputs;

use std::collections::HashMap;
use std::time::Duration;

/// The min time that the readers of a copy get, unless a tenth of the retention is shorter.
const MIN_REMAINING: Duration = Duration::from_hours(24);

/// When a topic's old records are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// `retention.ms`, unless it is unlimited.
    pub time: Option<Duration>,
    /// True if `retention.bytes` is limited.
    pub(crate) is_limited_by_size: bool,
    /// `delete.retention.ms` of a compacted topic: how long it keeps a tombstone.
    pub tombstone_time: Option<Duration>,
    /// Whether `cleanup.policy` has `compact`, if that is known.
    pub is_compacted: Option<bool>,
    /// False if `time` is assumed.
    pub is_known: bool,
}

impl Retention {
    /// What is assumed of a topic whose settings can't be read: Kafka's default of 7 days, and a possible size limit.
    pub const UNKNOWN: Self = Self {
        time: Some(Duration::from_secs(7 * 24 * 3600)),
        is_limited_by_size: true,
        tombstone_time: None,
        is_compacted: None,
        is_known: false,
    };

    /// Interprets a topic's configs. One that is missing or malformed is as in [`Retention::UNKNOWN`].
    pub fn of(configs: &HashMap<String, String>) -> Self {
        let policies = configs.get("cleanup.policy");
        // `None` if the limit is unknown, and `Some(None)` if there is none.
        let limit = |policy, name| {
            if policies.is_none_or(|policies| policies.contains(policy)) {
                Some(u64::try_from(configs.get(name)?.trim().parse::<i64>().ok()?).ok())
            } else {
                Some(None)
            }
        };
        let time = |policy, name| Some(limit(policy, name)?.map(Duration::from_millis));
        let retention = time("delete", "retention.ms");
        Self {
            time: retention.unwrap_or(Self::UNKNOWN.time),
            is_limited_by_size: limit("delete", "retention.bytes") != Some(None),
            tombstone_time: time("compact", "delete.retention.ms").flatten(),
            is_compacted: policies.map(|policies| policies.contains("compact")),
            is_known: retention.is_some(),
        }
    }

    /// Returns the max age of a record whose copy in this topic leaves its readers enough time. Retention goes by a record's
    /// timestamp, not by when it was written. `None` if the topic deletes no record for its age.
    pub fn max_copy_age(self) -> Option<Duration> {
        self.time
            .map(|time| time.saturating_sub(MIN_REMAINING.min(time / 10)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(configs: &[(&str, &str)]) -> Retention {
        let configs = configs
            .iter()
            .map(|&(name, value)| (name.into(), value.into()));
        Retention::of(&configs.collect())
    }

    /// Returns the retention in seconds, whether it is limited by size, and whether tombstones expire.
    fn retention(policy: &str, millis: &str, bytes: &str) -> Option<(Option<u64>, bool, bool)> {
        let configs = [
            ("cleanup.policy", policy),
            ("retention.ms", millis),
            ("retention.bytes", bytes),
            ("delete.retention.ms", "1000"),
        ];
        let found = of(&configs);
        let seconds = found.time.map(|time| time.as_secs());
        found.is_known.then_some((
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

    #[test]
    fn only_missing_configs_are_assumed() {
        assert_eq!(of(&[]), Retention::UNKNOWN);
        let found = of(&[("retention.ms", "1000")]);
        assert_eq!(
            (found.time, found.is_compacted),
            (Some(Duration::from_secs(1)), None)
        );
    }

    #[test]
    fn margin_is_a_day_or_a_tenth() {
        for (hours, expected) in [(Some(720), Some(696)), (Some(100), Some(90)), (None, None)] {
            let retention = Retention {
                time: hours.map(Duration::from_hours),
                ..Retention::UNKNOWN
            };
            assert_eq!(retention.max_copy_age(), expected.map(Duration::from_hours));
        }
    }
}
