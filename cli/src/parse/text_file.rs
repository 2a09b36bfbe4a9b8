//! Reads small configuration files as text.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use encoding_rs::UTF_8;

/// Max file size: the limit of a Kubernetes ConfigMap or Secret.
const MAX_BYTES: u64 = 1 << 20;

/// Returns the text of a file. The caller must prefix the error with the file's name.
pub(crate) fn text(path: &Path) -> Result<String, String> {
    decode(&bytes(path)?).map_err(|error| format!("can't be read: {error}"))
}

/// Returns the bytes of a file, with the same errors as [`text`].
pub(crate) fn bytes(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));
    match read {
        Ok(length) if length as u64 > MAX_BYTES => Err(format!(
            "has more than {MAX_BYTES} bytes: check that it is the right file"
        )),
        Ok(_) => Ok(bytes),
        Err(error) => Err(format!("can't be read: {error}")),
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and normalizes line endings.
///
/// # Errors
/// Names the first malformed line. A guessed encoding could turn a group's name or a password into another one.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    for (line, number) in text.lines().zip(1..) {
        // UTF-16 without a byte order mark is valid UTF-8 with NULs.
        if line.contains(['\0', '\u{feff}']) || (is_malformed && line.contains('\u{fffd}')) {
            return Err(format!(
                "line {number}: invalid UTF-8, a NUL byte or a misplaced byte order mark: save the text as UTF-8"
            ));
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn reads_utf8_and_utf16() {
        let marked = "\u{feff}größe\r\n\u{fffd}\r𝄞";
        for saved in [
            &marked.as_bytes()[3..],
            marked.as_bytes(),
            &utf16(marked, u16::to_le_bytes),
            &utf16(marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(saved).as_deref(), Ok("größe\n\u{fffd}\n𝄞"));
        }
    }

    #[test]
    fn malformed_text_names_its_line() {
        for (saved, line) in [
            (&b"a\r\nb\rgr\xf6\xdfe"[..], "line 3:"),
            (b"\xff\xfea\0\n\0b", "line 2:"),
            (b"\xff\xfe\0\xd8a\0", "line 1:"),
            ("a\n\u{feff}b".as_bytes(), "line 2:"),
            (&utf16("a\nb", u16::to_le_bytes), "line 1:"),
        ] {
            let error = decode(saved).expect_err("malformed");
            assert!(error.starts_with(line), "{saved:?}: {error}");
        }
    }
}
