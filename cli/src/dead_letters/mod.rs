//! `keyway dead-letters`: inspects and replays the records of a dead-letter topic.

mod filter;
mod list;
mod progress;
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

use crate::cluster::{CommandError, Target, finish_command};
use crate::output::error::CliError;
use crate::output::log::print_error;
use crate::parse;

/// The `group.id` for reading the topic. The group has no members and no commits.
const READER_GROUP: &str = "keyway-dead-letters";

/// Prints a table on a terminal, and one JSON object when piped or with --json. Exit code 1 if the result is negative
/// or the cluster does not respond.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    List(list::Args),
    Show(show::Args),
    Replay(replay::Args),
}

/// Options that select the cluster and the dead-letter topic.
#[derive(Debug, clap::Args)]
struct TopicArgs {
    #[command(flatten)]
    target: Target,

    /// The dead-letter topic [default: the one in --file]
    #[arg(long = "topic", value_name = "TOPIC", short_alias = 't')]
    named_topic: Option<String>,

    /// The topic in effect, once [`TopicArgs::resolve`] has run.
    #[arg(skip)]
    topic: String,

    /// How long to wait for an open transaction in the topic, which hides all later records. With the usual transaction
    /// timeout of 60 s, the default is enough even if the producer has died
    #[arg(long, value_name = "DURATION", default_value = "75s", value_parser = parse::timeout)]
    wait: Duration,
}

impl TopicArgs {
    /// Takes the topic from the option, or else from the service's settings.
    fn resolve(&mut self) -> Result<(), CommandError> {
        let topic = match self.named_topic.take() {
            None => self.target.dead_letter_topic()?,
            named => named,
        };
        self.topic = topic.ok_or_else(|| CliError::BadInput("--topic is missing".to_owned()))?;
        Ok(())
    }

    /// Opens a client that reads the topic as group `default_group`, unless --group is given.
    fn open(
        &self,
        default_group: &str,
        transactions: OpenTransactions,
    ) -> Result<Group, CommandError> {
        let group = self.target.open(Some(default_group), transactions)?;
        Ok(group.wait_for_transactions(self.wait))
    }

    /// Returns the name of the progress group: `named`, or else the topic's default.
    fn progress_group(&self, named: Option<&str>) -> Result<String, CommandError> {
        match named {
            Some(name) => Ok(name.to_owned()),
            None => progress::checked_default_group(&self.target, &self.topic),
        }
    }

    /// Returns all partitions of the topic.
    fn partitions(&self, group: &Group) -> Result<Vec<TopicPartition>, CommandError> {
        let partitions = group.partitions_of(&self.topic)?;
        if partitions.is_empty() {
            return Err(CommandError::no_such_topic(&self.topic));
        }
        Ok(partitions)
    }
}

pub(crate) fn execute(command: Command, json: bool) -> ExitCode {
    let json = json || !io::stdout().is_terminal();
    let done = match command {
        Command::List(mut args) => args
            .topic_args
            .resolve()
            .and_then(|()| list::list(&args, json)),
        Command::Show(mut args) => args
            .topic_args
            .resolve()
            .and_then(|()| show::show(&args, json)),
        Command::Replay(mut args) => args
            .topic_args
            .resolve()
            .and_then(|()| replay::replay(&args, json)),
    };
    finish_command(done, json)
}

/// Calls `visit` for each record of the partitions, with the decoded dead letter or the reason why it isn't one.
/// Returns the offsets from which an open transaction hides records, and reports them on stderr.
fn for_each_record(
    group: &Group,
    partitions: Vec<TopicPartition>,
    mut visit: impl FnMut(&Record, Result<DeadLetter<'_>, String>) -> ControlFlow<()>,
) -> Result<Vec<HiddenOffset>, CommandError> {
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
                print_error(format!("some dead letters could not be read: {error}"));
            }
            let hidden = from.iter().map(|(partition, offset)| HiddenOffset {
                partition: partition.partition,
                offset: *offset,
            });
            Ok(hidden.collect())
        }
        Err(error) => Err(error.into()),
    }
}

/// The offset from which an open transaction hides a partition's records.
#[derive(Debug, Serialize)]
struct HiddenOffset {
    partition: i32,
    offset: i64,
}

/// The JSON form of a dead letter.
#[derive(Debug, Serialize)]
struct DeadLetterJson {
    partition: i32,
    offset: i64,
    record: OriginalPosition,
    #[serde(skip_serializing_if = "Option::is_none")]
    record_topic_id: Option<String>,
    timestamp: Option<i64>,
    attempts: Option<u32>,
    first_failure: Option<i64>,
    last_failure: Option<i64>,
    error: Option<String>,
    group: Option<String>,
    member: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers_unreadable: Option<String>,
    /// How many times the record had been replayed before this failure.
    replays: u32,
    /// The key in hexadecimal.
    key: Option<String>,
    /// The key as text, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_text: Option<String>,
    value_bytes: Option<usize>,
    /// Whether a replay has sent it; `None` if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    replayed: Option<bool>,
}

/// The original topic, partition and offset of a dead-lettered record.
#[derive(Debug, Serialize)]
struct OriginalPosition {
    topic: String,
    partition: i32,
    offset: i64,
}

impl DeadLetterJson {
    fn of(letter: &Record, dead_letter: &DeadLetter<'_>) -> Self {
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
        } = dead_letter.story.clone();
        Self {
            partition: letter.partition(),
            offset: letter.offset(),
            record: OriginalPosition {
                topic,
                partition,
                offset,
            },
            record_topic_id: dead_letter.story.topic_id.map(|id| id.to_string()),
            timestamp,
            attempts,
            first_failure,
            last_failure,
            error,
            group,
            member,
            headers_unreadable,
            replays: dead_letter.replays(),
            key: dead_letter.key.map(hex::encode),
            key_text: text_of(dead_letter.key),
            replayed: None,
            value_bytes: dead_letter.value.map(<[u8]>::len),
        }
    }
}

/// A record in the topic that is not a dead letter.
#[derive(Debug, Serialize)]
struct OtherRecord {
    partition: i32,
    offset: i64,
    reason: String,
}

impl OtherRecord {
    fn of(record: &Record, reason: String) -> Self {
        Self {
            partition: record.partition(),
            offset: record.offset(),
            reason,
        }
    }
}

/// Returns the bytes as text, if they are UTF-8.
fn text_of(bytes: Option<&[u8]>) -> Option<String> {
    std::str::from_utf8(bytes?).ok().map(str::to_owned)
}

/// Formats milliseconds since 1970 as a time in UTC, to the second.
fn format_time(millis: Option<i64>) -> Option<String> {
    Some(
        jiff::Timestamp::from_second(millis? / 1_000)
            .ok()?
            .to_string(),
    )
}

/// Shows bytes as text if they are text without control characters, else in hexadecimal.
fn format_bytes(bytes: Option<&[u8]>) -> String {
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
    fn printable_bytes_are_shown_as_text() {
        assert_eq!(format_bytes(None), "null");
        assert_eq!(format_bytes(Some(b"")), "\"\"");
        assert_eq!(format_bytes(Some("k\u{e9}y".as_bytes())), "\"k\u{e9}y\"");
        assert_eq!(format_bytes(Some(b"\x00\xff")), "0x00ff");
        assert_eq!(format_bytes(Some(b"a\n")), "0x610a");
    }
}
