//! The record format of a changelog topic. Each record has the key and the partition of its source record.
//!
//! ```text
//!   0      1          3          11         19
//!   | 01   | schema   | offset   | state ..                 without a wake
//!   | 02   | schema   | offset   | wake     | state ..      with one
//! ```
//!
//! Numbers are big-endian. A null value (tombstone) means that the state was cleared.
//!
//! The header `keyway.partitions` has the source's partition count, as decimal text. A stored entry may lack it.

use keyway::Record;

/// The name of the header with the source's partition count.
pub(crate) const PARTITIONS_HEADER: &str = "keyway.partitions";

const FORMAT_PLAIN: u8 = 1;
const FORMAT_WITH_WAKE: u8 = 2;

/// The state of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The schema version of `state`; see [`State::schema`](crate::State::schema).
    pub schema: u16,
    /// The offset of the source record that wrote the entry.
    pub offset: i64,
    /// The time of the key's wake (timer), in Unix milliseconds.
    pub wake: Option<i64>,
    /// The encoded state.
    pub state: &'a [u8],
}

/// The reason why a record is not a valid changelog entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadEntry {
    /// The first byte is unknown. Usually another program writes to the topic.
    #[error("its format byte is neither 1 nor 2")]
    UnknownFormat,
    /// The value ends before the state begins.
    #[error("it is too short")]
    Truncated,
    /// The offset is negative.
    #[error("it names a negative offset")]
    NegativeOffset,
    /// The record's key is null, or longer than [`MAX_KEY_BYTES`](crate::store::MAX_KEY_BYTES).
    #[error("its key is missing or too long")]
    BadKey,
    /// The headers are unreadable, or `keyway.partitions` is not a number.
    #[error("its header `{PARTITIONS_HEADER}` is not a number")]
    BadHeader,
}

impl<'a> Entry<'a> {
    /// Decodes a changelog value.
    ///
    /// # Errors
    /// If the value is malformed.
    pub fn read(mut value: &'a [u8]) -> Result<Self, BadEntry> {
        let has_wake = match take_field(&mut value)? {
            [FORMAT_PLAIN] => false,
            [FORMAT_WITH_WAKE] => true,
            _ => return Err(BadEntry::UnknownFormat),
        };
        let schema = u16::from_be_bytes(take_field(&mut value)?);
        let offset = i64::from_be_bytes(take_field(&mut value)?);
        if offset < 0 {
            return Err(BadEntry::NegativeOffset);
        }
        let wake = has_wake.then(|| take_field(&mut value)).transpose()?;
        Ok(Self {
            schema,
            offset,
            wake: wake.map(i64::from_be_bytes),
            state: value,
        })
    }

    /// Encodes the value.
    pub fn to_bytes(&self) -> Vec<u8> {
        let wake = self.wake.map(i64::to_be_bytes);
        let (format, wake): (u8, &[u8]) = match &wake {
            Some(wake) => (FORMAT_WITH_WAKE, wake),
            None => (FORMAT_PLAIN, &[]),
        };
        let (schema, offset) = (self.schema.to_be_bytes(), self.offset.to_be_bytes());
        [&[format][..], &schema, &offset, wake, self.state].concat()
    }
}

/// Returns the source's partition count at the time when this record was written, if the record has it.
pub(crate) fn source_partitions(record: &Record) -> Result<Option<usize>, BadEntry> {
    if let Ok(None) = record.header(PARTITIONS_HEADER) {
        return Ok(None);
    }
    let text = record.header_text(PARTITIONS_HEADER);
    let count = text.and_then(|text| text.parse().ok());
    count.map(Some).ok_or(BadEntry::BadHeader)
}

/// Reads the next fixed-size field and advances `bytes`.
pub(crate) fn take_field<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], BadEntry> {
    let (field, rest) = bytes.split_first_chunk().ok_or(BadEntry::Truncated)?;
    *bytes = rest;
    Ok(*field)
}
