//! Interpolates `${NAME}` in the strings of the configuration file.
//!
//! This happens after parsing, so a variable may contain quotes and newlines. Interpolation is not recursive.

use crate::properties::without_line_end;

/// Replaces `${NAME}`, `${NAME:default}`, `${NAME:-default}` and `$$`. Any other dollar stays, as at the end of a pattern.
pub(super) fn interpolate(
    text: &str,
    mut value_of: impl FnMut(&str) -> Option<String>,
) -> Result<String, String> {
    const SYNTAX_HINT: &str = "write a variable as ${NAME} or ${NAME:default}, and a dollar as $$";
    let (mut whole, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        whole.push_str(before);
        let Some(inside) = after.strip_prefix('{') else {
            whole.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
            continue;
        };
        let (inside, after) = inside.split_once('}').ok_or(SYNTAX_HINT)?;
        let (name, default) = match inside.split_once(':') {
            Some((name, default)) => (name, Some(default.strip_prefix('-').unwrap_or(default))),
            None => (inside, None),
        };
        let is_name =
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        // Reject nested variables and the shell's `${NAME:?message}`, which would be mistaken for default values.
        if !is_name || inside.contains("${") || inside[name.len()..].starts_with(":?") {
            return Err(SYNTAX_HINT.to_owned());
        }
        match (value_of(name).as_deref().map(without_line_end), default) {
            (None | Some(""), Some(value)) | (Some(value), _) => whole.push_str(value),
            (None, None) => {
                return Err(format!(
                    "the variable {name} is not set: set it, or write ${{{name}:default}}"
                ));
            }
        }
        rest = after;
    }
    Ok(whole + rest)
}

#[cfg(test)]
mod tests {
    fn interpolate(text: &str) -> Result<String, String> {
        super::interpolate(text, |name| match name {
            "A" => Some("${B}".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        })
    }

    #[test]
    fn interpolation_is_not_recursive() {
        for (text, whole) in [
            ("x${A}ü${A:no}", "x${B}ü${B}"),
            ("${B:host:1} ${B:-d} ${B:--2h}", "host:1 d -2h"),
            ("${EMPTY}${B:}${EMPTY:d}", "d"),
            ("$${A} $A ^a$", "${A} $A ^a$"),
        ] {
            assert_eq!(interpolate(text).as_deref(), Ok(whole));
        }
        for text in ["${B}", "${A", "${}", "${a b}", "${B:${A}}", "${B:?needed}"] {
            assert!(interpolate(text).is_err(), "{text}");
        }
    }
}
