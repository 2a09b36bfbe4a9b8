//! Reports a wrong command line without the secrets in it.
//!
//! The parser quotes what it refuses. That may be a password in a property, in a URL, or in a child's command.

use std::env;

use clap::Error;
use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Options whose values are never quoted.
const CONFIDENTIAL: &[&str] = &["-X", "--handler"];

/// The names of the option that sets a property.
const PROPERTY: &[&[u8]] = &[b"-X", b"--property", b"--consumer-property"];

/// Commands that are about groups and topics.
const OF_CLUSTERS: &[&str] = &["run", "config", "group", "dead-letters"];

/// The text in place of a hidden value.
const HIDDEN: &str = "..";

/// Returns the parser's error without values that may be secret.
pub(crate) fn without_secrets(mut refusal: Error) -> Error {
    let sets_properties = env::args_os().any(|argument| {
        let argument = argument.as_encoded_bytes();
        PROPERTY.iter().any(|option| argument.starts_with(option))
    });
    let names_file = matches!(refusal.get(ContextKind::InvalidArg), Some(ContextValue::String(word)) if word.ends_with(".toml"));
    if is_stray_word(&refusal)
        && env::args_os().any(|word| OF_CLUSTERS.iter().any(|it| word == *it))
    {
        let tip = match names_file {
            true => "a configuration is named with --file",
            false => "a group is named with --group, a topic with --topic",
        };
        refusal.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![tip.into()]),
        );
    }
    hidden(refusal, sets_properties)
}

/// Returns true if the error is about a word that belongs to no option.
fn is_stray_word(refusal: &Error) -> bool {
    let argument = refusal.get(ContextKind::InvalidArg);
    refusal.kind() == ErrorKind::UnknownArgument
        && matches!(argument, Some(ContextValue::String(argument)) if !argument.starts_with('-'))
}

fn hidden(mut refusal: Error, sets_properties: bool) -> Error {
    let Some(ContextValue::String(argument)) = refusal.get(ContextKind::InvalidArg) else {
        return refusal;
    };
    let kind = if refusal.kind() == ErrorKind::UnknownArgument {
        // An unquoted password with a space in it: its rest is an argument of its own.
        (sets_properties && !argument.starts_with("--")).then_some(ContextKind::InvalidArg)
    } else {
        let option = argument.split([' ', '=']).next().unwrap_or_default();
        CONFIDENTIAL
            .contains(&option)
            .then_some(ContextKind::InvalidValue)
    };
    if let Some(kind) = kind {
        refusal.insert(kind, ContextValue::String(HIDDEN.to_owned()));
    }
    refusal
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Cli;

    fn refusal(arguments: &[&str]) -> String {
        let command = ["keyway", "run"].iter().chain(arguments);
        let refusal = Cli::try_parse_from(command).unwrap_err();
        hidden(refusal, arguments.contains(&"-X")).to_string()
    }

    #[test]
    fn a_value_that_may_hold_a_secret_is_not_quoted() {
        for arguments in [
            &["-X", "sasl.password:hunter2"][..],
            &["-X", "sasl.password: hunter2="],
            &["--consumer-property", "sasl.password:hunter2"],
            &["--property=hunter2"],
            &["-X", "sasl.password=correct", "hunter2"],
            &["-X", "sasl.password=correct", "-password"],
            &["--handler", "http:http://u:hunter2@h/"],
            &["--handler", "exce:curl -u u:hunter2"],
            &["--handler=hunter2"],
        ] {
            let text = refusal(arguments);
            assert!(!text.contains("hunter2"), "{text}");
            assert!(text.contains(HIDDEN), "{text}");
        }
    }

    #[test]
    fn other_values_are() {
        assert!(refusal(&["--commit-interval", "5"]).contains("'5'"));
        assert!(refusal(&["--handler-timeout", "5"]).contains("'5'"));
        assert!(refusal(&["orders"]).contains("'orders'"));
        assert!(refusal(&["-X", "a=b", "--unknown"]).contains("'--unknown'"));
    }
}
