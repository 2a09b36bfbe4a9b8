//! Certificates and keys as people save them. The Kafka clients, `keyway-registry` and `keyway-otel` share this module.
//! Not under semver.
//!
//! PEM parsers need each boundary on a line of its own. Editors put a byte order mark before it, and variables and secret
//! stores turn line breaks into `\n` or spaces.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

#[cfg(feature = "__rustls")]
pub use crate::base::crypto_provider::crypto_provider;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// The length of a line of base64, from RFC 7468.
const LINE_CHARS: usize = 64;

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

/// Returns the system's CA certificates for rustls, with those that a PEM parser would miss in `SSL_CERT_FILE`.
#[cfg(feature = "__rustls")]
pub fn system_certificates() -> Vec<rustls_pki_types::CertificateDer<'static>> {
    use rustls_pki_types::{CertificateDer, pem::PemObject};

    let mut all = rustls_native_certs::load_native_certs().certs;
    let repaired = std::env::var_os("SSL_CERT_FILE").and_then(|path| repaired_file(path.as_ref()));
    all.extend(CertificateDer::pem_slice_iter(repaired.unwrap_or_default().as_bytes()).flatten());
    all
}

/// Reads a file that another library opens too. Skips a pipe, which can be read only once, and leaves errors to that library.
pub(super) fn peek_file(path: &Path) -> Option<Vec<u8>> {
    path.is_file().then(|| read_file(path).ok())?
}

/// Returns the normalized text of a PEM file, unless the file is fine as it is.
pub(super) fn repaired_file(path: &Path) -> Option<String> {
    let bytes = peek_file(path)?;
    let (saved, normalized) = (String::from_utf8_lossy(&bytes), normalize_pem(&bytes));
    let blocks = |text: &str| {
        let lines = text.lines().map(str::trim_end);
        lines
            .filter(|line| {
                line.strip_prefix(BEGIN)
                    .and_then(|rest| rest.split_once(DASHES))
                    .is_some_and(|(_, rest)| rest.is_empty())
            })
            .count()
    };
    (blocks(&normalized) > blocks(&saved)).then_some(normalized)
}

/// Restores the lines of each PEM block. A truncated or damaged block is left for the parser to reject.
pub fn normalize_pem(bytes: &[u8]) -> String {
    // PEM is ASCII, so this decodes UTF-16 too, and drops the byte order marks of concatenated files.
    let ascii = bytes.iter().filter(|byte| matches!(byte, 1..=0x7f));
    let text = String::from_iter(ascii.copied().map(char::from));
    let text = text.replace("\\r", "\r").replace("\\n", "\n");
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut parts = text.split(BEGIN);
    let mut pem = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let line = pem.rsplit('\n').next().unwrap_or_default();
        // A CA that is commented out must not become trusted again.
        let is_comment = line.trim_start().starts_with(['#', ';', '/']);
        match normalize_block(part).filter(|_| !is_comment) {
            Some(block) if line.is_empty() => pem += &block,
            Some(block) => pem.extend(["\n", &block]),
            None => pem.extend([BEGIN, part]),
        }
    }
    pem
}

/// `text` follows a [`BEGIN`], and reaches to the next one.
fn normalize_block(text: &str) -> Option<String> {
    let (label, rest) = text.split_once(DASHES)?;
    let end = format!("{DASHES}END {label}{DASHES}");
    let (body, after) = rest.split_once(&end)?;
    let mut lines = vec![format!("{BEGIN}{label}{DASHES}")];
    let mut words = body.split_whitespace().peekable();
    // An encrypted key in OpenSSL's traditional format has headers, and then an empty line.
    while let Some(name) = words.next_if(|word| word.ends_with(':')) {
        lines.push(format!("{name} {}", words.next()?));
    }
    if lines.len() > 1 {
        lines.push(String::new());
    }
    let base64 = Vec::from_iter(words.flat_map(str::chars));
    if !base64
        .iter()
        .all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '='))
    {
        return None;
    }
    lines.extend(base64.chunks(LINE_CHARS).map(String::from_iter));
    lines.extend([end, after.trim_start().to_owned()]);
    Some(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(headers: &str) -> String {
        let line = "QUJn".repeat(16);
        format!("-----BEGIN A B-----\n{headers}{line}\n//8=\n-----END A B-----\n")
    }

    #[test]
    fn line_breaks_are_restored() {
        let pem = block("") + &block("Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n");
        for separator in ["\n", "\r\n", "\r", "\\n", "\\r\\n", " ", "\n\t", "\n\n"] {
            let saved = pem.replace('\n', separator);
            assert_eq!(normalize_pem(saved.as_bytes()), pem, "{separator:?}");
        }
    }

    #[test]
    fn byte_order_marks_are_dropped() {
        let marked = format!("\u{feff}{}", block("")).repeat(2);
        let wide =
            |bytes: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(bytes));
        for saved in [
            marked.as_bytes(),
            &wide(u16::to_le_bytes),
            &wide(u16::to_be_bytes),
        ] {
            assert_eq!(normalize_pem(saved), block("").repeat(2));
        }
    }

    #[test]
    fn comments_and_damaged_blocks_are_unchanged() {
        let pem = block("");
        for text in [
            format!("# first\n{pem}subject=second\n{pem}"),
            format!("#{pem}{pem}"),
            format!("{pem}// {}", pem.replace('\n', " ")),
            pem.replace("8=", "8 ?"),
            pem.replace("END A", "END C"),
            format!("{pem}{}", &pem[..50]),
        ] {
            assert_eq!(normalize_pem(text.as_bytes()), text);
        }
    }
}
