//! `--events FILE`: writes events as JSON lines, each before its effect can be seen.
//!
//! Each line is one write(2) to a file opened for appending, made by the event's thread before the engine continues. So
//! dependent events, such as the records of a lane, or a commit and the records that it covers, are in order in the
//! file. If the process is killed, every externally visible event is in the file.

use std::borrow::Cow;
use std::fs::{File, OpenOptions};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use keyway::{Observer, Record, TopicPartition};
use serde::Serialize;

/// The error of a failed write, after which the event log is incomplete. This repeats `output::error::FatalError`,
/// because the fault-injection tests include this file on its own.
type FatalError = Arc<OnceLock<String>>;

/// Escapes a line of JSON. It is passed in for the same reason.
type Escape = fn(&str) -> Cow<'_, str>;

/// Writes the events of one member.
pub(super) struct EventLog {
    file: Mutex<File>,
    member: String,
    escape: Escape,
    fatal_error: FatalError,
}

#[derive(Serialize)]
struct RecordLine<'a> {
    ns: u64,
    event: &'static str,
    member: &'a str,
    topic: &'a str,
    partition: i32,
    offset: i64,
    key: Option<String>,
    attempt: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

#[derive(Serialize)]
struct CommitLine<'a> {
    ns: u64,
    event: &'static str,
    member: &'a str,
    topic: &'a str,
    partition: i32,
    offset: i64,
    metadata: &'a str,
}

#[derive(Serialize)]
struct PartitionLine<'a> {
    ns: u64,
    event: &'static str,
    member: &'a str,
    topic: &'a str,
    partition: i32,
}

impl EventLog {
    /// Opens the file for appending, and creates it for its owner alone if it does not exist.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            file: Mutex::new(
                OpenOptions::new()
                    .create(true)
                    .append(true)
                    .mode(0o600)
                    .open(path)?,
            ),
            member: member(),
            escape: |line| Cow::Borrowed(line),
            fatal_error: FatalError::default(),
        })
    }

    /// Applies `escape` to each line.
    pub(super) fn escaped_by(self, escape: Escape) -> Self {
        Self { escape, ..self }
    }

    /// Returns the error that is set when a write fails.
    pub(super) fn fatal_error(&self) -> FatalError {
        Arc::clone(&self.fatal_error)
    }

    fn write(&self, line: &impl Serialize) {
        let result = serde_json::to_string(line)
            .map_err(io::Error::from)
            .and_then(|line| self.append((self.escape)(&(line + "\n")).as_bytes()));
        if let Err(error) = result {
            let _ = self
                .fatal_error
                .set(format!("the event log is incomplete: {error}"));
        }
    }

    /// Appends a line, with one write(2) unless the disk is full. A partial line is removed, since it would also corrupt
    /// the next one.
    fn append(&self, line: &[u8]) -> io::Result<()> {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let mut written = 0;
        let error = loop {
            match file.write(&line[written..]) {
                Ok(0) => break io::ErrorKind::WriteZero.into(),
                Ok(bytes) if written + bytes == line.len() => return Ok(()),
                Ok(bytes) => written += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => break error,
            }
        };
        if written > 0 {
            let _ = remove_last(&mut file, written as u64);
        }
        Err(error)
    }

    fn record(&self, event: &'static str, record: &Record, reason: Option<&str>) {
        self.write(&RecordLine {
            ns: now(),
            event,
            member: &self.member,
            topic: record.topic(),
            partition: record.partition(),
            offset: record.offset(),
            key: record.key().map(hex::encode),
            attempt: record.attempt(),
            reason,
        });
    }

    fn write_hold_event(
        &self,
        event: &'static str,
        partition: &TopicPartition,
        offset: i64,
        key: Option<&[u8]>,
    ) {
        self.write(&RecordLine {
            ns: now(),
            event,
            member: &self.member,
            topic: &partition.topic,
            partition: partition.partition,
            offset,
            key: key.map(hex::encode),
            attempt: 1,
            reason: None,
        });
    }

    fn partition(&self, event: &'static str, partition: &TopicPartition) {
        self.write(&PartitionLine {
            ns: now(),
            event,
            member: &self.member,
            topic: &partition.topic,
            partition: partition.partition,
        });
    }
}

impl Observer for EventLog {
    fn started(&self, record: &Record) {
        self.record("start", record, None);
    }

    fn done(&self, record: &Record) {
        self.record("done", record, None);
    }

    fn dead(&self, record: &Record) {
        self.record("dead", record, None);
    }

    fn failed(&self, record: &Record, error: &str) {
        self.record("failed", record, Some(error));
    }

    fn held(&self, partition: &TopicPartition, offset: i64, key: Option<&[u8]>) {
        self.write_hold_event("held", partition, offset, key);
    }

    fn released(&self, partition: &TopicPartition, offset: i64, key: Option<&[u8]>) {
        self.write_hold_event("released", partition, offset, key);
    }

    fn assigned(&self, partition: &TopicPartition) {
        self.partition("assigned", partition);
    }

    fn revoked(&self, partition: &TopicPartition) {
        self.partition("revoked", partition);
    }

    fn lost(&self, partition: &TopicPartition) {
        self.partition("lost", partition);
    }

    fn committed(&self, partition: &TopicPartition, offset: i64, metadata: &str) {
        self.write(&CommitLine {
            ns: now(),
            event: "committed",
            member: &self.member,
            topic: &partition.topic,
            partition: partition.partition,
            offset,
            metadata,
        });
    }
}

/// Removes the last bytes written, unless another member shares the file and has appended to it since.
fn remove_last(file: &mut File, bytes: u64) -> io::Result<()> {
    let end = file.stream_position()?;
    if file.metadata()?.len() == end {
        file.set_len(end.saturating_sub(bytes))
    } else {
        Ok(())
    }
}

/// Returns nanoseconds since 1970.
fn now() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_nanos() as u64)
}

/// Returns a unique member name, even if the PID is reused later or on another machine.
fn member() -> String {
    let random = RandomState::new().hash_one(now());
    format!("{}-{random:016x}", std::process::id())
}
