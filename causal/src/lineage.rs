//! The header `keyway.lineage`: the part of a record's stamp that the record really descends from.
//!
//! ```text
//!     01 | binding:8 | count | ( index | 2 * distance + is_prefix ) * count
//! ```
//!
//! `index` counts the stamp's entries, and the ancestor's offset is that entry's minus `distance`. `binding` is a hash of
//! the stamp, so a lineage that was copied to a record with another stamp is recognized. Without a usable lineage the whole
//! stamp applies, which is always safe.

use std::iter::{self, Peekable};

use keyway_core::{Mutant, mutated};
use thiserror::Error;

use crate::header::find_causes;
use crate::{Causes, CausesError, CausesView, Channel, Position, varint};

/// The name of the lineage header. It is case-sensitive.
pub const LINEAGE_HEADER: &str = "keyway.lineage";

/// The max number of single records in a lineage. With more, the oldest become prefixes.
const MAX_EXACT: usize = 64;

const VERSION: u8 = 1;

/// The bits of the varint that holds a distance and its prefix flag.
const DISTANCE_BITS: u32 = 63;

/// The records that a record descends from: its inputs, their inputs, and so on.
///
/// The engine and [`CausalClock`](crate::CausalClock) build and write lineages. Use [`Lineage::find`] to inspect one.
#[doc(alias = "ancestry")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// In each partition, all records up to the offset.
    prefixes: Causes,
    /// Single records, sorted and distinct.
    exact: Vec<(Channel, Position)>,
}

/// One entry of a [`Lineage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Ancestor {
    /// The ancestor's partition.
    pub channel: Channel,
    /// The ancestor's offset.
    pub position: Position,
    /// True if the entry stands for all records up to this offset, false if for this record alone.
    pub is_prefix: bool,
}

/// Why a lineage header is ignored. The record's whole stamp applies instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LineageError {
    /// The record has several lineage headers.
    #[error(
        "the header `{LINEAGE_HEADER}` is repeated: remove the copied one before adding another"
    )]
    Repeated,
    /// The header has an unknown version.
    #[error(
        "the lineage has version {0}, and only version {VERSION} is known: upgrade this program"
    )]
    Version(u8),
    /// The header belongs to another stamp.
    #[error("the lineage belongs to another stamp: a service has copied it from its input")]
    OtherStamp,
    /// The header is null, truncated or too long, or an entry is outside the stamp.
    #[error("the lineage is malformed: check the program that wrote it")]
    Malformed,
}

/// The value of a record's [`LINEAGE_HEADER`], if present, or the error from looking it up.
pub type LineageValue<'a> = Result<Option<&'a [u8]>, LineageError>;

