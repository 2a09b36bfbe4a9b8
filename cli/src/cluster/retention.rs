//! Tells which copies of old records their topic would soon delete. Retention goes by a record's timestamp, not by
//! when it was written.

use std::time::Duration;

use jiff::Timestamp;
use keyway::group::{Group, GroupError};

const DAY: Duration = Duration::from_hours(24);

/// How long a topic keeps a record; `None` if it deletes none for their age.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention(Option<Duration>);

impl Retention {
    /// Kafka's default, which is assumed for a topic whose settings this client can't read.
    pub(crate) const DEFAULT: Self = Self(Some(DAY.saturating_mul(7)));

    pub(crate) fn of(group: &Group, topic: &str) -> Result<Self, GroupError> {
        let setting = |name| match group.topic_setting(topic, name) {
            Err(GroupError::Refused { .. }) => Ok(None),
            value => value,
        };
        if setting("cleanup.policy")?.is_some_and(|policy| !policy.contains("delete")) {
            return Ok(Self(None));
        }
        let millis = setting("retention.ms")?.and_then(|text| text.parse::<i64>().ok());
        Ok(millis.map_or(Self::DEFAULT, |millis| {
            Self(millis.try_into().ok().map(Duration::from_millis))
        }))
    }

    /// Returns true if a record with this timestamp has less than a day left, or a tenth of the retention if that is
    /// shorter.
    pub(crate) fn expires_soon(self, timestamp_millis: i64) -> bool {
        let age = Timestamp::now()
            .as_millisecond()
            .saturating_sub(timestamp_millis);
        let age = Duration::from_millis(age.try_into().unwrap_or(0));
        self.0
            .is_some_and(|time| time.saturating_sub(age) < DAY.min(time / 10))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn margin_is_a_day_or_a_tenth() {
        for (retention_hours, age_hours, expected) in [
            (Some(720), 695, false),
            (Some(720), 697, true),
            (Some(100), 89, false),
            (Some(100), 91, true),
            (Some(100), 9_000, true),
            (Some(100), -9_000, false),
            (None, 9_000, false),
        ] {
            let timestamp = Timestamp::now().as_millisecond() - age_hours * 3_600_000;
            let retention = Retention(retention_hours.map(Duration::from_hours));
            assert_eq!(
                retention.expires_soon(timestamp),
                expected,
                "{retention:?} {age_hours}"
            );
        }
        assert!(Retention::DEFAULT.expires_soon(i64::MIN));
    }
}
