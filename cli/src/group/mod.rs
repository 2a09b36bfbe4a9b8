//! `keyway group`: inspects and modifies a consumer group without joining it.
//!
//! ```text
//!     options --> Group --.                  .--> table, on a terminal
//!                         +--> a row for each
//!     commits, log ends --'     partition    '--> one JSON object, with --json or when piped
//! ```

mod complete;
mod inspect;
mod list;
mod park;
mod reset;
mod scope;
mod scrub;
mod serve;
mod wait;

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::process::ExitCode;

use crate::cluster::{CommandError, Target, finish_command};
use crate::output::error::CliError;
use crate::output::rider::RiderJson;
use crate::output::table::pluralize;
use crate::output::{NamedError, print_json, print_text};

/// These commands query the cluster and don't join the group.
///
/// Prints a table on a terminal, and one JSON object when piped or with --json. Exit code 1 if the result is negative
/// or the cluster does not respond.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    #[command(alias = "describe")]
    Inspect(inspect::Args),
    Scrub(scrub::Args),
    Complete(complete::Args),
    #[command(alias = "ls")]
    List(list::Args),
    #[command(aliases = ["reset-offsets", "seek"])]
    Reset(reset::Args),
    Park(park::Args),
    Serve(serve::Args),
    Wait(wait::Args),
    // This hidden command only prints a hint to use Kafka's own tool. Without it, clap would suggest a similar-looking
    // command, such as `complete`.
    #[command(hide = true, aliases = ["remove", "rm"])]
    Delete(IgnoredArgs),
}

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
pub(crate) struct IgnoredArgs {
    /// Ignored arguments
    #[arg(num_args = 0.., trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<OsString>,
}

const DELETE_HINT: &str = "use Kafka's own tool to delete a group: kafka-consumer-groups --bootstrap-server HOST:PORT --group G --delete. \
     This deletes its committed offsets too";

pub(crate) fn execute(command: &Command, json: bool) -> ExitCode {
    let json = json || !io::stdout().is_terminal();
    let done = match command {
        Command::Inspect(args) => inspect::inspect(args, json),
        Command::Scrub(args) => scrub::scrub(args, json),
        Command::Complete(args) => complete::complete(args, json),
        Command::List(args) => list::list(args, json),
        Command::Reset(args) => reset::reset(args, json),
        Command::Park(args) => park::park(args, json),
        Command::Serve(args) => serve::serve(args),
        Command::Wait(args) => wait::wait(args, json),
        Command::Delete(_) => Err(CliError::BadInput(DELETE_HINT.to_owned()).into()),
    };
    finish_command(done, json)
}

/// Returns the summary line of a command that rewrites commits.
fn summary_line(dry_run: bool, changed: usize, planned: usize) -> String {
    if dry_run {
        format!(
            "A dry run: nothing was changed. With --yes {} would be rewritten.\n",
            pluralize(planned, "partition")
        )
    } else {
        format!(
            "{} of {planned} rewritten and read back.\n",
            pluralize(changed, "partition")
        )
    }
}

/// Returns the length of offset metadata as the broker counts it: in UTF-16 units, like Java.
fn utf16_len(text: &[u8]) -> usize {
    String::from_utf8_lossy(text).encode_utf16().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn length_is_counted_in_utf16_units() {
        assert_eq!(utf16_len(b"bAAK5gMA"), 8);
        assert_eq!(utf16_len("\u{4e00}\u{1f600}".as_bytes()), 3);
        assert_eq!(utf16_len(b"\xff"), 1);
    }
}
