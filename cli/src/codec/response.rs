//! Responses: JSON objects with an `ok` field. If it is false, the object also has an error name and a description.

use std::io::{self, BufWriter, Write};
use std::process::ExitCode;

use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

use crate::output::escape::write_json;
use crate::output::exit;
use crate::output::log::print_error;

/// The error name for a malformed request.
const BAD_INPUT: &str = "bad_input";

/// An error response.
#[derive(Debug, Serialize)]
pub(crate) struct CodecError {
    ok: False,
    error: &'static str,
    detail: String,
    /// Fields that could be decoded despite the error.
    #[serde(flatten)]
    partial: Map<String, Value>,
}

impl CodecError {
    /// Returns the error for a malformed request.
    pub(crate) fn bad_input(detail: impl ToString) -> Self {
        Self::new(BAD_INPUT, detail)
    }

    /// Returns an error with the given name.
    pub(crate) fn new(error: &'static str, detail: impl ToString) -> Self {
        Self {
            ok: False,
            error,
            detail: detail.to_string(),
            partial: Map::new(),
        }
    }

    /// Adds a field that could be decoded despite the error.
    pub(crate) fn with_partial(mut self, name: &str, found: Value) -> Self {
        self.partial.insert(name.to_owned(), found);
        self
    }
}

/// Serializes as `true`: the `ok` field of a successful response.
#[derive(Debug)]
pub(crate) struct True;

/// Serializes as `false`: the `ok` field of an error response.
#[derive(Debug)]
struct False;

impl Serialize for True {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bool(true)
    }
}

impl Serialize for False {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bool(false)
    }
}

/// Writes the response or the error as one line.
pub(super) fn write(
    out: &mut impl Write,
    response: &Result<impl Serialize, CodecError>,
) -> io::Result<()> {
    match response {
        Ok(response) => write_json(&mut *out, response)?,
        Err(error) => write_json(&mut *out, error)?,
    }
    out.write_all(b"\n")
}

/// Writes the single response of a command without `--lines`.
pub(super) fn write_one(response: Result<impl Serialize, CodecError>) -> ExitCode {
    match write(&mut io::stdout().lock(), &response) {
        Ok(()) if response.is_ok() => exit::SUCCESS,
        Ok(()) => exit::bad_input(),
        Err(error) => report_write_error(&error),
    }
}

/// Writes a stream of responses.
pub(super) fn write_all<A: Serialize>(
    responses: impl Iterator<Item = Result<A, CodecError>>,
) -> ExitCode {
    let mut output = BufWriter::new(io::stdout().lock());
    let mut code = exit::SUCCESS;
    for response in responses {
        if response.is_err() {
            code = exit::bad_input();
        }
        if let Err(error) = write(&mut output, &response) {
            return report_write_error(&error);
        }
    }
    match output.flush() {
        Ok(()) => code,
        Err(error) => report_write_error(&error),
    }
}

/// Reports that stdout can't be written.
pub(super) fn report_write_error(error: &io::Error) -> ExitCode {
    if error.kind() != io::ErrorKind::BrokenPipe {
        print_error(format!("stdout can't be written: {error}"));
    }
    exit::negative()
}
