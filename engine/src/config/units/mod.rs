//! Parses human-readable values, for `Settings`, the admin API and the `keyway` command.

pub(crate) mod durations;
pub(crate) mod numbers;
pub(crate) mod records;
#[cfg(feature = "serde")]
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

/// Parses `true`, `yes`, `on` and `1`, or their opposites, in either case.
///
/// # Errors
/// The message says what is expected.
pub fn boolean(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("expected true or false".to_owned()),
    }
}

/// Returns true for the words that turn a setting off.
pub fn is_off(text: &str) -> bool {
    let words = ["off", "false", "no", "none"];
    words
        .iter()
        .any(|word| word.eq_ignore_ascii_case(text.trim()))
}

/// Parses the mode of adaptive concurrency: `off`, `observe` or `enforce`, or a truth value.
///
/// # Errors
/// The message says what is expected.
pub fn adaptive(text: &str) -> Result<keyway_core::Adaptive, String> {
    use keyway_core::Adaptive;

    match text.trim().to_ascii_lowercase().as_str() {
        "observe" => Ok(Adaptive::Observe),
        "enforce" => Ok(Adaptive::Enforce),
        other => match boolean(other) {
            Ok(true) => Ok(Adaptive::Enforce),
            Ok(false) => Ok(Adaptive::Off),
            Err(_) => Err("expected `off`, `observe` or `enforce`".to_owned()),
        },
    }
}

#[cfg(test)]
mod tests {
    use keyway_core::Adaptive;

    use super::*;

    #[test]
    fn parses_booleans() {
        for (texts, value, mode) in [
            (["true", "Yes", " ON ", "1"], true, Adaptive::Enforce),
            (["false", "No", " OFF ", "0"], false, Adaptive::Off),
        ] {
            for text in texts {
                assert_eq!((boolean(text), adaptive(text)), (Ok(value), Ok(mode)));
            }
        }
        for text in ["", "2", "observe"] {
            assert!(boolean(text).is_err(), "{text}");
        }
    }
}
