//! Reads the small text files that configure the command, whichever editor has saved them.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The most bytes of a file: as many as a ConfigMap or a Secret of Kubernetes holds.
const MOST_BYTES: u64 = 1 << 20;

/// Returns the text of a file. The error continues a sentence that begins with the file.
pub(crate) fn text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MOST_BYTES + 1).read_to_end(&mut bytes));
    match read {
        Ok(length) if length as u64 > MOST_BYTES => {
            Err(format!("has more than {MOST_BYTES} bytes"))
        }
        Ok(_) => Ok(decoded(&bytes)),
        Err(error) => Err(format!("can't be read: {error}")),
    }
}

/// Returns the text, in whatever encoding it was saved.
pub(crate) fn decoded(bytes: &[u8]) -> String {
    let units = |from: fn([u8; 2]) -> u16| -> String {
        let units = bytes[2..]
            .chunks_exact(2)
            .map(|pair| from([pair[0], pair[1]]));
        let letters = char::decode_utf16(units);
        letters
            .map(|letter| letter.unwrap_or(char::REPLACEMENT_CHARACTER))
            .collect()
    };
    let text = match bytes {
        [0xff, 0xfe, ..] => units(u16::from_le_bytes),
        [0xfe, 0xff, ..] => units(u16::from_be_bytes),
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => text.trim_start_matches('\u{feff}').to_owned(),
            // Java's files are in ISO 8859-1, whose letters have the same numbers as in Unicode.
            Err(_) => bytes.iter().copied().map(char::from).collect(),
        },
    };
    text.replace("\r\n", "\n").replace('\r', "\n")
}
