//! The options that filter dead letters.

use clap::builder::NonEmptyStringValueParser;
use keyway::dead_letters::DeadLetter;
use keyway::{Record, RecordId};

use crate::parse;

const HELP_HEADING: &str =
    "Filters (a dead letter must match all; a repeated filter matches any of its values)";

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, Default, PartialEq, clap::Args)]
pub(super) struct Filter {
    /// Only dead letters whose error contains this text, ignoring case
    #[arg(long, value_name = "TEXT", help_heading = HELP_HEADING, value_parser = NonEmptyStringValueParser::new())]
    error: Vec<String>,

    /// Only dead letters whose last failure was at this time or later, such as 2026-12-01T08:00:00Z or 2h. The default
    /// time zone is UTC
    #[arg(long, value_name = "TIME", help_heading = HELP_HEADING, allow_hyphen_values = true, value_parser = parse::start::millis)]
    since: Option<i64>,

    /// Only dead letters whose last failure was before this time
    #[arg(long, value_name = "TIME", help_heading = HELP_HEADING, allow_hyphen_values = true, value_parser = parse::start::millis)]
    until: Option<i64>,

    /// Only dead letters with this key: its text, or 0x and its bytes in hexadecimal
    #[arg(long, value_name = "KEY", help_heading = HELP_HEADING)]
    key: Vec<String>,

    /// Only dead letters of this record, such as orders/4/5112. The dead letter's own topic, partition and offset work
    /// too
    #[arg(long, value_name = "TOPIC/P/OFFSET", help_heading = HELP_HEADING, value_parser = parse::record)]
    record: Vec<RecordId>,
}

impl Filter {
    pub(super) fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// Returns true if the dead letter matches all filters.
    pub(super) fn matches(&self, dlq_record: &Record, dead_letter: &DeadLetter<'_>) -> bool {
        let failure = &dead_letter.story;
        let error = failure.error.as_deref().unwrap_or_default();
        let positions = [
            (&*failure.topic, failure.partition, failure.offset),
            (
                dlq_record.topic(),
                dlq_record.partition(),
                dlq_record.offset(),
            ),
        ];
        self.since
            .is_none_or(|since| failed_at(dlq_record, dead_letter) >= Some(since))
            && self
                .until
                .is_none_or(|until| failed_at(dlq_record, dead_letter).is_some_and(|at| at < until))
            && any(&self.record, |name| {
                positions.contains(&(&name.topic, name.partition, name.offset))
            })
            && any(&self.key, |name| {
                dead_letter.key.is_some_and(|key| key_matches(name, key))
            })
            && any(&self.error, |part| {
                error.to_lowercase().contains(&part.to_lowercase())
            })
    }
}

/// Returns the time of the record's last failure, or else the dead letter's timestamp, in Unix milliseconds.
pub(super) fn failed_at(dlq_record: &Record, dead_letter: &DeadLetter<'_>) -> Option<i64> {
    dead_letter.story.last_failure.or(dlq_record.timestamp())
}

/// Returns true if the filter has no values, or any of them matches.
fn any<T>(values: &[T], matches: impl Fn(&T) -> bool) -> bool {
    values.is_empty() || values.iter().any(matches)
}

fn key_matches(name: &str, key: &[u8]) -> bool {
    let bytes = || hex::decode(name.strip_prefix("0x")?).ok();
    name.as_bytes() == key || bytes().is_some_and(|bytes| bytes == key)
}
