//! Translates the Java client's TLS properties. librdkafka can read Java's stores of type PEM, under other names.

use std::sync::LazyLock;

use rdkafka::ClientConfig;
use regex::{Captures, Regex};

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

/// A property has one line, so Java's client takes PEM with spaces or `\n` for line breaks. OpenSSL does not.
fn restore_line_breaks(config: &mut ClientConfig) {
    static BLOCK: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(
            r"(?x)
            (?<before>[^\n]*?) (?<begin>-----BEGIN\ [^-]+-----) \s*
            (?: (?<type>Proc-Type:\ \S+) \s+ (?<cipher>DEK-Info:\ \S+) )?
            (?<base64>[^-]+) (?<end>-----END\ [^-]+-----) \s*",
        )
        .expect("a valid pattern")
    });
    let names = config.config_map().into_keys();
    let restored = names
        .filter(|name| name.ends_with(".pem"))
        .filter_map(|name| {
            let value = config.get(name)?.replace("\\r", "\r").replace("\\n", "\n");
            let value = BLOCK.replace_all(value.trim_start(), |block: &Captures<'_>| {
                // Text before the mark is a preamble if all line breaks are lost. Otherwise it comments the block out.
                let before = block["before"].trim();
                if !before.is_empty() && (value.trim().contains('\n') || before.contains('#')) {
                    return format!("{}\n", block[0].trim_end());
                }
                let mut lines = Vec::from_iter((!before.is_empty()).then_some(before));
                lines.push(&block["begin"]);
                if block.name("type").is_some() {
                    lines.extend([&block["type"], &block["cipher"], ""]);
                }
                lines.extend(block["base64"].split_whitespace());
                lines.extend([&block["end"], ""]);
                lines.join("\n")
            });
            Some((name.to_owned(), value.into_owned()))
        });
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
    fn inline_pem_keeps_its_preamble_and_headers() {
        let headers = "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
        let key = format!("Bag Attributes\n-----BEGIN A-----\n{headers}QUJD\n-----END A-----\n");
        for separator in ["\n", "\\n", " "] {
            assert_eq!(
                translated(&[("ssl.key.pem", &key.replace('\n', separator))]),
                [format!("ssl.key.pem={key}")]
            );
        }
        let block = "-----BEGIN A----- QUJD -----END A-----";
        for commented in [format!("# retired: {block}"), format!("A\n// {block}")] {
            assert_eq!(
                translated(&[("ssl.ca.pem", &commented)]),
                [format!("ssl.ca.pem={commented}\n")]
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
