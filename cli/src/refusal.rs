//! Errors that end a command before it does its work.

use std::process::ExitCode;

use crate::{exit, log};

/// The error in words, with the exit code that belongs to it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The options or the input can't be used.
    BadInput(String),
    /// The machine, the file system or the cluster failed.
    Failed(String),
}

impl Refusal {
    /// Returns the error in words.
    pub(crate) fn fault(&self) -> &str {
        match self {
            Self::BadInput(fault) | Self::Failed(fault) => fault,
        }
    }

    /// Prints the error on stderr.
    pub(crate) fn report(self) -> ExitCode {
        log::complain(self.fault());
        match self {
            Self::BadInput(_) => exit::bad_input(),
            Self::Failed(_) => exit::negative(),
        }
    }
}
