//! The command line before the file and the environment are added, and the definitions of its options.

use std::env;
use std::error::Error as _;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use super::environment;
use super::layer::{Layer, Setting, Source};
use crate::options::{Options, help};

/// The name of the option for the configuration file.
pub(super) const FILE: &str = "file";

/// The command-line options of `keyway run`. Each value is validated, but dependencies between options are not yet,
/// since the file may satisfy them.
#[derive(Clone, Debug)]
pub(crate) struct CommandLine(ArgMatches);

impl Args for CommandLine {
    fn augment_args(command: Command) -> Command {
        help::arrange(without_dependencies(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for CommandLine {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0 = matches.clone();
        Ok(())
    }
}

impl CommandLine {
    /// Returns the path of the configuration file, from the option or an environment variable.
    pub(crate) fn file(&self) -> Option<PathBuf> {
        self.0
            .get_one::<PathBuf>(FILE)
            .cloned()
            .or_else(file_of_environment)
    }

    pub(super) fn layer(&self, definitions: &OptionDefinitions) -> Layer {
        let mut layer = Layer::default();
        for (name, option) in definitions.options() {
            let id = option.get_id().as_str();
            if self.0.value_source(id) == Some(ValueSource::CommandLine) {
                let values = self.0.get_raw(id).into_iter().flatten();
                let setting = Setting::new(values, Source::CommandLine);
                layer.options.insert(name.to_owned(), setting);
            }
        }
        let properties = self.0.get_many::<(String, String)>("properties");
        for (name, value) in properties.into_iter().flatten() {
            layer.set_property(name, Setting::new([value], Source::CommandLine));
        }
        layer
    }
}

/// Returns the configuration file that an environment variable names.
pub(super) fn file_of_environment() -> Option<PathBuf> {
    let of =
        |prefix| env::var_os(environment::variable(prefix, FILE)).filter(|path| !path.is_empty());
    of(environment::PREFIX)
        .or_else(|| of(environment::DEFAULT_PREFIX))
        .map(PathBuf::from)
}

/// The definitions of the options.
pub(crate) struct OptionDefinitions(Command);

impl OptionDefinitions {
    pub(crate) fn new() -> Self {
        Self(without_dependencies(bare_command()))
    }

    /// Returns the options that have a long name, with that name.
    pub(crate) fn options(&self) -> impl Iterator<Item = (&str, &Arg)> {
        let options = self.0.get_arguments();
        options.filter_map(|option| Some((option.get_long()?, option)))
    }

    /// Returns the option with this name or alias, and its name.
    pub(super) fn find(&self, wanted: &str) -> Option<(&str, &Arg)> {
        self.options().find(|(name, option)| {
            *name == wanted
                || option
                    .get_all_aliases()
                    .is_some_and(|aliases| aliases.contains(&wanted))
        })
    }

    /// Converts a setting to command-line arguments and validates them. The error does not quote the value.
    pub(super) fn to_args(&self, name: &str, setting: &Setting) -> Result<Vec<OsString>, String> {
        let (_, option) = self.find(name).ok_or("there is no such option")?;
        if !option.get_action().takes_values() {
            let is_set = crate::parse::switch(&setting.text())?;
            return Ok(Vec::from_iter(is_set.then(|| format!("--{name}").into())));
        }
        let flag = format!("--{name}=");
        let word = |value: &OsString| OsString::from_iter([OsStr::new(&flag), value]);
        let words: Vec<OsString> = setting.values.iter().map(word).collect();
        let Err(error) = self.0.clone().try_get_matches_from(&words) else {
            return Ok(words);
        };
        let choices = option.get_possible_values();
        let choices: Vec<&str> = choices.iter().map(|choice| choice.get_name()).collect();
        Err(match error.source() {
            Some(error) => error.to_string(),
            None if choices.is_empty() => "one non-empty value".to_owned(),
            None => format!("one of {}", choices.join(", ")),
        })
    }
}

/// Parses a complete command line, enforcing conflicts and dependencies between options.
pub(super) fn parse(words: &[OsString]) -> Result<Options, clap::Error> {
    Options::from_arg_matches(&Options::augment_args(bare_command()).try_get_matches_from(words)?)
}

fn without_dependencies(command: Command) -> Command {
    Options::augment_args(command).mut_args(|option| option.requires(Resettable::Reset))
}

fn bare_command() -> Command {
    Command::new("keyway run")
        .no_binary_name(true)
        .disable_help_flag(true)
}
