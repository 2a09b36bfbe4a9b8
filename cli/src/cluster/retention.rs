//! Reads a topic's retention, and tells which copies of old records it would soon delete.

use jiff::Timestamp;
use keyway::__private::Retention;
use keyway::group::{Group, GroupError};

/// Returns [`Retention::UNKNOWN`] for a topic whose settings this client can't read.
pub(crate) fn read(group: &Group, topic: &str) -> Result<Retention, GroupError> {
    match group.topic_settings(topic) {
        Err(GroupError::Refused { .. }) => Ok(Retention::UNKNOWN),
        configs => Ok(Retention::of(&configs?)),
    }
}

/// Returns true if a copy with this timestamp would leave its readers too little time.
pub(crate) fn expires_soon(retention: Retention, timestamp_millis: i64) -> bool {
    let age = Timestamp::now()
        .as_millisecond()
        .saturating_sub(timestamp_millis);
    let max_age = retention.max_copy_age();
    max_age.is_some_and(|max| u128::try_from(age).is_ok_and(|age| age > max.as_millis()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_timestamps_expire() {
        let now = Timestamp::now().as_millisecond();
        let timestamps = [i64::MIN, now - 7 * 86_400_000, now, i64::MAX];
        let expiring = timestamps.map(|millis| expires_soon(Retention::UNKNOWN, millis));
        assert_eq!(expiring, [true, true, false, false]);
    }
}
