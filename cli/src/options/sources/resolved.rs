//! Merges the layers into the final options.

use std::collections::BTreeSet;
use std::path::Path;

use super::command_line::{self, CommandLine, OptionDefinitions};
use super::environment::{DEFAULT_PREFIX, PREFIX, Variables};
use super::layer::{Layer, Setting, Source};
use super::{file, omissions};
use crate::http;
use crate::options::Options;
use crate::output::error::CliError;
use crate::properties::{self, Properties};

/// The option that names a file of properties.
const CONFIG: &str = "config";

/// Returns the default variables, the file's layer and the overriding variables, in rising precedence.
pub(super) fn read_file_and_variables(
    path: Option<&Path>,
    definitions: &OptionDefinitions,
) -> Result<(Variables, Layer, Variables), CliError> {
    let file = path.map(|path| file::read(path, definitions));
    let file = file
        .transpose()
        .map_err(CliError::BadInput)?
        .unwrap_or_default();
    let read = |prefix| {
        Variables::read(definitions, prefix, &file.interpolated).map_err(CliError::BadInput)
    };
    let (defaults, overrides) = (read(DEFAULT_PREFIX)?, read(PREFIX)?);
    Ok((defaults, file.layer, overrides))
}

/// The options of a run, and where each comes from.
pub(crate) struct Resolved {
    pub(crate) options: Options,
    pub(crate) settings: Layer,
    /// Warnings, held back until logging is initialized.
    pub(crate) warnings: Vec<String>,
}

impl Resolved {
    /// Reads the file and the environment, and overrides them with the command line.
    pub(crate) fn of(command_line: &CommandLine) -> Result<Self, CliError> {
        let definitions = OptionDefinitions::new();
        let (defaults_env, file, overrides_env) =
            read_file_and_variables(command_line.file().as_deref(), &definitions)?;
        let mut warnings = [defaults_env.warnings, overrides_env.warnings].concat();
        let mut layers = [
            defaults_env.layer,
            file,
            overrides_env.layer,
            command_line.layer(&definitions),
        ];
        warnings.extend(add_properties_file(&mut layers)?);
        let has_dead_letters = layers
            .iter()
            .any(|layer| layer.options.contains_key("dead-letter"));
        let mut settings = defaults();
        for mut layer in layers {
            layer.join_retry(has_dead_letters);
            settings.override_with(layer);
        }
        let options = parse(&definitions, &settings).map_err(CliError::BadInput)?;
        let empty = defaults_env
            .empty
            .into_iter()
            .chain(overrides_env.empty)
            .collect();
        warnings.extend(omissions::check(&options, &settings, &empty).map_err(CliError::BadInput)?);
        if options.args.stall_timeout.is_some() && !options.args.until_end {
            warnings.push("--stall-timeout has no effect without --until-end".to_owned());
        }
        Ok(Self {
            options,
            settings,
            warnings,
        })
    }

    /// Logs the warnings about suspicious settings.
    pub(crate) fn warn(&self) {
        for warning in &self.warnings {
            tracing::warn!(runbook = crate::output::log::SETTINGS, "{warning}");
        }
    }

    /// Returns the error for a run that needs a handler and has none.
    pub(crate) fn missing_handler(&self) -> Option<String> {
        omissions::missing_handler(&self.options, &self.settings)
    }

    /// Returns where an option's value comes from.
    pub(crate) fn source(&self, option: &str) -> &Source {
        let setting = self.settings.options.get(option);
        setting.map_or(&Source::Default, |setting| &setting.source)
    }

    /// Returns the names of the options and properties that differ in `other`. Credentials that are read again differ only
    /// if their file's path does.
    pub(crate) fn differences<'r>(&'r self, other: &'r Self) -> BTreeSet<&'r str> {
        let [ours, theirs] = [self, other].map(|Self { settings, .. }| {
            let all = settings.options.iter().chain(&settings.properties);
            BTreeSet::from_iter(all.map(|(name, setting)| {
                let values = setting
                    .credential_file(name)
                    .is_none()
                    .then_some(&setting.values);
                (name.as_str(), (&setting.file, values))
            }))
        });
        ours.symmetric_difference(&theirs)
            .map(|(name, _)| *name)
            .collect()
    }
}

/// Returns the properties that the command sets unless the user does.
fn defaults() -> Layer {
    let mut layer = Layer::default();
    // The number of fetched bytes comes from librdkafka's statistics, which are off by default.
    layer.set_property(
        "statistics.interval.ms",
        Setting::new(["1000"], Source::Default),
    );
    // Default `client.id` to the host name, so that Kafka's own tools show the machine or pod.
    if let Some(name) = http::local_host_name() {
        layer.set_property("client.id", Setting::new([name], Source::Default));
    }
    layer
}

/// Reads the file of `--config` into the highest layer that names one, under that layer's own properties. Returns warnings.
pub(super) fn add_properties_file(layers: &mut [Layer]) -> Result<Vec<String>, CliError> {
    for layer in layers.iter_mut().rev() {
        let Some(path) = layer.options.get(CONFIG).and_then(|it| it.values.first()) else {
            continue;
        };
        let source = Source::File(path.to_string_lossy().into_owned());
        let found = properties::read(Path::new(path))?;
        let own = std::mem::take(&mut layer.properties);
        for (name, value) in found.pairs {
            layer.set_property(&name, Setting::new([value], source.clone()));
        }
        layer.properties.extend(own);
        return Ok(found.warnings);
    }
    Ok(Vec::new())
}

fn parse(definitions: &OptionDefinitions, settings: &Layer) -> Result<Options, String> {
    let mut words = Vec::new();
    for (name, setting) in &settings.options {
        let to_error = |error| format!("{}: invalid value for `{name}`: {error}", setting.source);
        words.extend(definitions.to_args(name, setting).map_err(to_error)?);
    }
    let mut options =
        command_line::parse(&words).map_err(|error| describe_conflict(&error, settings))?;
    let properties = settings.properties.iter();
    options.args.properties = Properties {
        config: None,
        properties: properties
            .map(|(name, setting)| (name.clone(), setting.text()))
            .collect(),
    };
    options.args.login.credential_files = settings.credential_files();
    Ok(options)
}

/// Formats clap's error about conflicting or missing options, and adds the source of each option that it mentions.
fn describe_conflict(error: &clap::Error, settings: &Layer) -> String {
    let whole = error.to_string();
    let first_paragraph = whole.split("\n\n").next().unwrap_or_default();
    let words: Vec<&str> = first_paragraph
        .trim_start_matches("error:")
        .split_whitespace()
        .collect();
    let mut message = words.join(" ");
    for name in words
        .iter()
        .filter_map(|word| word.trim_matches('\'').strip_prefix("--"))
    {
        if let Some(setting) = settings.options.get(name) {
            message += &format!("; `{name}` is set by {}", setting.source);
        }
    }
    message
}
