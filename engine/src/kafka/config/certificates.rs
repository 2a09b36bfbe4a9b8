//! Reads files of certificates and keys. The Kafka clients, `keyway-registry` and `keyway-otel` share this module.
//! Not under semver.
//!
//! PEM parsers silently skip a block whose `BEGIN` mark does not start a line. That would hide a CA, so such a file is rejected,
//! unless the mark is commented out with `#`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::UTF_8;
use rustls_pki_types::pem::{self, PemObject, SectionKind};

#[cfg(feature = "__rustls")]
pub use crate::base::crypto_provider::crypto_provider;

pub(super) const BEGIN: &str = "-----BEGIN ";

/// The max size of a file. A bundle of all public CAs has about 0.2 MiB.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The command that converts a Java truststore to PEM.
pub const TRUSTSTORE_TO_PEM: &str = "`keytool -list -rfc -keystore truststore.jks > ca.pem`";

/// The command that converts a Java keystore to PKCS #12.
pub const KEYSTORE_TO_PKCS12: &str = "`keytool -importkeystore -srckeystore keystore.jks -destkeystore keystore.p12 -deststoretype PKCS12`";

/// Returns the commands that convert a Java keystore to PEM.
pub fn keystore_to_pem() -> String {
    format!("{KEYSTORE_TO_PKCS12} and `openssl pkcs12 -in keystore.p12 -nodes -out client.pem`")
}

/// Returns true if the bytes begin with the magic number of JKS or JCEKS.
pub fn is_jks(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..]
    )
}

/// Reads a file of certificates or keys, of bounded size.
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(MAX_FILE_BYTES + 1);
    if file.read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}

/// Returns the system's CA certificates for rustls.
///
/// # Errors
/// If `SSL_CERT_FILE` has an incomplete block.
#[cfg(feature = "__rustls")]
pub fn system_certificates() -> Result<Vec<rustls_pki_types::CertificateDer<'static>>, String> {
    use rustls_pki_types::CertificateDer;

    let mut all = rustls_native_certs::load_native_certs().certs;
    if let Some(path) = std::env::var_os("SSL_CERT_FILE")
        && let Some(text) =
            transcoded_file(path.as_ref()).map_err(|error| format!("SSL_CERT_FILE {error}"))?
    {
        all.extend(CertificateDer::pem_slice_iter(text.as_bytes()).flatten());
    }
    Ok(all)
}

/// Reads a file that another library opens too. Skips a pipe, which can be read only once, and leaves errors to that library.
pub(super) fn peek_file(path: &Path) -> Option<Vec<u8>> {
    path.is_file().then(|| read_file(path).ok())?
}

/// Checks a PEM file that another library opens. Returns its text if that library can't read the file as it is saved.
pub(super) fn transcoded_file(path: &Path) -> Result<Option<String>, String> {
    let bytes = peek_file(path).unwrap_or_default();
    let text = pem_text(&bytes)?;
    // A file without PEM, such as JKS, is left for that library to reject.
    let differs = text.contains(BEGIN) && text.lines().ne(String::from_utf8_lossy(&bytes).lines());
    Ok(differs.then_some(text))
}

/// Decodes PEM from UTF-8, or from UTF-16 with a byte order mark. The text between blocks has no meaning, and may be
/// malformed: `keytool` writes it in the system's code page.
///
/// # Errors
/// If a `BEGIN` mark starts no complete block. The text follows the name of the file's setting.
pub fn pem_text(bytes: &[u8]) -> Result<String, String> {
    let (text, ..) = UTF_8.decode(bytes);
    let text = String::from_iter(
        text.lines()
            .map(|line| line.trim_end().replace('\r', "\n") + "\n"),
    );
    // Counted in the bytes, so that a block that was appended in another encoding counts too.
    let marks = String::from_utf8_lossy(bytes)
        .replace('\0', "")
        .split(['\r', '\n'])
        // A line with escaped line breaks is a whole file, whose first line was a comment.
        .filter(|line| !is_comment(line) || line.contains("\\n"))
        .flat_map(|line| line.matches(BEGIN))
        .count();
    let blocks = format!("\n{text}")
        .split(&format!("\n{BEGIN}"))
        .skip(1)
        .filter(|rest| is_block(rest))
        .count();
    if blocks < marks {
        return Err(format!(
            "has more BEGIN marks ({marks}) than valid PEM blocks ({blocks}): start a line with each BEGIN and END mark, \
             remove blocks that are incomplete, and save the file as UTF-8 without byte order marks"
        ));
    }
    Ok(text)
}

