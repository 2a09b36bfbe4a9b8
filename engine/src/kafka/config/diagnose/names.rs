//! Suggests the property that an unknown name probably means.
//!
//! ```text
//!   SESSION_TIMEOUT_MS, sessionTimeoutMs --> session.timeout.ms --> librdkafka has it
//!   spring.kafka.consumer.group-id       --> ..                 --> librdkafka has the end of the name
//!   key.deserializer                     --> ..                 --> another client's property: what to use here
//!   sesion.timeout.ms, max.poll.interval --> ..                 --> the most similar name that librdkafka has
//! ```

use std::collections::BTreeSet;
use std::sync::OnceLock;

use super::foreign::{FOREIGN_PROPERTIES, Treatment};
use crate::base::setting_names::Advice;
use crate::base::suggest::nearest;
use crate::kafka::native;

/// Aliases that librdkafka accepts and does not list, each with the listed name.
pub(in crate::kafka) const ALIASES: &[(&str, &str)] = &[
    ("acks", "request.required.acks"),
    ("bootstrap.servers", "metadata.broker.list"),
    ("compression.type", "compression.codec"),
    ("delivery.timeout.ms", "message.timeout.ms"),
    ("enable.auto.commit", "auto.commit.enable"),
    ("linger.ms", "queue.buffering.max.ms"),
    ("max.in.flight", "max.in.flight.requests.per.connection"),
    ("max.partition.fetch.bytes", "fetch.message.max.bytes"),
    ("retries", "message.send.max.retries"),
    ("sasl.mechanism", "sasl.mechanisms"),
];

/// Properties that librdkafka lists only if they are set.
const LISTED_ONLY_IF_SET: &[&str] = &[
    "group.id",
    "group.instance.id",
    "group.remote.assignor",
    "https.ca.location",
    "https.ca.pem",
    "metadata.broker.list",
    "plugin.library.paths",
    "sasl.kerberos.keytab",
    "sasl.oauthbearer.assertion.claim.aud",
    "sasl.oauthbearer.assertion.claim.iss",
    "sasl.oauthbearer.assertion.claim.sub",
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.assertion.jwt.template.file",
    "sasl.oauthbearer.assertion.private.key.file",
    "sasl.oauthbearer.assertion.private.key.passphrase",
    "sasl.oauthbearer.assertion.private.key.pem",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.config",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.password",
    "sasl.username",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.cipher.suites",
    "ssl.crl.location",
    "ssl.curves.list",
    "ssl.engine.location",
    "ssl.key.location",
    "ssl.key.password",
    "ssl.key.pem",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.providers",
    "ssl.sigalgs.list",
    "topic.blacklist",
    "transactional.id",
];

/// Returns all names that can be set.
fn known_names() -> &'static BTreeSet<String> {
    static KNOWN: OnceLock<BTreeSet<String>> = OnceLock::new();
    KNOWN.get_or_init(|| {
        let unlisted = ALIASES
            .iter()
            .map(|(alias, _)| alias)
            .chain(LISTED_ONLY_IF_SET);
        native::property_names()
            .into_iter()
            .chain(unlisted.map(|name| (*name).to_owned()))
            .collect()
    })
}

/// Returns true for a property that can be set, under any of its names.
pub(super) fn is_known(name: &str) -> bool {
    known_names().contains(name)
}

/// Returns what to use in place of a property that librdkafka does not have, if that is known.
pub(super) fn instead(name: &str) -> Option<String> {
    let normalized = normalize(name);
    let use_it = |name: &str| format!("use `{name}`");
    let exact_match = |name: &str| {
        // Some properties have no effect in Keyway, although librdkafka knows them.
        let is_without_effect = FOREIGN_PROPERTIES.iter().any(|(listed, _)| *listed == name);
        if known_names().contains(name) && !is_without_effect {
            Some(use_it(name))
        } else {
            listed(name).map(|(_, treatment)| advice(treatment))
        }
    };
    if let Some(advice) = exact_match(&normalized) {
        return Some(advice);
    }
    // Java client properties often have a prefix such as `spring.kafka.consumer.` or `KAFKA_`.
    let ends = normalized
        .match_indices('.')
        .map(|(at, _)| &normalized[at + 1..]);
    let mut ends = ends.filter(|end| end.contains('.') || known_names().contains(*end));
    ends.find_map(exact_match)
        .or_else(|| suggestion(&normalized).map(use_it))
}

/// Finds a name in the table of other clients' properties. Returns the table's name and the treatment.
pub(super) fn listed(normalized: &str) -> Option<(&'static str, Treatment)> {
    let matches_name = |name: &str| match name.strip_suffix('*') {
        Some(beginning) => normalized.starts_with(beginning),
        None => normalized == name,
    };
    FOREIGN_PROPERTIES
        .iter()
        .find(|(name, _)| matches_name(name))
        .copied()
}

/// Returns the advice for a rejected property.
fn advice(treatment: Treatment) -> String {
    match treatment {
        Treatment::Unneeded(why) => format!("leave it out: {}", Advice(why)),
        Treatment::Same(name) => format!("use `{name}`"),
        Treatment::Refused(instead, _) => Advice(instead).to_string(),
    }
}

