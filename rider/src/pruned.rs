//! The section in which a commit says what the database of `keyway-receipts` must have. `README.md` has the layout.
//!
//! It has the lowest priority. So it is added to a finished text, and only where that has space left.

use keyway_offsets::Limits;
use keyway_offsets::text::Alphabet;

use crate::descriptor::Reader;
use crate::map_format::MAX_DENSE_CHARS;
use crate::{envelope, varint};

/// A range of offsets that a database has acknowledged as pruned. Ranges only grow, so a database without it was restored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PrunedRange {
    /// The [fingerprint](crate::descriptor::fingerprint) of the receipts' name.
    pub name: u32,
    /// The id of the range's topic, which need not be the commit's.
    pub topic_id: [u8; 16],
    /// The range's partition.
    pub partition: i32,
    /// True for the values from 0 of the partition's progress counter, in place of offsets.
    pub is_counter: bool,
    /// The first offset.
    pub start: i64,
    /// One past the last offset.
    pub end: i64,
    /// The database's last confirmation then, in microseconds since 1970. A later one accepts the loss of this range.
    pub confirmed_at: i64,
    /// The database's history, where several databases share the name. Otherwise empty.
    pub history: String,
}

impl PrunedRange {
    /// Encodes a section. No number may be negative.
    pub fn encode_all<'r>(ranges: impl IntoIterator<Item = &'r Self>) -> Vec<u8> {
        let mut bytes = Vec::new();
        for range in ranges {
            bytes.push(range.is_counter.into());
            bytes.extend(range.name.to_be_bytes());
            bytes.extend(range.topic_id);
            let partition = range.partition.into();
            for number in [partition, range.start, range.end, range.confirmed_at] {
                varint::write(number.unsigned_abs(), &mut bytes);
            }
            varint::write(range.history.len() as u64, &mut bytes);
            bytes.extend(range.history.as_bytes());
        }
        bytes
    }

    /// Decodes a section. Returns `None` if it is damaged.
    pub fn decode_all(bytes: &[u8]) -> Option<Vec<Self>> {
        let (mut reader, mut ranges) = (Reader(bytes), Vec::new());
        while let Some([kind]) = reader.array() {
            ranges.push(Self {
                is_counter: kind.try_into().ok()?,
                name: reader.u32()?,
                topic_id: reader.array()?,
                partition: reader.varint()?,
                start: reader.varint()?,
                end: reader.varint()?,
                confirmed_at: reader.varint()?,
                history: read_history(&mut reader)?,
            });
        }
        Some(ranges)
    }
}

fn read_history(reader: &mut Reader<'_>) -> Option<String> {
    let len = reader.varint()?;
    let bytes = reader.0.split_off(..len)?;
    // PostgreSQL would reject each request that has another text.
    let text = str::from_utf8(bytes).ok().filter(|it| !it.contains('\0'))?;
    Some(text.to_owned())
}

/// Returns `text` with this rider in place of its own, and the same map. Returns `None` if that does not fit, or the text is in
/// Java's format.
pub fn with_rider(text: &str, rider: &[u8], limits: &Limits) -> Option<String> {
    let payload = match Alphabet::of(text.as_bytes()) {
        _ if text.is_empty() => Vec::new(),
        Alphabet::Dense => Alphabet::Dense.read(text.as_bytes()).ok()?,
        Alphabet::Base64 => return None,
    };
    let map = if envelope::is_envelope(&payload) {
        envelope::open(&payload).ok()?.1
    } else {
        &payload
    };
    let chars = Alphabet::Dense.chars_of(envelope::HEADER_BYTES + rider.len() + map.len());
    let fits = chars <= limits.cap_chars.min(MAX_DENSE_CHARS);
    fits.then(|| Alphabet::Dense.write(&envelope::write(rider, map)))
}
