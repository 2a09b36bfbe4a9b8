//! Recognizes wakes: the timer records that a stage writes to its source topic.

use crate::kafka::NativeRecord;

/// The header of a wake record. Its value is the scheduled time, in decimal Unix milliseconds.
pub const WAKE_HEADER: &str = "keyway.wake";

/// What the error of a wake's failed attempt ends with, in an engine that does not expect wakes.
pub(crate) const SKIP_WAKES_HINT: &str =
    "this record is a timer of a Keyway stage: set `skip_wakes` (--skip-wakes) to ignore those";

/// Returns the scheduled time if the record is a wake. Headers are not parsed for records with a value.
#[inline]
pub(crate) fn wake_time(record: &NativeRecord) -> Option<i64> {
    if record.value().is_some() {
        return None;
    }
    let headers = record.header_source().ok()?.iter();
    let (_, value) = headers
        .filter(|(name, _)| *name == WAKE_HEADER.as_bytes())
        .last()?;
    std::str::from_utf8(value?).ok()?.parse().ok()
}
