//! `keyway dead-letters list --summary`: one line for each error.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::process::ExitCode;

use keyway::group::OpenTransactions;
use serde::Serialize;

use super::filter::{Filter, failed_at};
use super::{HiddenOffset, READER_GROUP, TopicArgs, for_each_record, format_time};
use crate::cluster::CommandError;
use crate::output::table::{Row, or_unknown, pluralize, table, truncated};
use crate::output::{exit, print_json, print_text};

/// Max number of distinct errors to count. Errors that contain an id are all distinct, and this many take tens of
/// megabytes.
const MAX_ERRORS: usize = 100_000;

/// Errors are grouped by at most this many leading characters.
const COMPARED_CHARS: usize = 200;

#[derive(Debug, Serialize)]
struct Report<'a> {
    topic: &'a str,
    total: u64,
    /// Sorted by descending count.
    errors: Vec<ErrorCount>,
    /// The number of dead letters whose errors are not in the list.
    unlisted: u64,
    not_letters: u64,
    hidden: Vec<HiddenOffset>,
}

#[derive(Debug, Serialize)]
struct ErrorCount {
    error: String,
    count: u64,
    first: Option<i64>,
    last: Option<i64>,
    /// The original topic, partition and offset of one record that failed with this error.
    example: String,
}

/// Reads the whole topic, and prints the `limit` most frequent errors.
pub(super) fn summary(
    topic_args: &TopicArgs,
    filter: &Filter,
    limit: usize,
    json: bool,
) -> Result<ExitCode, CommandError> {
    let group = topic_args.open(READER_GROUP, OpenTransactions::LookPast)?;
    let (mut total, mut not_letters) = (0, 0);
    let mut counts: BTreeMap<String, ErrorCount> = BTreeMap::new();
    let hidden = for_each_record(
        &group,
        topic_args.partitions(&group)?,
        |dlq_record, decoded| {
            not_letters += u64::from(decoded.is_err());
            if let Some(dead_letter) = decoded
                .ok()
                .filter(|dead_letter| filter.matches(dlq_record, dead_letter))
            {
                total += 1;
                let (failure, at) = (&dead_letter.story, failed_at(dlq_record, &dead_letter));
                let error = grouping_key(failure.error.as_deref().unwrap_or_default());
                if let Some(entry) = counts.get_mut(error) {
                    entry.count += 1;
                    entry.first = entry.first.into_iter().chain(at).min();
                    entry.last = entry.last.max(at);
                } else if counts.len() < MAX_ERRORS {
                    let entry = ErrorCount {
                        error: error.to_owned(),
                        count: 1,
                        first: at,
                        last: at,
                        example: format!(
                            "{}/{}/{}",
                            failure.topic, failure.partition, failure.offset
                        ),
                    };
                    counts.insert(error.to_owned(), entry);
                }
            }
            ControlFlow::Continue(())
        },
    )?;
    let mut errors: Vec<ErrorCount> = counts.into_values().collect();
    errors.sort_by_key(|entry| Reverse(entry.count));
    errors.truncate(limit);
    let unlisted = total - errors.iter().map(|entry| entry.count).sum::<u64>();
    let report = Report {
        topic: &topic_args.topic,
        total,
        errors,
        unlisted,
        not_letters,
        hidden,
    };
    if json {
        print_json(&report)?;
    } else {
        print_text(&report.to_text())?;
    }
    Ok(exit::of(report.hidden.is_empty()))
}

/// Returns an error's first line without a trailing quoted string, which tends to differ between records.
fn grouping_key(error: &str) -> &str {
    let line = error.trim().lines().next().unwrap_or_default();
    let line = match line.split_once(": \"") {
        // Keep the quoted string after a single word, such as `exec`, which alone would be uninformative.
        Some((before, _)) if before.contains(' ') && line.ends_with('"') => before,
        _ => line,
    };
    line.char_indices()
        .nth(COMPARED_CHARS)
        .map_or(line, |(end, _)| &line[..end])
}

impl Report<'_> {
    fn to_text(&self) -> String {
        let time = |millis| or_unknown(format_time(millis));
        let row = |entry: &ErrorCount| Row {
            cells: vec![
                format!("{} x", entry.count),
                entry.error.clone(),
                time(entry.first),
                time(entry.last),
                truncated(&entry.example),
            ],
            below: Vec::new(),
        };
        let rows: Vec<Row> = self.errors.iter().map(row).collect();
        let mut text = table(&["LETTERS", "ERROR", "FIRST", "LAST", "EXAMPLE"], &rows);
        text += &pluralize(self.total as usize, "dead letter");
        if self.unlisted > 0 {
            text += &format!(", {} of them with other errors: see --limit", self.unlisted);
        }
        if self.not_letters > 0 {
            text += &format!("\n{} that are not dead letters", self.not_letters);
        }
        text + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_grouped_without_quoted_suffix() {
        assert_eq!(grouping_key("http: 422 No: \"ann\""), "http: 422 No");
        assert_eq!(grouping_key("exec: \"not paid\""), "exec: \"not paid\"");
        assert_eq!(grouping_key("\nno route\n  at main"), "no route");
        assert_eq!(grouping_key(&"é".repeat(300)), "é".repeat(COMPARED_CHARS));
    }
}
