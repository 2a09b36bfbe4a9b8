//! PEM in a property. A property has one line, so Java's client takes spaces or `\n` for line breaks. OpenSSL does not.

use crate::kafka::config::certificates::{BEGIN, is_comment};

const DASHES: &str = "-----";

/// The length of a line of base64, from RFC 7468.
const LINE_CHARS: usize = 64;

/// Restores the lines of each PEM block. A truncated or damaged block is left for the parser to reject.
pub(super) fn normalize_pem(text: &str) -> String {
    let text = text.replace('\u{feff}', "");
    let text = text.replace("\\r", "\r").replace("\\n", "\n");
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut parts = text.split(BEGIN);
    let mut pem = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let line = pem.rsplit('\n').next().unwrap_or_default();
        // A CA that is commented out must not become trusted again.
        match normalize_block(part).filter(|_| !is_comment(line)) {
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
            assert_eq!(normalize_pem(&saved), pem, "{separator:?}");
        }
    }

    #[test]
    fn byte_order_marks_are_dropped() {
        let marked = format!("\u{feff}{}", block("")).repeat(2);
        assert_eq!(normalize_pem(&marked), block("").repeat(2));
    }

    #[test]
    fn comments_and_damaged_blocks_are_unchanged() {
        let pem = block("");
        for text in [
            format!("# first\n{pem}subject=second\n{pem}"),
            format!("#{pem}{pem}"),
            format!("{pem}# {}", pem.repeat(2).replace('\n', " ")),
            format!("{pem}// {}", pem.replace('\n', " ")),
            pem.replace("8=", "8 ?"),
            pem.replace("END A", "END C"),
            format!("{pem}{}", &pem[..50]),
        ] {
            assert_eq!(normalize_pem(&text), text);
        }
    }
}
