//! `keyway group`: looks at a consumer group without being a member.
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
mod scrub;
mod serve;

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::process::ExitCode;

use keyway_rider::Rider;
use serde::Serialize;

pub(crate) use self::serve::Follower;
use crate::cluster::table::counted;
use crate::cluster::{Fault, Named, Target, answer, conclude, say};
use crate::refusal::Refusal;

/// These commands ask the cluster and don't join the group.
///
/// On a terminal the answer is a table, else (or with --json) one JSON object. Exit code 1 if the answer is negative or
/// the cluster does not answer.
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
    // Kafka's own tool does this. Without it the parser's tip is whatever is spelt alike, such as `complete`.
    #[command(hide = true, aliases = ["remove", "rm"])]
    Delete(Elsewhere),
}

// No doc comment: clap would take it for the commands'.
#[derive(Debug, clap::Args)]
pub(crate) struct Elsewhere {
    /// Whatever else is asked for
    #[arg(num_args = 0.., trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<OsString>,
}

const DELETED_ELSEWHERE: &str = "Kafka's own tool deletes groups: kafka-consumer-groups --bootstrap-server HOST:PORT --group G \
    --delete. What is committed is gone then";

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
        Command::Delete(_) => Err(Refusal::BadInput(DELETED_ELSEWHERE.to_owned()).into()),
    };
    conclude(done, json)
}

/// Returns the last line of a command that rewrites partitions.
fn ending(dry_run: bool, changed: usize, planned: usize) -> String {
    match dry_run {
        true => format!(
            "A dry run: nothing was changed. With --yes {} would be rewritten.\n",
            counted(planned, "partition")
        ),
        false => format!(
            "{} of {planned} rewritten and read back.\n",
            counted(changed, "partition")
        ),
    }
}

/// A rider as it stands in an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct RiderAnswer {
    state: &'static str,
    bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<String>,
}

impl From<&Rider> for RiderAnswer {
    fn from(rider: &Rider) -> Self {
        Self {
            state: rider.name(),
            bytes: rider.bytes().map_or(0, <[u8]>::len),
            hex: rider.bytes().map(hex::encode),
        }
    }
}

/// Returns the length of a committed text as the broker counts it: in UTF-16 units, like Java.
fn chars(text: &[u8]) -> usize {
    String::from_utf8_lossy(text).encode_utf16().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_are_counted_as_the_broker_does() {
        assert_eq!(chars(b"bAAK5gMA"), 8);
        assert_eq!(chars("\u{4e00}\u{1f600}".as_bytes()), 3);
        assert_eq!(chars(b"\xff"), 1);
    }
}
