//! Recognizes wakes: the timer records that a stage writes to its source topic.

use super::dead_letters::TOPIC_HEADER;
use crate::kafka::NativeRecord;

/// The header of a wake record. Its value is the scheduled time, in decimal Unix milliseconds.
pub const WAKE_HEADER: &str = "keyway.wake";

/// Returns the scheduled time if the record is a wake. Headers are not parsed for records with a value.
#[inline]
pub(crate) fn wake_time(record: &NativeRecord) -> Option<i64> {
    if record.value().is_some() {
        return None;
    }
    let mut time = None;
    for (name, value) in record.header_source().ok()?.iter() {
        if name == TOPIC_HEADER.as_bytes() {
            // The dead letter of a wake keeps its null value and its header. If it were skipped, it could not be replayed.
            return None;
        }
        if name == WAKE_HEADER.as_bytes() {
            time = value;
        }
    }
    std::str::from_utf8(time?).ok()?.parse().ok()
}
