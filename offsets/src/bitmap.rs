//! A bitmap of a partition's complete offsets. It is stored in chunks, so that long uniform ranges cost almost nothing.
//!
//! A chunk of 4,096 offsets is all complete, all incomplete or mixed, and only a mixed chunk stores bits. Everything
//! below the first chunk is complete, and everything after the last chunk is incomplete.
//!
//! ```text
//!     ..complete | mixed | complete | complete | incomplete | mixed | incomplete..
//!                  first                                      last
//! ```
//!
//! Offsets can jump by any distance, after compaction or when the log start offset moves. A long range that becomes
//! complete at once is therefore omitted from the chunk list and stored as a *gap*. So distant offsets cost no more
//! than adjacent ones.

use std::collections::VecDeque;

use crate::offset::{Offset, OffsetRange};

const CHUNK_BITS: u64 = 4096;
const WORD_BITS: u64 = 64;
const WORDS_PER_CHUNK: usize = (CHUNK_BITS / WORD_BITS) as usize;

/// The minimum number of chunks for which one gap is cheaper than an entry per chunk.
const MIN_GAP_CHUNKS: u64 = 1 << 12;

/// The maximum number of word buffers pooled for reuse, so that a sliding window allocates nothing.
const SPARE_BUFFERS: usize = 16;

type Words = [u64; WORDS_PER_CHUNK];

#[derive(Clone, Debug)]
enum Chunk {
    Complete,
    Incomplete,
    /// Some offsets are complete and some are not.
    Mixed {
        complete: u16,
        words: Box<Words>,
    },
}

/// A run of complete chunks that are omitted from the chunk list.
#[derive(Clone, Copy, Debug)]
struct Gap {
    first: u64,
    /// One past the last omitted chunk.
    end: u64,
    /// The number of chunks omitted by this gap and all earlier ones, including trimmed gaps.
    cumulative_chunks: u64,
}

/// The set of complete offsets. Offsets are stored as `u64` *positions*, so that one past `i64::MAX` can be
/// represented.
#[derive(Clone, Debug)]
pub(crate) struct Bitmap {
    /// The number of the first chunk in `chunks`.
    first_chunk: u64,
    /// One past the number of the last chunk in `chunks`.
    end_chunk: u64,
    chunks: VecDeque<Chunk>,
    /// The gaps within `chunks`, in order.
    gaps: VecDeque<Gap>,
    /// The cumulative number of chunks omitted by gaps that were already trimmed.
    trimmed_gap_chunks: u64,
    // Boxed, so that a buffer moves between the pool and a chunk without a copy.
    #[allow(clippy::vec_box)]
    spare_buffers: Vec<Box<Words>>,
}

/// Where a chunk is stored.
enum Location {
    /// The chunk is not stored, because it was trimmed or lies in a gap. All offsets are complete up to the chunk with
    /// this number.
    CompleteTo(u64),
    /// The chunk is at this index of `chunks`, which may be past the end.
    Index(usize),
}

impl Bitmap {
    /// Returns a bitmap in which exactly the offsets below `start` are complete.
    pub(crate) fn new(start: u64) -> Self {
        let chunk = start / CHUNK_BITS;
        let mut bitmap = Self {
            first_chunk: chunk,
            end_chunk: chunk,
            chunks: VecDeque::new(),
            gaps: VecDeque::new(),
            trimmed_gap_chunks: 0,
            spare_buffers: Vec::new(),
        };
        bitmap.set_range(chunk * CHUNK_BITS, start);
        bitmap
    }

    pub(crate) fn is_complete(&self, position: u64) -> bool {
        match self.locate(position / CHUNK_BITS) {
            Location::CompleteTo(_) => true,
            Location::Index(index) => match self.chunks.get(index) {
                Some(Chunk::Complete) => true,
                Some(Chunk::Incomplete) | None => false,
                Some(Chunk::Mixed { words, .. }) => {
                    let bit = position % CHUNK_BITS;
                    words[(bit / WORD_BITS) as usize] >> (bit % WORD_BITS) & 1 == 1
                }
            },
        }
    }

