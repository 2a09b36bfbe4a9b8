//! Decides which settings may hold a secret, so that children don't get the variables that they were read from.

use keyway::__private::is_harmless;

/// Endings of the properties that name a user or a file. The log hides their values, but a variable in them opens nothing,
/// and a child may need it.
const NAMES: [&str; 8] = [
    ".file",
    ".id",
    ".keytab",
    ".location",
    ".path",
    ".principal",
    ".scope",
    ".username",
];

/// Returns true if this value of an option may hold a secret.
pub(super) fn is_in_option(name: &str, value: &str) -> bool {
    match name {
        "header" | "oauth-token-command" => true,
        // A child knows its own command.
        "handler" => value.starts_with("http"),
        "brokers" | "schema-registry" => has_credentials(value),
        _ => false,
    }
}

/// Returns true if this value of a client property may hold a secret. That of an unknown property may.
pub(super) fn is_in_property(name: &str, value: &str) -> bool {
    if name.ends_with(".url") {
        return has_credentials(value);
    }
    !is_harmless(name, value) && !NAMES.iter().any(|ending| name.ends_with(ending))
}

/// Returns true for a URL with a user or a query.
fn has_credentials(url: &str) -> bool {
    url.contains(['@', '?'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_locations_are_no_secrets() {
        for (name, value, is_secret) in [
            ("sasl.password", "1234", true),
            ("ssl.key.pem", "x", true),
            ("sasl.jaas.config", "x", true),
            ("basic.auth.user.info", "ann:x", true),
            ("schema.registry.url", "https://ann:x@registry", true),
            ("schema.registry.url", "https://registry", false),
            ("bootstrap.servers", "kafka:9092", false),
            ("sasl.username", "ann", false),
            ("ssl.key.location", "/tls/key.pem", false),
        ] {
            assert_eq!(is_in_property(name, value), is_secret, "{name}={value}");
        }
    }
}
