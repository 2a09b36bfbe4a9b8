//! Options from a TOML file.
//!
//! An error names the line but never quotes it, since it may contain a password.

use std::collections::BTreeMap;
use std::env;
use std::path::Path;

use clap::ArgAction;
use keyway::for_command::nearest;
use toml::de::{DeTable, DeValue};

use super::layer::{Layer, Setting, Source};
use super::typed::{FILE, Known};
use super::variables;
use crate::small_file;
use crate::units::Retries;

/// The beginning of the names of librdkafka's properties.
const KAFKA: &str = "kafka.";

/// Names within tables, each with its option and the text before its value. Every option may stand at the top too.
const IN_TABLES: [(&str, &str, &str); 11] = [
    ("handler.url", "handler", "http:"),
    ("handler.exec", "handler", "exec:"),
    ("handler.builtin", "handler", ""),
    ("handler.concurrency", "concurrency", ""),
    ("handler.rate", "rate", ""),
    ("handler.timeout", "handler-timeout", ""),
    ("handler.quote-answers", "quote-answers", ""),
    ("dead-letters.topic", "dead-letter", ""),
    ("dead-letters.at-most", "max-dead-letters", ""),
    ("dead-letters.form", "dead-letter-form", ""),
    ("dead-letters.settle", "dead-letters-settle", ""),
];

/// The parts of `--retry`, in its order.
const RETRY: [&str; 4] = [
    "retry.first",
    "retry.factor",
    "retry.up-to",
    "retry.attempts",
];

/// Characters that come with text from a web page or a word processor, and look like TOML's own.
const PASTED: [char; 6] = ['\u{a0}', '\u{200b}', '‘', '’', '“', '”'];

const NOT_PLAIN: &str =
    "The line has a no-break space, an invisible one or typographic quotes: type it again";

const NOT_TOML: &str = "The file is TOML, with lines like group = \"billing\"; a file of client properties goes with --config";

/// Reads the file. `has_dead_letters` is true if another layer names a dead-letter topic, which limits the attempts.
pub(super) fn layer(path: &Path, known: &Known, has_dead_letters: bool) -> Result<Layer, String> {
    let text = small_file::text(path).map_err(|fault| format!("{} {fault}", path.display()))?;
    let mut reader = Reader {
        path,
        text: &text,
        known,
        layer: Layer::default(),
        retry: BTreeMap::new(),
    };
    let table = DeTable::parse(&text).map_err(|error| {
        let at = error.span().unwrap_or_default().start;
        let line = text.lines().nth(reader.line(at) - 1).unwrap_or_default();
        let advice = if line.contains(PASTED) {
            NOT_PLAIN
        } else {
            NOT_TOML
        };
        format!("{}: {}. {advice}", reader.place(at), error.message())
    })?;
    reader.table("", table.get_ref())?;
    reader.finish(has_dead_letters)
}

struct Reader<'f> {
    path: &'f Path,
    text: &'f str,
    known: &'f Known,
    layer: Layer,
    retry: BTreeMap<String, Setting>,
}

