//! `keyway dead-letters`: shows the records in a dead-letter topic, and sends them back.

mod filter;
mod list;
mod replay;
mod show;
mod summary;

use std::io::{self, IsTerminal};
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::time::Duration;

use keyway::Record;
use keyway::TopicPartition;
use keyway::dead_letters::{DeadLetter, Story};
use keyway::group::{Group, GroupError, OpenTransactions};
use serde::Serialize;

use crate::cluster::{Fault, Target, conclude};
use crate::units;

/// The group that reads the topic. Nothing is committed for it, and nobody joins it.
const READER: &str = "keyway-dead-letters";

/// On a terminal the answer is a table, else (or with --json) one JSON object. Exit code 1 if the answer is negative or
/// the cluster does not answer.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    List(list::Args),
    Show(show::Args),
    Replay(replay::Args),
}

/// The cluster and the dead-letter topic.
#[derive(Debug, clap::Args)]
struct Letters {
    #[command(flatten)]
    target: Target,

    /// The dead-letter topic
    #[arg(long, value_name = "TOPIC", short_alias = 't')]
    topic: String,

    /// Longest wait for an open transaction in the topic, which hides all records after it. With the usual timeout of
    /// 60 s it is over by then, whatever became of its producer
    #[arg(long, value_name = "DURATION", default_value = "75s", value_parser = units::timeout)]
    wait: Duration,
}

impl Letters {
    /// Opens a client that reads the topic as this group, unless --group names another.
    fn open(&self, otherwise: &str, transactions: OpenTransactions) -> Result<Group, Fault> {
        let group = self.target.open(Some(otherwise), transactions)?;
        Ok(group.wait_for_transactions(self.wait))
    }

    /// Returns all partitions of the topic.
    fn partitions(&self, group: &Group) -> Result<Vec<TopicPartition>, Fault> {
        let partitions = group.partitions_of(&self.topic)?;
        if partitions.is_empty() {
            return Err(Fault::no_such_topic(&self.topic));
        }
        Ok(partitions)
    }
}

pub(crate) fn execute(command: &Command, json: bool) -> ExitCode {
    let json = json || !io::stdout().is_terminal();
    let done = match command {
        Command::List(args) => list::list(args, json),
        Command::Show(args) => show::show(args, json),
        Command::Replay(args) => replay::replay(args, json),
    };
    conclude(done, json)
}

/// Calls `visit` with everything in the partitions: dead letters, and other records with the reason why they are none.
/// Returns the places from which an open transaction hides records, and reports them on stderr.
fn each(
    group: &Group,
    partitions: Vec<TopicPartition>,
    mut visit: impl FnMut(&Record, Result<DeadLetter<'_>, String>) -> ControlFlow<()>,
) -> Result<Vec<Hidden>, Fault> {
    let from: Vec<_> = partitions.into_iter().map(|tp| (tp, 0)).collect();
    let read = group.read(&from, |record| {
        visit(
            record,
            DeadLetter::open(record).map_err(|why| why.to_string()),
        )
    });
    match read {
        Ok(()) => Ok(Vec::new()),
        Err(GroupError::Hidden { ref from, .. }) => {
            if let Err(error) = &read {
                eprintln!("keyway: some letters are missing here: {error}");
            }
            let hidden = from.iter().map(|(partition, offset)| Hidden {
                partition: partition.partition,
                offset: *offset,
            });
            Ok(hidden.collect())
        }
        Err(error) => Err(error.into()),
    }
}

/// The place from which an open transaction hides a partition.
#[derive(Debug, Serialize)]
struct Hidden {
    partition: i32,
    offset: i64,
}

/// A dead letter as it stands in an answer.
#[derive(Debug, Serialize)]
struct LetterAnswer {
    partition: i32,
    offset: i64,
    record: Place,
    timestamp: Option<i64>,
    attempts: Option<u32>,
    first_failure: Option<i64>,
    last_failure: Option<i64>,
    error: Option<String>,
    group: Option<String>,
    member: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers_unreadable: Option<String>,
    /// The number of times that the record had been sent back before it became this letter.
    replays: u32,
    /// The key in hexadecimal.
    key: Option<String>,
    value_bytes: Option<usize>,
}

/// The place where a record was before it was given up.
#[derive(Debug, Serialize)]
struct Place {
    topic: String,
    partition: i32,
    offset: i64,
}

impl LetterAnswer {
    fn of(letter: &Record, dead: &DeadLetter<'_>) -> Self {
        let Story {
            topic,
            partition,
            offset,
            timestamp,
            attempts,
            first_failure,
            last_failure,
            error,
            group,
            member,
            headers_unreadable,
            ..
        } = dead.story.clone();
        Self {
            partition: letter.partition(),
            offset: letter.offset(),
            record: Place {
                topic,
                partition,
                offset,
            },
            timestamp,
            attempts,
            first_failure,
            last_failure,
            error,
            group,
            member,
            headers_unreadable,
            replays: dead.replays(),
            key: dead.key.map(hex::encode),
            value_bytes: dead.value.map(<[u8]>::len),
        }
    }
}

/// A record in the topic that is not a dead letter.
#[derive(Debug, Serialize)]
struct Other {
    partition: i32,
    offset: i64,
    reason: String,
}

impl Other {
    fn of(record: &Record, reason: String) -> Self {
        Self {
            partition: record.partition(),
            offset: record.offset(),
            reason,
        }
    }
}

/// Shows bytes as text if they are text without control characters, else in hexadecimal.
fn readable(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else {
        return "null".to_owned();
    };
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(char::is_control) => format!("{text:?}"),
        _ => format!("0x{}", hex::encode(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_shown_as_text_where_they_are_text() {
        assert_eq!(readable(None), "null");
        assert_eq!(readable(Some(b"")), "\"\"");
        assert_eq!(readable(Some("k\u{e9}y".as_bytes())), "\"k\u{e9}y\"");
        assert_eq!(readable(Some(b"\x00\xff")), "0x00ff");
        assert_eq!(readable(Some(b"a\n")), "0x610a");
    }
}
