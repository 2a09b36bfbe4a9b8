//! What `keyway-receipts` needs of the engine beyond its public API. Not under semver.

use std::ops::Range;

pub use keyway_rider::descriptor::fingerprint;
pub use keyway_rider::pruned::PrunedRange;

use crate::api::failure::Failure;
pub use crate::api::origin::Replay;
use crate::api::origin::{REPLAY_HEADER, is_replay_header};
use crate::api::output::Output;
pub use crate::api::pruned_ranges::{Generation, PrunedRanges};
use crate::api::record::Record;
use crate::engine::Engine;
use crate::kafka::TopicPartition;
use crate::member::Inbound;
use crate::status::snapshot::{PartitionStatus, Status, TroubleKind};

/// The runbook's anchor for a restored database.
pub const DATABASE_RESTORED: &str = crate::base::runbook::DATABASE_RESTORED;

/// Returns the group that reads a record.
pub fn group_of_record(record: &Record) -> &str {
    record.group()
}

/// Returns a member's group.
pub fn group_of_member(status: &Status) -> &str {
    &status.member_info.group
}

/// Returns the mark of a record that was replayed to its own topic.
pub fn replay_of(record: &Record) -> Option<Replay> {
    Replay::decode(record.header(REPLAY_HEADER).ok()??.value()?, record.topic())
}

/// Returns the failure with which the handler gave a record up in its previous call.
pub fn permanent_failure(record: &Record) -> Option<Failure> {
    let failures = record.failures()?;
    Some(Failure::from(&*failures.error).with_action(failures.permanent?))
}

/// Returns the offsets that this assignment has read and committed.
pub fn committed_range(status: &PartitionStatus) -> Range<i64> {
    status.start..status.committed.unwrap_or(0).max(status.start)
}

/// Returns the log start offset as of the last fetch.
pub fn log_start(status: &PartitionStatus) -> Option<i64> {
    status.log_start
}

/// Returns the pruned ranges of the member that reads a record.
pub fn ranges_of_record(record: &Record) -> &PrunedRanges {
    record.pruned_ranges()
}

/// Returns a member's pruned ranges.
pub fn ranges_of_member(engine: &Engine) -> &PrunedRanges {
    &engine.pruned_ranges
}

/// Makes the next commit store the pruned ranges with these partitions, even if they are idle.
pub fn commit_ranges(engine: &Engine, partitions: Vec<TopicPartition>) {
    engine.inbox.send(Inbound::RewriteRiders(partitions));
}

/// Shows a trouble in the status, or ends it with `None`. `source` tells databases apart.
pub fn report_trouble(engine: &Engine, kind: TroubleKind, source: usize, error: Option<String>) {
    engine.shared_status.report_trouble((kind, source), error);
}

/// Makes a failure a conflict, which uses no attempt. A record that keeps conflicting shows as stuck. With `splits_batch`, one
/// record may have caused it, so a batch of several fails and is split.
pub fn conflict(splits_batch: bool, failure: Failure) -> Failure {
    failure.into_conflict(splits_batch)
}

/// An output as it is sent.
#[derive(Debug)]
#[allow(missing_docs)]
pub struct OutputParts<'o> {
    pub topic: &'o str,
    pub partition: Option<i32>,
    pub timestamp: Option<i64>,
    pub key: Option<&'o [u8]>,
    pub value: Option<&'o [u8]>,
    pub headers: Vec<(&'o [u8], Option<&'o [u8]>)>,
}

/// Returns what the producer gets for an output.
pub fn parts_of(output: &Output) -> OutputParts<'_> {
    let message = output.outgoing(&[]);
    OutputParts {
        topic: message.topic,
        partition: message.partition,
        timestamp: message.timestamp,
        key: message.key,
        value: message.value,
        headers: output.raw_headers(),
    }
}

/// Adds a header from [`parts_of`], even one that only a replay may send.
pub fn restore_header(mut output: Output, name: Vec<u8>, value: Option<Vec<u8>>) -> Output {
    match value {
        Some(value) if is_replay_header(&name) => {
            output.add_replay_header(name, value);
            output
        }
        value => output.headers([(name, value)]),
    }
}
