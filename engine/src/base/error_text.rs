//! Truncates and escapes the application's error texts.
//!
//! The text may quote a response of any size and content. Shown raw, it could flood the log, forge a log line or send
//! escape sequences to a terminal. So everything that the engine shows to people passes through here. Programs
//! (observers, dead-letter consumers) get it unescaped.

/// Maximum bytes in a log line, a stop reason or a dead letter: enough for a source chain, and small enough for a
/// million waiting records.
const MAX_ERROR_BYTES: usize = 4_096;

/// Maximum bytes in the status and in spans: a few lines.
const MAX_SHOWN_BYTES: usize = 512;

const TRUNCATION_MARKER: &str = "..";

/// Escapes and truncates an error for a log line or a stop reason.
pub(crate) fn logged_error(error: &str) -> String {
    escaped(error, MAX_ERROR_BYTES)
}

/// Escapes and truncates an error for the status or a span.
pub(crate) fn shown_error(error: &str) -> String {
    escaped(error, MAX_SHOWN_BYTES)
}

/// Returns the part of an error that goes into a dead letter.
pub(crate) fn stored_error(error: &str) -> &str {
    let mut end = error.len().min(MAX_ERROR_BYTES);
    while !error.is_char_boundary(end) {
        end -= 1;
    }
    &error[..end]
}

/// Returns `text` on one line, in at most `max_bytes`. Backslashes are not escaped, so a second pass changes nothing.
fn escaped(text: &str, max_bytes: usize) -> String {
    let mut shown = String::new();
    // The last boundary between two characters or escapes at which the truncation marker still fits.
    let mut truncate_at = 0;
    for c in text.chars() {
        if is_unsafe(c) {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
        if shown.len() > max_bytes {
            shown.truncate(truncate_at);
            return shown + TRUNCATION_MARKER;
        }
        if shown.len() + TRUNCATION_MARKER.len() <= max_bytes {
            truncate_at = shown.len();
        }
    }
    shown
}

/// Returns true for control characters, and for Unicode's line separators and overrides of the writing direction.
pub(crate) fn is_unsafe(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_once() {
        let shown = shown_error("can't \"x\" é\\ \x1b[2J\r\n\u{9b}\u{202e}");
        assert_eq!(shown, r#"can't "x" é\ \u{1b}[2J\r\n\u{9b}\u{202e}"#);
        assert_eq!(shown_error(&shown), shown);
    }

    #[test]
    fn truncation_splits_no_character_or_escape() {
        assert_eq!(escaped("abcdef", 6), "abcdef");
        assert_eq!(escaped("abcdefg", 6), "abcd..");
        assert_eq!(escaped("abcéé", 6), "abc..");
        assert_eq!(escaped("a\x1b", 6), "a..");
        assert_eq!(
            stored_error(&"€".repeat(MAX_ERROR_BYTES)).len(),
            MAX_ERROR_BYTES - 1
        );
    }
}
