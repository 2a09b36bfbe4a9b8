//! Explains why librdkafka rejects properties, without showing their values.
//!
//! ```text
//!   properties --> librdkafka's configuration --> client
//!                        |                          |
//!                        v one error per property   v one error for a combination
//!                     librdkafka's message only selects one of ours: the property's name, and the fix
//! ```
//! librdkafka quotes the value that it rejects. That may be a password, under a misspelt name or in the wrong property.
//! So librdkafka's message about a property never leaves this file.
//!
//! - `names`: suggestions for unknown names; `foreign`: the properties of other clients
//! - `translate`: Java client properties that are accepted
//! - `tls_files`: files that OpenSSL can't load
//! - `numbers`: numbers that librdkafka misreads
//! - `conflicts`: properties that contradict each other

mod conflicts;
mod foreign;
mod inline_pem;
pub(in crate::kafka) mod jaas;
mod names;
mod numbers;
mod tls;
mod tls_files;
mod translate;

use std::sync::OnceLock;

use rdkafka::ClientConfig;
use rdkafka::config::NativeClientConfig;
use rdkafka::error::KafkaError;
use rdkafka_sys::rd_kafka_conf_res_t as ConfResult;

use self::conflicts::{CONFLICTS, KEYWORDS};
pub(in crate::kafka) use self::names::ALIASES;
pub(in crate::kafka) use self::numbers::leading as leading_number;
pub(in crate::kafka) use self::translate::translate;
use crate::base::setting_names::Advice;
use crate::kafka::native::Failure;
use crate::kafka::secrets::Secrets;

/// The endings of librdkafka's messages about features that this build lacks, and how to enable each.
const MISSING_FEATURES: &[(&str, &str)] = &[
    (
        "libcurl and OpenSSL which were not available at build time",
        NEEDS_OIDC,
    ),
    ("libcurl not available at build time", NEEDS_OIDC),
    ("OpenSSL not available at build time", NEEDS_TLS),
    (
        "libzstd not available at build time",
        "needs zstd, which this build lacks: turn on Keyway's cargo feature `zstd`",
    ),
    (
        "cyrus-sasl/libsasl2 not available at build time",
        NEEDS_GSSAPI,
    ),
];

const NEEDS_TLS: &str = "needs TLS, which this build lacks: turn on Keyway's cargo feature `ssl-vendored`, or `ssl` for the \
                   system's OpenSSL";
const NEEDS_GSSAPI: &str =
    "needs Kerberos, which this build lacks: turn on Keyway's cargo feature `gssapi`";
const NEEDS_OIDC: &str = "needs librdkafka's own HTTP client, which no feature of Keyway builds: supply tokens with `Builder::oauth_token`";

/// Builds librdkafka's native configuration from the properties.
///
/// # Errors
/// Lists all properties that librdkafka rejects, sorted by name.
pub(in crate::kafka) fn native(config: &ClientConfig) -> Result<NativeClientConfig, Failure> {
    let decoded = tls_files::decode_pem(config).map_err(Failure::invalid)?;
    let rejected = match decoded.create_native_config() {
        Ok(native) if numbers::misread_numbers(config, &native).is_empty() => return Ok(native),
        Ok(_) => None,
        Err(error) => Some(error),
    };
    let mut names: Vec<String> = config.config_map().into_keys().map(str::to_owned).collect();
    names.sort_unstable();
    let each = names.into_iter().flat_map(|name| {
        let value = config.get(&name).unwrap_or_default().to_owned();
        let alone = ClientConfig::from_iter([(name, value)]);
        match alone.create_native_config() {
            Ok(native) => numbers::misread_numbers(&alone, &native),
            Err(error) => vec![property_error(&error)],
        }
    });
    let all: Vec<String> = each.collect();
    Err(Failure::invalid(match rejected {
        // The properties were rejected together but not individually, which no known librdkafka version does.
        Some(error) if all.is_empty() => property_error(&error),
        _ => all.join("; "),
    }))
}

