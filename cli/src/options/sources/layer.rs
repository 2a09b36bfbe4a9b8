//! The settings from one source, as strings, and how one source overrides another.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::PathBuf;

use super::tables::RETRY;
use crate::login::CredentialFile;
use crate::parse::Retries;
use crate::parse::start::Start;
use crate::properties::{self, BROKERS, GROUP};

/// Options that are equivalent to a client property. Within one layer the option wins.
pub(crate) const EQUIVALENT_PROPERTIES: [(&str, &str); 4] = [
    ("brokers", BROKERS),
    ("group", GROUP),
    ("start", properties::START),
    ("from-beginning", properties::START),
];

/// Returns true if an equivalent option replaces this property. `auto.offset.reset=error` names no start, so it applies
/// beside `--start`.
pub(crate) fn is_replaceable(property: &str, setting: &Setting) -> bool {
    let value = setting.text().trim().to_ascii_lowercase();
    property != properties::START || !matches!(value.as_str(), "error" | "none")
}

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Default,
    /// A `KEYWAY_DEFAULT_*` environment variable, which replaces a default. The container image sets some.
    DefaultVariable(String),
    /// A file, with the line if it is known.
    File(String),
    Variable(String),
    CommandLine,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Default => "default",
            Self::DefaultVariable(location) | Self::File(location) | Self::Variable(location) => {
                location
            }
            Self::CommandLine => "command line",
        })
    }
}

/// The raw values of one option or property.
#[derive(Clone)]
pub(crate) struct Setting {
    pub(crate) values: Vec<OsString>,
    pub(crate) source: Source,
    /// The path, if the value was given as `{ file = "PATH" }`, which is how secrets are given.
    pub(crate) file: Option<PathBuf>,
}

impl Setting {
    pub(crate) fn new<V: Into<OsString>>(
        values: impl IntoIterator<Item = V>,
        source: Source,
    ) -> Self {
        Self {
            values: values.into_iter().map(Into::into).collect(),
            source,
            file: None,
        }
    }

    /// Returns the file of this property, if it holds credentials that may be renewed.
    pub(super) fn credential_file(&self, property: &str) -> Option<CredentialFile> {
        CredentialFile::new(property, self.file.clone()?, self.text())
    }

    /// Returns the values joined by commas.
    pub(crate) fn text(&self) -> String {
        self.values
            .join(OsStr::new(","))
            .to_string_lossy()
            .into_owned()
    }
}

/// Options by their long names, and properties of librdkafka.
#[derive(Default)]
pub(crate) struct Layer {
    pub(crate) options: BTreeMap<String, Setting>,
    pub(crate) properties: BTreeMap<String, Setting>,
    /// The `[retry]` table, until [`Layer::join_retry`] converts it.
    pub(super) retry: BTreeMap<String, Setting>,
}

impl Layer {
    /// Sets a property. Returns its previous setting under either of its names.
    pub(super) fn set_property(&mut self, name: &str, setting: Setting) -> Option<Setting> {
        self.properties
            .insert(properties::canonical_name(name).to_owned(), setting)
    }

    pub(super) fn credential_files(&self) -> Vec<CredentialFile> {
        let properties = self.properties.iter();
        properties
            .filter_map(|(name, setting)| setting.credential_file(name))
            .collect()
    }

    /// Converts the `[retry]` table to the `--retry` option. With a dead-letter topic, attempts are limited by default.
    pub(super) fn join_retry(&mut self, has_dead_letters: bool) {
        let parts = RETRY.map(|name| self.retry.get(name));
        if let Some(first) = parts.iter().flatten().next() {
            let text = Retries::text(parts.map(|part| part.map(Setting::text)), has_dead_letters);
            let setting = Setting::new([text], first.source.clone());
            self.options.insert("retry".to_owned(), setting);
        }
    }

    fn has_replaceable(&self, property: &str) -> bool {
        let setting = self.properties.get(property);
        setting.is_some_and(|setting| is_replaceable(property, setting))
    }

    /// Overrides this layer with `upper`. Lists are replaced, not concatenated.
    pub(super) fn override_with(&mut self, upper: Self) {
        let sets = |property: &str| {
            let mut equivalents = EQUIVALENT_PROPERTIES
                .iter()
                .filter(|(_, equivalent)| *equivalent == property);
            upper.has_replaceable(property)
                || equivalents.any(|(option, _)| upper.options.contains_key(*option))
        };
        for (option, property) in EQUIVALENT_PROPERTIES
            .into_iter()
            .filter(|(_, property)| sets(property))
        {
            self.options.remove(option);
            if self.has_replaceable(property) {
                self.properties.remove(property);
            }
        }
        // A stricter layer must not make a new group skip records, so it keeps only a start that reads all of them.
        let is_strict = upper.properties.contains_key(properties::START);
        let skips = |start: &Setting| !matches!(Start::parse(&start.text()), Ok(Start::Earliest));
        if is_strict && self.options.get("start").is_some_and(skips) {
            self.options.remove("start");
        }
        self.options.extend(upper.options);
        self.properties.extend(upper.properties);
    }
}
