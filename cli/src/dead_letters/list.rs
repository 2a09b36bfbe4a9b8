//! `keyway dead-letters list`: one line for each dead letter.

use std::ops::ControlFlow;
use std::process::ExitCode;

use keyway::group::OpenTransactions;
use serde::Serialize;

use super::filter::Filter;
use super::summary::summary;
use super::{Hidden, LetterAnswer, Letters, Other, READER, each, readable};
use crate::cluster::table::{Row, counted, table};
use crate::cluster::{Fault, answer, say};
use crate::{exit, units};

/// List the records in a dead-letter topic, with what went wrong and when
///
/// Answers {"topic":..,"letters":[{"partition":..,"offset":..,"record":{"topic":..,"partition":..,"offset":..},
/// "timestamp":..,"attempts":..,"first_failure":..,"last_failure":..,"error":..,"group":..,"member":..,
/// "replays":..,"key":"<hex>"|null,"value_bytes":..},..],"others":[{"partition":..,"offset":..,"reason":..}],"more":false,
/// "hidden":[{"partition":..,"offset":..}]}.
///
/// Times are milliseconds since 1970. "others" are records in the topic that are not dead letters. "replays" is how many
/// times a record had been sent back before it became this letter. "hidden" are places from which an open transaction
/// hides a partition.
///
/// Exit code 1 if the topic does not exist, or if some of it is hidden.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    letters: Letters,

    #[command(flatten)]
    filter: Filter,

    /// Count the letters of each error instead. Answers {"topic":..,"total":N,"errors":[{"error":..,"count":N,"first":..,
    /// "last":..,"example":..}],"unlisted":N,"not_letters":N,"hidden":[..]}
    #[arg(long)]
    summary: bool,

    /// List at most N dead letters, or N errors of a summary. "more" in the answer tells if others follow
    #[arg(long, value_name = "N", default_value = "1000", value_parser = units::count::<usize>)]
    limit: usize,
}

/// The whole answer.
#[derive(Debug, Serialize)]
struct Answer<'a> {
    topic: &'a str,
    letters: Vec<LetterAnswer>,
    others: Vec<Other>,
    more: bool,
    hidden: Vec<Hidden>,
}

pub(super) fn list(args: &Args, json: bool) -> Result<ExitCode, Fault> {
    if args.summary {
        return summary(&args.letters, &args.filter, args.limit, json);
    }
    let group = args.letters.open(READER, OpenTransactions::LookPast)?;
    let partitions = args.letters.partitions(&group)?;
    let mut whole = Answer {
        topic: &args.letters.topic,
        letters: Vec::new(),
        others: Vec::new(),
        more: false,
        hidden: Vec::new(),
    };
    whole.hidden = each(&group, partitions, |record, opened| {
        let is_taken = opened
            .as_ref()
            .is_ok_and(|dead| args.filter.takes(record, dead));
        if args.filter.is_set() && !is_taken {
            return ControlFlow::Continue(());
        }
        if whole.letters.len() + whole.others.len() == args.limit {
            whole.more = true;
            return ControlFlow::Break(());
        }
        match opened {
            Ok(dead) => whole.letters.push(LetterAnswer::of(record, &dead)),
            Err(reason) => whole.others.push(Other::of(record, reason)),
        }
        ControlFlow::Continue(())
    })?;
    // Partitions come as their brokers answer.
    whole
        .letters
        .sort_by_key(|letter| (letter.partition, letter.offset));
    whole
        .others
        .sort_by_key(|other| (other.partition, other.offset));
    match json {
        true => answer(&whole)?,
        false => say(&whole.to_text())?,
    }
    Ok(match whole.hidden.is_empty() {
        true => exit::SUCCESS,
        false => exit::negative(),
    })
}

impl Answer<'_> {
    fn to_text(&self) -> String {
        let row = |letter: &LetterAnswer| Row {
            cells: vec![
                format!("{}/{}", letter.partition, letter.offset),
                format!(
                    "{}/{}/{}",
                    letter.record.topic, letter.record.partition, letter.record.offset
                ),
                readable(
                    letter
                        .key
                        .as_deref()
                        .and_then(|key| hex::decode(key).ok())
                        .as_deref(),
                ),
                letter
                    .attempts
                    .map_or_else(String::new, |made| made.to_string()),
                letter.error.clone().unwrap_or_default().replace('\n', " "),
            ],
            below: Vec::new(),
        };
        let rows: Vec<Row> = self.letters.iter().map(row).collect();
        let mut text = table(&["LETTER", "RECORD", "KEY", "ATTEMPTS", "ERROR"], &rows);
        for other in &self.others {
            text.push_str(&format!(
                "{}/{} is not a dead letter: {}\n",
                other.partition, other.offset, other.reason
            ));
        }
        text.push_str(&counted(self.letters.len(), "letter"));
        text.push_str(match self.more {
            true => ", and more: see --limit\n",
            false => "\n",
        });
        text
    }
}
