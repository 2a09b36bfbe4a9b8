//! TLS files that OpenSSL can't load. PEM is repaired, and the others get an error that says what to do.

use std::borrow::Cow;

use rdkafka::ClientConfig;

use crate::kafka::config::certificates::{
    KEYSTORE_TO_PKCS12, TRUSTSTORE_TO_PEM, is_jks, keystore_to_pem, peek_file, repaired_file,
};

/// Each property that names a PEM file, and the one that takes its text.
const PEM_FILES: [(&str, &str); 3] = [
    ("ssl.ca.location", "ssl.ca.pem"),
    ("ssl.certificate.location", "ssl.certificate.pem"),
    ("ssl.key.location", "ssl.key.pem"),
];

/// The PEM blocks that librdkafka loads from a file, but ignores in a property.
const FILE_ONLY_BLOCKS: [&str; 2] = ["BEGIN X509 CRL", "BEGIN TRUSTED CERTIFICATE"];

/// Replaces each file that needs a repair with its text. Only librdkafka sees the result, so the file is still watched, and
/// each new client reads it again.
pub(super) fn inline_repaired(config: &ClientConfig) -> Cow<'_, ClientConfig> {
    let mut inlined = Cow::Borrowed(config);
    for (location, inline) in PEM_FILES {
        // librdkafka trusts the CAs of both properties, while a certificate or key in text replaces the file's.
        let given = match config.get(inline) {
            Some(_) if inline != "ssl.ca.pem" => continue,
            given => given.unwrap_or_default(),
        };
        let path = config.get(location);
        let pem = path.and_then(|path| repaired_file(path.as_ref()));
        if let Some(pem) = pem.filter(|pem| !FILE_ONLY_BLOCKS.iter().any(|it| pem.contains(it))) {
            inlined
                .to_mut()
                .remove(location)
                .set(inline, format!("{given}\n{pem}").trim_start());
        }
    }
    inlined
}

/// Returns the commands that convert a JKS file for this property.
pub(super) fn jks_conversion(property: &str) -> Option<String> {
    match property {
        "ssl.ca.location" | "ssl.truststore.location" => Some(TRUSTSTORE_TO_PEM.to_owned()),
        "ssl.keystore.location" | "ssl.keystore.type" => Some(KEYSTORE_TO_PKCS12.to_owned()),
        "ssl.certificate.location" | "ssl.key.location" => Some(keystore_to_pem()),
        _ => None,
    }
}

/// Explains librdkafka's error `text`, if a JKS file or the key of another certificate has caused it.
pub(super) fn explain(config: &ClientConfig, text: &str) -> Option<String> {
    let has_certificate = ["ssl.certificate.location", "ssl.certificate.pem"]
        .iter()
        .any(|name| config.get(name).is_some());
    // The second is for a key of another algorithm.
    if has_certificate
        && (text.contains("key values mismatch") || text.starts_with("Private key check failed"))
    {
        let key = if config.get("ssl.key.pem").is_some() {
            "ssl.key.pem"
        } else {
            "ssl.key.location"
        };
        return Some(format!(
            "`{key}` does not match the client certificate: use the key of the first certificate in the chain"
        ));
    }
    text.split([' ', '`', ':']).find_map(|property| {
        let commands = jks_conversion(property)?;
        is_jks(&peek_file(config.get(property)?.as_ref())?)
            .then(|| format!("`{property}` names a JKS file: convert it with {commands}"))
    })
}

#[cfg(test)]
mod tests {
    use std::{env, fs, process};

    use super::*;

    #[test]
    fn only_repaired_files_are_inlined() {
        let path = env::temp_dir().join(format!("keyway-inlined-{}", process::id()));
        let mut config = ClientConfig::new();
        config.set("ssl.ca.location", path.to_string_lossy());
        let pem = "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n";
        let crl = pem.replace("CERTIFICATE", "X509 CRL");
        for (saved, is_inlined) in [
            (pem.replace('\n', " "), true),
            (format!("\u{feff}{pem}"), true),
            (format!("# Főtanúsítvány\n{pem}"), false),
            (pem.replace('\n', "\r\n"), false),
            (format!("\u{feff}{pem}{crl}"), false),
            (String::new(), false),
        ] {
            fs::write(&path, &saved).expect("a temporary file");
            let inlined = inline_repaired(&config);
            assert_eq!(
                inlined.get("ssl.ca.pem"),
                is_inlined.then_some(pem),
                "{saved}"
            );
            assert_eq!(inlined.get("ssl.ca.location").is_none(), is_inlined);
        }
        fs::remove_file(path).expect("a temporary file");
    }
}
