//! `keyway dead-letters list`: one line for each dead letter.

use std::ops::ControlFlow;
use std::process::ExitCode;

use keyway::TopicPartition;
use keyway::group::OpenTransactions;
use serde::Serialize;

use super::filter::Filter;
use super::progress::{Pass, committed, is_complete};
use super::summary::summary;
use super::{
    DeadLetterJson, HiddenOffset, OtherRecord, READER_GROUP, TopicArgs, for_each_record,
    format_bytes, format_time,
};
use crate::cluster::CommandError;
use crate::output::log::print_error;
use crate::output::table::{Row, or_unknown, pluralize, table, truncated};
use crate::output::{escape, exit, print_json, print_text};
use crate::parse;

/// List the records in a dead-letter topic, with what went wrong and when
///
/// Prints {"topic":..,"letters":[{"partition":..,"offset":..,"record":{"topic":..,"partition":..,"offset":..},
/// "timestamp":..,"attempts":..,"first_failure":..,"last_failure":..,"error":..,"group":..,"member":..,
/// "replays":..,"key":"<hex>"|null,"key_text":..,"value_bytes":..,"replayed":false},..],"others":[{"partition":..,"offset":..,"reason":..}],"more":false,
/// "hidden":[{"partition":..,"offset":..}]}.
///
/// Times are milliseconds since 1970. "others" are records in the topic that are not dead letters. "replays" is how
/// many times the record had been replayed before this failure. "hidden" are the offsets from which an open transaction
/// hides a partition's records.
///
/// Exit code 1 if the topic does not exist, or if some of it is hidden.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(super) topic_args: TopicArgs,

    #[command(flatten)]
    filter: Filter,

    /// The group in which replays store their progress, for the column REPLAYED [default: keyway-replay.TOPIC]
    #[arg(long, value_name = "GROUP")]
    progress_group: Option<String>,

    /// Count the dead letters per error instead. Prints
    /// {"topic":..,"total":N,"errors":[{"error":..,"count":N,"first":..,
    /// "last":..,"example":..}],"unlisted":N,"not_letters":N,"hidden":[..]}
    #[arg(long)]
    summary: bool,

    /// List at most N dead letters, or N errors of a summary. "more" in the output is true if the list was truncated
    #[arg(long, value_name = "N", default_value = "1000", value_parser = parse::count::<usize>)]
    limit: usize,
}

/// The command's output.
#[derive(Debug, Serialize)]
struct Report<'a> {
    topic: &'a str,
    letters: Vec<DeadLetterJson>,
    others: Vec<OtherRecord>,
    more: bool,
    hidden: Vec<HiddenOffset>,
}

pub(super) fn list(args: &Args, json: bool) -> Result<ExitCode, CommandError> {
    if args.summary {
        return summary(&args.topic_args, &args.filter, args.limit, json);
    }
    let group = args
        .topic_args
        .open(READER_GROUP, OpenTransactions::LookPast)?;
    let partitions = args.topic_args.partitions(&group)?;
    let mut report = Report {
        topic: &args.topic_args.topic,
        letters: Vec::new(),
        others: Vec::new(),
        more: false,
        hidden: Vec::new(),
    };
    report.hidden = for_each_record(&group, partitions.clone(), |record, decoded| {
        let is_match = decoded
            .as_ref()
            .is_ok_and(|dead_letter| args.filter.matches(record, dead_letter));
        if args.filter.is_set() && !is_match {
            return ControlFlow::Continue(());
        }
        if report.letters.len() + report.others.len() == args.limit {
            report.more = true;
            return ControlFlow::Break(());
        }
        match decoded {
            Ok(dead_letter) => report
                .letters
                .push(DeadLetterJson::of(record, &dead_letter)),
            Err(reason) => report.others.push(OtherRecord::of(record, reason)),
        }
        ControlFlow::Continue(())
    })?;
    if let Err(error) = mark_replayed(args, &partitions, &mut report.letters) {
        let why = match &error {
            CommandError::Options(error) => error.message(),
            _ => "the progress group can't be read",
        };
        print_error(format!(
            "which dead letters were replayed is unknown: {why}"
        ));
    }
    // Partitions arrive in the order in which their brokers respond.
    report
        .letters
        .sort_by_key(|letter| (letter.partition, letter.offset));
    report
        .others
        .sort_by_key(|other| (other.partition, other.offset));
    if json {
        print_json(&report)?;
    } else {
        print_text(&report.to_text())?;
    }
    Ok(if report.hidden.is_empty() {
        exit::SUCCESS
    } else {
        exit::negative()
    })
}

/// Marks the dead letters that a replay has committed as sent.
fn mark_replayed(
    args: &Args,
    partitions: &[TopicPartition],
    letters: &mut [DeadLetterJson],
) -> Result<(), CommandError> {
    let name = args
        .topic_args
        .progress_group(args.progress_group.as_deref())?;
    for pass in [Pass::First, Pass::Again] {
        let mut of_pass = letters
            .iter_mut()
            .filter(|letter| Pass::after(letter.replays) == pass)
            .peekable();
        if of_pass.peek().is_some() {
            let group = args
                .topic_args
                .target
                .open_named(&pass.group(&name), OpenTransactions::LookPast)?;
            let sent = committed(&group, partitions)?;
            for letter in of_pass {
                letter.replayed = Some(is_complete(&sent, (letter.partition, letter.offset)));
            }
        }
    }
    Ok(())
}

impl Report<'_> {
    fn to_text(&self) -> String {
        let row = |letter: &DeadLetterJson| Row {
            cells: [
                format!("{}/{}", letter.partition, letter.offset),
                format!(
                    "{}/{}/{}",
                    letter.record.topic, letter.record.partition, letter.record.offset
                ),
                format_bytes(
                    letter
                        .key
                        .as_deref()
                        .and_then(|key| hex::decode(key).ok())
                        .as_deref(),
                ),
                letter
                    .attempts
                    .map_or_else(String::new, |attempts| attempts.to_string()),
                or_unknown(format_time(letter.last_failure)),
                or_unknown(
                    letter
                        .replayed
                        .map(|replayed| if replayed { "yes" } else { "no" }),
                ),
                letter.error.clone().unwrap_or_default(),
            ]
            .map(|cell| truncated(&cell))
            .into(),
            below: Vec::new(),
        };
        let rows: Vec<Row> = self.letters.iter().map(row).collect();
        let mut text = table(
            &[
                "LETTER",
                "RECORD",
                "KEY",
                "ATTEMPTS",
                "FAILED AT",
                "REPLAYED",
                "ERROR",
            ],
            &rows,
        );
        for other in &self.others {
            text.push_str(&format!(
                "{}/{} is not a dead letter: {}\n",
                other.partition,
                other.offset,
                escape::line(&other.reason)
            ));
        }
        text.push_str(&pluralize(self.letters.len(), "dead letter"));
        text.push_str(if self.more {
            ", and more: see --limit\n"
        } else {
            "\n"
        });
        text
    }
}
