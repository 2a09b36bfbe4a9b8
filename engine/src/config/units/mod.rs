//! Parses human-readable values, for [`Settings`](crate::Settings) and for the `keyway` command.

pub(crate) mod durations;
pub(crate) mod numbers;
pub(crate) mod sizes;

use keyway_offsets::KeySelector;

/// Parses `header:NAME`, `prefix:DELIMITER` or `key`.
///
/// # Errors
/// The message says what is expected.
pub fn key_selector(text: &str) -> Result<KeySelector, String> {
    let (kind, argument) = text.split_once([':', '=']).unwrap_or((text, ""));
    let selector = match kind.trim().to_ascii_lowercase().as_str() {
        "key" if argument.is_empty() => Some(KeySelector::Key),
        "header" => Some(KeySelector::Header(argument.trim().into())),
        "prefix" | "key-prefix" => Some(KeySelector::KeyPrefix(argument.into())),
        _ => None,
    };
    selector.filter(KeySelector::is_valid).ok_or_else(|| {
        "expected header:NAME or prefix:DELIMITER, such as header:tenant or prefix:/".to_owned()
    })
}

/// Parses the mode of adaptive concurrency: `off`, `observe` or `enforce`, or a truth value.
///
/// # Errors
/// The message says what is expected.
pub fn adaptive(text: &str) -> Result<keyway_core::Adaptive, String> {
    use keyway_core::Adaptive;

    match text.trim().to_ascii_lowercase().as_str() {
        "off" | "false" | "no" | "0" => Ok(Adaptive::Off),
        "observe" => Ok(Adaptive::Observe),
        "enforce" | "on" | "true" | "yes" | "1" => Ok(Adaptive::Enforce),
        _ => Err("expected `off`, `observe` or `enforce`".to_owned()),
    }
}
