//! Durations that librdkafka (2.16.0) converts to microseconds in 32 bits. Above 36 minutes they overflow, so that cached
//! metadata or a session has expired from the start.

use rdkafka::ClientConfig;

use super::clients::{configured_duration, topic_refresh};

const MAX_MILLIS: u128 = i32::MAX as u128 / 1_000;

const METADATA_AGE: &str = "metadata.max.age.ms";

/// Each with the max that librdkafka accepts. It rejects a higher value itself.
const OVERFLOWING: [(&str, u128); 8] = [
    (METADATA_AGE, 86_400_000),
    ("broker.address.ttl", 86_400_000),
    ("coordinator.query.interval.ms", 3_600_000),
    ("heartbeat.interval.ms", 3_600_000),
    ("reconnect.backoff.max.ms", 3_600_000),
    ("reconnect.backoff.ms", 3_600_000),
    ("session.timeout.ms", 3_600_000),
    ("topic.metadata.propagation.max.ms", 3_600_000),
];

/// Lowers them, and returns a notice for each that the application has set.
pub(super) fn cap_durations(config: &mut ClientConfig) -> Vec<String> {
    let mut notices = Vec::new();
    for (property, max) in OVERFLOWING {
        let given = configured_duration(config, property);
        if given.is_some_and(|it| (MAX_MILLIS + 1..=max).contains(&it.as_millis())) {
            config.set(property, MAX_MILLIS.to_string());
            notices.push(format!(
                "`{property}` is lowered to {MAX_MILLIS}, since librdkafka miscalculates with more"
            ));
        }
    }
    // librdkafka's default age is three refresh intervals.
    let is_derived_age_long =
        topic_refresh(config).is_some_and(|it| 3 * it.as_millis() > MAX_MILLIS);
    if is_derived_age_long && config.get(METADATA_AGE).is_none() {
        config.set(METADATA_AGE, MAX_MILLIS.to_string());
    }
    notices
}

#[cfg(test)]
mod tests {
    use crate::kafka::{Prefetch, prepare};

    use super::*;

    #[test]
    fn durations_fit_32_bits_of_microseconds() {
        let refresh = "topic.metadata.refresh.interval.ms";
        for (given, value, property, expected) in [
            (METADATA_AGE, "3600000", METADATA_AGE, Some("2147483")),
            (METADATA_AGE, "1800000", METADATA_AGE, Some("1800000")),
            (refresh, "900000", METADATA_AGE, Some("2147483")),
            (refresh, "600000", METADATA_AGE, None),
            (
                "session.timeout.ms",
                "3600000",
                "session.timeout.ms",
                Some("2147483"),
            ),
        ] {
            let mut config = ClientConfig::new();
            config.set("group.id", "g").set(given, value);
            let prepared = prepare(&config, Prefetch::default()).expect("valid");
            assert_eq!(prepared.client.get(property), expected, "{given}={value}");
        }
    }
}
