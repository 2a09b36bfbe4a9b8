//! The processes of the `exec-` rows: the plain loop, and the child that it shares with Keyway.

use std::env;
use std::error::Error;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use keyway_tests::cluster;
use rdkafka::Message as _;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::message::BorrowedMessage;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::run::RunResult;
use crate::contender::tune_fetching;

/// What the values are.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum Format {
    Json,
    Binary,
}

/// The arguments of the plain loop.
#[derive(Debug, clap::Parser)]
pub struct ExecLoop {
    #[arg(long)]
    brokers: String,
    #[arg(long)]
    group: String,
    #[arg(long)]
    topic: String,
    #[arg(long)]
    records: usize,
    #[arg(long)]
    format: Format,
}

#[derive(Deserialize)]
struct Response<'a> {
    offset: i64,
    outcome: &'a str,
}

impl ExecLoop {
    /// Writes each record to a child as one line, and reads its response. Commits at the end.
    ///
    /// # Errors
    /// If the consumer or the child fails.
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        let consumer: BaseConsumer = tune_fetching(&mut cluster::client(&self.brokers))
            .set("group.id", &self.group)
            .set("auto.offset.reset", "earliest")
            .set("enable.auto.commit", "false")
            .create()?;
        consumer.subscribe(&[&self.topic])?;
        let mut child = Command::new(env::current_exe()?)
            .arg("exec-child")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut stdin = child.stdin.take().expect("the child's stdin is piped");
        let mut stdout = BufReader::new(child.stdout.take().expect("the child's stdout is piped"));
        let mut line = Vec::new();
        for record in consumer.iter().take(self.records) {
            let record = record?;
            line.clear();
            self.write_request(&record, &mut line)?;
            stdin.write_all(&line)?;
            line.clear();
            stdout.read_until(b'\n', &mut line)?;
            let response: Response<'_> = serde_json::from_slice(&line)?;
            if (response.offset, response.outcome) != (record.offset(), "done") {
                return Err("the child did not complete its record".into());
            }
        }
        consumer.commit_consumer_state(CommitMode::Sync)?;
        drop(stdin);
        child.wait()?;
        Ok(())
    }

    fn write_request(&self, record: &BorrowedMessage<'_>, line: &mut Vec<u8>) -> RunResult {
        let (topic, partition, offset) = (record.topic(), record.partition(), record.offset());
        write!(
            line,
            r#"{{"topic":"{topic}","partition":{partition},"offset":{offset},"key":"#
        )?;
        serde_json::to_writer(
            &mut *line,
            str::from_utf8(record.key().unwrap_or_default())?,
        )?;
        line.extend(br#","value":"#);
        let value = record.payload().unwrap_or_default();
        match self.format {
            Format::Json => {
                serde_json::from_str::<IgnoredAny>(str::from_utf8(value)?)?;
                line.extend(value);
            }
            Format::Binary => {
                let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
                line.extend(br#"{"hex":""#);
                line.extend(
                    value
                        .iter()
                        .flat_map(|byte| [digit(byte >> 4), digit(byte & 0xf)]),
                );
                line.extend(br#""}"#);
            }
        }
        line.extend(b"}\n");
        Ok(())
    }
}

/// Runs the child, which completes each record on stdin.
///
/// # Errors
/// If a request's value is not an object, as both embedded JSON and hexadecimal bytes are.
pub fn respond() -> Result<(), Box<dyn Error>> {
    let mut stdout = io::stdout().lock();
    for line in io::stdin().lines() {
        let line = line?;
        let (head, _) = line
            .split_once(r#","value":{"#)
            .ok_or("the request's value is not an object")?;
        let (_, rest) = head
            .split_once(r#""offset":"#)
            .ok_or("the request has no offset")?;
        let offset = rest.split(',').next().unwrap_or_default();
        writeln!(stdout, r#"{{"offset":{offset},"outcome":"done"}}"#)?;
    }
    Ok(())
}
