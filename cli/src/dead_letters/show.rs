//! `keyway dead-letters show`: the details of one dead letter.

use std::fmt::Write as _;
use std::ops::ControlFlow;
use std::process::ExitCode;

use keyway::dead_letters::DeadLetter;
use keyway::group::{Group, OpenTransactions};
use keyway::{Reason, RecordId, TopicPartition};
use keyway_registry::__private::decode_value;
use keyway_registry::{Registry, VALUE_SCHEMA_ID_HEADER};
use serde::Serialize;
use serde_json::value::RawValue;

use super::{
    DeadLetterJson, READER_GROUP, TopicArgs, for_each_record, format_bytes, format_time, text_of,
};
use crate::cluster::CommandError;
use crate::output::{escape, exit, print_json, print_text};
use crate::parse;
use crate::registry::RegistryOption;

/// Show one dead letter: the original record, with its headers in order, and why it failed
///
/// Prints the same fields as list, and "value":"<hex>"|null,"headers":[["name","<hex>"|null],..]. These are the
/// record's own headers in their order, with duplicates. If a header's name is not text, it is shown in hexadecimal
/// after 0x. "value_text" and "headers_text" have the values that are UTF-8 as text.
///
/// With --schema-registry it adds "decoded":<JSON>, or "decode_error":"..".
///
/// Exit code 1 if there is no such record, or if it is not a dead letter.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(super) topic_args: TopicArgs,

    /// A name that list prints: the dead letter's PARTITION/OFFSET, or its record's TOPIC/PARTITION/OFFSET. A record
    /// that failed several times shows its latest dead letter
    #[arg(value_name = "NAME", value_parser = Name::parse, required_unless_present_all = ["partition", "offset"], conflicts_with_all = ["partition", "offset"])]
    name: Option<Name>,

    /// Partition of the dead letter, instead of its name
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,

    /// Offset of the dead letter, instead of its name
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    offset: Option<i64>,

    #[command(flatten)]
    registry: RegistryOption,
}

/// The position of a dead letter, or of its original record.
#[derive(Clone, Debug)]
enum Name {
    Letter(i32, i64),
    Record(RecordId),
}

impl Name {
    fn parse(text: &str) -> Result<Self, String> {
        let numbers = text
            .trim()
            .split_once('/')
            .and_then(|(partition, offset)| Some((partition.parse().ok()?, offset.parse().ok()?)));
        match numbers {
            Some((partition @ 0.., offset @ 0..)) => Ok(Self::Letter(partition, offset)),
            _ => parse::record(text)
                .map(Self::Record)
                .map_err(|_| "a name like 0/17 or orders/4/5112".to_owned()),
        }
    }
}

/// Returns the partition and offset of the dead letter that the options name.
fn locate(args: &Args, group: &Group) -> Result<(i32, i64), CommandError> {
    let record = match &args.name {
        None => return Ok(args.partition.zip(args.offset).unwrap_or_default()),
        Some(Name::Letter(partition, offset)) => return Ok((*partition, *offset)),
        Some(Name::Record(record)) if record.topic == args.topic_args.topic => {
            return Ok((record.partition, record.offset));
        }
        Some(Name::Record(record)) => record,
    };
    let (wanted, mut latest) = ((&record.topic, record.partition, record.offset), None);
    for_each_record(
        group,
        args.topic_args.partitions(group)?,
        |letter, decoded| {
            if decoded.is_ok_and(|DeadLetter { story, .. }| {
                (&story.topic, story.partition, story.offset) == wanted
            }) {
                latest = latest.max(Some((
                    letter.timestamp(),
                    letter.partition(),
                    letter.offset(),
                )));
            }
            ControlFlow::Continue(())
        },
    )?;
    let missing = || {
        no_such_record(format!(
            "there is no dead letter of {}/{}/{}",
            wanted.0, wanted.1, wanted.2
        ))
    };
    latest
        .map(|(_, partition, offset)| (partition, offset))
        .ok_or_else(missing)
}

/// The value as the schema registry decodes it.
#[derive(Debug, Serialize)]
enum Decoded {
    /// Kept as text, since a `Value` can't hold a lone surrogate.
    #[serde(rename = "decoded")]
    Json(Box<RawValue>),
    #[serde(rename = "decode_error")]
    Error(String),
}

impl Decoded {
    /// Returns `None` for a null value.
    fn of(registry: &Registry, dead_letter: &DeadLetter<'_>) -> Option<Self> {
        let value = dead_letter.value?;
        let id = dead_letter
            .headers
            .iter()
            .rfind(|header| header.name() == Some(VALUE_SCHEMA_ID_HEADER));
        let decode = || -> Result<_, Reason> {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()
                .map_err(Reason::of)?;
            let id = id.and_then(|header| header.value());
            let decoded =
                runtime.block_on(decode_value(registry, &dead_letter.story.topic, value, id))?;
            // In valid JSON these are always whitespace.
            RawValue::from_string(decoded.json.replace(['\r', '\n', '\t'], " ")).map_err(Reason::of)
        };
        Some(decode().map_or_else(|error| Self::Error(error.into()), Self::Json))
    }
}

