//! The reads of the catch-up consumer, which reads the log again for deferred keys.

use keyway_core::{Arrival, CatchUp};
use keyway_offsets::Offset;

use crate::api::record::Message;
use crate::api::wake::wake_time;
use crate::config::budget::buffered_bytes;
use crate::kafka::{ClientError, NativeRecord, TopicPartition};

/// One read of a partition: the core's request, which also collects the result.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) partition: TopicPartition,
    pub(crate) range: CatchUp<Message>,
    pub(crate) skips_wakes: bool,
    /// The read ends once it has fetched this many bytes.
    pub(crate) max_bytes: u64,
    /// The bytes of all keys and values that were fetched for it.
    pub(crate) fetched_bytes: u64,
    pub(crate) error: Option<ClientError>,
    /// The log start offset, if it was queried after an error.
    pub(crate) log_start: Option<Offset>,
}

impl Read {
    /// Returns true while it is worth fetching more records.
    pub(crate) fn wants_more(&self) -> bool {
        self.range.wants_more() && self.fetched_bytes < self.max_bytes
    }

    /// Offers the log's next record. Returns false if the read has ended before it.
    #[inline]
    pub(crate) fn offer(&mut self, record: &NativeRecord) -> bool {
        let Some(offset) = Offset::new(record.offset()) else {
            return true;
        };
        let (leader_epoch, hash) = (
            record.leader_epoch(),
            record
                .ordering_hash(self.range.selector())
                .filter(|_| !self.skips_wakes || wake_time(record).is_none()),
        );
        self.range
            .offer(offset, leader_epoch, hash, |lane| Arrival {
                offset,
                lane,
                bytes: buffered_bytes(record),
                leader_epoch,
                // A copy, or a few records would keep the whole fetch and its client in memory.
                payload: Message::from(record.copy()),
            })
    }
}
