//! Escapes untrusted text for a terminal: errors, record keys and headers, and group names.
//!
//! Control characters could run escape sequences or forge lines, and bidirectional overrides reorder what is displayed.

use std::borrow::Cow;
use std::io::{self, Write};

use keyway::__private::is_unsafe;
use serde::Serialize;

/// Returns the text as one line, with unsafe characters written as in Rust: `\n`, `\u{1b}`.
pub(crate) fn line(text: &str) -> Cow<'_, str> {
    escape(text, is_unsafe)
}

/// Escapes like [`line`], but keeps line feeds and tabs.
pub(crate) fn lines(text: &str) -> Cow<'_, str> {
    escape(text, |character| {
        is_unsafe(character) && !matches!(character, '\n' | '\t')
    })
}

fn escape(text: &str, is_escaped: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_escaped(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Writes compact JSON, escaped by [`json`].
pub(crate) fn write_json(mut out: impl Write, value: &impl Serialize) -> io::Result<()> {
    out.write_all(json(&serde_json::to_string(value)?).as_bytes())
}

/// Returns JSON text with all unsafe characters as `\uXXXX`. JSON itself requires that only below U+0020, but many line
/// readers also end a line at U+0085, U+2028 and U+2029. Valid JSON has the others only within strings, so the value
/// stays the same.
pub(crate) fn json(text: &str) -> Cow<'_, str> {
    let is_escaped = |character| character >= '\x7f' && is_unsafe(character);
    // A fast path for large records.
    if text.is_ascii() && !text.contains('\x7f') {
        return Cow::Borrowed(text);
    }
    let (mut escaped, mut copied) = (String::with_capacity(text.len()), 0);
    for (at, character) in text.char_indices().filter(|(_, c)| is_escaped(*c)) {
        escaped.push_str(&text[copied..at]);
        escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        copied = at + character.len_utf8();
    }
    Cow::Owned(escaped + &text[copied..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "é\x1b[2J\r\n\t\x7f\u{9b}\u{202e}z";

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(line(HOSTILE), r"é\u{1b}[2J\r\n\t\u{7f}\u{9b}\u{202e}z");
        assert_eq!(lines("a\n\tb\x07"), "a\n\tb\\u{7}");
    }

    #[test]
    fn json_is_safe_and_keeps_its_value() {
        let mut json = Vec::new();
        write_json(&mut json, &HOSTILE).expect("writing to a vector never fails");
        let json = String::from_utf8(json).expect("UTF-8");
        assert!(!json.contains(is_unsafe), "{json:?}");
        assert_eq!(
            serde_json::from_str::<String>(&json).expect("JSON"),
            HOSTILE
        );
    }
}
