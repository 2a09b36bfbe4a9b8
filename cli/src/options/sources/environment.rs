//! Options from environment variables.
//!
//! | after the prefix | sets |
//! |---|---|
//! | `COMMIT_INTERVAL` | the option `--commit-interval` |
//! | `X_CLIENT_ID` | the property `client.id` |
//! | `HANDLER_URL`, `KAFKA_CLIENT_ID` | the same as that name in a table of the file |
//!
//! Any other name is a warning and not an error, since an environment is shared: Kubernetes and scripts set variables
//! with our prefix too.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::ffi::OsString;

use keyway::__private::nearest;
use keyway::ClientConfig;
use keyway::rdkafka::error::KafkaError;
use keyway::rdkafka::types::RDKafkaConfRes;

use super::command_line::OptionDefinitions;
use super::layer::{Layer, Setting, Source};
use super::{secrets, tables};
use crate::login::secret_variables;
use crate::options::removed;
use crate::properties::trimmed;

/// The prefix of variables that override the file.
pub(super) const PREFIX: &str = "KEYWAY_";

/// The prefix of variables that the file overrides.
pub(super) const DEFAULT_PREFIX: &str = "KEYWAY_DEFAULT_";

/// Returns the variable for an option, or for a `table.name`.
pub(super) fn variable(prefix: &str, name: &str) -> String {
    let name = name.to_ascii_uppercase().replace(['-', '.'], "_");
    format!("{prefix}{name}")
}

/// The variables with one prefix.
#[derive(Default)]
pub(super) struct Variables {
    pub(super) layer: Layer,
    /// The options and properties whose environment variable is empty, each with that variable's name. They count as
    /// not set.
    pub(super) empty: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
}