fn property_error(error: &KafkaError) -> String {
    match error {
        KafkaError::ClientConfig(result, text, name, _) => {
            let display_name = display_name(name);
            let error = match result {
                ConfResult::RD_KAFKA_CONF_UNKNOWN => match names::instead(name) {
                    Some(instead) => {
                        format!("librdkafka has no property {display_name}: {instead}")
                    }
                    None => format!("librdkafka has no property {display_name}"),
                },
                _ => format!("{display_name} {}", rejection_reason(name, text)),
            };
            match tls_files::jks_conversion(name).filter(|_| !names::is_known(name)) {
                Some(commands) => format!("{error}. Convert a JKS file with {commands}"),
                None => error,
            }
        }
        _ => "a property or its value contains a NUL byte".to_owned(),
    }
}

/// The max length of a name shown in an error. librdkafka's names have at most 49 characters, and the lines of a PEM
/// key have 64.
const MAX_NAME_LEN: usize = 63;

/// Formats a property's name for an error. Text that can't be a name is not shown: it may be a badly split line that
/// includes a value.
fn display_name(name: &str) -> String {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    match name.bytes().all(fits) {
        true if name.len() <= MAX_NAME_LEN => format!("`{name}`"),
        true => "with a name of more than 63 characters".to_owned(),
        false => {
            "whose name has other characters than letters, digits, `.`, `_` and `-`".to_owned()
        }
    }
}

/// Returns why a known property is rejected. `text` is librdkafka's message.
fn rejection_reason(name: &str, text: &str) -> String {
    // librdkafka lists some Java properties only to reject them.
    if !names::is_known(name)
        && let Some(instead) = names::instead(name)
    {
        return format!("is a Java client property: {instead}");
    }
    if let Some((_, missing)) = MISSING_FEATURES.iter().find(|(end, _)| text.ends_with(end)) {
        return Advice(missing).to_string();
    }
    if let Some((min, max)) = parse_allowed_range(text) {
        return format!("takes numbers from {min} to {max}");
    }
    let is_boolean = text.starts_with("Expected bool value");
    if is_boolean {
        return "takes `true` or `false`".to_owned();
    }
    let is_unavailable = text.ends_with("not available at build time");
    if let Some((_, words)) = KEYWORDS
        .iter()
        .find(|(known, _)| !is_unavailable && *known == name)
    {
        return format!("takes {words}");
    }
    let words = match is_unavailable {
        true if !text.contains("OpenSSL") => "needs a feature that this build of librdkafka lacks",
        true if has_tls() => "needs a later OpenSSL than this build has",
        true => NEEDS_TLS,
        false => "does not accept the given value",
    };
    words.to_owned()
}

/// Parses the allowed range from librdkafka's message. Returns numbers, so that no other part of the message can leak.
fn parse_allowed_range(text: &str) -> Option<(f64, f64)> {
    // The message begins differently if the value is not a number.
    let text = text.strip_prefix("Configuration property ")?;
    let (min, max) = text
        .rsplit_once("allowed range ")?
        .1
        .trim()
        .split_once("..")?;
    Some((min.parse().ok()?, max.parse().ok()?))
}

/// Returns why librdkafka can't create a client although it accepts each property.
pub(in crate::kafka) fn client_error(config: &ClientConfig, text: String) -> Failure {
    let message = CONFLICTS
        .iter()
        .find(|(prefix, _)| text.starts_with(prefix));
    Failure::invalid(if let Some(message) = tls_files::explain(config, &text) {
        message
    } else if let Some((_, message)) = message {
        (*message).to_owned()
    } else if text.starts_with("No provider for SASL mechanism") {
        let names = ["sasl.mechanism", "sasl.mechanisms"];
        // GSSAPI is librdkafka's default.
        match names
            .iter()
            .find_map(|name| config.get(name))
            .unwrap_or("GSSAPI")
        {
            "GSSAPI" => {
                format!("`sasl.mechanism` defaults to GSSAPI, which {NEEDS_GSSAPI}")
            }
            _ => format!("`sasl.mechanism` {NEEDS_TLS}"),
        }
    } else if text.starts_with("Unsupported SASL mechanism") {
        "`sasl.mechanism` takes PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER and GSSAPI"
            .to_owned()
    } else if text.contains("partition.assignment.strategy") {
        "`partition.assignment.strategy` takes `cooperative-sticky`, or one or both of `range` and `roundrobin`".to_owned()
    } else {
        // librdkafka's other messages name properties without values, but OpenSSL's part of a message may quote a
        // value.
        Secrets::of(config).redact(text)
    })
}

