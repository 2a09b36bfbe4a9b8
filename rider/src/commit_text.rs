//! Builds a commit's offset metadata, with as much of the rider and the map as the broker accepts.
//!
//! The length of each combination of map and rider follows from their two lengths. So the combination (a [`Rung`] of
//! the fallback ladder) is chosen first, and the text is built once.
//!
//! ```text
//!     HoleMap --> CommitMap --(max_bytes)--> the application
//!                     |                            |
//!                     +<-------- Offer ------------'
//!                     '--> CommitText
//! ```
//!
//! The map has priority over the rider. If space is short, the rider is dropped first, and then the marker that records
//! the dropped rider. A rider is written without the map only if the map does not fit by itself.

use std::fmt;

use keyway_offsets::text::{self, Alphabet};
use keyway_offsets::{
    Encoding, HoleMap, Limits, Partition, Payload, Progress, encode_compact, encode_payload,
    encode_progress,
};

use crate::envelope::{self, HEADER_BYTES, MAX_RIDER_BYTES};
use crate::map_format::{MAX_DENSE_CHARS, MapFormat};
use crate::rider::RiderBytes;

/// The fallback level of a commit: which of map, rider and marker its metadata carries, the fullest first.
#[doc(alias = "fallback level")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Rung {
    /// The metadata holds both the rider and the hole map.
    RiderAndMap,
    /// The metadata holds the hole map, and a marker that says the rider was dropped.
    MarkerAndMap,
    /// The metadata holds only the hole map.
    Map,
    /// The metadata holds only the rider. There was no hole map to write, or the map did not fit.
    RiderOnly,
    /// The metadata holds only a marker that says the rider was dropped.
    MarkerOnly,
    /// The metadata is empty. There was nothing to write, or nothing fit.
    None,
}

impl Rung {
    /// Returns the name in the output of the `keyway` command.
    pub const fn name(self) -> &'static str {
        match self {
            Self::RiderAndMap => "rider_and_map",
            Self::MarkerAndMap => "marker_and_map",
            Self::Map => "map",
            Self::RiderOnly => "rider_only",
            Self::MarkerOnly => "marker_only",
            Self::None => "none",
        }
    }

    /// Returns true if the text carries the map.
    pub const fn has_map(self) -> bool {
        matches!(self, Self::RiderAndMap | Self::MarkerAndMap | Self::Map)
    }

    /// Returns true if the text carries the rider.
    pub const fn has_rider(self) -> bool {
        matches!(self, Self::RiderAndMap | Self::RiderOnly)
    }
}

impl fmt::Display for Rung {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The rider to write next to the map, if it fits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Offer {
    /// There is no rider, so the metadata holds only the hole map.
    Nothing,
    /// Write a marker that says the rider was dropped, because the rider could not be provided.
    Marker,
    /// The rider bytes to write.
    Rider(RiderBytes),
}

/// The offset metadata string for one partition's commit, and what it contains.
#[doc(alias = "offset metadata")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitText {
    /// The metadata string.
    pub text: String,
    /// The encoding of the map, even if the map was omitted.
    pub encoding: Encoding,
    /// Which of map, rider and marker `text` carries.
    pub rung: Rung,
    /// The length of the map's own text in characters, even if the map was omitted.
    pub inner_chars: usize,
    /// True if there was a hole map, but it was omitted because it did not fit.
    pub stripped: bool,
    /// True if back-pressure must hold records above the highest complete one, so that the map shrinks.
    pub blocked: bool,
}

/// Returns the rider size in bytes that always fits, as long as the map is not over the threshold.
pub const fn guaranteed_bytes(limits: &Limits) -> usize {
    let spare = text::bytes_within(limits.cap_chars)
        .saturating_sub(text::bytes_within(limits.threshold_chars))
        .saturating_sub(HEADER_BYTES);
    if spare < MAX_RIDER_BYTES {
        spare
    } else {
        MAX_RIDER_BYTES
    }
}

/// Returns the maximum number of characters that a rider of `bytes` bytes adds to a text.
pub const fn rider_chars(bytes: usize) -> usize {
    text::chars_of(HEADER_BYTES.saturating_add(bytes))
}

