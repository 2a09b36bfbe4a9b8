//! The values of a changelog topic. A record there has the key and the partition of its source record.
//!
//! ```text
//!   0      1          3          11         19
//!   | 01   | schema   | offset   | state ..                 without a wake
//!   | 02   | schema   | offset   | wake     | state ..      with one
//! ```
//!
//! Numbers are big-endian. A null value says that the state was cleared.

const PLAIN: u8 = 1;
const WITH_WAKE: u8 = 2;

/// The state of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The schema of `state`; see [`State::schema`](crate::State::schema).
    pub schema: u16,
    /// The offset of the source record that wrote the entry.
    pub offset: i64,
    /// The time of the key's wake, in milliseconds since 1970.
    pub wake: Option<i64>,
    /// The state as its codec wrote it.
    pub state: &'a [u8],
}

/// The error of a record that is no entry of a changelog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadEntry {
    /// The first byte is unknown. Usually another program writes to the topic.
    #[error("its first byte is neither 1 nor 2")]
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
}

impl<'a> Entry<'a> {
    /// Reads a value of a changelog.
    ///
    /// # Errors
    /// When it does not have the format.
    pub fn read(mut value: &'a [u8]) -> Result<Self, BadEntry> {
        let has_wake = match take(&mut value)? {
            [PLAIN] => false,
            [WITH_WAKE] => true,
            _ => return Err(BadEntry::UnknownFormat),
        };
        let schema = u16::from_be_bytes(take(&mut value)?);
        let offset = i64::from_be_bytes(take(&mut value)?);
        if offset < 0 {
            return Err(BadEntry::NegativeOffset);
        }
        let wake = has_wake.then(|| take(&mut value)).transpose()?;
        Ok(Self {
            schema,
            offset,
            wake: wake.map(i64::from_be_bytes),
            state: value,
        })
    }

    /// Writes the value.
    pub fn to_bytes(&self) -> Vec<u8> {
        let wake = self.wake.map(i64::to_be_bytes);
        let (format, wake): (u8, &[u8]) = match &wake {
            Some(wake) => (WITH_WAKE, wake),
            None => (PLAIN, &[]),
        };
        let (schema, offset) = (self.schema.to_be_bytes(), self.offset.to_be_bytes());
        [&[format][..], &schema, &offset, wake, self.state].concat()
    }
}

/// Takes the next field off the front.
pub(crate) fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], BadEntry> {
    let (field, rest) = bytes.split_first_chunk().ok_or(BadEntry::Truncated)?;
    *bytes = rest;
    Ok(*field)
}
