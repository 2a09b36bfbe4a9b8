//! The settings from one place, as texts, and how one place overrides another.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt;

use crate::properties::{self, BROKERS, GROUP};

/// Options that say the same as a property. Within one layer the option wins.
pub(super) const TWINS: [(&str, &str); 4] = [
    ("brokers", BROKERS),
    ("group", GROUP),
    ("start", properties::START),
    ("from-beginning", properties::START),
];

/// The place that a value comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Default,
    /// A variable that replaces a default, as those of the container image do.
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
            Self::DefaultVariable(place) | Self::File(place) | Self::Variable(place) => place,
            Self::CommandLine => "command line",
        })
    }
}

/// The texts for one option or property.
#[derive(Clone)]
pub(super) struct Setting {
    pub(super) values: Vec<OsString>,
    pub(super) source: Source,
    /// True if it was given as `{ file = ".." }`, which is how secrets are given.
    pub(super) is_secret: bool,
}

impl Setting {
    pub(super) fn new<V: Into<OsString>>(
        values: impl IntoIterator<Item = V>,
        source: Source,
    ) -> Self {
        Self {
            values: values.into_iter().map(Into::into).collect(),
            source,
            is_secret: false,
        }
    }

    /// Returns the values with commas between them.
    pub(super) fn text(&self) -> String {
        self.values
            .join(OsStr::new(","))
            .to_string_lossy()
            .into_owned()
    }
}

/// Options by their long names, and properties of librdkafka.
#[derive(Default)]
pub(super) struct Layer {
    pub(super) options: BTreeMap<String, Setting>,
    pub(super) properties: BTreeMap<String, Setting>,
}

impl Layer {
    /// Sets a property. Returns the setting that it had under either of its names.
    pub(super) fn set_property(&mut self, name: &str, setting: Setting) -> Option<Setting> {
        self.properties
            .insert(properties::main_name(name).to_owned(), setting)
    }

    /// Lays another layer over this one. Lists are replaced, not joined.
    pub(super) fn cover(&mut self, upper: Self) {
        let says = |property: &str| {
            let mut twins = TWINS.iter().filter(|(_, twin)| *twin == property);
            upper.properties.contains_key(property)
                || twins.any(|(option, _)| upper.options.contains_key(*option))
        };
        for (option, property) in TWINS.into_iter().filter(|(_, property)| says(property)) {
            self.options.remove(option);
            self.properties.remove(property);
        }
        self.options.extend(upper.options);
        self.properties.extend(upper.properties);
    }
}
