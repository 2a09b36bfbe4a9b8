//! Removes a configuration's secrets from texts.
//!
//! The one idea: a value is a secret unless its property is known to have none. A list of secret properties would miss a
//! password under a misspelt name, or one of a property that a later librdkafka has.

use rdkafka::ClientConfig;

/// Properties without secrets. Their values are public names, or words from librdkafka's own lists. Switches and numbers are
/// covered by [`is_harmless`].
const HARMLESS: &[&str] = &[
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

/// Beginnings of properties whose numbers may be passwords.
const CREDENTIALS: &[&str] = &["sasl.", "ssl.", "https."];

/// The shortest part of a value that is hidden. Shorter ones occur in ordinary words too.
const SHORTEST: usize = 4;

/// The text in place of a secret.
const HIDDEN: &str = "***";

/// Returns true if the log may show this value.
pub(crate) fn is_harmless(property: &str, value: &str) -> bool {
    let is_switch = ["true", "false"]
        .iter()
        .any(|word| word.eq_ignore_ascii_case(value));
    let is_number = value.parse::<f64>().is_ok();
    let is_credential = CREDENTIALS
        .iter()
        .any(|family| property.starts_with(family));
    // People write `http://user:password@host` even where a list of brokers belongs.
    is_switch
        || (is_number && !is_credential)
        || (HARMLESS.contains(&property) && !value.contains('@'))
}

/// The secrets of a client's configuration, which librdkafka's texts may quote.
pub(super) struct Secrets(Vec<String>);

impl Secrets {
    pub(super) fn of(config: &ClientConfig) -> Self {
        let properties = config.config_map().into_keys();
        let values = properties.filter_map(|name| Some((name, config.get(name)?)));
        let secrets = values.filter(|(name, value)| !is_harmless(name, value));
        // librdkafka quotes parts of values too: a list from its first error on, or a command with its variables replaced.
        let is_cut = |c: char| c.is_whitespace() || ",;=\"'".contains(c);
        let mut parts: Vec<String> = secrets
            .flat_map(|(_, value)| value.split(is_cut).chain([value]))
            .filter(|part| part.len() >= SHORTEST)
            .map(str::to_owned)
            .collect();
        // The longest first: a shorter secret inside a longer one would leave the rest visible.
        parts.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
        parts.dedup();
        Self(parts)
    }

    /// Replaces the secrets in a text.
    pub(super) fn hide(&self, mut text: String) -> String {
        for part in &self.0 {
            if text.contains(part) {
                text = text.replace(part, HIDDEN);
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hidden(properties: &[(&str, &str)], text: &str) -> String {
        let mut config = ClientConfig::new();
        for (name, value) in properties {
            config.set(*name, *value);
        }
        Secrets::of(&config).hide(text.to_owned())
    }

    #[test]
    fn a_value_is_a_secret_unless_its_property_is_known_to_have_none() {
        for name in [
            "sasl.password",
            "sasl.pasword",
            "sasl.username",
            "ssl.key.pem",
            "new.in.3.0",
        ] {
            let shown = hidden(&[(name, "hunter2")], "refused: hunter2 (\"hunter2\")");
            assert_eq!(shown, "refused: *** (\"***\")", "{name}");
        }
        for (name, value) in [
            ("bootstrap.servers", "kafka-1:9092"),
            ("client.id", "billing"),
            ("session.timeout.ms", "6000"),
            ("linger.ms", "0.5"),
            ("enable.idempotence", "true"),
        ] {
            assert_eq!(hidden(&[(name, value)], value), value, "{name}");
        }
    }

    #[test]
    fn a_number_is_a_secret_among_credentials_and_a_password_among_brokers() {
        assert_eq!(
            hidden(&[("sasl.password", "123456")], "is 123456"),
            "is ***"
        );
        let brokers = [("bootstrap.servers", "http://u:hunter2@b")];
        assert_eq!(
            hidden(&brokers, "no such host http://u:hunter2@b"),
            "no such host ***"
        );
    }

    #[test]
    fn parts_of_a_value_are_hidden_too_the_longest_first() {
        let config = [("sasl.oauthbearer.config", "principal=admin scope=admin-all")];
        let text = "Unrecognized sasl.oauthbearer.config beginning at: scope=admin-all";
        assert_eq!(
            hidden(&config, text),
            "Unrecognized sasl.oauthbearer.config beginning at: ***=***"
        );
    }
}
