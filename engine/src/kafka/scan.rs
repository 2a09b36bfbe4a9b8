//! Reads a range of offsets without joining a group or committing.
//!
//! A broker delivers the records before the first open transaction, and then reports EOF. If that is below the end of
//! the range, the partition is *hidden* from there on until the transaction ends.
//!
//! Transaction markers take up offsets but are not delivered, and compaction keeps them long after their records. A range may
//! begin with millions, so a rising consumer position counts as progress just as a record does.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::admin::AdminClient;
use super::errors::ClientError;
use super::group::LogRange;
use super::native::{Batch, MessageFailure, NativeRecord, PartitionList};
use super::source::unreadable::{drop_after_bad_batch, is_bad_batch};
use super::{TopicPartition, may_create_topics};

/// The max number of records that one poll returns.
const MAX_POLL_RECORDS: usize = 1_000;

/// The max duration of one poll. librdkafka keeps a poll's transaction markers in memory, and only then moves the position.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// How long to wait for a transaction before logging it. Most transactions end within a commit interval of 1 s.
const LOG_WAIT_AFTER: Duration = Duration::from_secs(2);

/// A scan of offset ranges in progress.
pub(crate) struct Scan<'o> {
    admin: &'o AdminClient,
    /// The partitions that were not read to the end of their range.
    unfinished: HashMap<TopicPartition, PendingRange>,
    /// All partitions, for queries of their positions.
    assigned: PartitionList,
    /// The max wait for an open transaction.
    transaction_wait: Duration,
    batch: Batch,
    records: Vec<NativeRecord>,
    failures: Vec<MessageFailure>,
    /// The error that follows the records that were returned last.
    error: Option<ClientError>,
}

/// The result of [`Scan::next`].
pub(crate) enum Polled {
    /// The next records; at least one.
    Records(Vec<NativeRecord>),
    /// The new positions of the partitions that advanced without a record. All records below them were returned.
    Advanced(Vec<i64>),
    /// Everything was read, except the [`hidden`](Scan::hidden) records.
    End,
}

/// A partition that was not read to the end of its range.
struct PendingRange {
    /// The next offset to read.
    position: i64,
    /// The consumer position that an earlier scan left. It stays until the partition has restarted, and is no progress.
    stale_position: Option<i64>,
    /// One past the last offset of the range.
    end: i64,
    hidden: Option<HiddenRange>,
}

/// An open transaction that hides the records after it.
struct HiddenRange {
    /// The first hidden offset.
    at: i64,
    since: Instant,
    is_logged: bool,
}

/// The max length of a topic's name in Kafka, in bytes.
const MAX_TOPIC_NAME: usize = 249;

impl AdminClient {
    /// Returns the number of a topic's partitions; 0 if it is missing or not authorized.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn partition_count(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<i32, ClientError> {
        if topic.is_empty() || topic.len() > MAX_TOPIC_NAME || topic.contains('\0') {
            return Ok(0);
        }
        // With auto-creation, a metadata request that names the topic could create it. Listing all topics costs more
        // but creates nothing.
        if may_create_topics(self.config()) {
            let all = self.partitions(timeout)?;
            return Ok(all.iter().filter(|tp| &*tp.topic == topic).count() as i32);
        }
        let count = self.client().partition_count(topic, timeout);
        count.map_err(ClientError::of)
    }

    /// Begins to read a range of each of these partitions. `transaction_wait` is how long to wait for an open transaction.
    ///
    /// # Errors
    /// When librdkafka rejects the assignment.
    pub(crate) fn read(
        &self,
        ranges: &[(TopicPartition, LogRange)],
        transaction_wait: Duration,
    ) -> Result<Scan<'_>, ClientError> {
        let ranges = ranges.iter().filter(|(_, range)| range.start < range.end);
        let pending = |range: &LogRange| PendingRange {
            position: range.start,
            stale_position: None,
            end: range.end,
            hidden: None,
        };
        let unfinished: HashMap<_, _> = ranges
            .clone()
            .map(|(tp, range)| (tp.clone(), pending(range)))
            .collect();
        let mut list = PartitionList::with_capacity(unfinished.len());
        for (tp, range) in ranges {
            list.push(&tp.topic, tp.partition, range.start, None, &[])
                .map_err(ClientError::of)?;
        }
        self.client()
            .assign_all(Some(&list))
            .map_err(ClientError::of)?;
        let mut scan = Scan {
            admin: self,
            unfinished,
            assigned: list,
            transaction_wait,
            batch: Batch::default(),
            records: Vec::new(),
            failures: Vec::new(),
            error: None,
        };
        for (tp, position) in scan.client_positions() {
            if let Some(pending) = scan.unfinished.get_mut(&tp) {
                pending.stale_position = Some(position);
            }
        }
        Ok(scan)
    }
}

