//! The record that a handler receives.
//!
//! A [`Record`] holds a pointer to the client's own message plus the context of the call; nothing is copied. The core
//! and the workers exchange only the [`Message`]. A worker adds its reference to the [`Shared`] state for the duration
//! of a call:
//!
//! ```text
//!   Task{at, Message} + the worker's Arc<Shared> --> Record --> handler
//!                 '------ taken apart again <----------'
//! ```
//!
//! A record on the synchronous path therefore costs no allocation and no reference count update.

mod message;

use std::fmt;
use std::sync::Arc;

use keyway_causal::TopicId;
use keyway_core::{Epoch, LaneIndex, Leases, PartitionSlot, TaskRef};
use keyway_offsets::Offset;
use keyway_rider::Rider;
use tracing::Span;

pub(crate) use self::message::{FailureSummary, Message, SharedRecord, shown_key};
use crate::api::context::{Fence, RecordId, Shared};
use crate::api::origin::{ORIGIN_HEADER, RecordOrigin};
use crate::api::output::Output;
use crate::api::pruned_ranges::PrunedRanges;
use crate::api::trace::{TraceContext, Traced};
use crate::base::clock::Clock;
use crate::base::log_limit::LineKind;

/// One record of a topic, with the context of the call that handles it.
///
/// Key, value and headers are read in place, without a copy. A handler that gets a `Record` by value may keep it as
/// long as it likes, across awaits and on other threads. Until it is dropped, it keeps its whole fetch response in
/// memory.
///
/// A clone of a record that came by value shares its bytes. A clone of a handler's `&Record` copies them once.
///
/// ```
/// use keyway::Record;
///
/// fn handle(record: &Record) -> Result<(), &'static str> {
///     // `orders/3/42`: the same for every attempt.
///     let id = record.id().to_string();
///     for line in record.value().unwrap_or_default().split(|byte| *byte == b'\n') {
///         if record.cancelled() {
///             return Err("cancelled"); // not `Ok`: the record is not done, and has to run again
///         }
///         println!("{id}: {} bytes", line.len());
///     }
///     Ok(())
/// }
/// # let _ = keyway::Route::handler(handle);
/// ```
pub struct Record {
    pub(crate) message: Message,
    shared: Arc<Shared>,
    epoch: Epoch,
    /// The assignment's fencing token; 0 for none.
    fence: u64,
    slot: PartitionSlot,
    attempt: u32,
}

impl Record {
    pub(crate) fn new(message: Message, at: &TaskRef, fence: u64, shared: Arc<Shared>) -> Self {
        Self {
            message,
            shared,
            epoch: at.epoch,
            fence,
            slot: at.slot,
            attempt: at.attempt,
        }
    }

    /// Wraps a message that is only inspected, outside any member or assignment.
    pub(crate) fn standalone(message: Message) -> Self {
        let at = TaskRef {
            offset: Offset::ZERO,
            epoch: Epoch::NONE,
            slot: PartitionSlot(0),
            lane: LaneIndex(0),
            bytes: 0,
            attempt: 1,
        };
        // All standalone records use one `Shared`, since it takes several kilobytes.
        static UNASSIGNED: std::sync::OnceLock<Arc<Shared>> = std::sync::OnceLock::new();
        let unassigned =
            UNASSIGNED.get_or_init(|| Arc::new(Shared::new(Arc::new(Leases::default()))));
        Self::new(message, &at, 0, Arc::clone(unassigned))
    }

    /// Returns a stop reason if these outputs of the record would loop forever.
    pub(crate) fn detect_loop(&self, outputs: &[Output]) -> Option<String> {
        self.shared
            .output_topics()
            .detect_loop(self.topic(), outputs)
    }

    /// The group that reads this record.
    pub(crate) fn group(&self) -> &str {
        self.shared.group()
    }

    pub(crate) fn pruned_ranges(&self) -> &PrunedRanges {
        self.shared.pruned_ranges()
    }

    /// The assignment under which this attempt began.
    pub(crate) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The epoch in which this assignment was prepared.
    pub(crate) fn prepared_epoch(&self) -> Epoch {
        self.shared
            .seek_epochs()
            .prepared(self.slot, self.epoch)
            .unwrap_or(self.epoch)
    }

    /// Returns true if outputs are sent in transactions.
    pub(crate) fn stages_outputs(&self) -> bool {
        self.shared.stages_outputs()
    }

    /// Returns the lineage header for this record's dead letter, if lineages are written.
    pub(crate) fn dead_letter_lineage(&self, stamp: Option<&[u8]>) -> Option<Vec<u8>> {
        let lineage = self.shared.stamping()?.dead_letter_lineage(self)?;
        lineage.encode(stamp?)
    }

