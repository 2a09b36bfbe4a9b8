//! Finds the shortest compressed encoding without trying all of them.
//!
//! Compression dominates the cost of encoding. Java's Parallel Consumer compresses all four encodings. Keyway
//! compresses at most three, and each only if it can still beat the best result so far.
//!
//! The heuristics were compared with compressing everything, over windows of 300 to 1,000,000 offsets with random,
//! bursty, periodic and nearly periodic holes at every density. They never chose a longer text. `tests/choice.rs`
//! repeats the comparison.

use super::encoding::{Form, Width};
use super::{MapStats, write_body, zstd};
use crate::hole_map::HoleMap;

/// The minimum body size for the entropy heuristic. Below it the heuristic may be wrong, and costs more than
/// compressing.
const MIN_HEURISTIC_BYTES: usize = 4096;

/// The bit set is skipped if it is this many times longer than the two-byte run-length encoding. Almost all of its
/// bytes are then 0xFF, and each adds a cost that run lengths don't have.
const SPARSE_FACTOR: usize = 2;

/// Returns the shortest compressed encoding of `map`, if it is shorter than `plain_len` bytes. On a tie, the first in
/// [`Form::ALL`] wins.
pub(super) fn shortest(
    map: &HoleMap,
    shape: &MapStats,
    plain_len: usize,
) -> Option<(Form, Vec<u8>)> {
    if plain_len <= zstd::MIN_FRAME_BYTES {
        return None;
    }
    let bodies = CandidateEncoder { map, shape };
    let bits = bodies.bits();
    let int_runs = bodies.int_runs(bits.as_ref());
    let short_runs = bodies.short_runs(bits.as_ref(), int_runs.as_ref());
    let int_is_wide = bits
        .as_ref()
        .is_some_and(|bits| bits.form == Form::BitSet(Width::Int));
    let (short_bits, int_bits) = if int_is_wide {
        (None, bits)
    } else {
        (bits, None)
    };
    [short_runs, short_bits, int_runs, int_bits]
        .into_iter()
        .flatten()
        .filter(|frame| frame.bytes.len() < plain_len)
        .min_by_key(|frame| frame.bytes.len())
        .map(|frame| (frame.form, frame.bytes))
}

/// A compressed body.
struct Frame {
    form: Form,
    bytes: Vec<u8>,
}

struct CandidateEncoder<'a> {
    map: &'a HoleMap,
    shape: &'a MapStats,
}

impl CandidateEncoder<'_> {
    fn compress(&self, form: Form) -> Option<Frame> {
        let len = self
            .shape
            .body_len(form)
            .filter(|&len| len <= zstd::MAX_BODY_BYTES)?;
        let bytes = zstd::compress(&write_body(self.map, form, len))?;
        Some(Frame { form, bytes })
    }

    /// Compresses the bit set with the narrowest length field that fits. The wider field would only add two leading
    /// bytes.
    fn bits(&self) -> Option<Frame> {
        let sparse = self.bits_len() >= self.short_runs_len().saturating_mul(SPARSE_FACTOR);
        if sparse {
            return None;
        }
        self.compress(Form::BitSet(Width::Short))
            .or_else(|| self.compress(Form::BitSet(Width::Int)))
    }

    /// Compresses the run lengths as four-byte integers. The result is often shorter than with two-byte integers, since
    /// the extra zeros help zstd to find matches.
    fn int_runs(&self, bits: Option<&Frame>) -> Option<Frame> {
        if self.run_length_cannot_beat(bits) {
            return None;
        }
        self.compress(Form::RunLength(Width::Int))
    }

    fn short_runs(&self, bits: Option<&Frame>, int_runs: Option<&Frame>) -> Option<Frame> {
        let form = Form::RunLength(Width::Short);
        let len = self.shape.body_len(form)?;
        if self.run_length_cannot_beat(bits) {
            return None;
        }
        if let Some(int_runs) = int_runs.filter(|_| len >= MIN_HEURISTIC_BYTES) {
            // If the four-byte runs compressed to about the entropy of the two-byte runs, nothing repeats. Then the
            // two-byte runs can't beat that entropy either.
            let entropy = entropy_bytes(&write_body(self.map, form, len));
            let reached = int_runs.bytes.len() as f64;
            if reached <= entropy && reached >= 0.8 * entropy {
                return None;
            }
        }
        self.compress(form)
    }

    /// Returns true if run-length encoding can't beat the bit set: it is more than twice as long, and zstd could not
    /// halve the bit set. Runs this short repeat within sixteen bytes of the bit set, if at all, and zstd would have
    /// found that repetition.
    fn run_length_cannot_beat(&self, bits: Option<&Frame>) -> bool {
        const FOUR_REPEATS_BYTES: usize = 64;
        let bits_len = self.bits_len();
        bits_len >= FOUR_REPEATS_BYTES
            && self.short_runs_len() > bits_len.saturating_mul(2)
            && bits.is_some_and(|frame| frame.bytes.len() > bits_len / 2)
    }

    fn bits_len(&self) -> usize {
        usize::try_from(self.shape.offsets.div_ceil(8)).unwrap_or(usize::MAX)
    }

    /// Returns the size of the two-byte runs in bytes, even if a run would overflow two bytes.
    fn short_runs_len(&self) -> usize {
        usize::try_from(self.shape.runs.saturating_mul(2)).unwrap_or(usize::MAX)
    }
}

/// Returns the order-0 entropy of `body` in bytes. `body` consists of two-byte runs.
fn entropy_bytes(body: &[u8]) -> f64 {
    // High and low bytes are counted in separate tables. With one table, equal adjacent bytes would stall on the same
    // counter.
    let mut halves = [[0_u32; 256]; 2];
    for pair in body.as_chunks::<2>().0 {
        halves[0][usize::from(pair[0])] += 1;
        halves[1][usize::from(pair[1])] += 1;
    }
    let len = body.len() as f64;
    let bits = |count: u32| f64::from(count) * (len / f64::from(count)).log2();
    let counts = halves[0]
        .iter()
        .zip(&halves[1])
        .map(|(high, low)| high + low);
    counts.filter(|&count| count > 0).map(bits).sum::<f64>() / 8.0
}
