//! The list of brokers to begin with, as people write it.
//!
//! librdkafka skips an address that it can't read, with a warning, and may then wait for brokers for ever. So the list is read
//! here first, and librdkafka gets it in its plain form.

use std::net::Ipv6Addr;

use rdkafka::ClientConfig;

use super::variables::begins_variable;
use super::{ConfigError, VARIABLE, missing};
use crate::runbook;

const SERVERS: &str = "bootstrap.servers";
const ALIAS: &str = "metadata.broker.list";
const PROTOCOL: &str = "security.protocol";

/// The words before `://` in addresses of brokers, and the `security.protocol` that each means, if any. The last three come
/// from hosted clusters and other clients.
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

/// Reads the list of brokers, and replaces it with its plain form.
///
/// If `security.protocol` is missing and the first address names a protocol, that is set too. An address that can't be used is
/// left out with a warning, as long as there is another one.
///
/// # Errors
/// When no address can be used. Neither the error nor the warning shows an address, since people write passwords into them.
pub(crate) fn check_brokers(config: &mut ClientConfig) -> Result<(), ConfigError> {
    let has_mock = config.get(MOCK_BROKERS).is_some_and(|brokers| {
        let brokers = brokers.trim().parse();
        brokers.is_ok_and(|brokers: i64| brokers > 0)
    });
    // Two names of one property. librdkafka would use either.
    let lists = [SERVERS, ALIAS].map(|name| config.get(name).unwrap_or_default());
    let mut addresses = addresses(lists[0]);
    for other in self::addresses(lists[1]) {
        if !addresses.contains(&other) {
            addresses.push(other);
        }
    }
    if addresses.is_empty() {
        return match has_mock {
            true => Ok(()),
            false => Err(missing(
                config,
                SERVERS,
                "it says where the cluster is, as `host:port` of one or more of its brokers",
            )),
        };
    }
    let read: Vec<_> = addresses.iter().map(|address| read(address)).collect();
    let chosen = config
        .get(PROTOCOL)
        .map(|chosen| chosen.trim().to_ascii_lowercase());
    // Without `security.protocol` the first address decides. librdkafka would stop reading at one that disagrees.
    let first = read.iter().flatten().next().and_then(|(named, _)| *named);
    let spoken = chosen.as_deref().or(first).unwrap_or(USUAL_PROTOCOL);
    let (mut plain, mut faults) = (Vec::new(), Vec::new());
    for (number, address) in read.into_iter().enumerate() {
        let fault = match address {
            Ok((Some(named), _)) if named != spoken => disagreement(named, spoken),
            Ok((_, place)) => {
                plain.push(place);
                continue;
            }
            Err(fault) => fault,
        };
        faults.push(match addresses.len() {
            1 => fault,
            all => format!("{fault} (address {} of {all})", number + 1),
        });
    }
    if plain.is_empty() {
        let fault = faults.into_iter().next().unwrap_or_default();
        return Err(ConfigError::Brokers { fault });
    }
    for fault in faults {
        tracing::warn!(
            runbook = runbook::SETTINGS,
            "ignoring an address: `{SERVERS}` {fault}"
        );
    }
    let plain = plain.join(",");
    if let (None, Some(protocol)) = (chosen, first) {
        config.set(PROTOCOL, protocol);
    }
    config.remove(ALIAS);
    config.set(SERVERS, plain);
    Ok(())
}

/// librdkafka's default protocol.
const USUAL_PROTOCOL: &str = "plaintext";

/// Returns the fault of an address whose protocol differs from the configured one. That is shown only if it is a known
/// protocol, since it may be any text.
fn disagreement(named: &str, spoken: &str) -> String {
    let is_known = SCHEMES.iter().any(|(_, known)| *known == Some(spoken));
    let spoken = match is_known {
        true => format!("is `{spoken}`"),
        false => "says otherwise".to_owned(),
    };
    let named = named.to_ascii_uppercase();
    format!("begins with `{named}://`, and `{PROTOCOL}` {spoken}: change one of them")
}

/// Splits the list at commas, semicolons, spaces and line breaks, and removes comments, and quotes that a shell or a file has
/// left.
fn addresses(list: &str) -> Vec<&str> {
    // The last two are invisible characters that come with text from web pages and Windows.
    let is_between = |c: char| c.is_whitespace() || ",;\"'\u{feff}\u{200b}".contains(c);
    let of_lines = list.lines().flat_map(|line| {
        line.split(is_between)
            .filter(|part| !part.is_empty())
            .take_while(|part| !part.starts_with('#'))
    });
    of_lines.collect()
}

/// Reads one address. Returns its protocol, if it has one, with host and port, or what is wrong with it.
fn read(address: &str) -> Result<(Option<&'static str>, String), String> {
    if begins_variable(address) {
        return Err(VARIABLE.to_owned());
    }
    if address.contains('@') {
        return Err(
            "holds a user or a password: these are `sasl.username` and `sasl.password`".to_owned(),
        );
    }
    let (protocol, place) = match address.split_once("://") {
        None => (None, address),
        Some((scheme, place)) => {
            let known = SCHEMES
                .iter()
                .find(|(known, _)| known.eq_ignore_ascii_case(scheme));
            match known {
                Some((_, protocol)) => (*protocol, place),
                None if scheme.to_ascii_lowercase().starts_with("http") => {
                    return Err("is the address of a web server: a broker's is `host:port`, mostly with port 9092".to_owned());
                }
                None => {
                    return Err(
                        "begins with a protocol that brokers don't speak: write `host:port`"
                            .to_owned(),
                    );
                }
            }
        }
    };
    let place = match place.split_once('/') {
        // librdkafka ignores the path of a URL too.
        Some((place, path)) if path.is_empty() || address.contains("://") => place,
        Some(_) => {
            return Err(
                "has a path after the port: write `host:port`; ZooKeeper addresses don't work"
                    .to_owned(),
            );
        }
        None => place,
    };
    let (host, port) = parts(place)?;
    let fits = |c: char| c.is_alphanumeric() || "-._".contains(c);
    if !host.starts_with('[') && !host.chars().all(fits) {
        return Err(
            "has characters that no host name has: write `host:port`, with variables replaced"
                .to_owned(),
        );
    }
    let Some(port) = port else {
        return Ok((protocol, host));
    };
    match port.parse::<u16>() {
        Ok(1..) => Ok((protocol, format!("{host}:{port}"))),
        _ => Err(
            "has no port behind the colon: that is a number from 1 to 65535, mostly 9092"
                .to_owned(),
        ),
    }
}

