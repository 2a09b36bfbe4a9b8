//! librdkafka properties from a file, from `-X` and from options, in increasing priority.

mod file;

use std::path::{Path, PathBuf};

use keyway::{BuildError, Builder, ClientConfig, ConfigError, Keyway, Record};

use crate::output::error::CliError;
use crate::parse::{self, text_file};

pub(crate) const BROKERS: &str = "bootstrap.servers";
pub(crate) const GROUP: &str = "group.id";
pub(crate) const START: &str = "auto.offset.reset";

/// librdkafka's other name for `bootstrap.servers`.
const BROKERS_ALIAS: &str = "metadata.broker.list";

/// The options of every command that connects to a cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Properties {
    /// Read librdkafka properties from a file of property=value lines, as Java's and other clients use. -X overrides
    /// the file
    #[arg(long, value_name = "FILE", short_alias = 'F', aliases = ["consumer.config", "consumer-config", "command-config"])]
    pub(crate) config: Option<PathBuf>,

    /// Set a librdkafka property. May be repeated
    #[arg(short = 'X', aliases = ["property", "consumer-property"], value_name = "PROPERTY=VALUE", value_parser = parse_argument)]
    pub(crate) properties: Vec<(String, String)>,
}

impl Properties {
    /// Sets the properties, and replaces those that are set already.
    pub(crate) fn set(&self, client: &mut ClientConfig) -> Result<(), CliError> {
        if let Some(path) = &self.config {
            let found = read(path)?;
            for warning in found.warnings {
                tracing::warn!(runbook = crate::output::log::SETTINGS, "{warning}");
            }
            for (name, value) in found.pairs {
                set(client, &name, &value);
            }
        }
        for (name, value) in &self.properties {
            set(client, name, value);
        }
        Ok(())
    }
}

/// Parses the argument of `-X`. A password keeps its spaces, except in `name = value`, where they are padding.
fn parse_argument(text: &str) -> Result<(String, String), String> {
    let (name, unpadded) = parse::property(text)?;
    let value = match text.split_once('=') {
        Some((written, value)) if written == name => trimmed(&name, value).to_owned(),
        _ => unpadded,
    };
    Ok((name, value))
}

/// Sets a property, and replaces its old value under either name.
pub(crate) fn set(client: &mut ClientConfig, name: &str, value: &str) {
    client.set(canonical_name(name), value);
}

/// Returns the canonical name of a property that has an alias.
pub(crate) fn canonical_name(name: &str) -> &str {
    match name {
        BROKERS_ALIAS => BROKERS,
        name => name,
    }
}

/// Trims the whitespace that a secret or a template often adds to a value. From a password, only trailing newlines are
/// trimmed.
pub(crate) fn trimmed<'v>(name: &str, value: &'v str) -> &'v str {
    if name.ends_with("password") || name.ends_with("secret") {
        without_line_end(value)
    } else {
        value.trim()
    }
}

pub(crate) fn without_line_end(value: &str) -> &str {
    value.trim_end_matches(['\r', '\n'])
}

/// Checks that brokers and group are given, as an option or as a property.
pub(crate) fn require_brokers_and_group(client: &ClientConfig) -> Result<(), CliError> {
    for (property, option) in [(BROKERS, "--brokers"), (GROUP, "--group")] {
        if client
            .get(property)
            .is_none_or(|value| value.trim().is_empty())
        {
            let error =
                unknown_property_error(client).unwrap_or_else(|| format!("{option} is missing"));
            return Err(CliError::BadInput(error));
        }
    }
    Ok(())
}

/// Returns a builder that is only used for validation.
pub(crate) fn validation_builder<T: Into<String>>(
    client: &ClientConfig,
    topics: impl IntoIterator<Item = T>,
) -> Builder {
    Keyway::builder(client.clone())
        .topics(topics)
        .handler(|_: &Record| ())
}

/// Returns the error about unknown properties, if any: a missing property may just be misspelt.
fn unknown_property_error(client: &ClientConfig) -> Option<String> {
    match validation_builder(client, ["any"]).build() {
        Err(BuildError::Property(error @ ConfigError::Unknown { .. })) => Some(error.to_string()),
        _ => None,
    }
}

/// Reads a file of properties.
pub(crate) fn read(path: &Path) -> Result<file::ParsedFile, CliError> {
    let shown = path.display();
    let bytes =
        text_file::bytes(path).map_err(|error| CliError::BadInput(format!("{shown} {error}")))?;
    let mut found =
        file::read(&bytes).map_err(|error| CliError::BadInput(format!("{shown}, {error}")))?;
    for warning in &mut found.warnings {
        *warning = format!("{shown}, {warning}");
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::Properties;

    #[test]
    fn password_argument_keeps_its_spaces() {
        for (argument, name, value) in [
            ("sasl.password=p ", "sasl.password", "p "),
            ("ssl.key.password= p =\t", "ssl.key.password", " p =\t"),
            ("a.secret=p  \r\n", "a.secret", "p  "),
            ("sasl.password=p\n", "sasl.password", "p"),
            (" sasl.password = p ", "sasl.password", "p"),
            ("group.id= g \n", "group.id", "g"),
            ("a = b", "a", "b"),
        ] {
            let command = Properties::augment_args(Command::new("keyway"));
            let matches = command.try_get_matches_from(["keyway", "-X", argument]);
            let parsed = Properties::from_arg_matches(&matches.expect(argument)).expect(argument);
            assert_eq!(parsed.properties, [(name.to_owned(), value.to_owned())]);
        }
    }
}