    /// Marks the offsets `from..to` as complete. Returns how many of them were incomplete.
    pub(crate) fn set_range(&mut self, from: u64, to: u64) -> u64 {
        let mut newly_set = 0;
        let mut at = from;
        while at < to {
            let chunk = at / CHUNK_BITS;
            let whole_end = to / CHUNK_BITS;
            if at.is_multiple_of(CHUNK_BITS) && chunk >= self.end_chunk && chunk < whole_end {
                self.pad_to(chunk);
                self.append_complete(whole_end);
                newly_set += (whole_end - chunk) * CHUNK_BITS;
                at = whole_end * CHUNK_BITS;
                continue;
            }
            let start = chunk * CHUNK_BITS;
            let end = to.min(start + CHUNK_BITS);
            newly_set += self.set_in_chunk(chunk, at - start, end - start);
            at = match self.locate(chunk) {
                Location::CompleteTo(next) => (next * CHUNK_BITS).max(end),
                Location::Index(_) => end,
            };
        }
        newly_set
    }

    /// Returns the lowest incomplete offset at or after `from`. Such an offset always exists, since everything after
    /// the last chunk is incomplete.
    pub(crate) fn first_incomplete(&self, from: u64) -> u64 {
        let mut at = from;
        loop {
            let chunk = at / CHUNK_BITS;
            let index = match self.locate(chunk) {
                Location::CompleteTo(next) => {
                    at = next * CHUNK_BITS;
                    continue;
                }
                Location::Index(index) => index,
            };
            match self.chunks.get(index) {
                None | Some(Chunk::Incomplete) => return at,
                Some(Chunk::Complete) => {}
                Some(Chunk::Mixed { words, .. }) => {
                    let bit = at % CHUNK_BITS;
                    let mut word = (bit / WORD_BITS) as usize;
                    let mut zeros = !words[word] & (u64::MAX << (bit % WORD_BITS));
                    while zeros == 0 && word + 1 < WORDS_PER_CHUNK {
                        word += 1;
                        zeros = !words[word];
                    }
                    if zeros != 0 {
                        let first_zero =
                            word as u64 * WORD_BITS + u64::from(zeros.trailing_zeros());
                        return chunk * CHUNK_BITS + first_zero;
                    }
                }
            }
            at = (chunk + 1) * CHUNK_BITS;
        }
    }

    /// Returns the incomplete ranges within `from..to`, in order, with adjacent ranges merged.
    pub(crate) fn holes(&self, from: u64, to: u64) -> Vec<OffsetRange> {
        let mut holes = HoleCollector {
            open_hole_start: None,
            finished_holes: Vec::new(),
        };
        let mut at = from;
        while at < to {
            let chunk = at / CHUNK_BITS;
            let end = to.min((chunk + 1) * CHUNK_BITS);
            match self.locate(chunk) {
                Location::CompleteTo(next) => {
                    holes.complete_from(at);
                    at = next * CHUNK_BITS;
                    continue;
                }
                Location::Index(index) => match self.chunks.get(index) {
                    Some(Chunk::Complete) => holes.complete_from(at),
                    Some(Chunk::Incomplete) | None => holes.incomplete_from(at),
                    Some(Chunk::Mixed { words, .. }) => {
                        holes.scan_mixed_chunk(words, chunk * CHUNK_BITS, at, end);
                    }
                },
            }
            at = end;
        }
        holes.complete_from(to);
        holes.finished_holes
    }

    /// Drops the chunks below `base`, which are all complete.
    pub(crate) fn trim(&mut self, base: u64) {
        let keep = base / CHUNK_BITS;
        while self.first_chunk < keep {
            if self.chunks.pop_front().is_none() {
                self.first_chunk = keep;
                self.end_chunk = keep;
                return;
            }
            self.first_chunk += 1;
            self.skip_leading_gaps();
        }
    }

    /// Advances the start of the chunk list past any leading gaps. Gaps may be adjacent.
    fn skip_leading_gaps(&mut self) {
        while let Some(gap) = self
            .gaps
            .front()
            .filter(|gap| gap.first == self.first_chunk)
        {
            self.first_chunk = gap.end;
            self.trimmed_gap_chunks = gap.cumulative_chunks;
            self.gaps.pop_front();
        }
    }

