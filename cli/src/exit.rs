//! The exit codes, which scripts rely on.

use std::process::ExitCode;

/// Everything went as asked.
pub(crate) const SUCCESS: ExitCode = ExitCode::SUCCESS;

/// The command worked, and its answer is negative.
pub(crate) fn negative() -> ExitCode {
    ExitCode::from(1)
}

/// The options or the input can't be used.
pub(crate) fn bad_input() -> ExitCode {
    ExitCode::from(2)
}

/// Returns the code of a command that worked, by its answer.
pub(crate) fn of(is_positive: bool) -> ExitCode {
    if is_positive { SUCCESS } else { negative() }
}
