//! Property values: some are used verbatim, others are unquoted and unescaped.

use std::path::Path;

/// The marker at the start of a PEM key or certificate.
pub(super) const PEM: &str = "-----BEGIN";

/// A property whose value is Java's JAAS configuration.
pub(super) const JAAS: &str = "sasl.jaas.config";

/// Returns true if the value is taken exactly as written, since it is a name, a pattern or a credential. If a quote
/// were removed from a group's name, that would be another group without commits, which reads everything again.
pub(super) fn is_verbatim(name: &str) -> bool {
    const EXCEPTIONS: &[&str] = &["sasl.mechanism", "sasl.mechanisms", JAAS];
    const SUFFIXES: &[&str] = &[".id", ".rack", ".password", ".blacklist"];
    let is_free_form = name.starts_with("sasl.") || SUFFIXES.iter().any(|end| name.ends_with(end));
    is_free_form && !EXCEPTIONS.contains(&name)
}

/// Returns which part of a verbatim value other programs might strip, for a warning.
pub(super) fn warning(value: &str) -> Option<&'static str> {
    if unquoted(value) != value {
        Some("quotes")
    } else if value.contains('\\') {
        Some("backslashes")
    } else {
        (without_comment(value) != value).then_some("`#` and what follows")
    }
}

/// Returns the value of a property that is a number, a word, a path or a list of brokers.
pub(super) fn normalize_value(name: &str, value: &str) -> String {
    if name == JAAS {
        // A `#` may be part of a password, and Java's tools escape the quotes.
        return unescaped(unquoted(value), "\\:=#! \"'");
    }
    let is_path = name.ends_with(".location");
    if is_path && Path::new(value).exists() {
        return value.to_owned();
    }
    let value = unquoted(without_comment(value));
    // Keep a trailing backslash in a path, where it ends a Windows directory name. In other values it means nothing.
    let value = if is_path {
        value
    } else {
        value.trim_end_matches('\\').trim_end()
    };
    unescaped(value, "\\:=#! ")
}

/// Returns the text without the quotes around it, which a shell would remove too.
pub(super) fn unquoted(text: &str) -> &str {
    let within = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    within('"').or_else(|| within('\'')).unwrap_or(text)
}

/// Strips a trailing comment. A `#` only starts one at the beginning or after whitespace.
fn without_comment(value: &str) -> &str {
    let mut marks = value.match_indices('#').map(|(at, _)| &value[..at]);
    let before = marks.find(|before| before.is_empty() || before.ends_with([' ', '\t']));
    before.map_or(value, str::trim_end)
}

/// Removes the backslashes that Java writes before `escapes`. Any other backslash stays, as in a Windows path.
fn unescaped(value: &str, escapes: &str) -> String {
    let mut text = String::with_capacity(value.len());
    let mut rest = value.chars();
    while let Some(character) = rest.next() {
        if character != '\\' {
            text.push(character);
            continue;
        }
        let mut ahead = rest.clone();
        match ahead.next() {
            Some(escaped) if escapes.contains(escaped) => {
                text.push(escaped);
                rest = ahead;
            }
            Some('u') => {
                let digits: String = ahead.by_ref().take(4).collect();
                let number = u32::from_str_radix(&digits, 16).ok();
                match number
                    .filter(|_| digits.len() == 4)
                    .and_then(char::from_u32)
                {
                    Some(escaped) => {
                        text.push(escaped);
                        rest = ahead;
                    }
                    None => text.push(character),
                }
            }
            _ => text.push(character),
        }
    }
    text
}
