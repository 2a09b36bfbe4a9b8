//! Redacts secrets from command-line errors.
//!
//! clap quotes the value that it rejects, which may contain a password: in a property, a URL, or a child's command.

use std::env;

use clap::Error;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::options::removed;

/// Options whose values are never quoted.
const SECRET_OPTIONS: &[&str] = &[
    "-X",
    "--handler",
    "--header",
    "--schema-registry",
    "--oauth-token-command",
];

/// The options whose values may be secrets with spaces.
const PROPERTY_FLAGS: &[&[u8]] = &[
    b"-X",
    b"--property",
    b"--consumer-property",
    b"--header",
    b"--oauth-token-command",
];

/// The subcommands that take a group or a topic.
const CLUSTER_COMMANDS: &[&str] = &["run", "config", "group", "dead-letters"];

/// The placeholder for a redacted value.
const REDACTED: &str = "..";

/// Returns clap's error with possibly secret values redacted.
pub(crate) fn without_secrets(mut error: Error) -> Error {
    let sets_properties = env::args_os().any(|argument| {
        let argument = argument.as_encoded_bytes();
        PROPERTY_FLAGS
            .iter()
            .any(|option| argument.starts_with(option))
    });
    let names_file = matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::String(word)) if word.ends_with(".toml"));
    if is_unexpected_positional(&error)
        && env::args_os().any(|word| CLUSTER_COMMANDS.iter().any(|it| word == *it))
    {
        let tip = if names_file {
            "pass a configuration file with --file"
        } else {
            "pass a group with --group, and a topic with --topic"
        };
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![tip.into()]),
        );
    }
    if let Some(step) = upgrade_step(&error) {
        error.remove(ContextKind::SuggestedArg);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![step.into()]),
        );
    }
    redact(error, sets_properties)
}

/// Returns what to do if the error is about a removed option.
fn upgrade_step(error: &Error) -> Option<&'static str> {
    let ContextValue::String(argument) = error.get(ContextKind::InvalidArg)? else {
        return None;
    };
    removed::upgrade_step(argument.strip_prefix("--")?)
}

/// Returns true if the error is about an unexpected positional argument.
fn is_unexpected_positional(error: &Error) -> bool {
    let argument = error.get(ContextKind::InvalidArg);
    error.kind() == ErrorKind::UnknownArgument
        && matches!(argument, Some(ContextValue::String(argument)) if !argument.starts_with('-'))
}

fn redact(mut error: Error, sets_properties: bool) -> Error {
    let Some(ContextValue::String(argument)) = error.get(ContextKind::InvalidArg) else {
        return error;
    };
    let kind = if error.kind() == ErrorKind::UnknownArgument {
        // If an unquoted password contains a space, its remainder is a separate argument.
        (sets_properties && !argument.starts_with("--")).then_some(ContextKind::InvalidArg)
    } else {
        let option = argument.split([' ', '=']).next().unwrap_or_default();
        SECRET_OPTIONS
            .contains(&option)
            .then_some(ContextKind::InvalidValue)
    };
    if let Some(kind) = kind {
        error.insert(kind, ContextValue::String(REDACTED.to_owned()));
    }
    error
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Cli;

    fn error(arguments: &[&str]) -> String {
        let command = ["keyway", "run"].iter().chain(arguments);
        let error = Cli::try_parse_from(command).unwrap_err();
        let sets_properties = (arguments.iter()).any(|it| PROPERTY_FLAGS.contains(&it.as_bytes()));
        redact(error, sets_properties).to_string()
    }

    #[test]
    fn secret_values_are_redacted() {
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
            &["--header", "Bearer hunter2"],
            &["--header", "Authorization:Bearer", "hunter2"],
        ] {
            let text = error(arguments);
            assert!(!text.contains("hunter2"), "{text}");
            assert!(text.contains(REDACTED), "{text}");
        }
    }

    #[test]
    fn other_values_are_quoted() {
        assert!(error(&["--commit-interval", "5"]).contains("'5'"));
        assert!(error(&["--handler-timeout", "5"]).contains("'5'"));
        assert!(error(&["orders"]).contains("'orders'"));
        assert!(error(&["-X", "a=b", "--unknown"]).contains("'--unknown'"));
    }
}
