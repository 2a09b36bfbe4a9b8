//! The configuration of `keyway run`, and `keyway config`.
//!
//! The one idea: an option is defined once, for the command line. The file and the environment only supply texts for it,
//! and the same parser reads them all.
//!
//! ```text
//!   defaults < KEYWAY_DEFAULT_* < file < KEYWAY_* < command line     a `Layer` each
//!                                  |
//!                           one command line --> `run::Options`
//! ```

mod check;
mod connect;
mod environment;
mod file;
mod layer;
mod resolved;
mod show;
mod typed;
mod variables;

use std::process::ExitCode;

pub(crate) use self::layer::Source;
pub(crate) use self::resolved::Resolved;
pub(crate) use self::typed::Typed;
use crate::cluster;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Check the file, the environment and the options as "keyway run" would take them
    ///
    /// Prints a line for each check. Joins no group and writes nothing. Exit code 0 if nothing was found, 1 if the
    /// cluster lacks something, 2 if the configuration can't be used.
    Check(check::CheckArgs),
    /// Print the values that "keyway run" would use, and where each comes from
    ///
    /// Passwords, and anything else that may hold a secret, are printed as ***.
    Show(Typed),
}

pub(crate) fn execute(command: &Command, json: bool) -> ExitCode {
    let done = match command {
        Command::Check(args) => check::execute(args, json),
        Command::Show(typed) => show::execute(typed, json),
    };
    cluster::conclude(done, json)
}