/// Returns true if librdkafka was built with TLS. Otherwise it rejects every `ssl.*` property.
pub(in crate::kafka) fn has_tls() -> bool {
    static HAS_TLS: OnceLock<bool> = OnceLock::new();
    *HAS_TLS.get_or_init(|| {
        let features = ClientConfig::new()
            .create_native_config()
            .and_then(|native| native.get("builtin.features"));
        features.is_ok_and(|features| features.split(',').any(|feature| feature.trim() == "ssl"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(properties: &[(&str, &str)]) -> String {
        let config = ClientConfig::from_iter(
            properties
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned())),
        );
        match native(&config) {
            Err(failure) => failure.text,
            Ok(_) => panic!("{properties:?} was accepted"),
        }
    }

    #[test]
    fn errors_name_properties_but_no_values() {
        let text = error(&[
            ("sasl.pasword", "hunter2"),
            ("security.protocol", "hunter2"),
            ("session.timeout.ms", "-77"),
            ("sasl.jaas.config", "password=hunter2"),
            ("ssl.truststore.location", "hunter2"),
            ("group.id", "g"),
            ("sasl.password: hunter2", "hunter2"),
        ]);
        for message in [
            "librdkafka has no property `sasl.pasword`",
            "`security.protocol` takes `plaintext`, `ssl`, `sasl_plaintext` or `sasl_ssl`",
            "`session.timeout.ms` takes numbers from 1 to 3600000",
            "`sasl.jaas.config` is a Java client property: use `sasl.username` and `sasl.password`",
            "`ssl.truststore.location` is a Java client property",
            "has no property whose name has other characters",
        ] {
            assert!(text.contains(message), "{message}: {text}");
        }
        assert!(!text.contains("hunter2") && !text.contains("77"), "{text}");
        assert_eq!(text.matches("; ").count(), 5, "{text}");
        assert!(error(&[("client.id", "a\0b")]).contains("NUL"));
    }

    /// The messages are from `rdkafka_conf.c`, each for a property or one of its values.
    #[test]
    fn missing_support_names_cargo_feature() {
        let unsupported = |name, why| {
            let text =
                format!("Configuration property \"{name}\" not supported in this build: {why}");
            rejection_reason(name, &text)
        };
        let value = |name, why| {
            let text = format!(
                "Unsupported value \"hunter2\" for configuration property \"{name}\": {why}"
            );
            rejection_reason(name, &text)
        };
        for (message, feature) in [
            (
                unsupported("ssl.key.password", "OpenSSL not available at build time"),
                "`ssl-vendored`",
            ),
            (
                value("security.protocol", "OpenSSL not available at build time"),
                "`ssl-vendored`",
            ),
            (
                value("compression.codec", "libzstd not available at build time"),
                "`zstd`",
            ),
            (
                value(
                    "builtin.features",
                    "cyrus-sasl/libsasl2 not available at build time",
                ),
                "`gssapi`",
            ),
            (
                unsupported(
                    "sasl.oauthbearer.client.secret",
                    "OAuth/OIDC depends on libcurl and OpenSSL which were not available at build time",
                ),
                "oauth_token",
            ),
        ] {
            assert!(message.contains(feature), "{feature}: {message}");
            assert!(!message.contains("hunter2"), "{message}");
        }
        let later = unsupported(
            "ssl.providers",
            "OpenSSL >= 3.0.0 not available at build time",
        );
        assert!(later.contains("OpenSSL"), "{later}");
    }

    /// librdkafka itself reports which features this build has.
    #[test]
    fn unsupported_property_names_feature() {
        let tls = [
            ("ssl.key.password", "hunter2"),
            ("security.protocol", "sasl_ssl"),
        ];
        for (name, value) in tls.into_iter().filter(|_| !has_tls()) {
            let text = error(&[(name, value)]);
            assert!(
                text.contains("`ssl-vendored`") && !text.contains(value),
                "{text}"
            );
        }
        if !cfg!(feature = "zstd") {
            let text = error(&[("compression.codec", "zstd")]);
            assert!(text.contains("feature `zstd`"), "{text}");
        }
    }
}
