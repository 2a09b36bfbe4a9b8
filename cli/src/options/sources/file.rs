//! Options from a TOML file.
//!
//! An error names the line but never quotes it, since it may contain a password.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};

use clap::ArgAction;
use keyway::__private::nearest;
use toml::de::{DeTable, DeValue};

use super::command_line::{FILE, OptionDefinitions};
use super::layer::{Layer, Setting, Source};
use super::tables::{self, KAFKA, RETRY};
use super::{secrets, variables};
use crate::login::secret_variables;
use crate::options::removed;
use crate::parse::text_file;
use crate::properties::trimmed;

/// Characters pasted from a web page or a word processor that look like TOML's spaces and quotes.
const PASTED_CHARS: [char; 6] = ['\u{a0}', '\u{200b}', '‘', '’', '“', '”'];

const PASTED_HINT: &str =
    "The line has a no-break space, a zero-width space or typographic quotes: retype it";

const TOML_HINT: &str = "The file is TOML, with lines like group = \"billing\"; a file of client properties goes with --config";

/// The contents of the file.
#[derive(Default)]
pub(super) struct File {
    pub(super) layer: Layer,
    /// The environment variables that the file references as `${NAME}`.
    pub(super) interpolated: BTreeSet<String>,
}

pub(super) fn read(path: &Path, definitions: &OptionDefinitions) -> Result<File, String> {
    let text = text_file::text(path).map_err(|error| format!("{} {error}", path.display()))?;
    let mut reader = Reader {
        path,
        text: &text,
        definitions,
        file: File::default(),
    };
    let table = DeTable::parse(&text).map_err(|error| {
        let at = error.span().unwrap_or_default().start;
        let line = text.lines().nth(reader.line(at) - 1).unwrap_or_default();
        let advice = if line.contains(PASTED_CHARS) {
            PASTED_HINT
        } else {
            TOML_HINT
        };
        format!("{}: {}. {advice}", reader.location(at), error.message())
    })?;
    reader.table("", table.get_ref())?;
    Ok(reader.file)
}

struct Reader<'f> {
    path: &'f Path,
    text: &'f str,
    definitions: &'f OptionDefinitions,
    file: File,
}

impl Reader<'_> {
    fn line(&self, byte: usize) -> usize {
        let ends = self.text.bytes().take(byte).filter(|&byte| byte == b'\n');
        ends.count() + 1
    }

    fn location(&self, byte: usize) -> Source {
        Source::File(format!("{}:{}", self.path.display(), self.line(byte)))
    }

    /// Reads a table. Its names are joined with dots, so a property means the same with and without quotes.
    fn table(&mut self, prefix: &str, table: &DeTable<'_>) -> Result<(), String> {
        for (key, value) in table {
            let name = format!("{prefix}{}", key.get_ref());
            match value.get_ref() {
                DeValue::Table(inner) if file_reference(&name, inner).is_none() => {
                    self.table(&format!("{name}."), inner)?;
                }
                value => {
                    let location = self.location(key.span().start);
                    let read = self
                        .setting(&name, value, location.clone())
                        .and_then(|setting| self.set(&name, setting));
                    read.map_err(|error| format!("{location}: `{name}`: {error}"))?;
                }
            }
        }
        Ok(())
    }

    fn setting(
        &mut self,
        name: &str,
        value: &DeValue<'_>,
        source: Source,
    ) -> Result<Setting, String> {
        let interpolated = &mut self.file.interpolated;
        let (texts, file) = match value.as_table().and_then(|it| file_reference(name, it)) {
            Some(path) => {
                let path = interpolate(path, interpolated)?;
                let text = text_file::text(Path::new(&path));
                let text = text.map_err(|error| format!("{path} {error}"))?;
                (vec![text], Some(PathBuf::from(path)))
            }
            None => {
                let mut variables = BTreeSet::new();
                let texts = value_strings(value, &mut variables)?;
                if is_secret(name, &texts.join(","), self.definitions) {
                    variables
                        .iter()
                        .map(String::as_str)
                        .for_each(secret_variables::add);
                }
                interpolated.extend(variables);
                (texts, None)
            }
        };
        let values = texts.iter().map(|text| trimmed(name, text));
        Ok(Setting {
            file,
            ..Setting::new(values, source)
        })
    }

    fn set(&mut self, written: &str, setting: Setting) -> Result<(), String> {
        let name = normalized(written);
        let before = if let Some(property) = name.strip_prefix(KAFKA) {
            // Reject option names under [kafka]: an option appended to the file ends up in the last table by mistake.
            if self.definitions.find(property).is_some() {
                return Err(self.unknown_key_error(&name));
            }
            self.file
                .layer
                .set_property(&written[KAFKA.len()..], setting)
        } else if RETRY.contains(&name.as_str()) {
            self.file.layer.retry.insert(name, setting)
        } else {
            self.set_option(&name, setting)?
        };
        before.map_or(Ok(()), |before| {
            Err(format!(
                "{} sets the same option: keep one of the two",
                before.source
            ))
        })
    }

    fn set_option(&mut self, name: &str, mut setting: Setting) -> Result<Option<Setting>, String> {
        let (option, before) = tables::option(name).unwrap_or((name, ""));
        let (option, definition) = self
            .definitions
            .find(option)
            .ok_or_else(|| self.unknown_key_error(name))?;
        if option == FILE {
            return Err("a configuration file can't include another one".to_owned());
        }
        if !matches!(definition.get_action(), ArgAction::Append) {
            if setting.values.len() != 1 && option != "brokers" {
                return Err("write one value, not a list".to_owned());
            }
            setting.values = vec![format!("{before}{}", setting.text()).into()];
        }
        Ok(self.file.layer.options.insert(option.to_owned(), setting))
    }

    /// Returns the error for an unknown key, with a suggestion.
    fn unknown_key_error(&self, name: &str) -> String {
        fn last(name: &str) -> &str {
            name.rsplit('.').next().unwrap_or(name)
        }
        if let Some(step) = removed::upgrade_step(last(name)) {
            return format!("this option is gone: {step}");
        }
        let options = self.definitions.options().map(|(option, _)| option);
        let names: Vec<&str> = options.chain(["topics"]).chain(tables::names()).collect();
        let names = || names.iter().copied();
        let suggestion = nearest(name, names()).or_else(|| {
            let suggestion = nearest(last(name), names().map(last))?;
            names().find(|name| last(name) == suggestion)
        });
        let advice = match suggestion.map(|suggestion| (suggestion, suggestion.split_once('.'))) {
            Some((_, Some((table, suggestion)))) => format!("did you mean `{suggestion}` under [{table}]?"),
            Some((suggestion, None)) if name.contains('.') => format!("did you mean `{suggestion}`, above the first [table]?"),
            Some((suggestion, None)) => format!("did you mean `{suggestion}`?"),
            None => "the names are the options of `keyway run --help`, and client properties go under [kafka]".to_owned(),
        };
        format!("unknown name; {advice}")
    }
}