    /// Returns the scheduled time if the record is a wake.
    pub(crate) fn wake_time(&self) -> Option<i64> {
        super::wake::wake_time(self.message.native())
    }

    /// Returns true if a log line about the record is within the log rate limit, and so is not demoted to DEBUG.
    pub(crate) fn should_log(&self, line: LineKind, latest: &str) -> bool {
        let now = self.shared.clock().now();
        let log_limiter = self.shared.log_limiter();
        let position = Some((self.partition(), self.offset()));
        log_limiter.should_log_record(line, self.topic(), position, latest, now)
    }

    /// Returns the key for a log line, if keys are shown.
    pub(crate) fn logged_key(&self) -> Option<String> {
        self.message.logged_key(&self.shared)
    }

    /// The recorded failed attempts; `None` if there were none.
    pub(crate) fn failures(&self) -> Option<FailureSummary> {
        self.message.failures()
    }

    /// Returns true if an attempt has returned outputs, so that its handler has done its other work.
    pub(crate) fn had_outputs(&self) -> bool {
        self.message.had_outputs()
    }

    /// Splits the record into the message, for the core, and the shared state, for the worker.
    pub(crate) fn into_parts(self) -> (Message, Arc<Shared>) {
        (self.message, self.shared)
    }

    /// The name of the topic.
    pub fn topic(&self) -> &str {
        self.message.native().topic_name()
    }

    /// The id that the topic had when the partition was assigned (KIP-516). A topic that is deleted and recreated reuses
    /// its offsets under a new id, so include it in a key for idempotent writes.
    ///
    /// An assignment has one id. If the topic is recreated while the member runs, new records can
    /// have the old id until the member notices, in about 10 s. They then run again, with the new id.
    ///
    /// `None` if the brokers have no topic ids (before Kafka 2.8), and for a record that was read outside an
    /// engine.
    pub fn topic_id(&self) -> Option<TopicId> {
        self.shared.topic_ids().get(self.topic(), self.epoch)
    }

    /// The partition, from 0.
    pub fn partition(&self) -> i32 {
        self.message.native().partition()
    }

    /// The offset in the partition.
    pub fn offset(&self) -> i64 {
        self.message.native().offset()
    }

    /// The key; `None` for a null key, which is not the empty key.
    pub fn key(&self) -> Option<&[u8]> {
        self.message.native().key()
    }

    /// The value; `None` for a null value (a tombstone in a compacted topic).
    pub fn value(&self) -> Option<&[u8]> {
        self.message.native().value()
    }

    /// The record's timestamp, in milliseconds since the Unix epoch: `CreateTime` or `LogAppendTime`, depending on the
    /// topic's `message.timestamp.type`. `None` if the record has none.
    pub fn timestamp(&self) -> Option<i64> {
        self.message.timestamp()
    }