impl Drop for Scan<'_> {
    /// Stops fetching, since a fetch at the end of a log would delay the client's later requests.
    fn drop(&mut self) {
        // A failure only leaves a fetch queue filled. The next scan replaces the assignment.
        let _ = self.admin.client().assign_all(None);
    }
}

impl Scan<'_> {
    /// Waits until the scan yields records, advances its offsets, or ends.
    ///
    /// # Errors
    /// When the scan makes no progress within `timeout`, or a partition can't be read.
    pub(crate) fn next(&mut self, timeout: Duration) -> Result<Polled, ClientError> {
        let mut progress_at = Instant::now();
        while !self.unfinished.is_empty() {
            if let Some(error) = self.error.take() {
                return Err(error);
            }
            let remaining = self.time_left(progress_at, timeout);
            self.admin.client().receive(
                &mut self.batch,
                MAX_POLL_RECORDS,
                remaining.min(POLL_TIMEOUT),
                &mut self.records,
                &mut self.failures,
            );
            self.admin.handle_callbacks();
            drop_after_bad_batch(&self.failures, &mut self.records, 0);
            // Records before failures: a partition's EOF may arrive together with its last records.
            let records = std::mem::take(&mut self.records);
            let wanted: Vec<_> = records
                .into_iter()
                .filter(|record| self.is_wanted(record))
                .collect();
            for failure in std::mem::take(&mut self.failures) {
                match self.handle_failure(failure) {
                    Ok(true) => progress_at = Instant::now(),
                    Ok(false) => {}
                    Err(error) if wanted.is_empty() => return Err(error),
                    Err(error) => {
                        self.error = Some(error);
                        break;
                    }
                }
            }
            if !wanted.is_empty() {
                return Ok(Polled::Records(wanted));
            }
            let advanced = self.advance();
            if !advanced.is_empty() {
                return Ok(Polled::Advanced(advanced));
            }
            if !self.unfinished.is_empty() && self.time_left(progress_at, timeout).is_zero() {
                match self.hidden_since() {
                    Some(_) => break,
                    None => return Err(ClientError::timed_out()),
                }
            }
            self.log_long_waits();
        }
        Ok(Polled::End)
    }

    fn client_positions(&mut self) -> Vec<(TopicPartition, i64)> {
        self.admin.client().positions(&mut self.assigned);
        let elements = self.assigned.iter();
        elements
            .map(|at| (TopicPartition::new(&*at.topic, at.partition), at.offset))
            .collect()
    }

    /// Catches up with librdkafka's positions, and returns those that have risen.
    fn advance(&mut self) -> Vec<i64> {
        let mut advanced = Vec::new();
        for (tp, position) in self.client_positions() {
            let Some(pending) = self.unfinished.get_mut(&tp) else {
                continue;
            };
            if position <= pending.position || pending.stale_position == Some(position) {
                continue;
            }
            (pending.position, pending.hidden) = (position, None);
            advanced.push(position.min(pending.end));
            if position >= pending.end {
                self.unfinished.remove(&tp);
            }
        }
        advanced
    }

    /// Returns true if all records in this partition's range were returned.
    pub(crate) fn is_finished(&self, partition: &TopicPartition) -> bool {
        !self.unfinished.contains_key(partition)
    }

    /// Returns the first offset of each partition that an open transaction hides, once nothing else is left to read.
    pub(crate) fn hidden(&self) -> Vec<(TopicPartition, i64)> {
        let blocked = self.unfinished.iter().filter_map(|(tp, pending)| {
            let blocked = pending.hidden.as_ref()?;
            Some((tp.clone(), blocked.at))
        });
        let mut hidden: Vec<_> = blocked.collect();
        hidden.sort();
        hidden
    }

    /// Returns since when open transactions have blocked all remaining partitions; `None` while any of them can deliver
    /// records.
    fn hidden_since(&self) -> Option<Instant> {
        let blocked = self
            .unfinished
            .values()
            .map(|pending| pending.hidden.as_ref());
        let since = blocked.map(|blocked| Some(blocked?.since));
        since.reduce(|one, other| Some(one?.max(other?))).flatten()
    }

    /// Returns the remaining wait: for records, or for transactions if those hide all remaining partitions.
    fn time_left(&self, progress_at: Instant, timeout: Duration) -> Duration {
        match self.hidden_since() {
            Some(since) => self.transaction_wait.saturating_sub(since.elapsed()),
            None => timeout.saturating_sub(progress_at.elapsed()),
        }
    }

    /// Logs each transaction that takes unusually long, once.
    fn log_long_waits(&mut self) {
        let at_most = self.transaction_wait;
        for (partition, pending) in &mut self.unfinished {
            let Some(blocked) = &mut pending.hidden else {
                continue;
            };
            if !blocked.is_logged && blocked.since.elapsed() >= LOG_WAIT_AFTER {
                blocked.is_logged = true;
                tracing::info!(
                    %partition,
                    offset = blocked.at,
                    ?at_most,
                    "an open transaction hides the records from this offset on: waiting for its end"
                );
            }
        }
    }

    /// Returns true if the record is in its partition's range, and records the progress.
    fn is_wanted(&mut self, record: &NativeRecord) -> bool {
        let tp = TopicPartition::new(record.topic_name(), record.partition());
        let Some(pending) = self.unfinished.get_mut(&tp) else {
            return false;
        };
        let end = pending.end;
        (pending.position, pending.hidden) = (record.offset() + 1, None);
        if record.offset() + 1 >= end {
            self.unfinished.remove(&tp);
        }
        record.offset() < end
    }

    /// Returns true if the failure is a partition EOF, or an unreadable batch past the range. Fails on other partition errors.
    fn handle_failure(&mut self, failed: MessageFailure) -> Result<bool, ClientError> {
        let is_bad_batch = is_bad_batch(&failed);
        let MessageFailure {
            failure,
            topic,
            partition,
            offset,
        } = failed;
        let topic = topic.as_deref();
        let tp = TopicPartition::new(topic.unwrap_or_default(), partition);
        if failure.code == Rd::RD_KAFKA_RESP_ERR__PARTITION_EOF as i32 {
            self.record_eof(&tp, offset);
            return Ok(true);
        }
        let is_past_range = |pending: &PendingRange| offset >= pending.end;
        if is_bad_batch && topic.is_some() && self.unfinished.get(&tp).is_none_or(is_past_range) {
            self.unfinished.remove(&tp);
            return Ok(true);
        }
        let error = ClientError::about(failure.clone(), topic);
        match topic {
            // librdkafka keeps retrying after a client-level error.
            None => {
                tracing::debug!(%error, "the Kafka client reported an error while reading a topic and keeps retrying");
                self.admin.record_error(failure);
                Ok(false)
            }
            Some(_) => Err(error),
        }
    }

    /// Records that the broker has delivered everything before this offset.
    fn record_eof(&mut self, tp: &TopicPartition, at: i64) {
        let Some(pending) = self.unfinished.get_mut(tp) else {
            return;
        };
        if at >= pending.end {
            self.unfinished.remove(tp);
            return;
        }
        // Transaction markers in this poll lie below the EOF offset, and must not count as progress that ends the wait
        // for the transaction.
        pending.position = pending.position.max(at);
        pending.hidden = Some(HiddenRange {
            at,
            since: Instant::now(),
            is_logged: false,
        });
    }
}
