//! Reads a topic while a partition is being prepared, and waits out broker outages and open transactions.

use std::ops::{ControlFlow, Range};
use std::sync::PoisonError;
use std::time::Duration;

use keyway_causal::TopicId;

use super::Preparation;
use crate::api::errors::group::GroupError;
use crate::api::record::Record;
use crate::base::runbook;
use crate::kafka::{ClientError, TopicPartition};

/// Backoff after a request times out: about as long as a leader election takes.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// An item that a log read passes to its visitor.
pub(crate) enum Visited<'r> {
    Record(&'r Record),
    /// The read has advanced to this offset without a record, for example past transaction markers.
    Position(i64),
}

pub(crate) type Visit<'v> = &'v mut dyn FnMut(Visited<'_>) -> ControlFlow<()>;

/// A client that reads logs. Each call gives up after some seconds without progress.
pub(crate) trait LogReader: Send {
    /// Returns the log start offset and the log end offset, open transactions included.
    fn range(&self, partition: &TopicPartition) -> Result<Range<i64>, GroupError>;

    /// Returns the topic's current id; `None` for a log in memory.
    fn current_id(&self, _: &TopicPartition) -> Result<Option<TopicId>, GroupError> {
        Ok(None)
    }

    /// Visits the committed records within these offsets, which lie within the log's [range](Self::range).
    fn visit(
        &self,
        partition: &TopicPartition,
        offsets: Range<i64>,
        visit: Visit<'_>,
    ) -> Result<(), GroupError>;
}

/// Wraps a client error as a non-retriable read error.
pub(crate) fn fatal_read_error(error: ClientError) -> GroupError {
    let about = "the records needed to prepare a partition";
    GroupError::Refused { about, error }
}

impl Preparation {
    /// Returns the log start offset and log end offset of any partition. Blocks, as [`read`](Self::read) does.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub fn log_range(&self, partition: &TopicPartition) -> Result<Range<i64>, GroupError> {
        self.with_retries(|logs| logs.range(partition))
    }

    /// Visits the committed records of any partition, from the offset `from` to the current log end offset, or until
    /// the visitor breaks. Returns the [log's offset range](Self::log_range), and reports the
    /// [`progress`](Self::progress) in offsets.
    ///
    /// Blocks, so call it within [`spawn`](Self::spawn). Waits for open transactions and unresponsive brokers as long
    /// as the partition is assigned. No record is visited twice.
    ///
    /// # Errors
    /// When the partition does not exist or may not be read, and when the preparation is cancelled.
    pub fn read(
        &self,
        partition: &TopicPartition,
        from: i64,
        visit: impl FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<Range<i64>, GroupError> {
        self.read_log(partition, self.log_range(partition)?, from, visit)
    }

    /// Like [`read`](Self::read), with the log's range already known. The returned range starts later if a retry has found
    /// records deleted.
    pub(crate) fn read_log(
        &self,
        partition: &TopicPartition,
        mut log: Range<i64>,
        from: i64,
        mut visit: impl FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<Range<i64>, GroupError> {
        let first = from.max(log.start).min(log.end);
        let total = log.end.abs_diff(first);
        self.progress(0, total);
        let (mut next, mut is_retry) = (first, false);
        self.with_retries(|logs| {
            let mut end = log.end;
            if std::mem::replace(&mut is_retry, true) {
                let now = logs.range(partition)?;
                (log.start, end) = (now.start.max(log.start), now.end.min(end));
            }
            logs.visit(partition, next.max(log.start)..end, &mut |visited| {
                if self.is_cancelled() {
                    return ControlFlow::Break(());
                }
                let record;
                (next, record) = match visited {
                    Visited::Record(record) => (record.offset() + 1, Some(record)),
                    Visited::Position(position) => (position, None),
                };
                self.progress(next.abs_diff(first), total);
                record.map_or(ControlFlow::Continue(()), &mut visit)
            })
        })?;
        self.progress(total, total);
        Ok(log)
    }

    /// Retries a request until it succeeds, is rejected, or the preparation is cancelled.
    pub(crate) fn with_retries<T>(
        &self,
        mut request: impl FnMut(&dyn LogReader) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        let cached = || self.logs.lock().unwrap_or_else(PoisonError::into_inner);
        // Take the client out of the mutex, so that a visitor or another thread can read concurrently.
        let logs = cached().take();
        let logs = logs.map_or_else(|| self.preparers.open(), Ok)?;
        while !self.is_cancelled() {
            match request(&*logs) {
                // An open transaction blocks the read. The log reader has already logged that.
                Err(GroupError::Hidden { .. }) => {}
                Err(error @ GroupError::NoAnswer { .. }) => {
                    tracing::warn!(
                        partition = %self.partition,
                        %error,
                        runbook = runbook::PREPARING,
                        "failed to read a topic while preparing a partition; retrying"
                    );
                    std::thread::sleep(RETRY_BACKOFF);
                }
                // The cancellation may have truncated the read.
                _ if self.is_cancelled() => {}
                result => {
                    *cached() = Some(logs);
                    return result;
                }
            }
        }
        Err(fatal_read_error(ClientError::Closed))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use keyway_core::{Epoch, PartitionSlot};
    use keyway_offsets::{HoleMap, Offset};

    use super::*;
    use crate::api::hooks::{Preparers, Work};

    /// A log of transaction markers whose first read times out halfway. Records the range of each read, and has the given
    /// range after the first.
    #[derive(Clone)]
    struct MarkerOnlyLog(Arc<Mutex<Vec<Range<i64>>>>, Range<i64>);

    impl LogReader for MarkerOnlyLog {
        fn range(&self, _: &TopicPartition) -> Result<Range<i64>, GroupError> {
            let is_unread = self.0.lock().expect("no panic").is_empty();
            Ok(if is_unread { 0..1_000 } else { self.1.clone() })
        }

        fn visit(
            &self,
            _: &TopicPartition,
            offsets: Range<i64>,
            visit: Visit<'_>,
        ) -> Result<(), GroupError> {
            let mut reads = self.0.lock().expect("no panic");
            reads.push(offsets);
            if reads.len() > 1 {
                return Ok(());
            }
            assert!(visit(Visited::Position(500)).is_continue());
            Err(GroupError::NoAnswer {
                about: "records",
                within: Duration::ZERO,
                detail: String::new(),
            })
        }
    }

    impl Preparers for MarkerOnlyLog {
        fn spawn(&self, preparation: Preparation, work: Work) {
            preparation.run(work);
        }

        fn open(&self) -> Result<Box<dyn LogReader>, GroupError> {
            Ok(Box::new(self.clone()))
        }
    }

    /// Returns the result of a read whose retry finds this range, and the offsets that the retry requests.
    fn read_with_retry(found: Range<i64>) -> (Range<i64>, Range<i64>) {
        let markers = MarkerOnlyLog(Arc::default(), found);
        let partition = TopicPartition::new("t", 0);
        let preparation = Preparation {
            fold: None,
            checked_fold: Default::default(),
            partition: partition.clone(),
            assignment: (PartitionSlot(0), Epoch(1)),
            committed: None,
            topic_id: None,
            seek: None,
            records: crate::api::hooks::Completeness(HoleMap::caught_up(Offset::ZERO).into()),
            progress: Arc::default(),
            preparers: Arc::new(markers.clone()),
            logs: Mutex::default(),
            replies: None,
        };
        let log = preparation.read(&partition, 0, |_| panic!("the log has no record"));
        let reads = markers.0.lock().expect("no panic");
        assert_eq!((reads.len(), &reads[0]), (2, &(0..1_000)));
        (log.expect("a read"), reads[1].clone())
    }

    #[test]
    fn retry_resumes_after_the_markers_read() {
        assert_eq!(read_with_retry(0..1_200), (0..1_000, 500..1_000));
    }

    #[test]
    fn retry_reports_deleted_records() {
        assert_eq!(read_with_retry(700..900), (700..1_000, 700..900));
    }
}
