//! TLS files that OpenSSL can't load. PEM in another encoding is decoded, and the others get an error that says what to do.

use std::borrow::Cow;

use rdkafka::ClientConfig;

use crate::kafka::config::certificates::{
    KEYSTORE_TO_PKCS12, TRUSTSTORE_TO_PEM, is_jks, keystore_to_pem, peek_file, pem_text,
    transcoded_file,
};

/// Each property that names a PEM file, and the one that takes its text.
const PEM_FILES: [(&str, &str); 3] = [
    ("ssl.ca.location", "ssl.ca.pem"),
    ("ssl.certificate.location", "ssl.certificate.pem"),
    ("ssl.key.location", "ssl.key.pem"),
];

/// The PEM blocks that librdkafka loads from a file, but ignores in a property.
const FILE_ONLY_BLOCKS: [&str; 2] = ["BEGIN X509 CRL", "BEGIN TRUSTED CERTIFICATE"];

/// Checks the PEM that a client will load, and replaces each file that OpenSSL can't decode with its text. Only librdkafka
/// sees the result, so the file is still watched, and each new client reads it again.
pub(super) fn decode_pem(config: &ClientConfig) -> Result<Cow<'_, ClientConfig>, String> {
    let mut decoded = Cow::Borrowed(config);
    let protocol = config.get("security.protocol").unwrap_or_default();
    if !protocol.to_ascii_lowercase().contains("ssl") {
        return Ok(decoded);
    }
    for (location, inline) in PEM_FILES {
        let given = config.get(inline).map(|pem| pem_text(pem.as_bytes()));
        let given = given
            .transpose()
            .map_err(|error| format!("`{inline}` {error}"))?;
        if let Some(given) = &given {
            decoded.to_mut().set(inline, given);
        }
        // librdkafka trusts the CAs of both properties, while a certificate or key in text replaces the file's.
        let is_used = given.is_none() || inline == "ssl.ca.pem";
        if let Some(path) = config.get(location).filter(|_| is_used)
            && let Some(pem) =
                transcoded_file(path.as_ref()).map_err(|error| format!("`{location}` {error}"))?
            && !FILE_ONLY_BLOCKS.iter().any(|block| pem.contains(block))
        {
            let both = format!("{}\n{pem}", given.unwrap_or_default());
            decoded
                .to_mut()
                .remove(location)
                .set(inline, both.trim_start());
        }
    }
    Ok(decoded)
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
    fn only_transcoded_files_are_inlined() {
        let path = env::temp_dir().join(format!("keyway-inlined-{}", process::id()));
        let mut config = ClientConfig::new();
        config
            .set("ssl.ca.location", path.to_string_lossy())
            .set("security.protocol", "SASL_SSL");
        let pem = "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n";
        let crl = pem.replace("CERTIFICATE", "X509 CRL");
        for (saved, is_inlined) in [
            (pem.replace('\n', "\r"), true),
            (format!("\u{feff}{pem}"), true),
            (format!("# Főtanúsítvány\n{pem}"), false),
            (pem.replace('\n', "\r\n"), false),
            (format!("\u{feff}{pem}{crl}"), false),
            (String::new(), false),
            ("binary\0\rdata".to_owned(), false),
        ] {
            fs::write(&path, &saved).expect("a temporary file");
            let inlined = decode_pem(&config).expect("valid");
            assert_eq!(
                inlined.get("ssl.ca.pem"),
                is_inlined.then_some(pem),
                "{saved}"
            );
            assert_eq!(inlined.get("ssl.ca.location").is_none(), is_inlined);
        }
        fs::write(&path, format!("{pem} {pem}")).expect("a temporary file");
        let error = decode_pem(&config).expect_err("a hidden block");
        assert!(
            error.starts_with("`ssl.ca.location` has more BEGIN"),
            "{error}"
        );
        // Without TLS, the file is not loaded.
        assert!(decode_pem(config.remove("security.protocol")).is_ok());
        fs::remove_file(path).expect("a temporary file");
    }
}
