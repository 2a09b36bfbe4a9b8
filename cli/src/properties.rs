//! The properties of librdkafka, from a file, from `-X` and from options. Later ones win over earlier ones.

mod file;

use std::fs;
use std::path::{Path, PathBuf};

use keyway::{BuildError, Builder, ClientConfig, ConfigError, Keyway, Record};

use crate::refusal::Refusal;
use crate::units;

pub(crate) const BROKERS: &str = "bootstrap.servers";
pub(crate) const GROUP: &str = "group.id";
pub(crate) const START: &str = "auto.offset.reset";

/// librdkafka's other name for `bootstrap.servers`.
const OTHER_BROKERS: &str = "metadata.broker.list";

/// The options of every command that connects to a cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Properties {
    /// Read properties of librdkafka from a file with lines like property=value, as Java's and other clients use. -X
    /// wins over the file
    #[arg(long, value_name = "FILE", short_alias = 'F', aliases = ["consumer.config", "consumer-config", "command-config"])]
    pub(crate) config: Option<PathBuf>,

    /// Set a property of librdkafka. May be repeated
    #[arg(short = 'X', aliases = ["property", "consumer-property"], value_name = "PROPERTY=VALUE", value_parser = units::property)]
    pub(crate) properties: Vec<(String, String)>,
}

impl Properties {
    /// Sets the properties, and replaces those that are set already.
    pub(crate) fn set(&self, client: &mut ClientConfig) -> Result<(), Refusal> {
        if let Some(path) = &self.config {
            let found = read(path)?;
            for doubt in found.doubts {
                tracing::warn!(runbook = crate::log::SETTINGS, "{doubt}");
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

/// Sets a property, and replaces its old value under either name.
pub(crate) fn set(client: &mut ClientConfig, name: &str, value: &str) {
    client.set(main_name(name), value);
}

/// Returns one name for a property that has two.
pub(crate) fn main_name(name: &str) -> &str {
    match name {
        OTHER_BROKERS => BROKERS,
        name => name,
    }
}

/// Checks that brokers and group are given, as an option or as a property.
pub(crate) fn check_named(client: &ClientConfig) -> Result<(), Refusal> {
    for (property, option) in [(BROKERS, "--brokers"), (GROUP, "--group")] {
        if client
            .get(property)
            .is_none_or(|value| value.trim().is_empty())
        {
            let fault = refused_names(client).unwrap_or_else(|| format!("{option} is missing"));
            return Err(Refusal::BadInput(fault));
        }
    }
    Ok(())
}

/// Begins a configuration that is only checked.
pub(crate) fn trial<T: Into<String>>(
    client: &ClientConfig,
    topics: impl IntoIterator<Item = T>,
) -> Builder {
    Keyway::builder(client.clone())
        .topics(topics)
        .handler(|_: &Record| ())
}

/// Returns the refusal of unknown names: a missing property may be there under one of them.
fn refused_names(client: &ClientConfig) -> Option<String> {
    match trial(client, ["any"]).build() {
        Err(BuildError::Property(fault @ ConfigError::Unknown { .. })) => Some(fault.to_string()),
        _ => None,
    }
}

/// Reads a file of properties.
pub(crate) fn read(path: &Path) -> Result<file::Found, Refusal> {
    let shown = path.display();
    let bytes = fs::read(path)
        .map_err(|error| Refusal::BadInput(format!("{shown} can't be read: {error}")))?;
    let mut found =
        file::read(&bytes).map_err(|fault| Refusal::BadInput(format!("{shown}, {fault}")))?;
    for doubt in &mut found.doubts {
        *doubt = format!("{shown}, {doubt}");
    }
    Ok(found)
}

/// Returns a configuration error in the words of the options, since brokers are mostly given as one.
pub(crate) fn told(error: &impl ToString) -> String {
    let text = error.to_string();
    match text.strip_prefix("`bootstrap.servers` ") {
        Some(fault) => format!("--brokers, or `{BROKERS}`, {fault}"),
        None => text,
    }
}
