//! Checks `bootstrap.servers`.
//!
//! librdkafka skips an address that it can't parse, with a warning, and may then wait for brokers forever. So the list
//! is checked here first.

use std::net::SocketAddr;

use rdkafka::ClientConfig;

use super::variables::begins_variable;
use super::{ConfigError, VARIABLE, missing};

const SERVERS: &str = "bootstrap.servers";
const ALIAS: &str = "metadata.broker.list";
const PROTOCOL: &str = "security.protocol";

/// The URL schemes of broker addresses, each with its `security.protocol`. The last is Heroku's.
const SCHEMES: [(&str, &str); 5] = [
    ("plaintext", "plaintext"),
    ("ssl", "ssl"),
    ("sasl_plaintext", "sasl_plaintext"),
    ("sasl_ssl", "sasl_ssl"),
    ("kafka+ssl", "ssl"),
];

/// The property with which librdkafka starts a mock cluster.
const MOCK_BROKERS: &str = "test.mock.num.brokers";

/// Checks the broker list, and removes its schemes. If `security.protocol` is unset, the first address's scheme sets it.
///
/// # Errors
/// When an address is invalid, or its scheme names another protocol. The error shows no address, which may contain a password.
pub(crate) fn check_brokers(config: &mut ClientConfig) -> Result<(), ConfigError> {
    let has_mock = config.get(MOCK_BROKERS).is_some_and(|brokers| {
        let brokers = brokers.trim().parse();
        brokers.is_ok_and(|brokers: i64| brokers > 0)
    });
    // `bootstrap.servers` and its alias are merged, since librdkafka would use only one of them.
    let mut addresses = Vec::new();
    for list in [SERVERS, ALIAS]
        .into_iter()
        .filter_map(|name| config.get(name))
    {
        for address in list.split(',').flat_map(str::split_whitespace) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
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
    let first = parse(addresses[0]).ok().and_then(|(named, _)| named);
    // Plain text is librdkafka's default.
    let protocol = config.get(PROTOCOL).or(first).unwrap_or("plaintext").trim();
    let mut authorities = Vec::new();
    for (address, number) in addresses.iter().zip(1..) {
        let fault = match parse(address) {
            Ok((Some(named), _)) if !named.eq_ignore_ascii_case(protocol) => format!(
                "has a scheme for `{named}`, but `{PROTOCOL}` or the first address selects another protocol: use one for all"
            ),
            Ok((_, authority)) => {
                authorities.push(authority);
                continue;
            }
            Err(fault) => fault.to_owned(),
        };
        let fault = match addresses.len() {
            1 => fault,
            all => format!("{fault} (address {number} of {all})"),
        };
        return Err(ConfigError::Brokers { fault });
    }
    let list = authorities.join(",");
    if let (None, Some(protocol)) = (config.get(PROTOCOL), first) {
        config.set(PROTOCOL, protocol);
    }
    config.remove(ALIAS).set(SERVERS, list);
    Ok(())
}

/// Splits an address into its scheme's protocol, if it has one, and its host and port.
fn parse(address: &str) -> Result<(Option<&'static str>, &str), &'static str> {
    if begins_variable(address) {
        return Err(VARIABLE);
    }
    if address.contains('@') {
        return Err(
            "contains a user or a password: set `sasl.username` and `sasl.password` instead",
        );
    }
    let (protocol, authority) = match address.split_once("://") {
        None => (None, address),
        Some((scheme, authority)) => {
            let known = SCHEMES
                .iter()
                .find(|(known, _)| known.eq_ignore_ascii_case(scheme));
            let (_, protocol) = known.ok_or(
                "has a scheme that is none of Kafka's security protocols: write `host:port`, usually with port 9092",
            )?;
            (Some(*protocol), authority)
        }
    };
    // librdkafka has a default port.
    let (host, port) = authority.rsplit_once(':').unwrap_or((authority, "9092"));
    let is_name = !host.is_empty()
        && host
            .chars()
            .all(|c| c.is_alphanumeric() || "-._".contains(c));
    if !is_name && authority.parse::<SocketAddr>().is_err() {
        return Err(
            "has an invalid host: write `host:9092` or `[::1]:9092`, with variables expanded and commas between addresses",
        );
    }
    match port.parse::<u16>() {
        Ok(1..) => Ok((protocol, authority)),
        _ => Err(
            "has no valid port after the colon: end the address with a number from 1 to 65535, usually 9092",
        ),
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
            ("a:1 b:2", "a:1,b:2"),
            ("PLAINTEXT://a:1,plaintext://b:2", "a:1,b:2"),
            ("my_broker-1.internal:9092", "my_broker-1.internal:9092"),
            ("127.0.0.1:9092", "127.0.0.1:9092"),
            ("[::1]:9092", "[::1]:9092"),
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
    }

    /// With the other addresses alone, the client could connect without the encryption that a scheme asks for.
    #[test]
    fn conflicting_schemes_are_rejected() {
        for properties in [
            &[(SERVERS, "SSL://a:1"), (PROTOCOL, "plaintext")][..],
            &[(SERVERS, "PLAINTEXT://a:9092,SSL://a:9093")],
            &[(SERVERS, "a:1,SSL://b:1")],
        ] {
            let error = checked_config(properties)
                .expect_err("rejected")
                .to_string();
            assert!(error.contains("a scheme for `ssl`"), "{error}");
        }
    }

    #[test]
    fn invalid_address_is_rejected_unquoted() {
        for (written, message) in [
            ("http://hunter2:9092", "scheme"),
            ("kafka://hunter2:9092", "scheme"),
            ("hunter2://a:1", "scheme"),
            ("ann:hunter2@a:1", "`sasl.password`"),
            ("SASL_SSL://ann:hunter2@a:1", "`sasl.password`"),
            ("hunter2:port", "port"),
            ("hunter2:0", "port"),
            ("hunter2:", "port"),
            ("hunter2:65536", "port"),
            ("hunter2:2181/kafka", "port"),
            ("hunter2:1;b:2", "commas"),
            ("\"hunter2:1\"", "host"),
            (":9092", "host"),
            ("${hunter2}", "variable"),
            ("<hunter2>:9092", "variables"),
            ("::1:9092", "[::1]:9092"),
            ("[hunter2]:9092", "[::1]:9092"),
            ("a:1,hunter2:x", "address 2 of 2"),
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
