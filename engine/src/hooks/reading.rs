//! Reading a topic during a preparation, through outages and open transactions.

use std::ops::{ControlFlow, Range};
use std::sync::PoisonError;
use std::time::Duration;

use super::Preparation;
use crate::group::GroupError;
use crate::kafka::{ClientError, TopicPartition};
use crate::record::Record;
use crate::runbook;

/// The wait after a question without an answer: about as long as the election of a leader takes.
const ASK_AGAIN: Duration = Duration::from_millis(500);

pub(crate) type Visit<'v> = &'v mut dyn FnMut(&Record) -> ControlFlow<()>;

/// A client that reads logs. Each call gives up after some seconds without progress.
pub(crate) trait Logs: Send {
    /// Returns the first offset of a log and one past its last, open transactions included.
    fn range(&self, partition: &TopicPartition) -> Result<Range<i64>, GroupError>;

    /// Visits the committed records within these offsets.
    fn visit(
        &self,
        partition: &TopicPartition,
        offsets: Range<i64>,
        visit: Visit<'_>,
    ) -> Result<(), GroupError>;
}

/// Returns the error of a read that is not tried again.
pub(crate) fn refused(error: ClientError) -> GroupError {
    let about = "the records for a preparation";
    GroupError::Refused { about, error }
}

impl Preparation {
    /// Returns the first offset of any partition's log, and one past its last. Blocks, as [`read`](Self::read) does.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub fn log_range(&self, partition: &TopicPartition) -> Result<Range<i64>, GroupError> {
        self.until_answered(|logs| logs.range(partition))
    }

    /// Visits the committed records of any partition, from the offset `from` to the end that its log has now, or until the
    /// visitor breaks. Returns the [range of that log](Self::log_range), and sets the [`progress`](Self::progress) in offsets.
    ///
    /// Blocks, so call it within [`spawn`](Self::spawn). Open transactions and brokers that don't answer are waited for as long
    /// as the partition is assigned. No record is visited twice.
    ///
    /// # Errors
    /// When the partition does not exist or may not be read, and when the preparation is cancelled.
    pub fn read(
        &self,
        partition: &TopicPartition,
        from: i64,
        mut visit: impl FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<Range<i64>, GroupError> {
        let log = self.log_range(partition)?;
        let first = from.max(log.start).min(log.end);
        let total = log.end.abs_diff(first);
        self.progress(0, total);
        let mut next = first;
        self.until_answered(|logs| {
            logs.visit(partition, next..log.end, &mut |record| {
                if self.is_cancelled() {
                    return ControlFlow::Break(());
                }
                next = record.offset() + 1;
                self.progress(next.abs_diff(first), total);
                visit(record)
            })
        })?;
        self.progress(total, total);
        Ok(log)
    }

    /// Repeats a question until it has an answer or a refusal, or the preparation is cancelled.
    fn until_answered<T>(
        &self,
        mut ask: impl FnMut(&dyn Logs) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        let kept = || self.logs.lock().unwrap_or_else(PoisonError::into_inner);
        // Taken out, so that a visitor or another thread may read too.
        let logs = kept().take();
        let logs = logs.map_or_else(|| self.preparers.open(), Ok)?;
        while !self.is_cancelled() {
            match ask(&*logs) {
                // The reader has logged it.
                Err(GroupError::Hidden { .. }) => {}
                Err(error @ GroupError::NoAnswer { .. }) => {
                    tracing::warn!(
                        partition = %self.partition,
                        %error,
                        runbook = runbook::PREPARING,
                        "a topic can't be read for the preparation of a partition: trying again"
                    );
                    std::thread::sleep(ASK_AGAIN);
                }
                // The read may have been cut short.
                _ if self.is_cancelled() => {}
                answer => {
                    *kept() = Some(logs);
                    return answer;
                }
            }
        }
        Err(refused(ClientError::Closed))
    }
}
