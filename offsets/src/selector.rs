//! Which bytes of a record name its key in a commit, and their stable hash.

use std::fmt;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::offset::Offset;

/// The bits of a tenant lane's hash that hold its number. The others are those of the tenant's hash.
const LANE_BITS: u64 = u16::MAX as u64;

/// Selects a record's *ordering key*: records with equal ordering keys run one after another.
///
/// A commit names the selector of its [key offsets](crate::KeyOffset), so that every later reader assigns the records
/// in the log to the same keys.
#[doc(alias("tenant", "ordering key"))]
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum KeySelector {
    /// The record's key. The empty key is a key; a null key is none.
    #[default]
    Key,
    /// The value of the last header with this name. If there is none, or its value is null, the record's key.
    Header(Arc<str>),
    /// The record's key up to the first occurrence of this delimiter, or the whole key if it has none.
    KeyPrefix(Arc<str>),
    /// One of a tenant's lanes, chosen by the key's hash or, for a null key, by the offset. A record without a tenant is
    /// ordered by its key.
    TenantLanes {
        /// Selects the tenant. It is one of the other variants.
        tenant: Arc<KeySelector>,
        /// The number of lanes of each tenant, at least 1.
        lanes: u16,
    },
}

impl KeySelector {
    /// The max length of a header name or delimiter, in bytes. Each commit with key offsets stores it.
    const MAX_ARGUMENT_BYTES: usize = 127;

    /// Returns the header name or the delimiter.
    pub fn argument(&self) -> Option<&str> {
        match self {
            Self::Key => None,
            Self::Header(argument) | Self::KeyPrefix(argument) => Some(argument),
            Self::TenantLanes { tenant, .. } => tenant.argument(),
        }
    }

    /// Returns true if a commit can store the selector: its argument has 1 to 127 bytes.
    pub fn is_valid(&self) -> bool {
        let fits = |argument: &str| (1..=Self::MAX_ARGUMENT_BYTES).contains(&argument.len());
        let has_valid_lanes = match self {
            Self::TenantLanes { tenant, lanes } => *lanes > 0 && !tenant.has_tenants(),
            _ => true,
        };
        has_valid_lanes && self.argument().is_none_or(fits)
    }

    /// Returns true for [`KeySelector::TenantLanes`].
    pub fn has_tenants(&self) -> bool {
        matches!(self, Self::TenantLanes { .. })
    }

    /// Returns the ordering key of a record with this `key`. `header` returns the value of its last header of a name.
    ///
    /// A tenant's lane has no such bytes, so [`KeySelector::TenantLanes`] returns the key.
    #[inline]
    pub fn select<'r>(
        &self,
        key: Option<&'r [u8]>,
        header: impl FnOnce(&str) -> Option<&'r [u8]>,
    ) -> Option<&'r [u8]> {
        match self {
            Self::Key | Self::TenantLanes { .. } => key,
            Self::Header(name) => header(name).or(key),
            Self::KeyPrefix(delimiter) => key.map(|key| prefix(key, delimiter.as_bytes())),
        }
    }

    /// Returns a record's tenant, if this selector has tenants. The arguments are those of [`KeySelector::select`].
    pub fn tenant<'r>(
        &self,
        key: Option<&'r [u8]>,
        header: impl FnOnce(&str) -> Option<&'r [u8]>,
    ) -> Option<&'r [u8]> {
        let Self::TenantLanes { tenant, .. } = self else {
            return None;
        };
        match &**tenant {
            Self::Header(name) => header(name),
            other => other.select(key, header),
        }
    }

    /// Returns the hash of the key offset that may cover a record. The other arguments are those of
    /// [`KeySelector::select`].
    #[inline]
    pub fn hash_of_record<'r>(
        &self,
        offset: Offset,
        key: Option<&'r [u8]>,
        header: impl FnOnce(&str) -> Option<&'r [u8]>,
    ) -> Option<u64> {
        let Self::TenantLanes { lanes, .. } = self else {
            return self.select(key, header).map(Self::hash);
        };
        let key_hash = key.map(Self::hash);
        let Some(tenant) = self.tenant(key, header) else {
            return key_hash;
        };
        let lane = key_hash
            .unwrap_or(offset.position())
            .checked_rem(u64::from(*lanes))?;
        Some(Self::tenant_bits(Self::hash(tenant)) | lane)
    }

    /// Returns the bits that a tenant's hash has in common with those of its lanes.
    pub const fn tenant_bits(hash: u64) -> u64 {
        hash & !LANE_BITS
    }

    /// Returns the hash by which a commit names an ordering key: XXH3-64 with seed 0.
    #[inline]
    pub fn hash(ordering_key: &[u8]) -> u64 {
        xxh3_64(ordering_key)
    }
}

fn prefix<'r>(key: &'r [u8], delimiter: &[u8]) -> &'r [u8] {
    let end = (0..key.len()).find(|at| key[*at..].starts_with(delimiter));
    &key[..end.unwrap_or(key.len())]
}

impl fmt::Display for KeySelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key => f.write_str("key"),
            Self::Header(name) => write!(f, "header {name:?}"),
            Self::KeyPrefix(delimiter) => write!(f, "key prefix up to {delimiter:?}"),
            Self::TenantLanes { tenant, lanes } => {
                write!(f, "{lanes} lanes per tenant in {tenant}")
            }
        }
    }
}
