//! Advice that names settings, which the command shows as its options.
//!
//! A message carries a setting as a code span inside [`Advice`]. Users' text, such as a topic's name, stays outside, and so is
//! never mistaken for a setting.

use std::collections::HashMap;
use std::fmt;
use std::sync::OnceLock;

static OPTIONS: OnceLock<HashMap<String, String>> = OnceLock::new();

/// Makes this process's errors and log lines name the option of each of these settings. Only the first call has an effect.
pub fn show_settings_as_options(options: impl IntoIterator<Item = (String, String)>) {
    let _ = OPTIONS.set(options.into_iter().collect());
}

/// Returns true in the command, whose users can't follow advice about Rust code.
pub(crate) fn is_command() -> bool {
    OPTIONS.get().is_some()
}

/// Returns the option that stands for a setting; `None` in any program but the command.
pub(crate) fn option_of(setting: &str) -> Option<&'static str> {
    OPTIONS.get()?.get(setting).map(String::as_str)
}

/// Text by the engine itself, whose code spans may be settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Advice<'a>(pub(crate) &'a str);

impl fmt::Display for Advice<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.0;
        while let Some((before, from_span)) = rest.split_once('`') {
            let Some((span, after)) = from_span.split_once('`') else {
                break;
            };
            write!(f, "{before}{}", Setting(span))?;
            rest = after;
        }
        f.write_str(rest)
    }
}

/// The name of a builder's method, or of a property.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting<'a>(pub(crate) &'a str);

impl fmt::Display for Setting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match option_of(self.0) {
            Some(option) => f.write_str(option),
            None => write!(f, "`{}`", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_get_the_text_unchanged() {
        for text in ["", "raise `rate`", "`a` or `b`.", "a lone ` stays", "``"] {
            assert_eq!(Advice(text).to_string(), text);
        }
    }
}
