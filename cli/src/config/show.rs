//! `keyway config show`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use keyway::__private::is_harmless;
use serde::Serialize;

use crate::cluster::CommandError;
use crate::options::sources::command_line::OptionDefinitions;
use crate::options::sources::layer::{EQUIVALENT_PROPERTIES, Setting, Source, is_replaceable};
use crate::options::sources::{CommandLine, Resolved};
use crate::output::table::{Row, table};
use crate::output::{self, exit};
use crate::properties::BROKERS;

/// The placeholder for a redacted secret.
const REDACTED: &str = "***";

#[derive(Serialize)]
struct EffectiveConfig {
    options: BTreeMap<String, Value>,
    kafka: BTreeMap<String, Value>,
}

#[derive(Serialize)]
struct Value {
    value: String,
    from: String,
}

impl Value {
    /// Returns `text` with the setting's source. The value is redacted if `text` is `None` or the setting is a secret.
    fn of(setting: &Setting, text: Option<String>) -> Self {
        let text = text.filter(|_| setting.file.is_none());
        Self {
            value: text.unwrap_or_else(|| REDACTED.to_owned()),
            from: setting.source.to_string(),
        }
    }
}

pub(super) fn execute(command_line: &CommandLine, json: bool) -> Result<ExitCode, CommandError> {
    let resolved = Resolved::of(command_line)?;
    resolved.warn();
    let config = EffectiveConfig {
        options: options(&resolved),
        kafka: properties(&resolved),
    };
    if json {
        output::print_json(&config)?;
        return Ok(exit::SUCCESS);
    }
    let kafka = config
        .kafka
        .into_iter()
        .map(|(name, value)| (format!("kafka.{name}"), value));
    let rows = config
        .options
        .into_iter()
        .chain(kafka)
        .map(|(name, Value { value, from })| Row {
            cells: vec![name, value, from],
            ..Row::default()
        });
    output::print_text(&table(
        &["NAME", "VALUE", "FROM"],
        &rows.collect::<Vec<_>>(),
    ))?;
    Ok(exit::SUCCESS)
}

/// Returns the options that are set or have a default.
fn options(resolved: &Resolved) -> BTreeMap<String, Value> {
    let mut settings = BTreeMap::new();
    for (name, option) in OptionDefinitions::new().options() {
        if let [default] = option.get_default_values() {
            settings.insert(name.to_owned(), Setting::new([default], Source::Default));
        }
    }
    for (name, default) in resolved.options.dependent_defaults() {
        settings.insert(name.to_owned(), Setting::new([default], Source::Default));
    }
    if resolved.missing_handler().is_some() {
        settings.remove("handler");
    }
    settings.extend(resolved.settings.options.clone());
    let values = settings.into_iter().map(|(name, setting)| {
        let text = Some(setting.text());
        let text = match name.as_str() {
            "handler" => Some(resolved.options.args.handler.to_string()),
            "header" | "oauth-token-command" => None,
            "schema-registry" => text.filter(|url| !url.contains('@')),
            "brokers" => text.filter(|text| is_harmless(BROKERS, text)),
            // If no such file exists, the value may be the token itself.
            "http-admin" | "oauth-token-file" => {
                text.filter(|path| std::path::Path::new(path).exists())
            }
            _ => text,
        };
        (name, Value::of(&setting, text))
    });
    values.collect()
}

/// Returns the properties that no option overrides.
fn properties(resolved: &Resolved) -> BTreeMap<String, Value> {
    let settings = &resolved.settings;
    let is_overridden = |name: &str| {
        EQUIVALENT_PROPERTIES.iter().any(|(option, equivalent)| {
            *equivalent == name && settings.options.contains_key(*option)
        })
    };
    let in_effect = settings
        .properties
        .iter()
        .filter(|(name, setting)| !(is_overridden(name) && is_replaceable(name, setting)));
    let values = in_effect.map(|(name, setting)| {
        let text = Some(setting.text()).filter(|text| is_harmless(name, text));
        (name.clone(), Value::of(setting, text))
    });
    values.collect()
}
