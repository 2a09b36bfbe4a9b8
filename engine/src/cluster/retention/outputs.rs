//! Keeps a sink's retention from deleting emissions that have old timestamps, as copies do.
//!
//! Kafka deletes a segment once its *largest* timestamp is older than `retention.ms` (`UnifiedLog`). A transaction's commit
//! marker has the current time, so it protects the old records in its segment. But a segment is rolled before a batch whose
//! timestamp is more than `segment.ms` after that of its first (`LogSegment::shouldRoll`). The marker then starts a new
//! segment, and the next retention check deletes the records.
//!
//! ```text
//!   default segment.ms:   [ old old old ] [ marker ]      the first segment has expired
//!   huge segment.ms:      [ old old old marker ]          it expires `retention.ms` after the commit
//! ```
//!
//! Such a topic does not grow for ever. Segments still roll at `segment.bytes`, and the active one is deleted too once it has
//! expired. So a partition exceeds its retention by at most one segment.
//!
//! One gap remains: a retention check may find an otherwise empty partition between its first records and their marker.

use std::collections::HashMap;

use super::Retention;

/// The topic config with which segments never roll by time. The value is Java's `Long.MAX_VALUE`.
pub const NO_TIME_ROLL: (&str, &str) = ("segment.ms", "9223372036854775807");

/// Returns the max age in milliseconds of an emission that a topic with these configs keeps for its readers. `None` if it keeps
/// any, or a config is unknown.
pub fn max_emission_age(configs: &HashMap<String, String>) -> Option<i64> {
    let millis = |name| configs.get(name)?.trim().parse::<i64>().ok();
    let retention = Retention::of(configs);
    // A compacted topic also rolls a segment once its first record is due for compaction (`LogConfig::maxSegmentMs`).
    let compaction_lag = retention
        .is_compacted?
        .then(|| millis("max.compaction.lag.ms"));
    let segment = millis("segment.ms")?.min(compaction_lag.flatten().unwrap_or(i64::MAX));
    let segment = (segment < i64::MAX).then_some(segment)?;
    Some(segment.max(max_output_age(configs)?))
}

/// Like [`max_emission_age`] for an output outside of a transaction, which no commit marker protects.
pub fn max_output_age(configs: &HashMap<String, String>) -> Option<i64> {
    let retention = Retention::of(configs);
    let max_age = i64::try_from(retention.max_copy_age()?.as_millis()).ok()?;
    let expires = retention.is_known && configs.get("message.timestamp.type")? == "CreateTime";
    expires.then_some(max_age)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    /// Returns the max age with Kafka's defaults, apart from these changes. An empty value can't be read.
    fn max_age(changes: &[(&str, &str)]) -> Option<i64> {
        let defaults = [
            ("segment.ms", "604800000"),
            ("retention.ms", "604800000"),
            ("cleanup.policy", "delete"),
            ("message.timestamp.type", "CreateTime"),
        ];
        let configs = defaults.iter().chain(changes);
        let mut configs =
            HashMap::from_iter(configs.map(|&(name, value)| (name.to_owned(), value.to_owned())));
        configs.retain(|_, value| !value.is_empty());
        max_emission_age(&configs)
    }

    #[test]
    fn old_records_need_a_marker_or_remaining_retention() {
        assert_eq!(max_age(&[]), Some(7 * DAY));
        assert_eq!(
            max_age(&[("cleanup.policy", "compact,delete")]),
            Some(7 * DAY)
        );
        assert_eq!(max_age(&[("retention.ms", "1000")]), Some(7 * DAY));
        assert_eq!(max_age(&[("retention.ms", "2592000000")]), Some(29 * DAY));
        assert_eq!(
            max_age(&[("retention.ms", "1000"), ("segment.ms", "1")]),
            Some(900)
        );
    }

    #[test]
    fn compaction_lag_rolls_segments_too() {
        let lag = ("max.compaction.lag.ms", "86400000");
        let compacted = ("cleanup.policy", "compact,delete");
        assert_eq!(
            max_age(&[NO_TIME_ROLL, lag, compacted]),
            Some(7 * DAY - 7 * DAY / 10)
        );
        assert_eq!(max_age(&[NO_TIME_ROLL, compacted]), None);
        assert_eq!(max_age(&[NO_TIME_ROLL, lag]), None);
    }

    #[test]
    fn safe_or_unknown_settings_have_no_limit() {
        for change in [
            NO_TIME_ROLL,
            ("retention.ms", "-1"),
            ("cleanup.policy", "compact"),
            ("message.timestamp.type", "LogAppendTime"),
            ("segment.ms", ""),
            ("retention.ms", ""),
            ("cleanup.policy", ""),
            ("message.timestamp.type", ""),
        ] {
            assert_eq!(max_age(&[change]), None, "{change:?}");
        }
    }
}
