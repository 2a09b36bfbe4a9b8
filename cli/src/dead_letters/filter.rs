//! The options that choose among dead letters.

use clap::builder::NonEmptyStringValueParser;
use keyway::Record;
use keyway::dead_letters::DeadLetter;

use crate::run;
use crate::units::{self, RecordName};

const HEADING: &str = "Filters (a letter has to pass all; a repeated one takes any of its values)";

// No doc comment: clap would take it for the command's.
#[derive(Debug, Default, PartialEq, clap::Args)]
pub(super) struct Filter {
    /// Only letters whose error contains this text, in upper or lower case
    #[arg(long, value_name = "TEXT", help_heading = HEADING, value_parser = NonEmptyStringValueParser::new())]
    error: Vec<String>,

    /// Only letters whose last failure was at this time or later, such as 2026-12-01T08:00:00Z or 2h. Without a zone it is UTC
    #[arg(long, value_name = "TIME", help_heading = HEADING, allow_hyphen_values = true, value_parser = run::millis)]
    since: Option<i64>,

    /// Only letters of this key: its text, or 0x and its bytes in hexadecimal
    #[arg(long, value_name = "KEY", help_heading = HEADING)]
    key: Vec<String>,

    /// Only letters of this record, such as orders/4/5112. The place of the letter itself works too
    #[arg(long, value_name = "TOPIC/P/OFFSET", help_heading = HEADING, value_parser = units::record)]
    record: Vec<RecordName>,
}

impl Filter {
    pub(super) fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// Returns true if the letter passes all filters.
    pub(super) fn takes(&self, letter: &Record, dead: &DeadLetter<'_>) -> bool {
        let story = &dead.story;
        let error = story.error.as_deref().unwrap_or_default();
        let places = [
            (&*story.topic, story.partition, story.offset),
            (letter.topic(), letter.partition(), letter.offset()),
        ];
        self.since
            .is_none_or(|since| died_at(letter, dead) >= Some(since))
            && any(&self.record, |name| {
                places.contains(&(&name.topic, name.partition, name.offset))
            })
            && any(&self.key, |name| {
                dead.key.is_some_and(|key| is_key(name, key))
            })
            && any(&self.error, |part| {
                error.to_lowercase().contains(&part.to_lowercase())
            })
    }
}

/// Returns the time of a record's last failure, or else that of its letter, in milliseconds since 1970.
pub(super) fn died_at(letter: &Record, dead: &DeadLetter<'_>) -> Option<i64> {
    dead.story.last_failure.or(letter.timestamp())
}

/// Returns true if an option has no values, or one that fits.
fn any<T>(values: &[T], fits: impl Fn(&T) -> bool) -> bool {
    values.is_empty() || values.iter().any(fits)
}

fn is_key(name: &str, key: &[u8]) -> bool {
    let bytes = || hex::decode(name.strip_prefix("0x")?).ok();
    name.as_bytes() == key || bytes().is_some_and(|bytes| bytes == key)
}