    /// The headers in the order in which they were written. A name may come more than once.
    ///
    /// # Errors
    /// When the header block is malformed. A name that is not UTF-8 is not an error here; see [`Header::name`].
    pub fn headers(&self) -> Result<impl Iterator<Item = Header<'_>>, UnreadableHeaders> {
        let source =
            self.message
                .native()
                .header_source()
                .map_err(|failure| UnreadableHeaders {
                    reason: failure.text,
                })?;
        Ok(source.iter().map(|(name, value)| Header::new(name, value)))
    }

    /// The last header with this name, since by convention a later one overrides an earlier one. `None` without one.
    ///
    /// # Errors
    /// As [`Record::headers`].
    pub fn header(&self, name: &str) -> Result<Option<Header<'_>>, UnreadableHeaders> {
        Ok(self
            .headers()?
            .filter(|header| header.name == name.as_bytes())
            .last())
    }

    /// The text of the last header with this name. `None` if there is none, it is null or not UTF-8, or the headers can't be
    /// read; [`Record::header`] tells these apart.
    pub fn header_text(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(self.header(name).ok()??.value()?).ok()
    }

    /// The size of key and value together, in bytes.
    pub fn size(&self) -> usize {
        self.message.native().payload_bytes()
    }

    /// The number of this attempt, from 1. A failure that uses no attempt repeats it, so it counts calls only with
    /// [`Retry::strict`](crate::Retry::strict). It starts at 1 again after a restart, or when the partition has moved to another
    /// member, unless [`remember_failures`](crate::Builder::remember_failures) is set.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Returns true once this attempt should end soon: the partition was revoked or lost, the member is stopping, or
    /// its [lease](crate::Builder::lease) has expired. Costs a few nanoseconds, so a handler may check it in a loop.
    ///
    /// A handler that sees `true` should return soon, with an error if the record is not done. The outcome still counts
    /// if it arrives within [`Builder::revoke_wait`](crate::Builder::revoke_wait) of a revoke, or within the shutdown
    /// timeout. After the partition is lost, no outcome counts. An error that would be retried uses no attempt. At a stop or
    /// a revoke, a timeout, a panic and a permanent failure count as usual. With [`Retry::strict`](crate::Retry::strict), so does any
    /// error, unless this has returned `true` or [`until_cancelled`](Self::until_cancelled) has completed.
    pub fn cancelled(&self) -> bool {
        let is_cancelled = self.is_cancelled();
        if is_cancelled {
            self.shared
                .record_seen_cancellation(self.slot, self.epoch, self.offset());
        }
        is_cancelled
    }

    /// Like [`Self::cancelled`], for the engine's own use.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.shared.cancelled(self.slot, self.epoch)
    }

    /// Waits until the record is [cancelled](Self::cancelled), for use in a `select!`. A drain cancels nothing until it
    /// turns into a stop. The future does not borrow the record.
    pub fn until_cancelled(&self) -> impl Future<Output = ()> + Send + use<> {
        Arc::clone(&self.shared).until_cancelled(self.slot, self.epoch, self.offset())
    }

    /// Returns true if no further record of this assignment will start. Unlike a cancellation, this is final.
    pub(crate) fn is_assignment_over(&self) -> bool {
        self.shared.is_assignment_over(self.slot, self.epoch)
    }

    /// Returns true if a record that has waited since it was admitted may still start. Reads the clock.
    pub(crate) fn may_start(&self) -> bool {
        !self.is_assignment_over() && self.shared.is_member_at(self.shared.clock().now())
    }

    /// Identifies the record within its member. Unlike [`Record::id`], this does not allocate.
    #[inline]
    pub(crate) fn position(&self) -> (PartitionSlot, i64) {
        (self.slot, self.offset())
    }

    #[inline]
    pub(crate) fn clock(&self) -> &Clock {
        self.shared.clock()
    }

    /// The position of the record: topic, partition and offset. It is the same for every attempt, on every member. A
    /// replayed dead letter has a new one and a recreated topic repeats old ones, so deduplicate by [`Record::origin`].
    pub fn id(&self) -> RecordId {
        RecordId {
            topic: self.topic().to_owned(),
            partition: self.partition(),
            offset: self.offset(),
        }
    }

    /// Where the record was first written: a key for idempotent writes. This is its own [position](Record::id) and
    /// [topic id](Record::topic_id), unless it is a replayed dead letter that has
    /// [kept its identity](crate::dead_letters::DeadLetter::keep_identity).
    ///
    /// A replay stores the origin in the header `keyway.origin`, which any producer to the topic could set too.
    #[doc(alias("idempotency_key", "identity"))]
    pub fn origin(&self) -> RecordOrigin {
        let header = self.header(ORIGIN_HEADER).ok().flatten();
        let kept = header.and_then(|header| RecordOrigin::decode(header.value()?, self.topic()));
        kept.unwrap_or_else(|| RecordOrigin {
            id: self.id(),
            topic_id: self.topic_id(),
        })
    }

    /// The partition's rider as it was last stored or restored. It lacks the updates of the records that have completed since,
    /// so it suits a watermark, but not a check for duplicates. `SerdeState::from_rider` decodes it.
    ///
    /// [`Rider::None`] on a member without a rider state or supplier. A record that has outlived its assignment may get
    /// [`Rider::Dropped`].
    #[doc(alias("watermark", "state"))]
    pub fn rider(&self) -> Arc<Rider> {
        self.shared.stored_riders().get(self.slot, self.epoch)
    }

    /// The fencing token of the assignment under which this attempt began. It stays the same after the partition has
    /// moved to another member, whose token is higher. `None` for a static member (`group.instance.id`): its restart
    /// does not raise the group's generation, from which the tokens are derived.
    pub fn fence(&self) -> Option<Fence> {
        Fence::new(self.fence)
    }
}

impl Clone for Record {
    fn clone(&self) -> Self {
        Self {
            message: self.message.share_or_copy(),
            shared: Arc::clone(&self.shared),
            ..*self
        }
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Record")
            .field("topic", &self.topic())
            .field("partition", &self.partition())
            .field("offset", &self.offset())
            .field("attempt", &self.attempt)
            .finish_non_exhaustive()
    }
}

/// A record's headers are malformed. Its key and value can still be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record's headers can't be read: {reason}")]
pub struct UnreadableHeaders {
    reason: String,
}

/// A header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'r> {
    name: &'r [u8],
    value: Option<&'r [u8]>,
}

impl<'r> Header<'r> {
    pub(crate) fn new(name: &'r [u8], value: Option<&'r [u8]>) -> Self {
        Self { name, value }
    }

