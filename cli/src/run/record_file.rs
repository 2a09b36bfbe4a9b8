//! `--record FILE`: appends each record to a file, as a record block.
//!
//! The file has a single writer, which knows its length, so after a failed write the incomplete block is truncated.
//! After a kill, the next run does that. A record is written before its call, so a torn one is still incomplete.

use std::collections::HashSet;
use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keyway::{Record, RecordId, TopicPartition};
use keyway_records::{Header, ReadError, Record as Block, RecordReader, append_record};
use rustix::fs::{FlockOperation, flock};

use super::torn_tail::is_torn;
use crate::output::error::FatalError;

/// The timestamp of a block that has none.
const NO_TIMESTAMP: i64 = -1;

/// The buffer size for validating an existing file.
const READ_BUFFER_BYTES: usize = 1024 * 1024;

/// The reason why a file can't be appended to.
#[derive(Debug)]
pub(super) enum OpenError {
    Io(io::Error),
    /// The path is a pipe or a device.
    NotRegularFile,
    /// Another process holds the file's lock.
    Locked,
    /// The file does not consist of record blocks, or it is corrupt.
    Damaged(ReadError),
}

impl OpenError {
    pub(super) fn of(&self, path: &Path) -> String {
        let path = path.display();
        match self {
            Self::Io(error) => format!("{path} can't be written: {error}"),
            Self::NotRegularFile => format!("{path} is not a regular file"),
            Self::Locked => format!("{path} is being written by another process"),
            Self::Damaged(ReadError::Torn { offset, .. }) => format!(
                "{path} has a block at byte {offset} that reaches past the end of the file, and may be corrupt rather \
                 than incomplete. Everything before it can be read. Use another file, or discard the rest (truncate -s \
                 {offset} {path})"
            ),
            Self::Damaged(error) => format!("{path} is not a file of record blocks: {error}"),
        }
    }
}

/// Appends records to a file.
pub(super) struct RecordFile {
    path: PathBuf,
    state: Mutex<State>,
    fatal_error: FatalError,
}

struct State {
    file: File,
    block: Vec<u8>,
    /// The length of the file.
    bytes: u64,
    /// The number of recorded records whose headers did not all fit into a block.
    without_headers: u64,
    /// The records whose last call was attempt 1, and has failed.
    awaiting_retry: HashSet<RecordId>,
}

