//! Detects settings that may have been omitted by accident, where the default changes what is committed.
//!
//! A template leaves a variable empty if its own input is missing, and a file may be truncated. Most defaults are
//! harmless then, but not these: the run would commit records that were never handled or never forwarded.

use std::collections::BTreeMap;

use super::layer::{EQUIVALENT_PROPERTIES, Layer, Source};
use crate::options::Options;
use crate::properties::START;

/// The ways to set a handler.
const HANDLER_HINT: &str = "set --handler, KEYWAY_HANDLER, or `url` or `exec` under [handler]. To commit records without \
    processing them, set the handler to noop";

/// Options and properties that get a warning if their variable is empty, each with the effect of its default.
const DEFAULT_EFFECTS: [(&str, &str); 9] = [
    ("dead-letter", "a record that fails blocks its key"),
    ("causal", "records do not wait for their causes"),
    ("ordering", "only records with equal keys stay in order"),
    ("order-by", "only records with equal keys stay in order"),
    ("rider-hex", "commits have no rider"),
    ("start", STARTS_AT_EARLIEST),
    (START, STARTS_AT_EARLIEST),
    ("file", "no configuration file is read"),
    ("config", "no file of client properties is read"),
];

const STARTS_AT_EARLIEST: &str = "partitions without a commit start at the earliest record";

/// Returns the warnings for a run. `empty` maps options and properties to their empty environment variable.
///
/// # Errors
/// If the handler's variable is empty, and a built-in handler from a lower-priority source would run instead. Or if that
/// of `--output` or `--exactly-once` is empty, and no other source turns the option on.
pub(super) fn check(
    options: &Options,
    settings: &Layer,
    empty: &BTreeMap<String, String>,
) -> Result<Vec<String>, String> {
    let handler = settings.options.get("handler").map(|it| &it.source);
    let is_explicit = matches!(handler, Some(Source::CommandLine | Source::Variable(_)));
    if let Some(variable) = empty.get("handler")
        && !is_explicit
        && !options.args.handler.is_external()
    {
        return Err(format!(
            "{variable} is empty, so records would be committed without being processed: set it to a URL or to \
                 exec:CMD. If that is intended, set KEYWAY_HANDLER=noop"
        ));
    }
    for (name, is_on, advice) in [
        (
            "output",
            options.args.output.is_some(),
            "records would be committed without being forwarded: set it to a topic, or remove it",
        ),
        (
            "exactly-once",
            options.args.exactly_once,
            "outputs could be duplicated after a crash: set it to true or false",
        ),
    ] {
        if let Some(variable) = empty.get(name).filter(|_| !is_on) {
            return Err(format!("{variable} is empty, so {advice}"));
        }
    }
    let has =
        |name: &str| settings.options.contains_key(name) || settings.properties.contains_key(name);
    let is_set = |name: &str| {
        let mut equivalents = EQUIVALENT_PROPERTIES
            .iter()
            .filter(|(option, property)| [*option, *property].contains(&name));
        has(name) || equivalents.any(|(option, property)| has(option) || has(property))
    };
    let lost = DEFAULT_EFFECTS.iter().filter(|(name, _)| !is_set(name));
    let warning = |(name, effect): &(&str, &str)| {
        let variable = empty.get(*name)?;
        Some(format!(
            "{variable} is empty and counts as not set: {effect}"
        ))
    };
    let mut warnings: Vec<String> = lost.filter_map(warning).collect();
    // The file may have lost its last table.
    if handler.is_none() && has("file") && !needs_handler(options) {
        warnings.push(format!("no handler is set: {HANDLER_HINT}"));
    }
    Ok(warnings)
}

/// Returns the error for a run that needs a handler and has none.
pub(super) fn missing_handler(options: &Options, settings: &Layer) -> Option<String> {
    (needs_handler(options) && !settings.options.contains_key("handler"))
        .then(|| format!("--handler is missing: {HANDLER_HINT}"))
}

/// A run that only copies records, or tries the mock broker, needs no handler.
fn needs_handler(options: &Options) -> bool {
    options.args.output.is_none() && !options.wants_mock()
}
