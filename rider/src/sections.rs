//! A rider with sections, for commits that store more than the application's bytes alone, or a causal shard alone.
//!
//! ```text
//!     rider   = 4B 57 53 01 | section* | u32 CRC-32C of all before, big-endian
//!     section = u8 kind | varint length | bytes
//!     kinds ascend: 1 the application's, 2 the causal shard, 3 the failure ledger, 4 the state descriptor, 5 the pruned ranges
//! ```
//!
//! Any bytes may be a *plain* rider, so a rider has sections only if magic, structure and checksum all match.

use crate::rider::Rider;
use crate::varint;

const MAGIC: [u8; 4] = *b"KWS\x01";
const CHECKSUM_BYTES: usize = size_of::<u32>();

const APPLICATION: u8 = 1;
const SHARD: u8 = 2;
const LEDGER: u8 = 3;
const DESCRIPTOR: u8 = 4;
const PRUNED_RANGES: u8 = 5;

/// The contents of a rider, by owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sections {
    /// The application's bytes. An empty section is [`Rider::Dropped`].
    pub application: Rider,
    /// The encoded shard of causal delivery.
    pub shard: Option<Vec<u8>>,
    /// The encoded failure ledger.
    pub ledger: Option<Vec<u8>>,
    /// The encoded state descriptor.
    pub descriptor: Option<Vec<u8>>,
    /// The encoded ranges that the database of `keyway-receipts` has pruned.
    pub pruned_ranges: Option<Vec<u8>>,
}

impl Sections {
    /// Returns these two sections alone.
    pub fn new(application: Rider, shard: Option<Vec<u8>>) -> Self {
        Self {
            application,
            shard,
            ledger: None,
            descriptor: None,
            pruned_ranges: None,
        }
    }

    /// Decodes a rider with sections, and skips those of unknown kinds. Returns `None` for a plain rider.
    pub fn decode(rider: &[u8]) -> Option<Self> {
        let (checked, checksum) = rider.split_last_chunk()?;
        let mut rest = checked.strip_prefix(&MAGIC)?;
        if crc32c::crc32c(checked) != u32::from_be_bytes(*checksum) {
            return None;
        }
        let (mut sections, mut previous_kind) = (Self::default(), 0);
        while let Some((&kind, after_kind)) = rest.split_first() {
            if kind <= previous_kind {
                return None;
            }
            let (len, after_len) = varint::read::<31>(after_kind).ok()?;
            let (bytes, after) = after_len.split_at_checked(usize::try_from(len).ok()?)?;
            match (kind, bytes) {
                (APPLICATION, []) => sections.application = Rider::Dropped,
                (APPLICATION, _) => sections.application = Rider::Present(bytes.to_vec()),
                (SHARD, _) => sections.shard = Some(bytes.to_vec()),
                (LEDGER, _) => sections.ledger = Some(bytes.to_vec()),
                (DESCRIPTOR, _) => sections.descriptor = Some(bytes.to_vec()),
                (PRUNED_RANGES, _) => sections.pruned_ranges = Some(bytes.to_vec()),
                _ => {}
            }
            (rest, previous_kind) = (after, kind);
        }
        Some(sections)
    }

    /// Encodes a rider with sections, even if there is only one.
    pub fn encode(&self) -> Vec<u8> {
        let application = match &self.application {
            Rider::None => None,
            rider => Some(rider.bytes().unwrap_or_default()),
        };
        let mut rider = MAGIC.to_vec();
        let (shard, ledger) = (self.shard.as_deref(), self.ledger.as_deref());
        for (kind, bytes) in [
            (APPLICATION, application),
            (SHARD, shard),
            (LEDGER, ledger),
            (DESCRIPTOR, self.descriptor.as_deref()),
            (PRUNED_RANGES, self.pruned_ranges.as_deref()),
        ] {
            if let Some(bytes) = bytes {
                rider.push(kind);
                varint::write(bytes.len() as u64, &mut rider);
                rider.extend_from_slice(bytes);
            }
        }
        let checksum = crc32c::crc32c(&rider);
        rider.extend_from_slice(&checksum.to_be_bytes());
        rider
    }

    /// Returns how many bytes one more section may have in a rider of `rider_bytes`, beside sections of these lengths.
    pub fn max_section_bytes(rider_bytes: usize, others: impl IntoIterator<Item = usize>) -> usize {
        let section_bytes = |len: usize| 1 + varint::len(len as u64) + len;
        let others: usize = others.into_iter().map(section_bytes).sum();
        let capacity = rider_bytes.saturating_sub(MAGIC.len() + others + CHECKSUM_BYTES);
        let fits = |len: &usize| section_bytes(*len) <= capacity;
        (0..capacity).rev().find(fits).unwrap_or(0)
    }
}