/// The setting that a variable maps to.
enum VariableTarget {
    /// An option's name, and a prefix such as `http:` to prepend to its value.
    Option(String, &'static str),
    Property(String),
    /// One of [`tables::RETRY`].
    RetryPart(&'static str),
}

impl Variables {
    /// Reads the variables with `prefix`. `interpolated` are those that the file uses as `${NAME}`.
    pub(super) fn read(
        definitions: &OptionDefinitions,
        prefix: &str,
        interpolated: &BTreeSet<String>,
    ) -> Result<Self, String> {
        let source = match prefix {
            DEFAULT_PREFIX => Source::DefaultVariable,
            _ => Source::Variable,
        };
        let (mut direct, mut in_tables) = (Self::default(), Self::default());
        for (variable, value) in with_prefix(prefix) {
            let name = variable[prefix.len()..].to_ascii_lowercase();
            let name = name.replace('_', "-");
            let source = source(variable.clone());
            if let Some(target) = VariableTarget::direct(definitions, &name) {
                direct.set(target, value, source);
            } else if interpolated.contains(&variable) || is_service_link(&name) {
                // With `url = "${KEYWAY_HANDLER_URL}/orders"` the variable is only a part of the setting.
            } else if let Some(target) = VariableTarget::in_table(&name) {
                if let Some(other) = in_tables.set(target, value, source) {
                    let other = other.source;
                    return Err(format!(
                        "{variable}: {other} sets the same option: keep one of the two"
                    ));
                }
            } else {
                direct.warnings.push(unknown_variable_warning(
                    definitions,
                    prefix,
                    &variable,
                    &name,
                ));
            }
        }
        direct.merge_lower(in_tables);
        Ok(direct)
    }

    /// Sets an option or property, unless the value is empty. Returns the setting that it replaces.
    fn set(&mut self, target: VariableTarget, value: OsString, source: Source) -> Option<Setting> {
        let name = match &target {
            VariableTarget::Option(name, _) | VariableTarget::Property(name) => name.as_str(),
            VariableTarget::RetryPart(name) => name,
        };
        let value = match value.to_str() {
            Some(text) => trimmed(name, text).into(),
            None => value,
        };
        if value.is_empty() {
            self.empty.insert(name.to_owned(), source.to_string());
            return None;
        }
        if target.is_secret(&value.to_string_lossy()) {
            secret_variables::add(&source.to_string());
        }
        let setting = |prefix: &str| {
            let value = OsString::from_iter([prefix.into(), value]);
            Setting::new([value], source)
        };
        match target {
            VariableTarget::Option(option, prefix) => {
                self.layer.options.insert(option, setting(prefix))
            }
            VariableTarget::Property(property) => self.layer.set_property(&property, setting("")),
            VariableTarget::RetryPart(part) => {
                self.layer.retry.insert(part.to_owned(), setting(""))
            }
        }
    }

    /// Merges in the variables that are named after the file's tables, such as `KEYWAY_HANDLER_URL`. If the variable
    /// named after the option is set too, that one wins: it may have been composed from the other, as in
    /// `KEYWAY_HANDLER=$(KEYWAY_HANDLER_URL)/orders`.
    fn merge_lower(&mut self, lower: Self) {
        let (upper, warnings) = (&mut self.layer, &mut self.warnings);
        let mut shadowed = |lower: &Setting, upper: &Setting| {
            let (lower, upper) = (&lower.source, &upper.source);
            warnings.push(format!("{lower} is ignored, because {upper} is set"));
        };
        match upper.options.get("retry") {
            Some(whole) => lower
                .layer
                .retry
                .values()
                .for_each(|it| shadowed(it, whole)),
            None => upper.retry = lower.layer.retry,
        }
        for (lower, upper) in [
            (lower.layer.options, &mut upper.options),
            (lower.layer.properties, &mut upper.properties),
        ] {
            for (name, setting) in lower {
                let winner = upper.entry(name).or_insert_with(|| setting.clone());
                if winner.values != setting.values {
                    shadowed(&setting, winner);
                }
            }
        }
        self.empty.extend(lower.empty);
    }
}

impl VariableTarget {
    fn is_secret(&self, value: &str) -> bool {
        match self {
            Self::Option(name, prefix) => secrets::is_in_option(name, &format!("{prefix}{value}")),
            Self::Property(name) => secrets::is_in_property(name, value),
            Self::RetryPart(_) => false,
        }
    }

    /// Returns the setting for a variable that is named after an option, or is of the form `x-PROPERTY`.
    fn direct(definitions: &OptionDefinitions, name: &str) -> Option<Self> {
        if let Some(name) = name.strip_prefix("x-") {
            return Some(Self::Property(property(name)));
        }
        let (option, _) = definitions.find(name)?;
        Some(Self::Option(option.to_owned(), ""))
    }

    /// Returns the setting for a variable that is named after a table key of the file, such as `handler-url`.
    fn in_table(name: &str) -> Option<Self> {
        if let Some(name) = name.strip_prefix(KAFKA) {
            let property = property(name);
            return is_property(&property).then_some(Self::Property(property));
        }
        let name = tables::names().find(|known| known.replace('.', "-") == name)?;
        Some(match tables::option(name) {
            Some((option, prefix)) => Self::Option(option.to_owned(), prefix),
            None => Self::RetryPart(name),
        })
    }
}

/// The prefix [`tables::KAFKA`], as it is spelled in a normalized variable name.
const KAFKA: &str = "kafka-";

/// Returns the variables with a prefix, sorted by name.
fn with_prefix(prefix: &str) -> BTreeMap<String, OsString> {
    let all = env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
    // `PREFIX` is itself a prefix of `DEFAULT_PREFIX`.
    let is_default = |name: &str| name.starts_with(DEFAULT_PREFIX);
    all.filter(|(name, _)| name.starts_with(prefix) && is_default(name) == is_default(prefix))
        .collect()
}

/// Converts a variable name without its prefix to a property name.
fn property(name: &str) -> String {
    name.replace("--", "_").replace('-', ".")
}

/// Returns true if librdkafka has a property of this name.
fn is_property(name: &str) -> bool {
    !matches!(
        ClientConfig::new().set(name, "").create_native_config(),
        Err(KafkaError::ClientConfig(
            RDKafkaConfRes::RD_KAFKA_CONF_UNKNOWN,
            ..
        ))
    )
}

/// Returns true for the variables that Kubernetes injects for a service named `keyway` or `keyway-..`: `SERVICE_HOST`,
/// `SERVICE_PORT`, `SERVICE_PORT_<name>`, `PORT`, and `PORT_<number>_<protocol>..`.
fn is_service_link(name: &str) -> bool {
    let words: Vec<&str> = name.split('-').collect();
    let is_link = |pair: &[&str]| match pair {
        ["service", "host" | "port"] => true,
        ["port", number] => number.parse::<u16>().is_ok(),
        _ => false,
    };
    words.last() == Some(&"port") || words.windows(2).any(is_link)
}

/// Returns the warning for an unknown variable, with a suggestion.
fn unknown_variable_warning(
    definitions: &OptionDefinitions,
    prefix: &str,
    given: &str,
    name: &str,
) -> String {
    if let Some(step) = removed::upgrade_step(name) {
        return format!("{given} is ignored: {step}");
    }
    let options = definitions.options().map(|(option, _)| option);
    let names = options.chain(["topics"]).chain(tables::names());
    let names: Vec<String> = names.map(|name| name.replace('.', "-")).collect();
    let names = || names.iter().map(String::as_str);
    // If it is not a typo, match substrings, for names like `KEYWAY_OUTPUT_TOPIC`, `KEYWAY_KAFKA_BROKERS` and
    // `KEYWAY_URL`.
    let contains = |whole: &str, part: &str| format!("-{whole}-").contains(&format!("-{part}-"));
    let suggestion = nearest(name, names())
        .or_else(|| {
            let parts = names().filter(|known| contains(name, known));
            parts.max_by_key(|known| known.len())
        })
        .or_else(|| names().find(|known| contains(known, name)));
    let advice = match (suggestion, name.strip_prefix(KAFKA)) {
        (Some(suggestion), _) => format!("did you mean {}?", variable(prefix, suggestion)),
        (None, Some(name)) => format!("librdkafka has no property {:?}", property(name)),
        (None, None) => "it matches no option of `keyway run --help`".to_owned(),
    };
    format!("{} is ignored: {advice}", given.escape_debug())
}
