//! `keyway config show`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use keyway::for_command::is_harmless;
use serde::Serialize;

use super::layer::{Setting, Source, TWINS};
use super::typed::Known;
use super::{Resolved, Typed};
use crate::cluster::table::{Row, table};
use crate::cluster::{self, Fault};
use crate::exit;
use crate::properties::BROKERS;

/// The text in place of a secret.
const HIDDEN: &str = "***";

#[derive(Serialize)]
struct Shown {
    options: BTreeMap<String, Value>,
    kafka: BTreeMap<String, Value>,
}

#[derive(Serialize)]
struct Value {
    value: String,
    from: String,
}

impl Value {
    /// Returns a setting as `text`, or hidden if there is none.
    fn of(setting: &Setting, text: Option<String>) -> Self {
        let text = text.filter(|_| !setting.is_secret);
        Self {
            value: text.unwrap_or_else(|| HIDDEN.to_owned()),
            from: setting.source.to_string(),
        }
    }
}

pub(super) fn execute(typed: &Typed, json: bool) -> Result<ExitCode, Fault> {
    let resolved = Resolved::of(typed)?;
    resolved.warn();
    let shown = Shown {
        options: options(&resolved),
        kafka: properties(&resolved),
    };
    if json {
        cluster::answer(&shown)?;
        return Ok(exit::SUCCESS);
    }
    let kafka = shown
        .kafka
        .into_iter()
        .map(|(name, value)| (format!("kafka.{name}"), value));
    let rows = shown
        .options
        .into_iter()
        .chain(kafka)
        .map(|(name, Value { value, from })| Row {
            cells: vec![name, value, from],
            ..Row::default()
        });
    cluster::say(&table(
        &["NAME", "VALUE", "FROM"],
        &rows.collect::<Vec<_>>(),
    ))?;
    Ok(exit::SUCCESS)
}

/// Returns the options that are set or have a default.
fn options(resolved: &Resolved) -> BTreeMap<String, Value> {
    let mut settings = BTreeMap::new();
    for (name, option) in Known::new().options() {
        if let [default] = option.get_default_values() {
            settings.insert(name.to_owned(), Setting::new([default], Source::Default));
        }
    }
    for (name, default) in resolved.options.dependent_defaults() {
        settings.insert(name.to_owned(), Setting::new([default], Source::Default));
    }
    settings.extend(resolved.settings.options.clone());
    let values = settings.into_iter().map(|(name, setting)| {
        let text = Some(setting.text());
        let text = match name.as_str() {
            "handler" => Some(resolved.options.args.handler.to_string()),
            "brokers" => text.filter(|text| is_harmless(BROKERS, text)),
            // If it names no file, it may be the token itself.
            "http-admin" => text.filter(|path| std::path::Path::new(path).exists()),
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
        TWINS
            .iter()
            .any(|(option, twin)| *twin == name && settings.options.contains_key(*option))
    };
    let in_effect = settings
        .properties
        .iter()
        .filter(|(name, _)| !is_overridden(name));
    let values = in_effect.map(|(name, setting)| {
        let text = Some(setting.text()).filter(|text| is_harmless(name, text));
        (name.clone(), Value::of(setting, text))
    });
    values.collect()
}