    fn locate(&self, chunk: u64) -> Location {
        if chunk < self.first_chunk {
            return Location::CompleteTo(self.first_chunk);
        }
        let mut index = chunk - self.first_chunk;
        if !self.gaps.is_empty() {
            let before = self.gaps.partition_point(|gap| gap.first <= chunk);
            if let Some(gap) = before.checked_sub(1).and_then(|last| self.gaps.get(last)) {
                if chunk < gap.end {
                    return Location::CompleteTo(gap.end);
                }
                index -= gap.cumulative_chunks - self.trimmed_gap_chunks;
            }
        }
        // An index that overflows `usize` is past the end anyway.
        Location::Index(usize::try_from(index).unwrap_or(usize::MAX))
    }

    /// Appends incomplete chunks up to, but not including, `chunk`.
    fn pad_to(&mut self, chunk: u64) {
        while self.end_chunk < chunk {
            self.chunks.push_back(Chunk::Incomplete);
            self.end_chunk += 1;
        }
    }

    /// Appends complete chunks up to, but not including, `end`.
    fn append_complete(&mut self, end: u64) {
        let count = end - self.end_chunk;
        if count < MIN_GAP_CHUNKS {
            self.chunks.extend((0..count).map(|_| Chunk::Complete));
        } else {
            let before = self
                .gaps
                .back()
                .map_or(self.trimmed_gap_chunks, |gap| gap.cumulative_chunks);
            self.gaps.push_back(Gap {
                first: self.end_chunk,
                end,
                cumulative_chunks: before + count,
            });
        }
        self.end_chunk = end;
        self.skip_leading_gaps();
    }

    /// Completes the bits `from..to` of a chunk. Returns how many of them were incomplete.
    fn set_in_chunk(&mut self, chunk: u64, from: u64, to: u64) -> u64 {
        if from >= to {
            return 0;
        }
        let Location::Index(index) = self.locate(chunk) else {
            return 0;
        };
        self.pad_to(chunk + 1);
        let slot = &mut self.chunks[index];
        if let Chunk::Incomplete = slot {
            let mut words = self
                .spare_buffers
                .pop()
                .unwrap_or_else(|| Box::new([0; WORDS_PER_CHUNK]));
            words.fill(0);
            *slot = Chunk::Mixed { complete: 0, words };
        }
        let Chunk::Mixed { complete, words } = slot else {
            return 0;
        };
        let newly_set = set_bits(words, from, to);
        *complete += newly_set;
        if u64::from(*complete) == CHUNK_BITS
            && let Chunk::Mixed { words, .. } = std::mem::replace(slot, Chunk::Complete)
            && self.spare_buffers.len() < SPARE_BUFFERS
        {
            self.spare_buffers.push(words);
        }
        newly_set.into()
    }
}

/// Sets the bits `from..to`, at least one. Returns how many of them were not set.
fn set_bits(words: &mut Words, from: u64, to: u64) -> u16 {
    let (first, last) = ((from / WORD_BITS) as usize, ((to - 1) / WORD_BITS) as usize);
    let mut newly_set = 0;
    for (index, word) in words.iter_mut().enumerate().take(last + 1).skip(first) {
        let mut mask = u64::MAX;
        if index == first {
            mask &= u64::MAX << (from % WORD_BITS);
        }
        if index == last {
            mask &= u64::MAX >> (WORD_BITS - 1 - (to - 1) % WORD_BITS);
        }
        newly_set += (mask & !*word).count_ones() as u16;
        *word |= mask;
    }
    newly_set
}

/// Collects holes from left to right.
struct HoleCollector {
    open_hole_start: Option<u64>,
    finished_holes: Vec<OffsetRange>,
}

impl HoleCollector {
    fn incomplete_from(&mut self, at: u64) {
        self.open_hole_start.get_or_insert(at);
    }

    fn complete_from(&mut self, at: u64) {
        if let Some(first) = self.open_hole_start.take() {
            self.finished_holes.push(OffsetRange {
                first: Offset::from_position(first),
                last: Offset::from_position(at - 1),
            });
        }
    }

