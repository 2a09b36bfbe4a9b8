//! Rows in columns, for a terminal.

use std::fmt::{Display, Write as _};

/// The spaces between two columns.
const GAP: usize = 2;

/// A row, with the lines that belong below it.
#[derive(Default)]
pub(crate) struct Row {
    pub(crate) cells: Vec<String>,
    pub(crate) below: Vec<String>,
}

/// Returns the rows under their heads. Each column is as wide as its widest cell.
pub(crate) fn table(heads: &[&str], rows: &[Row]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.cells.get(column));
        let widths = cells.map(|cell| cell.chars().count());
        widths.chain([heads[column].len()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..heads.len()).map(width).collect();
    let mut text = String::new();
    let mut line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut line = String::new();
        for (cell, width) in cells.zip(&widths) {
            // Writing to a string never fails.
            let _ = write!(line, "{cell:<width$}{:GAP$}", "");
        }
        text.push_str(&printable(line.trim_end()));
        text.push('\n');
    };
    line(&mut heads.iter().copied());
    for row in rows {
        line(&mut row.cells.iter().map(String::as_str));
        for below in &row.below {
            line(&mut [format!("{:GAP$}{below}", "").as_str()].into_iter());
        }
    }
    text
}

/// Replaces control characters, so that a name or an error can't give orders to the terminal.
pub(crate) fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Returns the value, or `?` if it is not known.
pub(crate) fn known(value: Option<impl Display>) -> String {
    value.map_or_else(|| "?".to_owned(), |value| value.to_string())
}

/// Returns `79,076`.
pub(crate) fn grouped(number: u64) -> String {
    match number / 1_000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", grouped(thousands), number % 1_000),
    }
}

/// Returns `1 partition`, `2 partitions`.
pub(crate) fn counted(count: usize, what: &str) -> String {
    match count {
        1 => format!("1 {what}"),
        _ => format!("{count} {what}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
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
