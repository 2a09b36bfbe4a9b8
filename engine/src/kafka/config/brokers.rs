//! Parses and normalizes `bootstrap.servers`, accepting the forms that users commonly write.
//!
//! librdkafka skips an address that it can't parse, with a warning, and may then wait for brokers forever. So the list
//! is parsed here first, and librdkafka gets it normalized.

use std::net::Ipv6Addr;

use rdkafka::ClientConfig;

use super::variables::begins_variable;
use super::{ConfigError, VARIABLE, missing};
use crate::base::runbook;

const SERVERS: &str = "bootstrap.servers";
const ALIAS: &str = "metadata.broker.list";
const PROTOCOL: &str = "security.protocol";

/// The URL schemes of broker addresses, and the `security.protocol` that each implies, if any. The last three come from
/// hosted clusters and other clients.
const SCHEMES: &[(&str, Option<&str>)] = &[
    ("plaintext", Some("plaintext")),
    ("ssl", Some("ssl")),
    ("sasl_plaintext", Some("sasl_plaintext")),
    ("sasl_ssl", Some("sasl_ssl")),
    ("kafka", None),
    ("tcp", None),
    ("kafka+ssl", Some("ssl")),
];

/// The property with which librdkafka starts a mock cluster.
const MOCK_BROKERS: &str = "test.mock.num.brokers";

/// Parses the broker list, and replaces it with its normalized form.
///
/// If `security.protocol` is unset and the first address has a scheme, that sets the protocol. An unusable address is
/// skipped with a warning, as long as another one is usable.
///
/// # Errors
/// When no address is usable. Neither the error nor the warning shows an address, which may contain a password.
pub(crate) fn check_brokers(config: &mut ClientConfig) -> Result<(), ConfigError> {
    let has_mock = config.get(MOCK_BROKERS).is_some_and(|brokers| {
        let brokers = brokers.trim().parse();
        brokers.is_ok_and(|brokers: i64| brokers > 0)
    });
    // `bootstrap.servers` and its alias are merged, since librdkafka would use only one of them.
    let lists = [SERVERS, ALIAS].map(|name| config.get(name).unwrap_or_default());
    let mut addresses = addresses(lists[0]);
    for other in self::addresses(lists[1]) {
        if !addresses.contains(&other) {
            addresses.push(other);
        }
    }
    if addresses.is_empty() {
        return if has_mock {
            Ok(())
        } else {
            Err(missing(
                config,
                SERVERS,
                "it locates the cluster, as `host:port` of one or more of its brokers",
            ))
        };
    }
    let parsed: Vec<_> = addresses.iter().map(|address| parse(address)).collect();
    let configured = config
        .get(PROTOCOL)
        .map(|configured| configured.trim().to_ascii_lowercase());
    // Without `security.protocol`, the first address's scheme sets the protocol. librdkafka would stop parsing at an
    // address with a conflicting scheme.
    let first = parsed.iter().flatten().next().and_then(|(named, _)| *named);
    let effective = configured.as_deref().or(first).unwrap_or(DEFAULT_PROTOCOL);
    let (mut normalized, mut errors) = (Vec::new(), Vec::new());
    for (number, address) in parsed.into_iter().enumerate() {
        let fault = match address {
            Ok((Some(named), _)) if named != effective => protocol_conflict(named, effective),
            Ok((_, authority)) => {
                normalized.push(authority);
                continue;
            }
            Err(fault) => fault,
        };
        errors.push(match addresses.len() {
            1 => fault,
            all => format!("{fault} (address {} of {all})", number + 1),
        });
    }
    if normalized.is_empty() {
        let fault = errors.into_iter().next().unwrap_or_default();
        return Err(ConfigError::Brokers { fault });
    }
    for fault in errors {
        tracing::warn!(
            runbook = runbook::SETTINGS,
            "ignoring an address: `{SERVERS}` {fault}"
        );
    }
    let normalized = normalized.join(",");
    if let (None, Some(protocol)) = (configured, first) {
        config.set(PROTOCOL, protocol);
    }
    config.remove(ALIAS);
    config.set(SERVERS, normalized);
    Ok(())
}

/// librdkafka's default protocol.
const DEFAULT_PROTOCOL: &str = "plaintext";

/// Returns the error for an address whose scheme conflicts with `security.protocol`. That property's value is shown
/// only if it is a known protocol, since it may be any text.
fn protocol_conflict(named: &str, effective: &str) -> String {
    let is_known = SCHEMES.iter().any(|(_, known)| *known == Some(effective));
    let effective = if is_known {
        format!("is `{effective}`")
    } else {
        "names a different protocol".to_owned()
    };
    let named = named.to_ascii_uppercase();
    format!("begins with `{named}://`, and `{PROTOCOL}` {effective}: change one of them")
}