impl Lineage {
    /// Finds and reads the lineage among the headers of a record with this stamp. Returns `None` if it has none.
    ///
    /// # Errors
    /// If the header is unusable.
    pub fn find<'a, I, N>(headers: I, stamp: &CausesView<'_>) -> Result<Option<Self>, LineageError>
    where
        I: IntoIterator<Item = (N, Option<&'a [u8]>)>,
        N: AsRef<[u8]>,
    {
        let value = Self::find_value(headers)?;
        value.map(|value| Self::decode(value, stamp)).transpose()
    }

    /// Finds the value of the header without parsing it.
    ///
    /// # Errors
    /// If the header is null or repeated.
    pub fn find_value<'a, I, N>(headers: I) -> LineageValue<'a>
    where
        I: IntoIterator<Item = (N, Option<&'a [u8]>)>,
        N: AsRef<[u8]>,
    {
        let headers = headers.into_iter();
        let mut found = headers.filter(|(name, _)| name.as_ref() == LINEAGE_HEADER.as_bytes());
        match (found.next(), found.next()) {
            (None, _) => Ok(None),
            (Some((_, value)), None) => value.map(Some).ok_or(LineageError::Malformed),
            (Some(_), Some(_)) => Err(LineageError::Repeated),
        }
    }

    /// Decodes a header value. Time and memory are bounded by the sizes of the value and the stamp.
    pub(crate) fn decode(value: &[u8], stamp: &CausesView<'_>) -> Result<Self, LineageError> {
        let (binding, entries) = match value {
            [VERSION, rest @ ..] => rest.split_first_chunk().ok_or(LineageError::Malformed)?,
            [version, ..] => return Err(LineageError::Version(*version)),
            [] => return Err(LineageError::Malformed),
        };
        if *binding != binding_of(stamp.as_bytes()) && !mutated(Mutant::LineageUnbound) {
            return Err(LineageError::OtherStamp);
        }
        Self::decode_entries(entries, stamp).ok_or(LineageError::Malformed)
    }

    fn decode_entries(bytes: &[u8], stamp: &CausesView<'_>) -> Option<Self> {
        let causes: Vec<_> = stamp.iter().collect();
        let (count, mut rest) = varint::read::<31>(bytes).ok()?;
        let (mut prefixes, mut exact) = (Vec::new(), Vec::new());
        // The loop stops at the end of the input, whatever count the input declares.
        for _ in 0..count {
            let (index, tail) = varint::read::<31>(rest).ok()?;
            let (flagged, tail) = varint::read::<DISTANCE_BITS>(tail).ok()?;
            rest = tail;
            let (channel, highest) = *causes.get(usize::try_from(index).ok()?)?;
            let position = Position::new(highest.get() - i64::try_from(flagged >> 1).ok()?)?;
            if flagged & 1 == 1 && !mutated(Mutant::PrefixIsOneRecord) {
                prefixes.push((channel, position));
            } else if insert_sorted(&mut exact, (channel, position)) && exact.len() > MAX_EXACT {
                return None;
            }
        }
        let prefixes = prefixes.into_iter().collect();
        rest.is_empty().then_some(Self { prefixes, exact })
    }

    /// Returns the entries: first the prefixes, then the single records, each sorted by partition and offset.
    pub fn ancestors(&self) -> impl Iterator<Item = Ancestor> {
        let prefixes = self.prefixes.iter().map(|entry| (entry, true));
        let exact = self.exact.iter().map(|entry| (*entry, false));
        let all = prefixes.chain(exact);
        all.map(|((channel, position), is_prefix)| Ancestor {
            channel,
            position,
            is_prefix,
        })
    }

    /// Adds an input record and all its ancestors. Nearest ancestors alone would lose the order through a topic that a
    /// consumer does not read.
    ///
    /// # Errors
    /// If the input's stamp is undecodable. The lineage is unchanged.
    pub fn add_input<N: AsRef<[u8]>>(
        &mut self,
        channel: Channel,
        position: Position,
        headers: &[(N, Option<&[u8]>)],
    ) -> Result<(), CausesError> {
        let headers = || headers.iter().map(|(name, value)| (name, *value));
        let stamp = find_causes(headers())?;
        let value = Self::find_value(headers()).ok().flatten();
        self.add_parsed_input((channel, position), stamp, value);
        Ok(())
    }

    /// Like [`Self::add_input`], given the input's stamp and the value of its lineage header.
    pub(crate) fn add_parsed_input(
        &mut self,
        (channel, position): (Channel, Position),
        stamp: Option<CausesView<'_>>,
        value: Option<&[u8]>,
    ) {
        if let Some(stamp) = stamp {
            match value.and_then(|value| Self::decode(value, &stamp).ok()) {
                Some(_) if mutated(Mutant::LineageNamesParentOnly) => {}
                Some(inherited) => self.inherit(inherited, channel, position),
                None if mutated(Mutant::LineageDropsStamp) => {}
                None => _ = stamp.merge_into(&mut self.prefixes),
            }
        }
        self.add_record(channel, position);
    }

    /// Adds the ancestors of the record at `own` and `offset`.
    fn inherit(&mut self, mut inherited: Self, own: Channel, offset: Position) {
        // An entry at or above a record's own offset stands for all records before it.
        let mut exact = inherited.exact.iter();
        if exact.any(|(channel, position)| *channel == own && *position >= offset) {
            inherited.prefixes.merge(own, offset);
        }
        if self.len() == 0 {
            *self = inherited;
        } else {
            self.merge(&inherited);
        }
    }

    /// Adds a single record, without its ancestors.
    pub fn add_record(&mut self, channel: Channel, position: Position) {
        insert_sorted(&mut self.exact, (channel, position));
        self.compact();
    }

    pub(crate) fn add_prefixes(&mut self, causes: &Causes) {
        self.prefixes.merge_all(causes);
        self.compact();
    }

    /// Adds all ancestors of another lineage.
    pub fn merge(&mut self, other: &Self) {
        self.exact.extend_from_slice(&other.exact);
        // A stable sort merges two sorted runs in one pass.
        self.exact.sort();
        self.exact.dedup();
        self.add_prefixes(&other.prefixes);
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.prefixes.len() + self.exact.len()
    }

    /// Raises `causes` so that they cover all ancestors.
    pub(crate) fn merge_into(&self, causes: &mut Causes) {
        causes.merge_all(&self.prefixes);
        for (channel, position) in &self.exact {
            causes.merge(*channel, *position);
        }
    }

    /// Removes the single records that a prefix covers, and turns the oldest of too many into prefixes.
    ///
    /// Offsets of different partitions can't be compared. So a record's age is its distance from the highest ancestor in its
    /// partition. Waiting for an old prefix costs little, since it is usually complete.
    fn compact(&mut self) {
        self.remove_covered();
        let excess = self.exact.len().saturating_sub(MAX_EXACT);
        if excess == 0 {
            return;
        }
        let partitions = self.exact.chunk_by(|one, next| one.0 == next.0);
        let mut by_age = Vec::from_iter(partitions.flat_map(|records| {
            let highest = records[records.len() - 1].1.get();
            records.iter().map(move |it| (it.1.get() - highest, *it))
        }));
        let (oldest, ..) = by_age.select_nth_unstable(excess);
        for (_, record @ (channel, position)) in oldest.iter().copied() {
            if mutated(Mutant::LineageTruncated) {
                self.exact.retain(|other| *other != record);
            } else {
                self.prefixes.merge(channel, position);
            }
        }
        self.remove_covered();
    }

    fn remove_covered(&mut self) {
        if !self.prefixes.is_empty() {
            self.exact
                .retain(|(channel, position)| !self.prefixes.covers(*channel, *position));
        }
    }

    /// Returns the header for a record with this stamp, or `None` if an ancestor is above the stamp or too far below it.
    pub fn encode(&self, stamp: &[u8]) -> Option<Vec<u8>> {
        let (mut prefixes, mut exact) = (
            self.prefixes.iter().peekable(),
            self.exact.iter().copied().peekable(),
        );
        let mut entries = Vec::with_capacity(self.len());
        // All three are sorted by partition.
        for (index, (channel, highest)) in (0..).zip(CausesView::parse(stamp).ok()?.iter()) {
            let prefix = next_in(&mut prefixes, channel).map(|it| (it, true));
            let records = iter::from_fn(|| next_in(&mut exact, channel)).map(|it| (it, false));
            for (position, is_prefix) in records.chain(prefix) {
                let distance = u64::try_from(highest.get() - position.get()).ok()?;
                let flagged = distance << 1 | u64::from(is_prefix);
                entries.push((index, (flagged >> DISTANCE_BITS == 0).then_some(flagged)?));
            }
        }
        entries.sort_unstable();
        let binding = binding_of(stamp);
        let mut value = Vec::with_capacity(2 + binding.len() + 4 * entries.len());
        value.push(VERSION);
        value.extend(binding);
        varint::write(entries.len() as u64, &mut value);
        for (index, flagged) in entries {
            varint::write(index, &mut value);
            varint::write(flagged, &mut value);
        }
        Some(value)
    }
}

/// Takes the next of these sorted entries that is in the partition. Earlier ones are skipped: the stamp lacks deleted and
/// forgotten topics, so nothing waits for them in any case.
fn next_in(
    entries: &mut Peekable<impl Iterator<Item = (Channel, Position)>>,
    channel: Channel,
) -> Option<Position> {
    while entries.next_if(|it| it.0 < channel).is_some() {}
    entries.next_if(|it| it.0 == channel).map(|it| it.1)
}

/// Inserts an item unless it is there. Returns true if it was not.
fn insert_sorted<T: Ord>(items: &mut Vec<T>, item: T) -> bool {
    let Err(index) = items.binary_search(&item) else {
        return false;
    };
    items.insert(index, item);
    true
}

/// Returns the FNV-1a 64 hash of a stamp.
fn binding_of(stamp: &[u8]) -> [u8; 8] {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x100_0000_01b3;
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
    stamp.iter().fold(OFFSET_BASIS, step).to_be_bytes()
}
