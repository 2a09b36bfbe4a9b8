//! Joins the layers into the options of a run.

use std::collections::BTreeSet;
use std::path::Path;

use super::environment::{self, DEFAULT_PREFIX, PREFIX};
use super::file;
use super::layer::{Layer, Setting, Source};
use super::typed::{self, Known, Typed};
use crate::http;
use crate::properties::{self, Properties};
use crate::refusal::Refusal;
use crate::run::Options;

/// The option that names a file of properties.
const CONFIG: &str = "config";

/// The warning for a file that has lost its handler, as when it was cut off.
const NO_HANDLER: &str = "no handler is set, so records are committed without anything being done: set `url` or `exec` \
    under [handler], or builtin = \"noop\" if that is meant";

/// The options of a run, and where each comes from.
pub(crate) struct Resolved {
    pub(crate) options: Options,
    pub(super) settings: Layer,
    /// Warnings, kept until the form of the log is known.
    pub(super) doubts: Vec<String>,
}

impl Resolved {
    /// Reads the file and the environment, and lays the command line over them.
    pub(crate) fn of(typed: &Typed) -> Result<Self, Refusal> {
        let known = Known::new();
        let mut layers = vec![
            environment::layer(&known, DEFAULT_PREFIX, Source::DefaultVariable),
            environment::layer(&known, PREFIX, Source::Variable),
            typed.layer(&known),
        ];
        if let Some(path) = typed.file() {
            let has_dead_letters = layers
                .iter()
                .any(|layer| layer.options.contains_key("dead-letter"));
            let layer = file::layer(&path, &known, has_dead_letters);
            layers.insert(1, layer.map_err(Refusal::BadInput)?);
        }
        let mut doubts = environment::slips(&known);
        doubts.extend(add_properties_file(&mut layers)?);
        let mut settings = defaults();
        for layer in layers {
            settings.cover(layer);
        }
        if typed.file().is_some() && !settings.options.contains_key("handler") {
            doubts.push(NO_HANDLER.to_owned());
        }
        Ok(Self {
            options: parse(&known, &settings).map_err(Refusal::BadInput)?,
            settings,
            doubts,
        })
    }

    /// Logs what may have been meant differently.
    pub(crate) fn warn(&self) {
        for doubt in &self.doubts {
            tracing::warn!(runbook = crate::log::SETTINGS, "{doubt}");
        }
    }

    /// Returns where an option's value comes from.
    pub(crate) fn source(&self, option: &str) -> &Source {
        let setting = self.settings.options.get(option);
        setting.map_or(&Source::Default, |setting| &setting.source)
    }

    /// Names the options and properties that `other` has otherwise.
    pub(crate) fn differences<'r>(&'r self, other: &'r Self) -> BTreeSet<&'r str> {
        let [ours, theirs] = [self, other].map(|Self { settings, .. }| {
            let all = settings.options.iter().chain(&settings.properties);
            BTreeSet::from_iter(all.map(|(name, setting)| (name.as_str(), &setting.values)))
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
    // Kafka's own tools then name the machine or the pod.
    if let Some(name) = http::own_name() {
        layer.set_property("client.id", Setting::new([name], Source::Default));
    }
    layer
}

/// Reads the file of `--config` into the highest layer that names one, under that layer's own properties. Returns warnings.
fn add_properties_file(layers: &mut [Layer]) -> Result<Vec<String>, Refusal> {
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
        return Ok(found.doubts);
    }
    Ok(Vec::new())
}

fn parse(known: &Known, settings: &Layer) -> Result<Options, String> {
    let mut words = Vec::new();
    for (name, setting) in &settings.options {
        let refused = |fault| format!("{}: invalid value for `{name}`: {fault}", setting.source);
        words.extend(known.words(name, setting).map_err(refused)?);
    }
    let mut options = typed::parse(&words).map_err(|error| contradiction(&error, settings))?;
    let properties = settings.properties.iter();
    options.args.properties = Properties {
        config: None,
        properties: properties
            .map(|(name, setting)| (name.clone(), setting.text()))
            .collect(),
    };
    Ok(options)
}

/// Returns the parser's words about options that exclude or need each other, with the places of those that it names.
fn contradiction(error: &clap::Error, settings: &Layer) -> String {
    let whole = error.to_string();
    let fault = whole.split("\n\n").next().unwrap_or_default();
    let words: Vec<&str> = fault
        .trim_start_matches("error:")
        .split_whitespace()
        .collect();
    let mut told = words.join(" ");
    for name in words
        .iter()
        .filter_map(|word| word.trim_matches('\'').strip_prefix("--"))
    {
        if let Some(setting) = settings.options.get(name) {
            told += &format!("; `{name}` is set by {}", setting.source);
        }
    }
    told
}
