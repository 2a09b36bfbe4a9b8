//! Redacts a configuration's secrets from messages.
//!
//! A value is a secret unless its property is on an allowlist. A denylist would miss a password under a misspelt name,
//! or in a property that a later librdkafka adds.

use std::sync::{PoisonError, RwLock};

use rdkafka::ClientConfig;

/// Properties without secrets. Their values are public names or librdkafka keywords. Booleans and numbers are covered
/// by [`is_harmless`].
const NON_SECRET_PROPERTIES: &[&str] = &[
    "acks",
    "auto.offset.reset",
    "bootstrap.servers",
    "broker.address.family",
    "broker.version.fallback",
    "client.dns.lookup",
    "client.id",
    "client.rack",
    "client.software.name",
    "client.software.version",
    "compression.codec",
    "compression.type",
    "debug",
    "group.id",
    "group.instance.id",
    "group.protocol",
    "group.protocol.type",
    "group.remote.assignor",
    "https.ca.location",
    "isolation.level",
    "metadata.broker.list",
    "offset.store.method",
    "partition.assignment.strategy",
    "partitioner",
    "queuing.strategy",
    "request.required.acks",
    "sasl.kerberos.principal",
    "sasl.kerberos.service.name",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.oauthbearer.grant.type",
    "sasl.oauthbearer.metadata.authentication.type",
    "sasl.oauthbearer.method",
    "security.protocol",
    "ssl.ca.certificate.stores",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.crl.location",
    "ssl.endpoint.identification.algorithm",
    "topic.blacklist",
    "transactional.id",
];

/// Prefixes of properties whose numeric values may be passwords.
const CREDENTIAL_PREFIXES: &[&str] = &["sasl.", "ssl.", "https."];

/// The min length of a value fragment that is redacted. Shorter ones also occur in ordinary words.
const MIN_SECRET_LEN: usize = 4;

/// The replacement for a secret.
const REDACTED: &str = "***";

/// Returns true if the log may show this value.
pub(crate) fn is_harmless(property: &str, value: &str) -> bool {
    let is_boolean = ["true", "false"]
        .iter()
        .any(|word| word.eq_ignore_ascii_case(value));
    let is_number = value.parse::<f64>().is_ok();
    let is_credential = CREDENTIAL_PREFIXES
        .iter()
        .any(|family| property.starts_with(family));
    // Users write `http://user:password@host` even in a broker list.
    is_boolean
        || (is_number && !is_credential)
        || (NON_SECRET_PROPERTIES.contains(&property) && !value.contains('@'))
}

/// The secrets of a client's configuration, which librdkafka's messages may quote.
pub(super) struct Secrets(RwLock<Vec<String>>);

impl Secrets {
    pub(super) fn of(config: &ClientConfig) -> Self {
        let secrets = Self(RwLock::default());
        secrets.add(config);
        secrets
    }

    /// Adds the secrets of further properties. Replaced values stay secret.
    pub(super) fn add(&self, config: &ClientConfig) {
        let properties = config.config_map().into_keys();
        let values = properties.filter_map(|name| Some((name, config.get(name)?)));
        let secrets = values.filter(|(name, value)| !is_harmless(name, value));
        // librdkafka quotes parts of values too: a list from its first error on, or a command with its variables replaced.
        let is_separator = |c: char| c.is_whitespace() || ",;=\"'".contains(c);
        let added = secrets
            .flat_map(|(_, value)| value.split(is_separator).chain([value]))
            .filter(|part| part.len() >= MIN_SECRET_LEN)
            .map(str::to_owned);
        let mut parts = self.0.write().unwrap_or_else(PoisonError::into_inner);
        parts.extend(added);
        // The longest first: a shorter secret inside a longer one would leave the rest visible.
        parts.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
        parts.dedup();
    }

    /// Replaces the secrets in a text.
    pub(super) fn redact(&self, mut text: String) -> String {
        for part in &*self.0.read().unwrap_or_else(PoisonError::into_inner) {
            if text.contains(part) {
                text = text.replace(part, REDACTED);
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redacted(properties: &[(&str, &str)], text: &str) -> String {
        let mut config = ClientConfig::new();
        for (name, value) in properties {
            config.set(*name, *value);
        }
        Secrets::of(&config).redact(text.to_owned())
    }

    #[test]
    fn values_are_secret_unless_allowlisted() {
        for name in [
            "sasl.password",
            "sasl.pasword",
            "sasl.username",
            "ssl.key.pem",
            "new.in.3.0",
        ] {
            let shown = redacted(&[(name, "hunter2")], "refused: hunter2 (\"hunter2\")");
            assert_eq!(shown, "refused: *** (\"***\")", "{name}");
        }
        for (name, value) in [
            ("bootstrap.servers", "kafka-1:9092"),
            ("client.id", "billing"),
            ("session.timeout.ms", "6000"),
            ("linger.ms", "0.5"),
            ("enable.idempotence", "true"),
        ] {
            assert_eq!(redacted(&[(name, value)], value), value, "{name}");
        }
    }

    #[test]
    fn numeric_and_url_passwords_are_redacted() {
        assert_eq!(
            redacted(&[("sasl.password", "123456")], "is 123456"),
            "is ***"
        );
        let brokers = [("bootstrap.servers", "http://u:hunter2@b")];
        assert_eq!(
            redacted(&brokers, "no such host http://u:hunter2@b"),
            "no such host ***"
        );
    }

    #[test]
    fn fragments_are_redacted_longest_first() {
        let config = [("sasl.oauthbearer.config", "principal=admin scope=admin-all")];
        let text = "Unrecognized sasl.oauthbearer.config beginning at: scope=admin-all";
        assert_eq!(
            redacted(&config, text),
            "Unrecognized sasl.oauthbearer.config beginning at: ***=***"
        );
    }
}
