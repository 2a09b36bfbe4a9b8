//! Java client properties that are accepted. Most configuration files have some, and most have no effect here.
//!
//! ```text
//!   key.deserializer    --> removed: it has no meaning here
//!   fetch.max.wait.ms   --> fetch.wait.max.ms
//!   topic.partitioner   --> partitioner
//!   sasl.jaas.config    --> sasl.username and sasl.password
//!   interceptor.classes --> kept, and later rejected with what to use instead
//! ```

use rdkafka::ClientConfig;

use super::foreign::Treatment;
use super::{display_name, jaas, names, tls};
use crate::base::setting_names::Advice;
use crate::kafka::config::{ConfigError, rules};

/// librdkafka takes each of its topic properties with this prefix too. Whichever spelling is set last wins, and that order is random.
const PREFIXED: [&str; 19] = [
    "topic.acks",
    "topic.auto.commit.enable",
    "topic.auto.commit.interval.ms",
    "topic.auto.offset.reset",
    "topic.compression.codec",
    "topic.compression.level",
    "topic.compression.type",
    "topic.consume.callback.max.messages",
    "topic.delivery.timeout.ms",
    "topic.enable.auto.commit",
    "topic.message.timeout.ms",
    "topic.offset.store.method",
    "topic.offset.store.path",
    "topic.offset.store.sync.interval.ms",
    "topic.partitioner",
    "topic.produce.offset.report",
    "topic.queuing.strategy",
    "topic.request.required.acks",
    "topic.request.timeout.ms",
];

/// Translates Java client properties to librdkafka's. Returns the result, and a notice without values for each property
/// that was renamed or removed.
///
/// # Errors
/// When the equivalent librdkafka property is set to a different value.
pub(in crate::kafka) fn translate(
    config: &ClientConfig,
) -> Result<(ClientConfig, Vec<String>), ConfigError> {
    let mut translated = config.clone();
    let mut notices = Vec::new();
    if jaas::translate_jaas(&mut translated) {
        notices.push(
            "`sasl.jaas.config` is treated as the `sasl.` properties of its options".to_owned(),
        );
    }
    notices.extend(tls::translate_tls(&mut translated));
    notices.extend(strip_topic_prefix(&mut translated)?);
    let config = &translated.clone();
    let mut properties: Vec<_> = config.config_map().into_iter().collect();
    properties.sort_unstable();
    for (name, value) in properties {
        // Skip a malformed name, which may contain a secret value. librdkafka's later rejection is reported without
        // showing it.
        let Some((listed, treatment)) =
            names::listed(name).filter(|_| display_name(name).starts_with('`'))
        else {
            continue;
        };
        if names::is_known(name) {
            continue;
        }
        match treatment {
            Treatment::Unneeded(why) => notices.push(format!("`{name}`: {}", Advice(why))),
            Treatment::Same(property) => {
                let value = native_value(property, value.trim());
                let other = config.get(property);
                if other.is_some_and(|other| other.trim() != value) {
                    return Err(ConfigError::TwoValues {
                        property,
                        alias: listed,
                    });
                }
                translated.set(property, value);
                notices.push(format!("`{name}` is treated as `{property}`"));
            }
            Treatment::Refused(_, harmless) => {
                let value = value.replace(char::is_whitespace, "");
                let is_no_op = harmless.iter().any(|it| it.eq_ignore_ascii_case(&value));
                if !is_no_op {
                    continue;
                }
            }
        }
        translated.remove(name);
    }
    Ok((translated, notices))
}

fn strip_topic_prefix(config: &mut ClientConfig) -> Result<Vec<String>, ConfigError> {
    let mut notices = Vec::new();
    for alias in PREFIXED {
        let Some(value) = config.get(alias).map(str::to_owned) else {
            continue;
        };
        let property = alias.trim_start_matches("topic.");
        let differs = config
            .get(property)
            .is_some_and(|it| it.trim() != value.trim());
        if differs && !rules::is_unused(property) {
            return Err(ConfigError::TwoValues { property, alias });
        }
        config.remove(alias).set(property, value);
        notices.push(format!("`{alias}` is treated as `{property}`"));
    }
    Ok(notices)
}

/// Returns librdkafka's form of a value. To leave a buffer's size to the system, Java has -1 and librdkafka 0.
fn native_value<'v>(property: &str, value: &'v str) -> &'v str {
    match value {
        "-1" if property.ends_with(".buffer.bytes") => "0",
        value => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(properties: &[(&str, &str)]) -> ClientConfig {
        let pairs = properties.iter();
        pairs
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn common_java_properties_are_translated() {
        let given = config(&[
            (
                "key.deserializer",
                "org.apache.kafka.common.StringDeserializer",
            ),
            ("default.api.timeout.ms", "60000"),
            ("fetch.max.wait.ms", "250"),
            ("receive.buffer.bytes", "-1"),
            ("send.buffer.bytes", "131072"),
            ("interceptor.classes", ""),
            ("metrics.num.samples", "2"),
            ("ssl.enabled.protocols", "TLSv1.2, TLSv1.3"),
            ("ssl.keystore.type", "PKCS12"),
            ("group.id", "g"),
        ]);
        let (translated, notices) = translate(&given).expect("accepted");
        let expected = config(&[
            ("fetch.wait.max.ms", "250"),
            ("socket.receive.buffer.bytes", "0"),
            ("socket.send.buffer.bytes", "131072"),
            ("group.id", "g"),
        ]);
        assert_eq!(translated.config_map(), expected.config_map());
        assert!(crate::kafka::config::diagnose::native(&translated).is_ok());
        assert_eq!(notices.len(), 6, "{notices:?}");
        assert!(
            notices.contains(&"`fetch.max.wait.ms` is treated as `fetch.wait.max.ms`".to_owned())
        );
        assert!(!notices.join(" ").contains("StringDeserializer"));
    }

    /// Users who set one of these properties rely on it, so it must not be dropped silently.
    #[test]
    fn security_properties_stay_rejected() {
        for (name, value) in [
            ("sasl.jaas.config", "hunter2"),
            ("sasl.jaas.config", ""),
            ("ssl.truststore.location", "t.jks"),
            ("ssl.truststore.password", "hunter2"),
            ("ssl.keystore.type", "JKS"),
            ("ssl.enabled.protocols", "TLSv1.3"),
            ("sasl.login.callback.handler.class", "C"),
            ("interceptor.classes", "C"),
            ("partitioner.class", "C"),
            ("KEY_DESERIALIZER", "C"),
            ("sesion.timeout.ms", "1"),
        ] {
            let given = config(&[(name, value)]);
            let (translated, notices) = translate(&given).expect("rejected later");
            assert_eq!(translated.config_map(), given.config_map());
            assert_eq!(notices, Vec::<String>::new());
            assert!(
                crate::kafka::config::diagnose::native(&translated).is_err(),
                "{name}"
            );
        }
    }

    #[test]
    fn conflicting_aliases_are_rejected() {
        let two = |value| {
            let both = config(&[("fetch.max.wait.ms", "5"), ("fetch.wait.max.ms", value)]);
            translate(&both).map(drop)
        };
        assert_eq!(two("5"), Ok(()));
        assert!(matches!(two("6"), Err(ConfigError::TwoValues { .. })));
    }
}