/// Returns the maximum rider size in bytes, which applies when there is no map.
#[doc(alias = "max_bytes")]
pub const fn most_bytes(limits: &Limits) -> usize {
    let bytes = text::bytes_within(limits.cap_chars).saturating_sub(HEADER_BYTES);
    if bytes < MAX_RIDER_BYTES {
        bytes
    } else {
        MAX_RIDER_BYTES
    }
}

/// An encoded map, before its rider is known.
#[derive(Clone, Debug)]
pub struct CommitMap {
    alphabet: Alphabet,
    payload: Payload,
    limits: Limits,
    /// True if the map has holes or key offsets.
    has_holes: bool,
    /// True if the map fits in the offset metadata without a rider.
    fits: bool,
    span: u64,
    /// The maximum size offered to a rider, even if the text has more capacity.
    rider_limit: usize,
    /// The same map in Java's format, used if a rider does not fit next to the compact map.
    fallback: Option<Box<Self>>,
}

impl CommitMap {
    /// Encodes `map` as the engine does. A compact map's checksum covers the committed offset but not the partition,
    /// and a rider has the same size limit, [`most_bytes`], in both formats.
    ///
    /// Anything that fits in Java's format also fits with [`MapFormat::Compact`]: if the map or its rider fits only in
    /// Java's format, that one text falls back to it. This is rare, and needs holes that repeat a long pattern, or a
    /// cap of far more than 4,096 characters.
    pub fn in_format(format: MapFormat, map: &HoleMap, limits: &Limits) -> Self {
        if format == MapFormat::Java {
            return Self::new(map, limits);
        }
        let mut compact = Self {
            rider_limit: most_bytes(limits),
            ..Self::compact(map, &format.limits(limits), None)
        };
        if compact.is_stripped() || !compact.fits_rider(compact.rider_limit) {
            let java = Self::new(map, limits);
            if java.fits && !compact.fits {
                return java;
            }
            compact.fallback = Some(Box::new(java));
        }
        compact
    }

    /// Like [`CommitMap::in_format`], for a map that may have key offsets. Those are dense text in either format, and are
    /// written or omitted together with the map.
    pub fn of_progress(format: MapFormat, progress: &Progress, limits: &Limits) -> Self {
        match progress.key_offsets() {
            [] => Self::in_format(format, progress.map(), limits),
            _ => Self {
                rider_limit: most_bytes(limits),
                ..Self::dense(progress, &MapFormat::Compact.limits(limits), None)
            },
        }
    }

    /// Like [`CommitMap::compact`], for a map that may have key offsets.
    pub(crate) fn dense(
        progress: &Progress,
        limits: &Limits,
        partition: Option<&Partition<'_>>,
    ) -> Self {
        let payload = encode_progress(progress, partition);
        let limits = limits.capped_at(MAX_DENSE_CHARS);
        let mut dense = Self::of(Alphabet::Dense, payload, progress.map(), &limits);
        dense.has_holes |= !progress.key_offsets().is_empty();
        dense
    }

    /// Encodes `map` as Java's Parallel Consumer reads it.
    pub fn new(map: &HoleMap, limits: &Limits) -> Self {
        Self::of(Alphabet::Base64, encode_payload(map), map, limits)
    }

    /// Encodes `map` in the compact encoding, as dense text. Java's Parallel Consumer rejects it as bad text.
    ///
    /// The map's checksum covers `partition`, or only the committed offset if `partition` is `None`.
    pub fn compact(map: &HoleMap, limits: &Limits, partition: Option<&Partition<'_>>) -> Self {
        let payload = encode_compact(map, partition);
        let limits = limits.capped_at(MAX_DENSE_CHARS);
        Self::of(Alphabet::Dense, payload, map, &limits)
    }

    fn of(alphabet: Alphabet, payload: Payload, map: &HoleMap, limits: &Limits) -> Self {
        // A map that is too wide, or has too many holes, may be impossible to encode. Its payload is empty then.
        let fits = !payload.bytes.is_empty()
            && alphabet.chars_of(payload.bytes.len()) <= limits.cap_chars
            && map.span() <= limits.max_window;
        Self {
            alphabet,
            payload,
            limits: *limits,
            has_holes: !map.is_caught_up(),
            fits,
            span: map.span(),
            rider_limit: MAX_RIDER_BYTES,
            fallback: None,
        }
    }

    /// Returns the length of the map's own text in characters.
    pub fn inner_chars(&self) -> usize {
        self.alphabet.chars_of(self.payload.bytes.len())
    }

