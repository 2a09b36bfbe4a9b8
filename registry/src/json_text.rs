//! Measures JSON text without parsing its values.
//!
//! `serde_json` rejects some valid JSON when it builds a value: a lone surrogate escape, which JavaScript writes for a
//! string that was truncated inside an emoji, and a number beyond the range of `f64`.

use crate::limits::BYTES_PER_VALUE;

/// The extent of a JSON text. It is only meaningful if the syntax is valid.
#[derive(Default)]
pub(crate) struct Extent {
    /// The max nesting of arrays and objects.
    pub(crate) depth: usize,
    /// The bytes of all strings, plus [`BYTES_PER_VALUE`] for each value and name.
    pub(crate) decoded_bytes: usize,
}

pub(crate) fn measure(mut text: &[u8]) -> Extent {
    let (mut extent, mut depth) = (Extent::default(), 0_usize);
    while let Some(byte) = text.split_off_first() {
        let mut size = BYTES_PER_VALUE;
        match byte {
            b'[' | b'{' => depth += 1,
            b']' | b'}' => (depth, size) = (depth.saturating_sub(1), 0),
            b'"' => size += skip_string(&mut text),
            _ if is_of_literal(byte) => {
                text = &text[text.iter().take_while(|byte| is_of_literal(byte)).count()..];
            }
            _ => size = 0,
        }
        extent.depth = extent.depth.max(depth);
        extent.decoded_bytes = extent.decoded_bytes.saturating_add(size);
    }
    extent
}

/// Returns true for the characters of a number, `true`, `false` and `null`.
fn is_of_literal(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.')
}

/// Skips to the end of a string, and returns its length in UTF-8.
fn skip_string(text: &mut &[u8]) -> usize {
    let mut length = 0;
    while let Some(byte) = text.split_off_first().filter(|byte| **byte != b'"') {
        length += if *byte == b'\\' && text.split_off_first() == Some(&b'u') {
            // Each surrogate is half of four bytes.
            text.split_off(..4)
                .and_then(character)
                .map_or(2, char::len_utf8)
        } else {
            1
        };
    }
    length
}

fn character(hex: &[u8]) -> Option<char> {
    char::from_u32(u32::from_str_radix(str::from_utf8(hex).ok()?, 16).ok()?)
}