/// Splits the list at commas, semicolons and whitespace, and strips comments and leftover quotes.
fn addresses(list: &str) -> Vec<&str> {
    // The byte order mark and the zero-width space are invisible, and come with text copied from web pages or Windows.
    let is_separator = |c: char| c.is_whitespace() || ",;\"'\u{feff}\u{200b}".contains(c);
    let parts_of_lines = list.lines().flat_map(|line| {
        line.split(is_separator)
            .filter(|part| !part.is_empty())
            .take_while(|part| !part.starts_with('#'))
    });
    parts_of_lines.collect()
}

/// Parses one address. Returns its protocol, if any, with host and port, or what is wrong with it.
fn parse(address: &str) -> Result<(Option<&'static str>, String), String> {
    if begins_variable(address) {
        return Err(VARIABLE.to_owned());
    }
    if address.contains('@') {
        return Err(
            "contains a user or a password: set `sasl.username` and `sasl.password` instead"
                .to_owned(),
        );
    }
    let (protocol, authority) = match address.split_once("://") {
        None => (None, address),
        Some((scheme, authority)) => {
            let known = SCHEMES
                .iter()
                .find(|(known, _)| known.eq_ignore_ascii_case(scheme));
            match known {
                Some((_, protocol)) => (*protocol, authority),
                None if scheme.to_ascii_lowercase().starts_with("http") => {
                    return Err("is the address of a web server: a broker's is `host:port`, usually with port 9092".to_owned());
                }
                None => {
                    return Err(
                        "begins with a protocol that brokers don't support: write `host:port`"
                            .to_owned(),
                    );
                }
            }
        }
    };
    let authority = match authority.split_once('/') {
        // librdkafka ignores the path of a URL too.
        Some((authority, path)) if path.is_empty() || address.contains("://") => authority,
        Some(_) => {
            return Err(
                "has a path after the port: write `host:port`; ZooKeeper addresses don't work"
                    .to_owned(),
            );
        }
        None => authority,
    };
    let (host, port) = split_host_port(authority)?;
    let fits = |c: char| c.is_alphanumeric() || "-._".contains(c);
    if !host.starts_with('[') && !host.chars().all(fits) {
        return Err(
            "has characters that are invalid in a host name: write `host:port`, with variables expanded"
                .to_owned(),
        );
    }
    let Some(port) = port else {
        return Ok((protocol, host));
    };
    match port.parse::<u16>() {
        Ok(1..) => Ok((protocol, format!("{host}:{port}"))),
        _ => Err(
            "has no valid port after the colon: use a number from 1 to 65535, usually 9092"
                .to_owned(),
        ),
    }
}

