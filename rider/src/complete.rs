//! Marks records as complete in already committed offset metadata. This skips a poison record that crashes every member
//! that handles it.
//!
//! ```text
//!     committed, text --read--> map, rider
//!                                |     '--------------------.  byte for byte
//!                                +--with_complete--> map' --+--> committed', text'
//! ```

use keyway_offsets::{Bound, HoleMap, Limits, Offset, OffsetRange, Partition, Progress};
use thiserror::Error;

use crate::commit_text::{CommitMap, Offer};
use crate::metadata::{Metadata, MetadataError, TextFormat, bound_of};
use crate::rider::{Rider, RiderBytes};

/// A commit after more of its records were marked complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WithComplete {
    /// The map, up to the lowest key offset if there is one. Its base is the new committed offset.
    pub map: HoleMap,
    /// The new offset metadata.
    pub text: String,
    /// The rider or its marker, which stays unchanged.
    pub rider: Rider,
    /// The number of newly completed offsets. A deferred key counts once, however many of its records are in the range.
    pub newly: u64,
}

/// The error from marking records as complete in offset metadata.
#[doc(alias = "CompleteError")]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum NotCompleted {
    /// The text can't be decoded, so it is unknown which records are already complete.
    #[error("the offset metadata can't be read: {0}")]
    Unreadable(#[from] MetadataError),
    /// A record is so far above the committed offset that readers would reject the map.
    #[error(
        "the new map would span {span} offsets, and readers accept at most {window}: wait until the committed \
         offset is closer"
    )]
    TooWide {
        /// The span from the new committed offset to the last complete one.
        span: u64,
        /// The maximum span of a map.
        window: u64,
    },
    /// The new text is longer than the broker accepts, and neither map nor rider may be omitted.
    #[error(
        "the new offset metadata exceeds the broker's limit of {cap} characters: its map alone needs {chars}, and \
         any rider must be kept"
    )]
    TooLong {
        /// The length of the new map alone, in characters.
        chars: usize,
        /// The maximum number of characters that the broker accepts.
        cap: usize,
    },
}

/// Completes the offsets of `range` in the metadata string `text`, which was committed with the offset `committed`
/// for `partition`.
/// Other offsets stay as they are, and so does a rider or its marker. A deferred key's records complete only in order, so
/// they stay incomplete if its key offset is below the range.
///
/// The metadata keeps its format, and a compact map's checksum is recomputed for the new committed offset. It covers
/// the partition only if the old one did. Empty
/// metadata has no format, so Java's format is used; to get the compact format, pass the returned map to
/// [`CommitMap::in_format`].
///
/// # Errors
/// If the text can't be decoded, if its map belongs to another partition or offset, or if the map and rider no longer
/// fit.
pub fn with_complete_for(
    partition: &Partition<'_>,
    committed: Offset,
    text: &[u8],
    range: OffsetRange,
    limits: &Limits,
) -> Result<WithComplete, NotCompleted> {
    let read = |at, text| Metadata::decode(Some(partition), at, text, limits.max_window);
    let Metadata { map, rider, format } = read(committed, text);
    let before = map?.into_progress();
    let after = before.with_complete(range);
    let map = after.map();
    if map.span() > limits.max_window {
        return Err(NotCompleted::TooWide {
            span: map.span(),
            window: limits.max_window,
        });
    }
    let offer = match &rider {
        Rider::Present(rider) => RiderBytes::new(rider.clone()).map_or(Offer::Marker, Offer::Rider),
        Rider::None => Offer::Nothing,
        // If the envelope could not be parsed, the map could not be read either.
        Rider::Dropped | Rider::Unreadable => Offer::Marker,
    };
    let commit = match format {
        TextFormat::Dense => {
            let binds_partition = bound_of(text).is_some_and(|bound| bound != Bound::Offset);
            CommitMap::dense(&after, limits, binds_partition.then_some(partition))
        }
        TextFormat::Empty | TextFormat::Base64 => CommitMap::new(map, limits),
    };
    let chars = commit.inner_chars();
    let text = commit.with(&offer).text;
    // Decoding the new text shows whether anything was omitted.
    let written = read(after.committed(), text.as_bytes());
    if written.rider != rider || written.into_progress().as_ref() != Ok(&after) {
        let cap = limits.cap_chars;
        return Err(NotCompleted::TooLong { chars, cap });
    }
    Ok(WithComplete {
        newly: count_incomplete(before.map(), range) + count_advanced(&before, range),
        map: after.clipped(),
        text,
        rider,
    })
}

/// Returns how many key offsets in `range` the map does not count as incomplete.
fn count_advanced(progress: &Progress, range: OffsetRange) -> u64 {
    let mut offsets: Vec<_> = progress
        .key_offsets()
        .iter()
        .map(|key| key.offset)
        .collect();
    offsets.dedup();
    offsets.retain(|offset| range.contains(*offset) && progress.map().is_complete(*offset));
    offsets.len() as u64
}

/// Returns how many offsets of `range` are incomplete.
fn count_incomplete(map: &HoleMap, range: OffsetRange) -> u64 {
    let unknown = range
        .last
        .get()
        .saturating_sub(map.highest().max(range.first.get() - 1))
        .max(0);
    let within = |hole: &OffsetRange| {
        let (first, last) = (hole.first.max(range.first), hole.last.min(range.last));
        OffsetRange::new(first, last).map_or(0, |both| both.len())
    };
    unknown.unsigned_abs() + map.holes().iter().map(within).sum::<u64>()
}
