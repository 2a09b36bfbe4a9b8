//! Reads the short changelogs of an assignment together, when the first of them is needed.
//!
//! Alone, a restore takes four round trips however few entries it has. Here all take that many together. A log that was
//! read whole answers its restore's requests, with what they would have got at the time: only this member can have written to
//! it since, and it writes nothing before the restore ends.
//!
//! Nothing is retried or reported here. A log that is long, unreachable or behind an open transaction is left to its restore.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use keyway_causal::TopicId;

use super::clients::{Lease, REQUEST_TIMEOUT};
use crate::admin::Group;
use crate::api::errors::group::GroupError;
use crate::api::hooks::{LogReader, Visit, Visited};
use crate::api::record::Record;
use crate::config::budget::buffered_bytes;
use crate::kafka::{LogRange, Polled, TopicPartition};

/// The max length of a log that is read ahead, in offsets. A longer one takes longer to read than to request.
const MAX_OFFSETS: i64 = 2_000;

/// The max memory of one changelog topic's records, in bytes.
const MAX_BYTES: usize = 16 << 20;

/// The timeout of each query before the scan. An unreachable leader delays the other partitions by this much.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The changelog partitions of one assignment, by topic.
pub(super) struct ReadAhead(BTreeMap<Arc<str>, Changelog>);

#[derive(Default)]
struct Changelog {
    partitions: Vec<TopicPartition>,
    logs: OnceLock<HashMap<i32, WholeLog>>,
}

struct WholeLog {
    topic_id: Option<TopicId>,
    range: Range<i64>,
    records: Vec<Record>,
}

impl ReadAhead {
    pub(super) fn of(partitions: Vec<TopicPartition>) -> Self {
        let mut topics = BTreeMap::<_, Changelog>::new();
        for partition in partitions {
            let changelog = topics.entry(Arc::clone(&partition.topic)).or_default();
            changelog.partitions.push(partition);
        }
        topics.retain(|_, changelog| changelog.partitions.len() > 1);
        Self(topics)
    }
}

/// Returns the logs that could be read whole.
fn read_short_logs(
    client: &Group,
    topic: &str,
    partitions: &[TopicPartition],
) -> Option<HashMap<i32, WholeLog>> {
    let client = client.with_timeout(QUERY_TIMEOUT);
    client.cross_check_metadata(topic);
    // The id comes first, so that an old topic's records never get a new topic's id.
    let topic_id = client.topic_id(topic).ok()?;
    let ranges = client.log_ranges(partitions).ok()?.into_iter();
    let short = Vec::from_iter(ranges.filter_map(|(partition, range)| {
        let Range { start, end } = range.ok()?;
        (end - start <= MAX_OFFSETS).then_some((partition, LogRange { start, end }))
    }));
    let mut scan = client.begin_scan(&short).ok()?;
    let (mut records, mut bytes) = (HashMap::<_, Vec<_>>::new(), 0);
    while bytes < MAX_BYTES {
        match scan.next(REQUEST_TIMEOUT) {
            Ok(Polled::Records(polled)) => {
                for native in polled {
                    bytes += buffered_bytes(&native) as usize;
                    let log = records.entry(native.partition()).or_default();
                    log.push(Record::standalone(native.into()));
                }
            }
            Ok(Polled::Advanced(_)) => {}
            Ok(Polled::End) | Err(_) => break,
        }
    }
    let whole = short.iter().filter(|(it, _)| scan.is_finished(it));
    let logs = whole.map(|(TopicPartition { partition, .. }, range)| {
        let log = WholeLog {
            topic_id,
            range: range.start..range.end,
            records: records.remove(partition).unwrap_or_default(),
        };
        (*partition, log)
    });
    Some(logs.collect())
}

/// Answers from the logs that were read ahead, and asks the brokers about all others.
pub(super) struct ReadAheadReader {
    pub(super) read_ahead: Arc<ReadAhead>,
    pub(super) client: Lease,
}

impl ReadAheadReader {
    fn whole_log(&self, partition: &TopicPartition) -> Option<&WholeLog> {
        let changelog = self.read_ahead.0.get(&partition.topic)?;
        let read = || {
            read_short_logs(
                self.client.get().ok()?,
                &partition.topic,
                &changelog.partitions,
            )
        };
        let logs = changelog.logs.get_or_init(|| read().unwrap_or_default());
        logs.get(&partition.partition)
    }
}

impl LogReader for ReadAheadReader {
    fn range(&self, partition: &TopicPartition) -> Result<Range<i64>, GroupError> {
        match self.whole_log(partition) {
            Some(log) => Ok(log.range.clone()),
            None => self.client.get()?.range(partition),
        }
    }

    fn current_id(&self, partition: &TopicPartition) -> Result<Option<TopicId>, GroupError> {
        match self.whole_log(partition).and_then(|log| log.topic_id) {
            None => self.client.get()?.current_id(partition),
            id => Ok(id),
        }
    }

    fn visit(
        &self,
        partition: &TopicPartition,
        offsets: Range<i64>,
        visit: Visit<'_>,
    ) -> Result<(), GroupError> {
        let Some(log) = self.whole_log(partition) else {
            return self.client.get()?.visit(partition, offsets, visit);
        };
        let mut wanted = log
            .records
            .iter()
            .filter(|it| offsets.contains(&it.offset()));
        let _ = wanted.try_for_each(|record| visit(Visited::Record(record)));
        Ok(())
    }
}
