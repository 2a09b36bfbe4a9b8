//! Formats tables and numbers for a terminal.

use std::fmt::{Display, Write as _};

use keyway::__private::is_unsafe;

/// The max width of a column in characters, enough for any topic name. A longer cell shifts only its own row.
const MAX_COLUMN_CHARS: usize = 256;

/// The spaces between two columns.
const COLUMN_GAP: usize = 2;

/// A row, with optional detail lines below it.
#[derive(Default)]
pub(crate) struct Row {
    pub(crate) cells: Vec<String>,
    pub(crate) below: Vec<String>,
}

/// Formats the rows under their column headers. Each column is as wide as its widest cell.
pub(crate) fn table(headers: &[&str], rows: &[Row]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.cells.get(column));
        let widths = cells.map(|cell| cell.chars().count());
        widths
            .fold(headers[column].len(), usize::max)
            .min(MAX_COLUMN_CHARS)
    };
    let widths: Vec<usize> = (0..headers.len()).map(width).collect();
    let mut text = String::new();
    let mut line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut line = String::new();
        for (cell, width) in cells.zip(&widths) {
            // Writing to a string never fails.
            let _ = write!(line, "{cell:<width$}{:COLUMN_GAP$}", "");
        }
        text.push_str(&printable(line.trim_end()));
        text.push('\n');
    };
    line(&mut headers.iter().copied());
    for row in rows {
        line(&mut row.cells.iter().map(String::as_str));
        for below in &row.below {
            line(&mut [format!("{:COLUMN_GAP$}{below}", "").as_str()].into_iter());
        }
    }
    text
}

/// Replaces control characters, so that a name or an error can't inject terminal escape sequences.
pub(crate) fn printable(text: &str) -> String {
    text.replace(is_unsafe, " ")
}

/// Truncates a text of unbounded length to the width of a column.
pub(crate) fn truncated(text: &str) -> String {
    match text.chars().nth(MAX_COLUMN_CHARS) {
        Some(_) => text
            .chars()
            .take(MAX_COLUMN_CHARS - 1)
            .chain(['…'])
            .collect(),
        None => text.to_owned(),
    }
}

/// Returns the value, or `?` if it is not known.
pub(crate) fn or_unknown(value: Option<impl Display>) -> String {
    value.map_or_else(|| "?".to_owned(), |value| value.to_string())
}

pub(crate) use keyway::__private::with_separators;

/// Formats a count with its noun: `1 partition`, `2 partitions`.
pub(crate) fn pluralize(count: usize, noun: &str) -> String {
    match count {
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huge_cell_does_not_widen_other_rows() {
        let huge = "é".repeat(100_000);
        let rows = [huge.clone(), "a".to_owned()].map(|cell| Row {
            cells: vec![cell, "1".to_owned()],
            ..Row::default()
        });
        let text = table(&["KEY", "N"], &rows);
        assert_eq!(
            text.lines().last().map(str::len),
            Some(MAX_COLUMN_CHARS + COLUMN_GAP + 1)
        );
        assert_eq!(truncated(&huge).chars().count(), MAX_COLUMN_CHARS);
    }

    #[test]
    fn columns_fit_their_widest_cell() {
        let row = |cells: &[&str], below: &[&str]| Row {
            cells: cells.iter().map(|&cell| cell.to_owned()).collect(),
            below: below.iter().map(|&line| line.to_owned()).collect(),
        };
        let rows = [
            row(&["orders", "0"], &["|.## of it"]),
            row(&["o", "11"], &[]),
        ];
        assert_eq!(
            table(&["TOPIC", "N"], &rows),
            "TOPIC   N\norders  0\n  |.## of it\no       11\n"
        );
    }
}