/// Splits an address into host and port. An IPv6 address is returned in brackets.
fn parts(place: &str) -> Result<(String, Option<&str>), String> {
    const BRACKETS: &str =
        "is no IPv6 address in brackets, with the port behind them: write `[::1]:9092`";
    if place.is_empty() {
        return Err("is empty: write `host:port`".to_owned());
    }
    if let Some(rest) = place.strip_prefix('[') {
        let (address, port) = rest.split_once(']').ok_or(BRACKETS)?;
        let zone_free = address.split('%').next().unwrap_or_default();
        let port = match port.strip_prefix(':') {
            None if port.is_empty() => None,
            None => return Err(BRACKETS.to_owned()),
            port => port,
        };
        return match zone_free.parse::<Ipv6Addr>() {
            Ok(_) => Ok((format!("[{address}]"), port)),
            Err(_) => Err(BRACKETS.to_owned()),
        };
    }
    let Some((host, port)) = place.rsplit_once(':') else {
        return Ok((place.to_owned(), None));
    };
    if host.is_empty() {
        // librdkafka reads it so too.
        return Ok(("localhost".to_owned(), Some(port)));
    }
    if !host.contains(':') {
        return Ok((host.to_owned(), Some(port)));
    }
    // The last part may belong to the address or be a port. With four digits or more it is usually a port.
    let is_port = port.len() >= 4 && port.bytes().all(|byte| byte.is_ascii_digit());
    match place.parse::<Ipv6Addr>() {
        Ok(_) if !is_port => Ok((format!("[{place}]"), None)),
        _ => Err(BRACKETS.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(properties: &[(&str, &str)]) -> Result<ClientConfig, ConfigError> {
        let mut config = ClientConfig::new();
        for (name, value) in properties {
            config.set(*name, *value);
        }
        check_brokers(&mut config).map(|()| config)
    }

    #[test]
    fn what_people_write_is_read() {
        for (written, plain) in [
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
            // librdkafka reads these so too.
            (":9092", "localhost:9092"),
            ("PLAINTEXT://:9092", "localhost:9092"),
            ("PLAINTEXT://a:9092/x", "a:9092"),
            ("a:1 # prod", "a:1"),
            ("a:1, # one\nb:2 # two", "a:1,b:2"),
            // The addresses that can be used are used.
            ("a:1,hunter2:x,b:2,http://c,d@e:1", "a:1,b:2"),
        ] {
            for property in [SERVERS, ALIAS] {
                let config = checked(&[(property, written)]).expect(written);
                assert_eq!(config.get(SERVERS), Some(plain), "{written:?}");
                assert_eq!(config.get(ALIAS), None);
            }
        }
    }

    #[test]
    fn an_address_may_say_the_protocol_that_nothing_else_says() {
        let protocol = |properties: &[(&str, &str)]| {
            let config = checked(properties).expect("good");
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
        let refusal = checked(&other).expect_err("refused").to_string();
        assert!(
            refusal.contains("`SSL://`") && refusal.contains("`security.protocol` is `plaintext`"),
            "{refusal}"
        );
    }

    /// People copy a broker's `advertised.listeners`, which has several protocols. One address of the cluster is enough.
    #[test]
    fn of_addresses_that_disagree_those_are_used_that_fit() {
        let listeners = "PLAINTEXT://a:9092,SSL://a:9093";
        for (list, protocol, used, spoken) in [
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
            let config = checked(&properties).expect(list);
            assert_eq!(config.get(SERVERS), Some(used), "{list}");
            assert_eq!(config.get(PROTOCOL), spoken, "{list}");
        }
    }

    /// With each of these addresses, librdkafka would wait for ever.
    #[test]
    fn what_is_no_address_is_refused_in_words_and_not_quoted() {
        for (written, told) in [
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
            let refusal = checked(&[(SERVERS, written)]).expect_err(written);
            let text = refusal.to_string();
            assert!(text.starts_with("`bootstrap.servers` "), "{text}");
            assert!(text.contains(told), "{written}: {text}");
            assert!(!format!("{text}{refusal:?}").contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn there_has_to_be_one_unless_librdkafka_makes_its_own() {
        for none in [
            &[][..],
            &[(SERVERS, "")],
            &[(SERVERS, " , ")],
            &[(ALIAS, "")],
        ] {
            assert!(matches!(
                checked(none),
                Err(ConfigError::Missing {
                    property: SERVERS,
                    ..
                })
            ));
        }
        assert!(checked(&[(MOCK_BROKERS, "3")]).is_ok());
        assert!(checked(&[(MOCK_BROKERS, "0")]).is_err());
    }
}