fn normalized(key: &str) -> String {
    key.to_ascii_lowercase().replace('_', "-")
}

/// Returns true if the value of this key may hold a secret.
fn is_secret(key: &str, value: &str, definitions: &OptionDefinitions) -> bool {
    let name = normalized(key);
    if let Some(property) = name.strip_prefix(KAFKA) {
        return secrets::is_in_property(property, value);
    }
    let (option, prefix) = tables::option(&name).unwrap_or((&name, ""));
    let option = definitions.find(option);
    option.is_some_and(|(option, _)| secrets::is_in_option(option, &format!("{prefix}{value}")))
}

/// Returns the path in `{ file = "PATH" }`.
fn file_reference<'t>(name: &str, table: &'t DeTable<'_>) -> Option<&'t str> {
    // Three OAUTHBEARER properties have names that end in `.file`, which must not be mistaken for `{ file = "PATH" }`.
    let is_property = name.ends_with(".assertion")
        || name.ends_with(".assertion.private.key")
        || name.ends_with(".jwt.template");
    let path = table
        .get("file")
        .filter(|_| table.len() == 1 && !is_property)?;
    path.get_ref().as_str()
}

/// Expands the variables in a text, and adds their names to `interpolated`.
fn interpolate(text: &str, interpolated: &mut BTreeSet<String>) -> Result<String, String> {
    variables::interpolate(text, |name| {
        interpolated.insert(name.to_owned());
        env::var(name).ok()
    })
}

/// Converts a TOML value to command-line strings, one per list item. Adds the variables that it references to
/// `interpolated`.
fn value_strings(
    value: &DeValue<'_>,
    interpolated: &mut BTreeSet<String>,
) -> Result<Vec<String>, String> {
    const EXPECTED: &str = "write a string, a number, a list of these, or { file = \"PATH\" }";
    let text = match value {
        DeValue::String(text) => interpolate(text, interpolated)?,
        DeValue::Integer(number) => {
            let number = i128::from_str_radix(number.as_str(), number.radix());
            number.map_err(|error| error.to_string())?.to_string()
        }
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(switch) => switch.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(list) => {
            let items = list
                .iter()
                .map(|item| value_strings(item.get_ref(), interpolated));
            return Ok(items.collect::<Result<Vec<_>, _>>()?.concat());
        }
        DeValue::Table(_) => return Err(EXPECTED.to_owned()),
    };
    Ok(vec![text])
}
