//! Everything that a command emits: results on stdout, the log and errors on stderr, and the exit code.

pub(crate) mod deferred;
mod descriptor;
pub(crate) mod error;
pub(crate) mod escape;
pub(crate) mod exit;
mod ledger;
pub(crate) mod log;
pub(crate) mod option_names;
pub(crate) mod progress;
pub(crate) mod rider;
pub(crate) mod stderr;
pub(crate) mod table;

use std::fmt;
use std::io::{self, Write};

use serde::Serialize;

/// An error with a machine-readable name, for JSON output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct NamedError {
    pub(crate) name: &'static str,
    pub(crate) detail: String,
}

impl NamedError {
    pub(crate) fn new(name: &'static str, detail: impl ToString) -> Self {
        Self {
            name,
            detail: detail.to_string(),
        }
    }
}

impl fmt::Display for NamedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.detail)
    }
}

/// Prints a value as one line of JSON.
pub(crate) fn print_json(value: &impl Serialize) -> io::Result<()> {
    let mut line = Vec::new();
    escape::write_json(&mut line, value)?;
    line.push(b'\n');
    stderr::catch_up();
    io::stdout().lock().write_all(&line)
}

/// Prints human-readable text, with control characters escaped.
pub(crate) fn print_text(text: &str) -> io::Result<()> {
    stderr::catch_up();
    io::stdout()
        .lock()
        .write_all(escape::lines(text).as_bytes())
}