impl Reader<'_> {
    fn line(&self, byte: usize) -> usize {
        let ends = self.text.bytes().take(byte).filter(|&byte| byte == b'\n');
        ends.count() + 1
    }

    fn place(&self, byte: usize) -> Source {
        Source::File(format!("{}:{}", self.path.display(), self.line(byte)))
    }

    /// Reads a table. Its names are joined with dots, so a property means the same with and without quotes.
    fn table(&mut self, prefix: &str, table: &DeTable<'_>) -> Result<(), String> {
        for (key, value) in table {
            let name = format!("{prefix}{}", key.get_ref());
            match value.get_ref() {
                DeValue::Table(inner) if file_of(&name, inner).is_none() => {
                    self.table(&format!("{name}."), inner)?;
                }
                value => {
                    let place = self.place(key.span().start);
                    let read = texts(&name, value).and_then(|texts| {
                        let mut setting = Setting::new(texts, place.clone());
                        setting.is_secret = value.is_table();
                        self.set(&name, setting)
                    });
                    read.map_err(|fault| format!("{place}: `{name}`: {fault}"))?;
                }
            }
        }
        Ok(())
    }

    fn set(&mut self, written: &str, setting: Setting) -> Result<(), String> {
        let name = written.to_ascii_lowercase().replace('_', "-");
        let before = if let Some(property) = name.strip_prefix(KAFKA) {
            // An option that was added at the end of the file lands in the last table.
            if self.known.find(property).is_some() {
                return Err(self.unknown(&name));
            }
            self.layer.set_property(&written[KAFKA.len()..], setting)
        } else if RETRY.contains(&name.as_str()) {
            self.retry.insert(name, setting)
        } else {
            self.set_option(&name, setting)?
        };
        before.map_or(Ok(()), |before| {
            Err(format!(
                "{} sets the same: keep one of the two",
                before.source
            ))
        })
    }

    fn set_option(&mut self, name: &str, mut setting: Setting) -> Result<Option<Setting>, String> {
        let in_table = IN_TABLES.iter().find(|(known, ..)| *known == name);
        let (option, before) = in_table.map_or((name, ""), |&(_, option, before)| (option, before));
        let (option, definition) = self.known.find(option).ok_or_else(|| self.unknown(name))?;
        if option == FILE {
            return Err("a file can't name another one".to_owned());
        }
        if !matches!(definition.get_action(), ArgAction::Append) {
            if setting.values.len() != 1 && option != "brokers" {
                return Err("write one value, not a list".to_owned());
            }
            setting.values = vec![format!("{before}{}", setting.text()).into()];
        }
        Ok(self.layer.options.insert(option.to_owned(), setting))
    }

    /// Returns the refusal of a name, with the one that is probably meant.
    fn unknown(&self, name: &str) -> String {
        fn last(name: &str) -> &str {
            name.rsplit('.').next().unwrap_or(name)
        }
        let options = self.known.options().map(|(option, _)| option);
        let names: Vec<&str> = options
            .chain(["topics"])
            .chain(RETRY)
            .chain(IN_TABLES.map(|(name, ..)| name))
            .collect();
        let names = || names.iter().copied();
        let meant = nearest(name, names()).or_else(|| {
            let meant = nearest(last(name), names().map(last))?;
            names().find(|name| last(name) == meant)
        });
        let advice = match meant.map(|meant| (meant, meant.split_once('.'))) {
            Some((_, Some((table, meant)))) => format!("did you mean `{meant}` under [{table}]?"),
            Some((meant, None)) if name.contains('.') => format!("did you mean `{meant}`, above the first [table]?"),
            Some((meant, None)) => format!("did you mean `{meant}`?"),
            None => "the names are the options of `keyway run --help`, and client properties go under [kafka]".to_owned(),
        };
        format!("unknown name; {advice}")
    }

    /// Joins the table `[retry]` into the option.
    fn finish(mut self, has_dead_letters: bool) -> Result<Layer, String> {
        let parts = RETRY.map(|name| self.retry.get(name));
        if let Some(first) = parts.iter().flatten().next() {
            let has_dead_letters =
                has_dead_letters || self.layer.options.contains_key("dead-letter");
            let text = Retries::text(parts.map(|part| part.map(Setting::text)), has_dead_letters);
            self.layer.options.insert(
                "retry".to_owned(),
                Setting::new([text], first.source.clone()),
            );
        }
        Ok(self.layer)
    }
}

/// Returns the path in `{ file = "PATH" }`.
fn file_of<'t>(name: &str, table: &'t DeTable<'_>) -> Option<&'t str> {
    // Three properties for OAUTHBEARER end in `.file` themselves.
    let is_property = name.ends_with(".assertion")
        || name.ends_with(".assertion.private.key")
        || name.ends_with(".jwt.template");
    let path = table
        .get("file")
        .filter(|_| table.len() == 1 && !is_property)?;
    path.get_ref().as_str()
}

/// Returns a value as it would be typed, or each value of a list.
fn texts(name: &str, value: &DeValue<'_>) -> Result<Vec<String>, String> {
    const EXPECTED: &str = "write a text, a number, a list of these, or { file = \"PATH\" }";
    let replaced = |text| variables::replaced(text, |name| env::var(name).ok());
    let text = match value {
        DeValue::String(text) => replaced(text)?,
        DeValue::Integer(number) => {
            let number = i128::from_str_radix(number.as_str(), number.radix());
            number.map_err(|error| error.to_string())?.to_string()
        }
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(switch) => switch.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(list) if list.iter().any(|item| item.get_ref().is_table()) => {
            return Err(EXPECTED.to_owned());
        }
        DeValue::Array(list) => {
            let items = list.iter().map(|item| texts(name, item.get_ref()));
            return Ok(items.collect::<Result<Vec<_>, _>>()?.concat());
        }
        DeValue::Table(table) => {
            let path = replaced(file_of(name, table).ok_or(EXPECTED)?)?;
            let text =
                small_file::text(Path::new(&path)).map_err(|fault| format!("{path} {fault}"))?;
            text.trim_end_matches('\n').to_owned()
        }
    };
    Ok(vec![text])
}