#[derive(Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    letter: DeadLetterJson,
    value: Option<String>,
    headers: Vec<(String, Option<String>)>,
    /// The value as text, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_text: Option<String>,
    /// The value of each header as text; `None` if it is null or not UTF-8.
    headers_text: Vec<Option<String>>,
    #[serde(flatten)]
    decoded: Option<Decoded>,
    #[serde(skip)]
    text: String,
}

pub(super) fn show(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    let client = args
        .topic_args
        .target
        .connection(Some(READER_GROUP))?
        .client;
    let registry = args.registry.open(&client)?;
    let group = args
        .topic_args
        .open(READER_GROUP, OpenTransactions::LookPast)?;
    let (number, offset) = locate(args, &group)?;
    let partition = TopicPartition::new(&*args.topic_args.topic, number);
    if !args.topic_args.partitions(&group)?.contains(&partition) {
        return Err(no_such_record(format!("there is no partition {partition}")));
    }
    let mut found = None;
    group.read(&[(partition.clone(), offset)], |record| {
        if record.offset() == offset {
            let decoded = DeadLetter::open(record);
            found = Some(decoded.map(|dead_letter| {
                Report::of(
                    DeadLetterJson::of(record, &dead_letter),
                    &dead_letter,
                    registry.as_ref(),
                )
            }));
        }
        ControlFlow::Break(())
    })?;
    let position = format!("{partition} at offset {offset}");
    let report = match found {
        Some(Ok(report)) => report,
        Some(Err(why)) => {
            return Err(CommandError::NotFound {
                name: "no_dead_letter",
                error: format!("{position} is not a dead letter: {why}"),
            });
        }
        None => return Err(no_such_record(format!("there is no record in {position}"))),
    };
    if json {
        print_json(&report)?;
    } else {
        print_text(&report.text)?;
    }
    Ok(exit::SUCCESS)
}

fn no_such_record(error: String) -> CommandError {
    CommandError::NotFound {
        name: "no_such_record",
        error,
    }
}

impl Report {
    fn of(
        letter: DeadLetterJson,
        dead_letter: &DeadLetter<'_>,
        registry: Option<&Registry>,
    ) -> Self {
        let decoded = registry.and_then(|registry| Decoded::of(registry, dead_letter));
        let headers = dead_letter.headers.iter().map(|header| {
            let name = match header.name() {
                Some(name) => name.to_owned(),
                None => format!("0x{}", hex::encode(header.name_bytes())),
            };
            (name, header.value().map(hex::encode))
        });
        Self {
            value: dead_letter.value.map(hex::encode),
            headers: headers.collect(),
            value_text: text_of(dead_letter.value),
            headers_text: dead_letter
                .headers
                .iter()
                .map(|header| text_of(header.value()))
                .collect(),
            text: to_text(&letter, dead_letter, decoded.as_ref()),
            decoded,
            letter,
        }
    }
}

fn to_text(
    letter: &DeadLetterJson,
    dead_letter: &DeadLetter<'_>,
    decoded: Option<&Decoded>,
) -> String {
    let mut text = String::new();
    let mut line = |name: &str, value: String| {
        // Writing to a string never fails.
        let _ = writeln!(text, "{name:<14}{}", escape::line(&value));
    };
    let failure = &dead_letter.story;
    line(
        "record",
        format!("{}/{}/{}", failure.topic, failure.partition, failure.offset),
    );

    for (name, value) in [
        ("topic id", letter.record_topic_id.clone()),
        ("timestamp", format_time(failure.timestamp)),
        (
            "attempts",
            failure.attempts.map(|attempts| attempts.to_string()),
        ),
        ("first failure", format_time(failure.first_failure)),
        ("last failure", format_time(failure.last_failure)),
        ("error", failure.error.clone()),
        ("group", failure.group.clone()),
        ("member", failure.member.clone()),
        (
            "replays",
            (letter.replays > 0).then(|| letter.replays.to_string()),
        ),
        ("headers lost", letter.headers_unreadable.clone()),
    ] {
        if let Some(value) = value {
            line(name, value);
        }
    }
    line("key", format_bytes(dead_letter.key));
    for header in &dead_letter.headers {
        let name = format_bytes(Some(header.name_bytes()));
        line(
            "header",
            format!("{name} = {}", format_bytes(header.value())),
        );
    }
    line("value", format_bytes(dead_letter.value));
    match decoded {
        Some(Decoded::Json(json)) => line("decoded", json.to_string()),
        Some(Decoded::Error(error)) => line("decode error", error.clone()),
        None => {}
    }
    text
}
