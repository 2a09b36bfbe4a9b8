//! Reads small configuration files in any common encoding and line-ending style.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Max file size: the limit of a Kubernetes ConfigMap or Secret.
const MAX_BYTES: u64 = 1 << 20;

/// Returns the text of a file. The caller must prefix the error with the file's name.
pub(crate) fn text(path: &Path) -> Result<String, String> {
    bytes(path).map(|bytes| decoded(&bytes))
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

/// Decodes UTF-8, UTF-16 or ISO 8859-1, and normalizes line endings.
pub(crate) fn decoded(bytes: &[u8]) -> String {
    let units = |from: fn([u8; 2]) -> u16| -> String {
        let units = bytes[2..]
            .as_chunks::<2>()
            .0
            .iter()
            .map(|pair| from([pair[0], pair[1]]));
        let characters = char::decode_utf16(units);
        characters
            .map(|character| character.unwrap_or(char::REPLACEMENT_CHARACTER))
            .collect()
    };
    let text = match bytes {
        [0xff, 0xfe, ..] => units(u16::from_le_bytes),
        [0xfe, 0xff, ..] => units(u16::from_be_bytes),
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => text.trim_start_matches('\u{feff}').to_owned(),
            // Java properties files are ISO 8859-1, whose bytes equal their Unicode code points.
            Err(_) => bytes.iter().copied().map(char::from).collect(),
        },
    };
    text.replace("\r\n", "\n").replace('\r', "\n")
}