    /// The name. `None` when it is not UTF-8, which the protocol demands and brokers do not check.
    pub fn name(&self) -> Option<&'r str> {
        std::str::from_utf8(self.name).ok()
    }

    /// The bytes of the name, up to the first NUL byte, where librdkafka truncates it.
    pub fn name_bytes(&self) -> &'r [u8] {
        self.name
    }

    /// The value; `None` for a null value, which is not the empty value.
    pub fn value(&self) -> Option<&'r [u8]> {
        self.value
    }
}

impl Record {
    /// Returns the span of the running attempt, for work that goes on in another task or thread. A handler is inside it already.
    /// The span is disabled without [tracing](crate::trace), and after the attempt.
    pub fn span(&self) -> Span {
        let attempt = self.message.attempt_span();
        attempt.map_or_else(Span::none, |attempt| attempt.span().clone())
    }

    /// Returns the trace context to send with requests that are made for this record. With a
    /// [`Bridge`](crate::trace::Bridge) this is the context of the running attempt. Otherwise it is the producer's
    /// context from the record's headers, or `None`.
    pub fn trace_context(&self) -> Option<TraceContext> {
        let own = self.message.attempt_span().and_then(|span| span.context());
        own.or_else(|| TraceContext::of_sender(self))
    }

    pub(crate) fn is_traced(&self) -> bool {
        self.shared.tracer().is_some()
    }

    /// Replaces the record's open spans, and returns the previous ones.
    pub(crate) fn replace_spans(&self, spans: Option<Traced>) -> Option<Traced> {
        self.message.replace_spans(spans)
    }

    pub(crate) fn key_for_span(&self) -> Option<String> {
        self.message.key_text()
    }

    /// Returns the time since the record's timestamp; 0 for a timestamp in the future.
    pub(crate) fn age_millis(&self) -> Option<i64> {
        let now = self.shared.clock().wall_millis();
        Some(
            now.saturating_sub(self.message.plausible_timestamp()?)
                .max(0),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::{NativeRecord, RecordParts, Timestamp};

    fn record(parts: RecordParts, fence: u64) -> Record {
        let shared = Shared::new(Arc::new(Leases::default()));
        shared.leases().grant(PartitionSlot(2), Epoch(9));
        let at = TaskRef {
            offset: Offset::new(parts.offset).expect("not negative"),
            epoch: Epoch(9),
            slot: PartitionSlot(2),
            lane: keyway_core::LaneIndex(0),
            bytes: 0,
            attempt: 3,
        };
        Record::new(
            NativeRecord::synthetic(parts).into(),
            &at,
            fence,
            Arc::new(shared),
        )
    }

    #[test]
    fn a_record_is_read_in_place() {
        let mut parts = RecordParts::new("orders", 4, 42);
        parts.key = Some(b"k".to_vec());
        parts.value = Some(Vec::new());
        parts.timestamp = Some(Timestamp::Created(1_700_000_000_000));
        let record = record(parts, 0);
        assert_eq!(
            (record.topic(), record.partition(), record.offset()),
            ("orders", 4, 42)
        );
        assert_eq!(record.key(), Some(b"k".as_slice()));
        assert_eq!(record.value(), Some(b"".as_slice()), "empty is not null");
        assert_eq!(record.timestamp(), Some(1_700_000_000_000));
        assert_eq!(record.size(), 1);
        assert_eq!(record.attempt(), 3);
        assert_eq!(record.id().to_string(), "orders/4/42");
        assert_eq!(record.fence(), None);
    }

    #[test]
    fn headers_keep_order_duplicates_and_nulls() {
        let mut parts = RecordParts::new("orders", 4, 42);
        parts.headers = vec![
            (b"a".to_vec(), Some(b"1".to_vec())),
            (b"\xff".to_vec(), Some(b"2".to_vec())),
            (b"a".to_vec(), None),
        ];
        let record = record(parts, 0);
        let headers: Vec<_> = record.headers().expect("readable").collect();
        let names: Vec<_> = headers.iter().map(Header::name).collect();
        assert_eq!(names, [Some("a"), None, Some("a")]);
        assert_eq!(headers[1].name_bytes(), b"\xff");
        let last = record.header("a").expect("readable").expect("there");
        assert_eq!(last.value(), None, "the last header wins");
        assert_eq!(record.header("b"), Ok(None));
    }

    #[test]
    fn revoke_cancels_and_keeps_the_fence() {
        let record = record(RecordParts::new("orders", 0, 0), 17);
        assert!(!record.cancelled());
        record.shared.leases().end(PartitionSlot(2));
        assert!(record.cancelled());
        assert_eq!(record.fence().map(Fence::get), Some(17));
    }

    #[test]
    fn record_is_send_sync_static() {
        fn assert_send_sync<T: Send + Sync + 'static>() {}
        assert_send_sync::<Record>();
    }
}