/// Normalizes a name to librdkafka's spelling: lower case, with dots between words.
fn normalize(name: &str) -> String {
    let is_camel = name.contains(|c: char| c.is_ascii_lowercase());
    let mut normalized = String::with_capacity(name.len() + 8);
    for letter in name.trim().chars() {
        let between = matches!(letter, '_' | '-' | '.');
        if (between || (is_camel && letter.is_ascii_uppercase()))
            && !normalized.is_empty()
            && !normalized.ends_with('.')
        {
            normalized.push('.');
        }
        if !between {
            normalized.push(letter.to_ascii_lowercase());
        }
    }
    normalized
}

/// Returns the closest known name: one within an edit distance of two, or the only one that starts with the given name.
fn suggestion(normalized: &str) -> Option<&'static str> {
    if normalized.len() < 4 {
        return None;
    }
    let mut longer = known_names().iter().filter(|name| {
        let rest = name.strip_prefix(normalized);
        rest.is_some_and(|rest| rest.starts_with('.'))
    });
    if let (Some(only), None) = (longer.next(), longer.next()) {
        return Some(only);
    }
    nearest(
        normalized,
        known_names().iter().map(String::as_str),
        str::to_owned,
    )
}

#[cfg(test)]
mod tests {
    use rdkafka::ClientConfig;
    use rdkafka::error::KafkaError;
    use rdkafka_sys::rd_kafka_conf_res_t as ConfResult;

    use super::*;

    #[test]
    fn misspelt_name_gets_suggestion() {
        for (name, suggestion) in [
            ("session_timeout_ms", "session.timeout.ms"),
            ("SESSION.TIMEOUT.MS", "session.timeout.ms"),
            ("SESSION_TIMEOUT_MS", "session.timeout.ms"),
            ("sessionTimeoutMs", "session.timeout.ms"),
            ("session-timeout-ms", "session.timeout.ms"),
            ("sesion.timeout.ms", "session.timeout.ms"),
            ("session.timeout", "session.timeout.ms"),
            ("max.poll.interval", "max.poll.interval.ms"),
            ("bootstrap_servers", "bootstrap.servers"),
            ("boostrap.servers", "bootstrap.servers"),
            ("bootstrap.server", "bootstrap.servers"),
            ("KAFKA_BOOTSTRAP_SERVERS", "bootstrap.servers"),
            ("spring.kafka.bootstrap-servers", "bootstrap.servers"),
            ("spring.kafka.consumer.group-id", "group.id"),
            (
                "spring.kafka.consumer.auto-offset-reset",
                "auto.offset.reset",
            ),
            (
                "spring.kafka.properties.security.protocol",
                "security.protocol",
            ),
            ("groupId", "group.id"),
            ("sasl.pasword", "sasl.password"),
            ("SASL.PASSWORD", "sasl.password"),
            ("spring.kafka.producer.acks", "acks"),
        ] {
            assert_eq!(instead(name), Some(format!("use `{suggestion}`")), "{name}");
        }
    }

    #[test]
    fn foreign_name_gets_equivalent() {
        for (name, advice) in [
            ("fetch.max.wait.ms", "`fetch.wait.max.ms`"),
            ("key.deserializer", "bytes"),
            ("spring.kafka.consumer.value-deserializer", "bytes"),
            ("spring.kafka.listener.concurrency", "`concurrency`"),
            ("maxConcurrency", "`concurrency`"),
            ("max_poll_records", "`concurrency`"),
            ("spring.kafka.consumer.max-poll-records", "`concurrency`"),
            ("commitMode", "`commit_mode`"),
            ("ordering", "`ordering`"),
            ("metrics.num.samples", "`metrics`"),
        ] {
            let instead = instead(name).unwrap_or_default();
            assert!(instead.contains(advice), "{name}: {instead}");
        }
    }

    #[test]
    fn unrelated_name_gets_no_suggestion() {
        for name in ["no.such.property", "x", "", "hunter2", "1"] {
            assert_eq!(instead(name), None, "{name}");
        }
    }

    /// If a later librdkafka adds one of the names, it must be removed from the table. The names that the table
    /// recommends must exist.
    #[test]
    fn table_matches_librdkafka_properties() {
        for (name, treatment) in FOREIGN_PROPERTIES {
            let advice = advice(*treatment);
            let is_supported = known_names().contains(*name);
            assert!(!is_supported || *name == "max.poll.records", "{name}");
            assert_eq!(
                normalize(name.trim_end_matches('*')),
                name.trim_end_matches('*'),
                "{name}"
            );
            let named = advice.split('`').skip(1).step_by(2);
            for property in named.filter(|named| named.contains('.')) {
                assert!(known_names().contains(property), "{name}: {property}");
            }
        }
        let unlisted = ALIASES
            .iter()
            .map(|(alias, _)| alias)
            .chain(LISTED_ONLY_IF_SET);
        for name in unlisted {
            let alone = ClientConfig::from_iter([((*name).to_owned(), String::new())]);
            let rejected = alone.create_native_config().err();
            assert!(
                !matches!(
                    rejected,
                    Some(KafkaError::ClientConfig(
                        ConfResult::RD_KAFKA_CONF_UNKNOWN,
                        ..
                    ))
                ),
                "{name}"
            );
        }
    }
}
