//! Translates the Java client's TLS properties. librdkafka can read Java's stores of type PEM, under other names.

use rdkafka::ClientConfig;

use super::inline_pem::normalize_pem;

const HOSTNAME_CHECK: &str = "ssl.endpoint.identification.algorithm";

/// Java's properties, each with those of librdkafka that replace it.
type Renames = &'static [(&'static str, &'static [&'static str])];

/// Each store's type property, and what a store of type PEM is called in librdkafka.
const STORES: [(&str, Renames); 2] = [
    (
        "ssl.truststore.type",
        &[
            ("ssl.truststore.location", &["ssl.ca.location"]),
            ("ssl.truststore.certificates", &["ssl.ca.pem"]),
        ],
    ),
    (
        "ssl.keystore.type",
        &[
            (
                "ssl.keystore.location",
                &["ssl.certificate.location", "ssl.key.location"],
            ),
            ("ssl.keystore.certificate.chain", &["ssl.certificate.pem"]),
            ("ssl.keystore.key", &["ssl.key.pem"]),
        ],
    ),
];

/// Returns a notice for each change. A store is left to be rejected if librdkafka's properties for it are set too.
pub(super) fn translate_tls(config: &mut ClientConfig) -> Vec<String> {
    let mut notices = Vec::new();
    for (kind, renames) in STORES {
        let is_pem = config
            .get(kind)
            .is_some_and(|kind| kind.trim().eq_ignore_ascii_case("pem"));
        let given = renames
            .iter()
            .filter_map(|(java, own)| Some((java, *own, config.get(java)?.to_owned())));
        let given = Vec::from_iter(given);
        let mut own = given.iter().flat_map(|(_, own, _)| *own);
        if !is_pem || own.any(|own| config.get(own).is_some()) {
            continue;
        }
        config.remove(kind);
        for (java, own, value) in given {
            config.remove(java);
            for own in own {
                config.set(*own, &value);
            }
            notices.push(format!("`{java}` is treated as `{}`", own.join("` and `")));
        }
    }
    restore_line_breaks(config);
    if config
        .get(HOSTNAME_CHECK)
        .is_some_and(|value| value.trim().is_empty())
    {
        config.set(HOSTNAME_CHECK, "none");
        notices.push(format!("an empty `{HOSTNAME_CHECK}` is treated as `none`: the brokers' host names are not verified"));
    }
    notices
}

fn restore_line_breaks(config: &mut ClientConfig) {
    let names = config.config_map().into_keys();
    let inline = names.filter(|name| name.ends_with(".pem"));
    let restored =
        inline.filter_map(|name| Some((name.to_owned(), normalize_pem(config.get(name)?))));
    let restored = Vec::from_iter(restored);
    config.extend(restored);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(properties: &[(&str, &str)]) -> Vec<String> {
        let mut config = ClientConfig::from_iter(
            properties
                .iter()
                .map(|&(name, value)| (name.to_owned(), value.to_owned())),
        );
        let notices = translate_tls(&mut config);
        assert!(!notices.concat().contains("QUJD"));
        let mut all = Vec::from_iter(
            config
                .config_map()
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );
        all.sort_unstable();
        all
    }

    #[test]
    fn pem_file_has_key_and_certificate() {
        assert_eq!(
            translated(&[("ssl.keystore.type", "pem"), ("ssl.keystore.location", "f")]),
            ["ssl.certificate.location=f", "ssl.key.location=f"]
        );
    }

    #[test]
    fn inline_pem_gets_its_lines_back() {
        let pem = format!(
            "-----BEGIN A-----\n{}\nQUJD\n-----END A-----\n",
            "QUJD".repeat(16)
        )
        .repeat(2);
        for separator in ["\n", "\r\n", "\\n", "\\r\\n", " ", "\n  "] {
            let given = pem.replace('\n', separator);
            assert_eq!(
                translated(&[("ssl.ca.pem", &given)]),
                [format!("ssl.ca.pem={pem}")]
            );
            assert_eq!(
                translated(&[
                    ("ssl.truststore.type", "PEM"),
                    ("ssl.truststore.certificates", &given)
                ]),
                [format!("ssl.ca.pem={pem}")]
            );
        }
    }

    #[test]
    fn conflicting_store_is_left_to_be_rejected() {
        assert_eq!(
            translated(&[
                ("ssl.keystore.type", "PEM"),
                ("ssl.keystore.location", "f"),
                ("ssl.key.location", "g")
            ]),
            [
                "ssl.key.location=g",
                "ssl.keystore.location=f",
                "ssl.keystore.type=PEM"
            ]
        );
    }

    #[test]
    fn empty_algorithm_turns_the_hostname_check_off() {
        assert_eq!(
            translated(&[(HOSTNAME_CHECK, "")]),
            [format!("{HOSTNAME_CHECK}=none")]
        );
    }
}
