//! The errors that make a command exit.

use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

use crate::output::{exit, log};

/// Holds the first error that must stop a running engine. Any thread may set it, and the supervisor polls it.
pub(crate) type FatalError = Arc<OnceLock<String>>;

/// An error message, classified by its exit code.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CliError {
    /// The options or the input are invalid.
    BadInput(String),
    /// The machine, the file system or the cluster failed.
    Failed(String),
}

impl CliError {
    /// Returns the error message.
    pub(crate) fn message(&self) -> &str {
        match self {
            Self::BadInput(message) | Self::Failed(message) => message,
        }
    }

    /// Prints the error on stderr, with its line breaks.
    pub(crate) fn report(self) -> ExitCode {
        log::print_error_lines(self.message());
        self.exit_code()
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Self::BadInput(_) => exit::bad_input(),
            Self::Failed(_) => exit::negative(),
        }
    }
}
