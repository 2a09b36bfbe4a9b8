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
use crate::run::Options;

/// The option that names the file.
pub(super) const FILE: &str = "file";

/// The options of `keyway run` as they were typed. Each value is checked. One may need another that only the file has.
#[derive(Clone, Debug)]
pub(crate) struct Typed(ArgMatches);

impl Args for Typed {
    fn augment_args(command: Command) -> Command {
        Options::augment_args(command).mut_args(|option| option.requires(Resettable::Reset))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Typed {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0 = matches.clone();
        Ok(())
    }
}

impl Typed {
    /// Returns the file that an option or a variable names.
    pub(crate) fn file(&self) -> Option<PathBuf> {
        let of = |prefix| {
            env::var_os(environment::variable(prefix, FILE)).filter(|path| !path.is_empty())
        };
        let of_variable = || of(environment::PREFIX).or_else(|| of(environment::DEFAULT_PREFIX));
        let typed = self.0.get_one::<PathBuf>(FILE).cloned();
        typed.or_else(|| of_variable().map(PathBuf::from))
    }

    pub(super) fn layer(&self, known: &Known) -> Layer {
        let mut layer = Layer::default();
        for (name, option) in known.options() {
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

/// The definitions of the options.
pub(super) struct Known(Command);

impl Known {
    pub(super) fn new() -> Self {
        Self(Typed::augment_args(bare()))
    }

    /// Returns the options that have a long name, with that name.
    pub(super) fn options(&self) -> impl Iterator<Item = (&str, &Arg)> {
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

    /// Returns the words that give a setting on a command line. Checks them first; the error does not quote the value.
    pub(super) fn words(&self, name: &str, setting: &Setting) -> Result<Vec<OsString>, String> {
        let (_, option) = self.find(name).ok_or("there is no such option")?;
        if !option.get_action().takes_values() {
            return match setting.text().trim().to_ascii_lowercase().as_str() {
                "true" | "yes" | "on" | "1" => Ok(vec![format!("--{name}").into()]),
                "false" | "no" | "off" | "0" => Ok(Vec::new()),
                _ => Err("true or false".to_owned()),
            };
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
            Some(fault) => fault.to_string(),
            None if choices.is_empty() => "one text that is not empty".to_owned(),
            None => format!("one of {}", choices.join(", ")),
        })
    }
}

/// Reads a whole command line, with the rules between options.
pub(super) fn parse(words: &[OsString]) -> Result<Options, clap::Error> {
    Options::from_arg_matches(&Options::augment_args(bare()).try_get_matches_from(words)?)
}

fn bare() -> Command {
    Command::new("keyway run")
        .no_binary_name(true)
        .disable_help_flag(true)
}
