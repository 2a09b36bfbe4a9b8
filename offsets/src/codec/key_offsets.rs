//! The encoding of key offsets together with their hole map.
//!
//! ```text
//!     D0 .. D2 | u32 checksum | selector | base - committed | n | n * ( gap | u64 hash | remaining ) | map
//!
//!     selector = 00  |  01 length name  |  02 length delimiter  |  03 selector lanes
//! ```
//!
//! The checksum is that of the compact encoding. Numbers without a width are shortest LEB128 varints. A gap counts from
//! the entry before, or from the committed offset. The map is a compact one at the base, or absent if it has no holes.

use super::compact::{self, Bound, Partition};
use super::{Encoding, MapBuilder, Payload, encode_compact};
use crate::error::{DecodeError, NotCanonical};
use crate::offset::Offset;
use crate::progress::{KeyOffset, Progress};
use crate::selector::KeySelector;

const BY_KEY: u8 = 0;
const BY_HEADER: u8 = 1;
const BY_KEY_PREFIX: u8 = 2;
const BY_TENANT_LANES: u8 = 3;

const INVALID: DecodeError = DecodeError::NotCanonical(NotCanonical::KeyOffsets);

/// Returns the bytes of `progress`, for a text of [`Alphabet::Dense`](crate::text::Alphabet::Dense). Without key
/// offsets, they are those of [`encode_compact`], which also describes `partition`.
///
/// The bytes are empty if the map has too many holes, or the selector is [not valid](KeySelector::is_valid).
pub fn encode_progress(progress: &Progress, partition: Option<&Partition<'_>>) -> Payload {
    let (map, keys) = (progress.map(), progress.key_offsets());
    if keys.is_empty() {
        return encode_compact(map, partition);
    }
    let map_bytes = encode_compact(map, None).bytes;
    if (map_bytes.is_empty() && !map.is_caught_up()) || !progress.selector().is_valid() {
        return Payload::NOTHING;
    }
    let committed = progress.committed();
    let mut body = Vec::new();
    write_selector(&mut body, progress.selector());
    write_varint(&mut body, map.base().position() - committed.position());
    write_varint(&mut body, keys.len() as u64);
    let mut previous = committed;
    for key in keys {
        write_varint(&mut body, key.offset.position() - previous.position());
        body.extend_from_slice(&key.hash.to_be_bytes());
        write_varint(&mut body, key.remaining);
        previous = key.offset;
    }
    body.extend_from_slice(&map_bytes);
    let magic = Bound::strongest(partition).key_offsets_magic();
    Payload {
        bytes: compact::seal(magic, partition, committed, &body),
        encoding: Encoding::KeyOffsets,
    }
}

fn write_selector(body: &mut Vec<u8>, selector: &KeySelector) {
    body.push(match selector {
        KeySelector::Key => BY_KEY,
        KeySelector::Header(_) => BY_HEADER,
        KeySelector::KeyPrefix(_) => BY_KEY_PREFIX,
        KeySelector::TenantLanes { .. } => BY_TENANT_LANES,
    });
    if let KeySelector::TenantLanes { tenant, lanes } = selector {
        write_selector(body, tenant);
        write_varint(body, u64::from(*lanes));
    } else if let Some(argument) = selector.argument() {
        write_varint(body, argument.len() as u64);
        body.extend_from_slice(argument.as_bytes());
    }
}

fn write_varint(body: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        body.push(value as u8 | 0x80);
        value >>= 7;
    }
    body.push(value as u8);
}

/// Returns true if `payload` has key offsets.
pub(super) fn starts(payload: &[u8]) -> bool {
    Bound::of(payload).is_some_and(|bound| payload[0] == bound.key_offsets_magic())
}

/// Decodes a payload for which [`starts`] is true.
pub(super) fn read(
    payload: &[u8],
    partition: Option<&Partition<'_>>,
    committed: Offset,
    max_window: u64,
) -> Result<Progress, DecodeError> {
    let body = compact::unseal(Encoding::KeyOffsets, payload, partition, committed)?;
    let mut cursor = Cursor { body, at: 0 };
    let selector = cursor.selector()?;
    let base = committed.checked_add(cursor.varint()?).ok_or(INVALID)?;
    let count = cursor.varint()?;
    let (mut keys, mut offset) = (Vec::new(), committed);
    // Each entry consumes bytes, so the declared count sizes no allocation.
    for _ in 0..count {
        offset = offset.checked_add(cursor.varint()?).ok_or(INVALID)?;
        let hash = cursor.bytes(size_of::<u64>())?.iter();
        keys.push(KeyOffset {
            hash: hash.fold(0, |hash, byte| hash << 8 | u64::from(*byte)),
            offset,
            remaining: cursor.varint()?,
        });
    }
    let mut map = MapBuilder::new(base, max_window);
    match &body[cursor.at..] {
        [] => {}
        bytes if bytes[0] == Bound::Offset.magic() => compact::read(bytes, None, &mut map)?,
        _ => return Err(INVALID),
    }
    let progress = Progress::new(map.finish()?, selector, keys.clone());
    // Construction sorts the entries, and drops duplicates and those beyond the map.
    let is_canonical = count > 0 && progress.key_offsets() == keys;
    if is_canonical && progress.committed() == committed {
        Ok(progress)
    } else {
        Err(INVALID)
    }
}

struct Cursor<'b> {
    body: &'b [u8],
    at: usize,
}

impl<'b> Cursor<'b> {
    fn bytes(&mut self, count: usize) -> Result<&'b [u8], DecodeError> {
        let end = self.at.saturating_add(count);
        let bytes = self.body.get(self.at..end).ok_or(DecodeError::Truncated {
            form: Encoding::KeyOffsets.name(),
            needed: end as u64,
            actual: self.body.len(),
        })?;
        self.at = end;
        Ok(bytes)
    }

    fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.bytes(1)?[0];
            let bits = u64::from(byte & 0x7F);
            let is_padded = byte == 0 && shift > 0;
            if is_padded || (bits << shift) >> shift != bits {
                break;
            }
            value |= bits << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(INVALID)
    }

    fn selector(&mut self) -> Result<KeySelector, DecodeError> {
        let with_argument = match self.bytes(1)?[0] {
            BY_KEY => return Ok(KeySelector::Key),
            BY_HEADER => KeySelector::Header,
            BY_KEY_PREFIX => KeySelector::KeyPrefix,
            BY_TENANT_LANES => return self.tenant_lanes(),
            selector => return Err(DecodeError::UnknownSelector { selector }),
        };
        let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
        let argument = std::str::from_utf8(self.bytes(length)?).map_err(|_| INVALID)?;
        Some(with_argument(argument.into()))
            .filter(KeySelector::is_valid)
            .ok_or(INVALID)
    }

    fn tenant_lanes(&mut self) -> Result<KeySelector, DecodeError> {
        // Checked first, since it bounds the recursion.
        if self.body.get(self.at) == Some(&BY_TENANT_LANES) {
            return Err(INVALID);
        }
        let tenant = self.selector()?.into();
        match u16::try_from(self.varint()?) {
            Ok(lanes @ 1..) => Ok(KeySelector::TenantLanes { tenant, lanes }),
            _ => Err(INVALID),
        }
    }
}