    /// Returns the map's encoded bytes per offset of its span, or `None` without a map.
    pub fn density(&self) -> Option<f64> {
        (self.span > 0).then(|| self.payload.bytes.len() as f64 / self.span as f64)
    }

    /// Returns true if the map has holes or key offsets.
    pub fn has_holes(&self) -> bool {
        self.has_holes
    }

    /// Returns true if there is a map but it does not fit, so that the text omits it.
    pub fn is_stripped(&self) -> bool {
        self.has_holes && !self.fits
    }

    /// Returns the maximum rider size in bytes next to this map, or without the map if that does not fit.
    pub fn max_rider_bytes(&self) -> usize {
        let own = self
            .alphabet
            .bytes_within(self.limits.cap_chars)
            .saturating_sub(HEADER_BYTES + self.inner().len())
            .min(self.rider_limit);
        let java = self.lossless_fallback();
        own.max(java.map_or(0, Self::max_rider_bytes))
    }

    /// Omits the map if a rider of `rider` bytes would not fit next to it. Use this for riders that matter more than
    /// the map, such as the state of causal delivery.
    #[doc(alias = "prefer_rider")]
    pub fn giving_way_to(self, rider: usize) -> Self {
        if self.fits_rider(rider) {
            return self;
        }
        match self.fallback {
            Some(java) => java.giving_way_to(rider),
            None => Self {
                fits: false,
                ..self
            },
        }
    }

    /// Builds the offset metadata string, including the offered rider if it fits.
    ///
    /// Back-pressure applies if the encoded map is longer than the threshold or its span has reached `max_window`,
    /// whatever the rider. A map over the cap is omitted, since the broker would reject the commit. A map wider than
    /// `max_window` is omitted too, since readers would reject it.
    pub fn with(self, offer: &Offer) -> CommitText {
        let rung = self.rung(offer);
        let java = self.lossless_fallback();
        if let Some(java) = java.filter(|java| !rung.has_rider() && java.rung(offer).has_rider()) {
            return java.clone().with(offer);
        }
        let inner = if rung.has_map() { self.inner() } else { &[] };
        let text = match (rung, offer) {
            (Rung::None, _) => String::new(),
            (Rung::Map, _) => self.alphabet.write(inner),
            (Rung::RiderAndMap | Rung::RiderOnly, Offer::Rider(rider)) => self
                .alphabet
                .write(&envelope::write(rider.as_slice(), inner)),
            _ => self.alphabet.write(&envelope::write(&[], inner)),
        };
        let inner_chars = self.inner_chars();
        CommitText {
            text,
            encoding: self.payload.encoding,
            rung,
            inner_chars,
            stripped: self.has_holes && !rung.has_map(),
            // A map that can't be encoded has no text. It counts as over any threshold.
            blocked: self.limits.hold_back(inner_chars, self.span)
                || (self.has_holes && self.payload.bytes.is_empty()),
        }
    }

    /// Returns the bytes of the map that are written.
    fn inner(&self) -> &[u8] {
        if self.fits { &self.payload.bytes } else { &[] }
    }

    /// Returns the Java-format fallback, unless it would omit a map that the compact format can carry.
    fn lossless_fallback(&self) -> Option<&Self> {
        let java = self.fallback.as_deref();
        java.filter(|java| java.fits == self.fits)
    }

    /// Returns true if an envelope with a rider of `rider` bytes fits beside the map. The marker has 0 bytes.
    fn fits_rider(&self, rider: usize) -> bool {
        let bytes = HEADER_BYTES + rider + self.inner().len();
        self.alphabet.chars_of(bytes) <= self.limits.cap_chars
    }

    fn rung(&self, offer: &Offer) -> Rung {
        let rider = match offer {
            Offer::Rider(rider) => Some(rider.as_slice().len()),
            Offer::Nothing | Offer::Marker => None,
        };
        let rider = rider.is_some_and(|rider| self.fits_rider(rider));
        let marker = *offer != Offer::Nothing && self.fits_rider(0);
        match (self.fits, rider, marker) {
            (true, true, _) => Rung::RiderAndMap,
            (true, false, true) => Rung::MarkerAndMap,
            (true, false, false) => Rung::Map,
            (false, true, _) => Rung::RiderOnly,
            (false, false, true) => Rung::MarkerOnly,
            (false, false, false) => Rung::None,
        }
    }
}