/// Splits an address into host and port. An IPv6 address is returned in brackets.
fn split_host_port(authority: &str) -> Result<(String, Option<&str>), String> {
    const BAD_IPV6_MESSAGE: &str =
        "is not a bracketed IPv6 address followed by a port: write `[::1]:9092`";
    if authority.is_empty() {
        return Err("is empty: write `host:port`".to_owned());
    }
    if let Some(rest) = authority.strip_prefix('[') {
        let (address, port) = rest.split_once(']').ok_or(BAD_IPV6_MESSAGE)?;
        let zone_free = address.split('%').next().unwrap_or_default();
        let port = match port.strip_prefix(':') {
            None if port.is_empty() => None,
            None => return Err(BAD_IPV6_MESSAGE.to_owned()),
            port => port,
        };
        return match zone_free.parse::<Ipv6Addr>() {
            Ok(_) => Ok((format!("[{address}]"), port)),
            Err(_) => Err(BAD_IPV6_MESSAGE.to_owned()),
        };
    }
    let Some((host, port)) = authority.rsplit_once(':') else {
        return Ok((authority.to_owned(), None));
    };
    if host.is_empty() {
        // An empty host means `localhost`, as in librdkafka.
        return Ok(("localhost".to_owned(), Some(port)));
    }
    if !host.contains(':') {
        return Ok((host.to_owned(), Some(port)));
    }
    // In an unbracketed IPv6 address the last part may be a port. With four digits or more it usually is.
    let is_port = port.len() >= 4 && port.bytes().all(|byte| byte.is_ascii_digit());
    match authority.parse::<Ipv6Addr>() {
        Ok(_) if !is_port => Ok((format!("[{authority}]"), None)),
        _ => Err(BAD_IPV6_MESSAGE.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked_config(properties: &[(&str, &str)]) -> Result<ClientConfig, ConfigError> {
        let mut config = ClientConfig::new();
        for (name, value) in properties {
            config.set(*name, *value);
        }
        check_brokers(&mut config).map(|()| config)
    }

    #[test]
    fn common_forms_are_normalized() {
        for (written, normalized) in [
            ("a", "a"),
            ("a:9092", "a:9092"),
            (" a:1 , b:2,", "a:1,b:2"),
            ("a:1,\n  b:2\r\n", "a:1,b:2"),
            ("a:1;b:2", "a:1,b:2"),
            ("a:1 b:2", "a:1,b:2"),
            ("\"a:1\",\"b:2\"", "a:1,b:2"),
            ("\u{feff}a:1", "a:1"),
            ("PLAINTEXT://a:1,plaintext://b:2", "a:1,b:2"),
            ("kafka://a:1/", "a:1"),
            ("my_broker-1.internal:9092", "my_broker-1.internal:9092"),
            ("127.0.0.1:9092", "127.0.0.1:9092"),
            ("[::1]:9092", "[::1]:9092"),
            ("[fe80::1%eth0]:9092", "[fe80::1%eth0]:9092"),
            ("::1", "[::1]"),
            // librdkafka accepts the following forms too.
            (":9092", "localhost:9092"),
            ("PLAINTEXT://:9092", "localhost:9092"),
            ("PLAINTEXT://a:9092/x", "a:9092"),
            ("a:1 # prod", "a:1"),
            ("a:1, # one\nb:2 # two", "a:1,b:2"),
            // Unusable addresses are skipped.
            ("a:1,hunter2:x,b:2,http://c,d@e:1", "a:1,b:2"),
        ] {
            for property in [SERVERS, ALIAS] {
                let config = checked_config(&[(property, written)]).expect(written);
                assert_eq!(config.get(SERVERS), Some(normalized), "{written:?}");
                assert_eq!(config.get(ALIAS), None);
            }
        }
    }

    #[test]
    fn scheme_sets_missing_protocol() {
        let protocol = |properties: &[(&str, &str)]| {
            let config = checked_config(properties).expect("valid");
            config.get(PROTOCOL).map(str::to_owned)
        };
        assert_eq!(protocol(&[(SERVERS, "a:1")]), None);
        assert_eq!(
            protocol(&[(SERVERS, "SASL_SSL://a:1")]).as_deref(),
            Some("sasl_ssl")
        );
        assert_eq!(
            protocol(&[(SERVERS, "kafka+ssl://a:1")]).as_deref(),
            Some("ssl")
        );
        let same = [(SERVERS, "SSL://a:1"), (PROTOCOL, "SSL")];
        assert_eq!(protocol(&same).as_deref(), Some("SSL"));
        let other = [(SERVERS, "SSL://a:1"), (PROTOCOL, "plaintext")];
        let error = checked_config(&other).expect_err("rejected").to_string();
        assert!(
            error.contains("`SSL://`") && error.contains("`security.protocol` is `plaintext`"),
            "{error}"
        );
    }

    /// Users copy a broker's `advertised.listeners`, which has several protocols. One address of the cluster is enough.
    #[test]
    fn conflicting_schemes_are_skipped() {
        let listeners = "PLAINTEXT://a:9092,SSL://a:9093";
        for (list, protocol, used, effective) in [
            (listeners, None, "a:9092", Some("plaintext")),
            (listeners, Some("SSL"), "a:9093", Some("SSL")),
            (
                "SSL://a:1,PLAINTEXT://b:1,c:1",
                None,
                "a:1,c:1",
                Some("ssl"),
            ),
            // librdkafka's default is plain text.
            ("a:1,SSL://b:1", None, "a:1", None),
        ] {
            let mut properties = vec![(SERVERS, list)];
            properties.extend(protocol.map(|protocol| (PROTOCOL, protocol)));
            let config = checked_config(&properties).expect(list);
            assert_eq!(config.get(SERVERS), Some(used), "{list}");
            assert_eq!(config.get(PROTOCOL), effective, "{list}");
        }
    }

    /// With each of these addresses, librdkafka would wait forever.
    #[test]
    fn invalid_address_is_rejected_unquoted() {
        for (written, message) in [
            ("http://hunter2:9092", "web server"),
            ("https://hunter2", "web server"),
            ("hunter2://a:1", "protocol"),
            ("ann:hunter2@a:1", "`sasl.password`"),
            ("SASL_SSL://ann:hunter2@a:1", "`sasl.password`"),
            ("hunter2:port", "port"),
            ("hunter2:0", "port"),
            ("hunter2:", "port"),
            ("hunter2:65536", "port"),
            ("hunter2:2181/kafka", "ZooKeeper"),
            ("${hunter2}", "variable"),
            ("<hunter2>:9092", "variables"),
            ("::1:9092", "[::1]:9092"),
            ("[hunter2]:9092", "[::1]:9092"),
            ("http://hunter2,hunter2:x", "address 1 of 2"),
        ] {
            let error = checked_config(&[(SERVERS, written)]).expect_err(written);
            let text = error.to_string();
            assert!(text.starts_with("`bootstrap.servers` "), "{text}");
            assert!(text.contains(message), "{written}: {text}");
            assert!(!format!("{text}{error:?}").contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn address_required_unless_mock_cluster() {
        for none in [
            &[][..],
            &[(SERVERS, "")],
            &[(SERVERS, " , ")],
            &[(ALIAS, "")],
        ] {
            assert!(matches!(
                checked_config(none),
                Err(ConfigError::Missing {
                    property: SERVERS,
                    ..
                })
            ));
        }
        assert!(checked_config(&[(MOCK_BROKERS, "3")]).is_ok());
        assert!(checked_config(&[(MOCK_BROKERS, "0")]).is_err());
    }
}
