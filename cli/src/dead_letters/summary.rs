//! `keyway dead-letters list --summary`: one line for each error.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::process::ExitCode;

use jiff::Timestamp;
use keyway::group::OpenTransactions;
use serde::Serialize;

use super::filter::{Filter, died_at};
use super::{Hidden, Letters, READER, each};
use crate::cluster::table::{Row, counted, known, table};
use crate::cluster::{Fault, answer, say};
use crate::exit;

/// The most errors that are counted apart. Errors with an id in their text are all different, and this many take some
/// tens of megabytes.
const MOST_ERRORS: usize = 100_000;

/// The most characters of an error that are compared.
const COMPARED_CHARS: usize = 200;

#[derive(Debug, Serialize)]
struct Answer<'a> {
    topic: &'a str,
    total: u64,
    /// The most frequent first.
    errors: Vec<Tally>,
    /// The number of letters whose errors are not in the list.
    unlisted: u64,
    not_letters: u64,
    hidden: Vec<Hidden>,
}

#[derive(Debug, Serialize)]
struct Tally {
    error: String,
    count: u64,
    first: Option<i64>,
    last: Option<i64>,
    /// One of the records.
    example: String,
}

/// Reads the whole topic, and prints the `limit` most frequent errors.
pub(super) fn summary(
    letters: &Letters,
    filter: &Filter,
    limit: usize,
    json: bool,
) -> Result<ExitCode, Fault> {
    let group = letters.open(READER, OpenTransactions::LookPast)?;
    let (mut total, mut not_letters) = (0, 0);
    let mut tallies: BTreeMap<String, Tally> = BTreeMap::new();
    let hidden = each(&group, letters.partitions(&group)?, |letter, opened| {
        not_letters += u64::from(opened.is_err());
        if let Some(dead) = opened.ok().filter(|dead| filter.takes(letter, dead)) {
            total += 1;
            let (story, at) = (&dead.story, died_at(letter, &dead));
            let error = common_part(story.error.as_deref().unwrap_or_default());
            if let Some(tally) = tallies.get_mut(error) {
                tally.count += 1;
                tally.first = tally.first.into_iter().chain(at).min();
                tally.last = tally.last.max(at);
            } else if tallies.len() < MOST_ERRORS {
                let tally = Tally {
                    error: error.to_owned(),
                    count: 1,
                    first: at,
                    last: at,
                    example: format!("{}/{}/{}", story.topic, story.partition, story.offset),
                };
                tallies.insert(error.to_owned(), tally);
            }
        }
        ControlFlow::Continue(())
    })?;
    let mut errors: Vec<Tally> = tallies.into_values().collect();
    errors.sort_by_key(|tally| Reverse(tally.count));
    errors.truncate(limit);
    let unlisted = total - errors.iter().map(|tally| tally.count).sum::<u64>();
    let whole = Answer {
        topic: &letters.topic,
        total,
        errors,
        unlisted,
        not_letters,
        hidden,
    };
    match json {
        true => answer(&whole)?,
        false => say(&whole.to_text())?,
    }
    Ok(exit::of(whole.hidden.is_empty()))
}

/// Returns an error's first line without a quotation at its end, which tends to differ from record to record.
fn common_part(error: &str) -> &str {
    let line = error.trim().lines().next().unwrap_or_default();
    let line = match line.split_once(": \"") {
        // A single word before it, such as `exec`, would say nothing.
        Some((before, _)) if before.contains(' ') && line.ends_with('"') => before,
        _ => line,
    };
    line.char_indices()
        .nth(COMPARED_CHARS)
        .map_or(line, |(end, _)| &line[..end])
}

impl Answer<'_> {
    fn to_text(&self) -> String {
        let time = |millis: Option<i64>| {
            known(millis.and_then(|millis| Timestamp::from_second(millis / 1_000).ok()))
        };
        let row = |tally: &Tally| Row {
            cells: vec![
                format!("{} x", tally.count),
                tally.error.clone(),
                time(tally.first),
                time(tally.last),
                tally.example.clone(),
            ],
            below: Vec::new(),
        };
        let rows: Vec<Row> = self.errors.iter().map(row).collect();
        let mut text = table(&["LETTERS", "ERROR", "FIRST", "LAST", "EXAMPLE"], &rows);
        text += &counted(self.total as usize, "letter");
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
    fn errors_are_compared_without_what_they_quote() {
        assert_eq!(common_part("http: 422 No: \"ann\""), "http: 422 No");
        assert_eq!(common_part("exec: \"not paid\""), "exec: \"not paid\"");
        assert_eq!(common_part("\nno route\n  at main"), "no route");
        assert_eq!(common_part(&"é".repeat(300)), "é".repeat(COMPARED_CHARS));
    }
}
