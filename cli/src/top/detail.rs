//! The detail view: everything about one problem, wrapped to the terminal's width.

use super::controls::ProblemRow;
use super::screen::format_duration;
use super::terminal::{Line, Style};
use crate::output::table::{printable, with_separators};

/// The width of the column of names.
const NAME_COLUMNS: usize = 14;

pub(super) fn render(
    ProblemRow {
        status, problem, ..
    }: &ProblemRow<'_>,
    columns: usize,
) -> Vec<Line> {
    let attempt = problem.attempt.map(|attempt| match problem.attempts {
        Some(limit) => format!("{attempt} of {limit}"),
        None => attempt.to_string(),
    });
    let then = problem.then.as_ref().map(|then| {
        let time = problem
            .then_in_s
            .map(|seconds| format!(" in {}", format_duration(seconds)));
        then.replace('_', " ") + &time.unwrap_or_default()
    });
    let fields = [
        ("group", Some(status.group.clone())),
        ("member", status.owner_of(problem)),
        ("where", problem.location()),
        ("key", problem.key.clone()),
        ("for", problem.since_s.map(format_duration)),
        ("queued behind", problem.behind.map(with_separators)),
        ("attempt", attempt),
        ("next attempt", problem.next_attempt_s.map(format_duration)),
        ("then", then),
        ("runbook", Some(problem.runbook.clone())),
        ("error", problem.error.clone()),
    ];
    let mut lines = vec![(Style::Bold, problem.kind.replace('_', " "))];
    for (mut name, value) in fields {
        for line in wrap(
            &value.unwrap_or_default(),
            columns.saturating_sub(NAME_COLUMNS),
        ) {
            lines.push((
                Style::Plain,
                format!("{:NAME_COLUMNS$}{line}", std::mem::take(&mut name)),
            ));
        }
    }
    lines
}

/// Splits a text into lines of at most `columns` characters.
pub(super) fn wrap(text: &str, columns: usize) -> Vec<String> {
    let text = printable(text);
    let lines = textwrap::wrap(&text, columns.max(1)).into_iter();
    lines
        .filter(|line| !line.is_empty())
        .map(Into::into)
        .collect()
}
