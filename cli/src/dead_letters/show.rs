//! `keyway dead-letters show`: the details of one dead letter.

use std::fmt::Write as _;
use std::ops::ControlFlow;
use std::process::ExitCode;

use keyway::dead_letters::DeadLetter;
use keyway::group::OpenTransactions;
use keyway::{Reason, TopicPartition};
use keyway_registry::{Registry, VALUE_SCHEMA_ID_HEADER};
use serde::Serialize;

use super::{DeadLetterJson, READER_GROUP, TopicArgs, format_bytes};
use crate::cluster::CommandError;
use crate::output::{escape, exit, print_json, print_text};
use crate::registry::RegistryOption;

/// Show one dead letter: the original record, with its headers in order, and why it failed
///
/// Prints the same fields as list, and "value":"<hex>"|null,"headers":[["name","<hex>"|null],..]. These are the
/// record's own headers in their order, with duplicates. If a header's name is not text, it is shown in hexadecimal
/// after 0x.
///
/// With --schema-registry it adds "decoded":<JSON>, or "decode_error":"..".
///
/// Exit code 1 if there is no such record, or if it is not a dead letter.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    topic_args: TopicArgs,

    /// Partition of the dead letter
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(i32).range(0..))]
    partition: i32,

    /// Offset of the dead letter
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    offset: i64,

    #[command(flatten)]
    registry: RegistryOption,
}

/// The value as the schema registry decodes it.
#[derive(Debug, Serialize)]
enum Decoded {
    #[serde(rename = "decoded")]
    Json(serde_json::Value),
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
            let json =
                runtime.block_on(registry.to_json(value, id.and_then(|header| header.value())))?;
            serde_json::from_str(&json).map_err(Reason::of)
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
    let partition = TopicPartition::new(&*args.topic_args.topic, args.partition);
    if !args.topic_args.partitions(&group)?.contains(&partition) {
        return Err(no_such_record(format!("there is no partition {partition}")));
    }
    let mut found = None;
    group.read(&[(partition.clone(), args.offset)], |record| {
        if record.offset() == args.offset {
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
    let position = format!("{partition} at offset {}", args.offset);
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
    match json {
        true => print_json(&report)?,
        false => print_text(&report.text)?,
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
    let number = |number: Option<i64>| number.map(|number| number.to_string());
    for (name, value) in [
        ("timestamp", number(failure.timestamp)),
        ("attempts", number(failure.attempts.map(i64::from))),
        ("first failure", number(failure.first_failure)),
        ("last failure", number(failure.last_failure)),
        ("error", failure.error.clone()),
        ("group", failure.group.clone()),
        ("member", failure.member.clone()),
        (
            "replays",
            Some(letter.replays.to_string()).filter(|_| letter.replays > 0),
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