    /// Collects the holes among the offsets `from..to` of a partly complete chunk that starts at offset `start`.
    fn scan_mixed_chunk(&mut self, words: &Words, start: u64, from: u64, to: u64) {
        let mut at = from;
        while at < to {
            let bit = at - start;
            // `run` may count zeros that were shifted in, so it is capped by `left`.
            let rest = words[(bit / WORD_BITS) as usize] >> (bit % WORD_BITS);
            let left = (WORD_BITS - bit % WORD_BITS).min(to - at);
            let run = if rest & 1 == 1 {
                self.complete_from(at);
                rest.trailing_ones()
            } else {
                self.incomplete_from(at);
                rest.trailing_zeros()
            };
            at += u64::from(run).min(left);
        }
    }
}

#[cfg(test)]
impl Bitmap {
    /// Returns the allocated bytes, including unused capacity.
    fn heap_bytes(&self) -> usize {
        let mixed = self
            .chunks
            .iter()
            .filter(|chunk| matches!(chunk, Chunk::Mixed { .. }))
            .count();
        self.chunks.capacity() * size_of::<Chunk>()
            + self.gaps.capacity() * size_of::<Gap>()
            + self.spare_buffers.capacity() * size_of::<Box<Words>>()
            + (mixed + self.spare_buffers.len()) * size_of::<Words>()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MIB: usize = 1 << 20;

    fn set(bitmap: &mut Bitmap, position: u64) -> bool {
        bitmap.set_range(position, position + 1) > 0
    }

    fn hole_bounds(holes: &[OffsetRange]) -> Vec<(u64, u64)> {
        holes
            .iter()
            .map(|hole| (hole.first.position(), hole.last.position() + 1))
            .collect()
    }

    #[test]
    fn huge_span_with_one_hole_stays_under_1_mib() {
        const OFFSETS: u64 = 100_000_000;
        let mut bitmap = Bitmap::new(0);
        let mut peak = 0;
        for at in 1..=OFFSETS {
            assert!(set(&mut bitmap, at));
            if at % 1_000_000 == 0 {
                peak = peak.max(bitmap.heap_bytes());
            }
        }
        // While the deque grows, the old and new buffers briefly coexist. That adds 50 %.
        assert!(peak + peak / 2 < MIB, "{peak} bytes");
        assert_eq!(hole_bounds(&bitmap.holes(0, OFFSETS)), [(0, 1)]);
        let restored = {
            let mut bitmap = Bitmap::new(0);
            bitmap.set_range(1, OFFSETS);
            bitmap
        };
        assert!(
            restored.heap_bytes() < MIB / 16,
            "{} bytes",
            restored.heap_bytes()
        );
    }

    #[test]
    fn huge_incomplete_span_stays_under_1_mib() {
        let mut bitmap = Bitmap::new(0);
        set(&mut bitmap, 100_000_000);
        assert!(bitmap.heap_bytes() < MIB, "{} bytes", bitmap.heap_bytes());
        assert_eq!(bitmap.first_incomplete(0), 0);
    }

    #[test]
    fn sliding_window_does_not_allocate() {
        let mut bitmap = Bitmap::new(0);
        let window = 10 * CHUNK_BITS;
        let mut steady_bytes = 0;
        for at in 0..200 * CHUNK_BITS {
            // Complete each window in reverse order, the lowest offset last.
            set(
                &mut bitmap,
                (at / window) * window + (window - 1 - at % window),
            );
            bitmap.trim(bitmap.first_incomplete(at / window * window));
            if at == 2 * window {
                steady_bytes = bitmap.heap_bytes();
            }
        }
        assert!(
            bitmap.heap_bytes() <= steady_bytes,
            "the heap size grew from {steady_bytes} to {} bytes",
            bitmap.heap_bytes()
        );
        assert!(bitmap.chunks.is_empty());
    }

    #[test]
    fn gap_costs_one_entry_and_is_trimmed() {
        let mut bitmap = Bitmap::new(10);
        bitmap.set_range(11, 1 << 62);
        assert_eq!((bitmap.gaps.len(), bitmap.chunks.len()), (1, 1));
        bitmap.set_range((1 << 62) + 1, (1 << 62) + (1 << 40));
        assert_eq!(
            hole_bounds(&bitmap.holes(10, (1 << 62) + 9)),
            [(10, 11), (1 << 62, (1 << 62) + 1)]
        );
        assert!(set(&mut bitmap, 10));
        assert_eq!(bitmap.first_incomplete(10), 1 << 62);
        bitmap.trim(1 << 62);
        assert_eq!(bitmap.gaps.len(), 1);
        assert!(set(&mut bitmap, 1 << 62));
        let base = bitmap.first_incomplete(1 << 62);
        assert_eq!(base, (1 << 62) + (1 << 40));
        bitmap.trim(base);
        assert_eq!((bitmap.gaps.len(), bitmap.chunks.len()), (0, 0));
        assert!(bitmap.is_complete(5) && bitmap.is_complete(base - 1) && !bitmap.is_complete(base));
    }

    #[test]
    fn adjacent_gaps_are_trimmed_together() {
        let base = (1 << 31) + 5;
        let mut bitmap = Bitmap::new(10);
        bitmap.set_range(11, 1 << 30);
        bitmap.set_range(1 << 30, base);
        assert!(set(&mut bitmap, base + 1) && set(&mut bitmap, 10));
        bitmap.trim(base);
        assert_eq!(
            hole_bounds(&bitmap.holes(base, base + 2)),
            [(base, base + 1)]
        );
        assert!(bitmap.gaps.is_empty());
    }

    /// The reference model: sorted, disjoint complete ranges.
    #[derive(Default)]
    struct Ranges(Vec<(u64, u64)>);

    impl Ranges {
        fn count(&self) -> u64 {
            self.0.iter().map(|(from, to)| to - from).sum()
        }

        fn add(&mut self, from: u64, to: u64) {
            self.0.push((from, to));
            self.0.sort_unstable();
            let mut merged: Vec<(u64, u64)> = Vec::new();
            for &(from, to) in &self.0 {
                match merged.last_mut() {
                    Some(last) if from <= last.1 => last.1 = last.1.max(to),
                    _ => merged.push((from, to)),
                }
            }
            self.0 = merged;
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn set_range_matches_model(
            start in prop_oneof![Just(0), 0..10_000_u64, (1_u64 << 61)..(1 << 62)],
            ranges in proptest::collection::vec((any::<u32>(), 0..6_u32, 0..40_u32, any::<bool>()), 1..40),
        ) {
            let mut bitmap = Bitmap::new(start);
            let mut model = Ranges::default();
            model.add(0, start);
            let mut known = start;
            let mut base = start;
            for (draw, kind, bits, is_aligned) in ranges {
                // Start anywhere in the known range or a little past it, with a length from one bit up to a chunk or a
                // gap.
                let from = match kind {
                    0 => known,
                    1..=2 => known + u64::from(draw % 5_000),
                    _ => base + u64::from(draw) % (known - base + 1),
                };
                let to = from + u64::from(draw) % (1 << bits) + 1;
                let to = if is_aligned { to.next_multiple_of(CHUNK_BITS) } else { to };
                let before = model.count();
                model.add(from, to);
                prop_assert_eq!(bitmap.set_range(from, to), model.count() - before);
                known = known.max(to);
                base = model.0[0].1;
                prop_assert_eq!(bitmap.first_incomplete(start), base);
                if kind % 2 == 0 {
                    bitmap.trim(base);
                }
                let holes: Vec<_> = model.0.windows(2).map(|pair| (pair[0].1, pair[1].0)).collect();
                prop_assert_eq!(hole_bounds(&bitmap.holes(base, known)), holes);
                for &(from, to) in &model.0 {
                    // With a start of 0 the first range may be empty.
                    if from < to {
                        prop_assert!(bitmap.is_complete(from) && bitmap.is_complete(to - 1));
                    }
                    prop_assert!(!bitmap.is_complete(to));
                }
            }
        }
    }
}