/// Skips white space, and a byte order mark in any encoding.
pub(super) fn is_comment(line: &str) -> bool {
    line.trim_start_matches(|it: char| !it.is_ascii_graphic())
        .starts_with(['#', ';', '/'])
}

/// `rest` follows a [`BEGIN`] mark. The parser's error is not passed on, since it may quote a key.
fn is_block(rest: &str) -> bool {
    match <(SectionKind, Vec<u8>)>::from_pem_slice([BEGIN, rest].concat().as_bytes()) {
        // Only OpenSSL knows labels such as `ENCRYPTED PRIVATE KEY`, and the headers of its traditional encrypted keys.
        Ok(_) | Err(pem::Error::NoItemsFound) => true,
        Err(pem::Error::Base64Decode(_)) => rest.contains("\nProc-Type:"),
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n";

    fn utf16(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn pem_is_decoded() {
        let bundle = PEM.repeat(2);
        for saved in [
            bundle.replace('\n', "\r\n").into_bytes(),
            bundle.replace('\n', "\r").into_bytes(),
            bundle.replace('\n', "\r\r\n").into_bytes(),
            bundle.replace('\n', " \t\n").into_bytes(),
            format!("\u{feff}{bundle}").into_bytes(),
            utf16(&format!("\u{feff}{bundle}")),
        ] {
            assert_eq!(pem_text(&saved).as_ref(), Ok(&bundle), "{saved:?}");
        }
    }

    #[test]
    fn comments_and_openssl_blocks_are_accepted() {
        let key = PEM.replace("CERTIFICATE", "RSA PRIVATE KEY");
        for other in [
            &b"Keystore enth\xe4lt 1 Eintrag\n"[..],
            "\u{feff}  # -----BEGIN CERTIFICATE-----\n".as_bytes(),
            b"# retired: -----BEGIN CERTIFICATE----- QUJD -----END CERTIFICATE-----\n",
            b"# -----BEGIN CERTIFICATE-----\n# QUJD\n# -----END CERTIFICATE-----\n",
            PEM.replace("CERTIFICATE", "ENCRYPTED PRIVATE KEY")
                .as_bytes(),
            PEM.replace("CERTIFICATE", "TRUSTED CERTIFICATE").as_bytes(),
            key.replace(
                "QUJD",
                "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nQUJD",
            )
            .as_bytes(),
        ] {
            let text = pem_text(&[other, PEM.as_bytes()].concat());
            assert!(text.is_ok_and(|text| text.ends_with(PEM)), "{other:?}");
        }
    }

    #[test]
    fn hidden_block_is_rejected() {
        for hidden in [
            format!("\u{feff}{PEM}").as_bytes(),
            format!(" {PEM}").as_bytes(),
            format!("# Issuer: x\n{PEM}")
                .replace('\n', "\\n")
                .as_bytes(),
            PEM.replace('\n', " ").as_bytes(),
            PEM.replace('\n', "\\n").as_bytes(),
            PEM.replace("QUJD", "QU?D").as_bytes(),
            PEM.replace("END C", "END X").as_bytes(),
            &PEM.as_bytes()[..33],
            &utf16(PEM),
        ] {
            let saved = [PEM.as_bytes(), hidden, b"\n", PEM.as_bytes()].concat();
            let error = pem_text(&saved).expect_err("a hidden block");
            assert!(error.contains("(3) than valid PEM blocks (2)"), "{error}");
        }
        assert!(pem_text(PEM.trim_end().repeat(2).as_bytes()).is_err());
    }
}