impl RecordFile {
    /// Opens the file for appending and checks or repairs its contents. Creates it for its owner alone if it does not exist.
    pub(super) fn open(path: &Path) -> Result<Self, OpenError> {
        let mut options = OpenOptions::new();
        let file = options
            .create(true)
            .read(true)
            .append(true)
            .mode(0o600)
            .open(path)
            .map_err(OpenError::Io)?;
        if !file.metadata().map_err(OpenError::Io)?.is_file() {
            return Err(OpenError::NotRegularFile);
        }
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(OpenError::Locked),
            Err(error) => return Err(OpenError::Io(error.into())),
        }
        let bytes = match scan(&file) {
            Ok(bytes) => bytes,
            Err(error) => repair(path, &file, error)?,
        };
        Ok(Self {
            path: path.to_owned(),
            state: Mutex::new(State {
                file,
                block: Vec::new(),
                bytes,
                without_headers: 0,
                awaiting_retry: HashSet::new(),
            }),
            fatal_error: FatalError::default(),
        })
    }

    /// Returns the error that is set when a write fails.
    pub(super) fn fatal_error(&self) -> FatalError {
        Arc::clone(&self.fatal_error)
    }

    /// Appends a record when its first attempt begins.
    pub(super) fn started(&self, record: &Record) {
        let mut state = self.state();
        if state.forget(record) || record.attempt() > 1 {
            return;
        }
        // Appending after a failed write would leave a gap in the file.
        if self.fatal_error.get().is_some() {
            return;
        }
        if let Err(error) = state.append(record) {
            let suffix = match state.file.set_len(state.bytes) {
                Ok(()) => String::new(),
                Err(error) => format!("; the rest could not be truncated ({error})"),
            };
            let _ = self.fatal_error.set(format!(
                "{} can't be written: {error}; the remaining records stay incomplete, and the file is complete up to byte {}{suffix}",
                self.path.display(),
                state.bytes
            ));
        }
    }

    /// Remembers a record whose first call has failed. If that used no attempt, the next call is attempt 1 again.
    pub(super) fn failed(&self, record: &Record) {
        if record.attempt() == 1 {
            self.state().awaiting_retry.insert(record.id());
        }
    }

    pub(super) fn completed(&self, record: &Record) {
        self.state().forget(record);
    }

    pub(super) fn left(&self, partition: &TopicPartition) {
        let is_other =
            |id: &RecordId| id.partition != partition.partition || id.topic != *partition.topic;
        self.state().awaiting_retry.retain(is_other);
    }

    /// Returns the warning to print at exit.
    pub(super) fn report(&self) -> Option<String> {
        let (path, count) = (self.path.display(), self.state().without_headers);
        (count > 0).then(|| {
            format!(
                "{path}: {count} records lack some of their headers, because a record block can't store them: their names \
                 are not UTF-8, there are too many, or they break Kafka's protocol"
            )
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads all blocks, and returns their total length.
fn scan(file: &File) -> Result<u64, ReadError> {
    let mut blocks = RecordReader::new(BufReader::with_capacity(READ_BUFFER_BYTES, file));
    while blocks.read()?.is_some() {}
    Ok(blocks.offset())
}

/// Truncates the file if the error is a torn last block. Returns the new length.
fn repair(path: &Path, file: &File, error: ReadError) -> Result<u64, OpenError> {
    let ReadError::Torn {
        offset, present, ..
    } = error
    else {
        return Err(OpenError::Damaged(error));
    };
    let mut tail = vec![0; present as usize];
    file.read_exact_at(&mut tail, offset)
        .map_err(OpenError::Io)?;
    if !is_torn(offset, &tail) {
        return Err(OpenError::Damaged(error));
    }
    file.set_len(offset).map_err(OpenError::Io)?;
    tracing::warn!(
        runbook = crate::output::log::SETTINGS,
        "{}: removed an incomplete last block of {present} bytes, at byte {offset}",
        path.display()
    );
    Ok(offset)
}

impl State {
    /// Returns true if the record was awaiting a retry.
    fn forget(&mut self, record: &Record) -> bool {
        !self.awaiting_retry.is_empty() && self.awaiting_retry.remove(&record.id())
    }

    fn append(&mut self, record: &Record) -> io::Result<()> {
        let (headers, has_all) = headers(record);
        let mut block = Block {
            key: record.key(),
            value: record.value(),
            timestamp: record.timestamp().unwrap_or(NO_TIMESTAMP),
            headers,
        };
        self.block.clear();
        let mut has_all_headers = has_all;
        if append_record(&block, &mut self.block).is_err() {
            // The record has more headers than a block can hold, so write it without any. A block's other limits are
            // all above librdkafka's.
            has_all_headers = false;
            block.headers.clear();
            self.block.clear();
            append_record(&block, &mut self.block).map_err(io::Error::other)?;
        }
        self.file.write_all(&self.block)?;
        self.bytes += self.block.len() as u64;
        self.without_headers += u64::from(!has_all_headers);
        Ok(())
    }
}

/// Returns the headers that fit into a block, and true if these are all.
fn headers(record: &Record) -> (Vec<Header<'_>>, bool) {
    let Ok(headers) = record.headers() else {
        return (Vec::new(), false);
    };
    let mut has_all = true;
    let storable = headers.filter_map(|header| {
        let name = header.name();
        has_all &= name.is_some();
        Some(Header {
            name: name?,
            value: header.value(),
        })
    });
    (storable.collect(), has_all)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use keyway::testing::{TestEngine, TestRecord};
    use keyway::{ClientConfig, Keyway};

    use super::*;

    /// Headers that a block can't store are omitted and reported. The others keep their order, duplicates and nulls.
    #[test]
    fn only_non_utf8_headers_are_omitted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("records");
        let record_file = Arc::new(RecordFile::open(&path).unwrap());
        let recorder = Arc::clone(&record_file);
        let builder = Keyway::builder(ClientConfig::new())
            .group("g")
            .topics(["t"])
            .handler(move |record: &Record| recorder.started(record));
        let mut engine = TestEngine::new(builder).unwrap();
        let record = TestRecord::new("t", 0)
            .value("v")
            .header("a", "1")
            .header(b"\xff", "2")
            .null_header("a");
        engine.assign("t", 0).feed_record(record).run();
        let file = std::fs::read(&path).unwrap();
        let mut blocks = RecordReader::new(&file[..]);
        let record = blocks.read().unwrap().unwrap();
        let headers: Vec<_> = record
            .headers
            .iter()
            .map(|it| (it.name, it.value))
            .collect();
        assert_eq!(headers, [("a", Some(b"1".as_slice())), ("a", None)]);
        assert_eq!((record.key, record.value), (None, Some(b"v".as_slice())));
        assert_eq!(blocks.read().unwrap(), None);
        let report = record_file.report().unwrap();
        assert!(
            report.contains("1 records lack some of their headers"),
            "{report:?}"
        );
    }
}
