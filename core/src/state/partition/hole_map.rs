//! Back-pressure by the length of the hole map.
//!
//! The hole map must fit into the broker's offset metadata, and in-flight records can't be recalled. So two limits
//! apply to the offset of a record before it starts:
//!
//! ```text
//!    base                 highest complete
//!     o x x o x x x x x o x | . . . . . . . . | . . . . . . . . .
//!     '---------------------' '-- horizon ----' '-- wait
//!        may always start       until the map is
//!                               over the threshold
//! ```
//!
//! - While the hole map is longer than the **threshold**, no record above the highest complete offset starts. So the
//!   map shrinks.
//! - Below the threshold, no record starts beyond the **horizon**: the highest offset at which the map still fits into
//!   the metadata limit (the cap), whichever of the records up to there complete. Without the horizon, a fast handler
//!   with thousands of records in flight would jump from below the threshold to above the cap.
//!
//! A commit must carry the gate's rider (a causal shard) and a rider state, so both limits derive from the space that they
//! leave. A supplier's rider gives way to the map, and does not count.

use keyway_offsets::{
    HoleMap, Limits, Offset, Tracker, encode_compact, encode_payload, plain_text_len, text,
};
use keyway_rider::{MapFormat, most_bytes, rider_chars};

use super::Partition;
use crate::base::{Mutant, mutated};
use crate::parts::commits::state_size::StateSize;

/// The hole map's length at the last measurement, and the offsets that may start as a result.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HoleMapPressure {
    /// True if the hole map's length was over the back-pressure threshold, or its offset range was at the max window.
    pub(crate) over_threshold: bool,
    /// The length of the encoded hole map and the space reserved for key offsets, in characters.
    pub(crate) chars: usize,
    /// The bytes left to the gate's rider and the rider state, with their framing and growth.
    rider_bytes: usize,
    /// The number of incomplete offsets in the map.
    pub(crate) holes: u64,
    /// The highest offset that was ever dispatched. Unlike the other fields, it is always current.
    highest_started: i64,
    /// The highest offset that may start while the hole map is sure to fit into the metadata limit.
    horizon: i64,
    /// The number of offsets above the base offset for which the hole map fits, whatever its holes.
    safe_span: u64,
    /// The number of runs of holes that were range-coded to measure the map, as a measure of that cost; 0 in Java's
    /// format.
    coded_runs: u64,
    /// Completions since the last measurement.
    completions_since_measured: u64,
}

impl Default for HoleMapPressure {
    /// Allows only the lowest record to start, since nothing is known yet.
    fn default() -> Self {
        Self {
            over_threshold: false,
            chars: 0,
            rider_bytes: 0,
            holes: 0,
            highest_started: -1,
            horizon: -1,
            safe_span: 1,
            coded_runs: 0,
            completions_since_measured: 0,
        }
    }
}

/// The min number of completions between two measurements of a hole map that blocks no lane. A measurement scans the
/// tracker's whole bitmap, so for a wide map the interval grows by one completion per `OFFSETS_PER_COMPLETION` offsets.
/// Measuring then costs a few nanoseconds per record.
const MEASUREMENT_INTERVAL: u64 = 1024;
const OFFSETS_PER_COMPLETION: u64 = 256;
/// Like `MEASUREMENT_INTERVAL`, while the hole map blocks lanes. Unblocking them sooner justifies a microsecond per
/// record.
const MEASUREMENT_INTERVAL_WHILE_BLOCKING: u64 = 64;
const OFFSETS_PER_COMPLETION_WHILE_BLOCKING: u64 = 4096;
/// Measuring a compact map means encoding it, at some tens of nanoseconds per run of holes. These ratios scale the
/// measurement interval with the number of runs, to keep the cost per record within the bounds of
/// `MEASUREMENT_INTERVAL` and `MEASUREMENT_INTERVAL_WHILE_BLOCKING`.
const COMPLETIONS_PER_RUN: u64 = 4;
const RUNS_PER_COMPLETION_WHILE_BLOCKING: u64 = 32;

/// A safety margin below the metadata limit, in bytes, that the horizon leaves for compression overhead.
const COMPRESSION_MARGIN_BYTES: usize = 64;
/// A shard's offsets are varints, so it grows even without new entries. The map leaves it this many bytes for its own
/// partition's offset, and one more per 16 bytes for those of its entries. A rider state gets the same.
const RIDER_GROWTH_BYTES: usize = 8;
const RIDER_BYTES_PER_GROWTH_BYTE: usize = 16;
/// The cost of an offset above the highest complete one, in quarter bits: two bits. A bitmap needs one; the other
/// allows for compression getting worse as the content changes.
const OFFSET_QUARTER_BITS: u64 = 8;
/// The cost of a hole in quarter bits, in whatever order holes are filled: 1.5 bits, plus a quarter for each doubling
/// of the distance between holes. Regular holes compress to nothing, but cost this much once only some are filled.
/// `core/tests/map_size.rs` tests distances from 2 to 1,000.
const HOLE_QUARTER_BITS: u64 = 6;
/// The worst-case cost of an offset in a compact map, in eighths of a bit. The range coder adapts to any distribution
/// of runs, and needs little more than a bitmap's one bit. `core/tests/map_format.rs` tries patterns that mislead it.
const COMPACT_OFFSET_EIGHTH_BITS: u64 = 9;

impl HoleMapPressure {
    #[inline]
    pub(crate) fn record_start(&mut self, offset: Offset) {
        self.highest_started = self.highest_started.max(offset.get());
    }

    /// Returns the max bytes of the riders and the tracker's compact map, whichever of its holes and the started records complete.
    pub(crate) fn worst_case_bytes(&self, tracker: &Tracker) -> usize {
        let map = tracker.snapshot();
        let ahead = u64::try_from(self.highest_started.saturating_sub(map.highest())).unwrap_or(0);
        let growth = hole_quarter_bits(&map)
            .saturating_add(ahead.saturating_mul(OFFSET_QUARTER_BITS))
            / (8 * 4);
        let by_holes = compact_bytes(&map).saturating_add(growth as usize);
        let by_span = map
            .span()
            .saturating_add(ahead)
            .saturating_mul(COMPACT_OFFSET_EIGHTH_BITS)
            / (8 * 8);
        by_holes
            .min(by_span as usize)
            .saturating_add(COMPRESSION_MARGIN_BYTES + self.rider_bytes)
    }
}

impl<P> Partition<P> {
    /// Returns true if the hole map fits whatever its holes, even if it also has to cover `first` to `last`.
    pub(crate) fn always_fits_with(&self, first: Offset, last: Offset) -> bool {
        let highest = self
            .tracker
            .highest_complete()
            .max(self.map.highest_started)
            .max(last.get());
        highest.abs_diff(first.min(self.tracker.base()).get()) < self.map.safe_span
    }

    /// Returns true if the hole map lets the record at `offset` start. The lowest incomplete record always may.
    pub(crate) fn hole_map_allows(&self, offset: Offset) -> bool {
        if mutated(Mutant::MapHoldsLowest)
            && self.map.over_threshold
            && offset == self.tracker.base()
        {
            return false;
        }
        let base = self.tracker.base().get();
        let highest = self.tracker.highest_complete().max(base);
        if self.map.over_threshold {
            return offset.get() <= highest;
        }
        let fits = base.saturating_add_unsigned(self.map.safe_span - 1);
        let allowed = highest.max(fits).max(self.map.horizon);
        offset.get() <= allowed || mutated(Mutant::NoHorizon)
    }

    /// Counts completions. Returns true if the hole map is due to be measured again. `next_of_lane` returns the record
    /// that waited behind the last of them.
    pub(crate) fn is_measurement_due(
        &mut self,
        completions: u64,
        next_of_lane: impl FnOnce() -> Option<Offset>,
    ) -> bool {
        self.map.completions_since_measured += completions;
        let every = if self.is_map_blocking() {
            let wide = self.tracker.span() / OFFSETS_PER_COMPLETION_WHILE_BLOCKING;
            let coding = self.map.coded_runs / RUNS_PER_COMPLETION_WHILE_BLOCKING;
            // Without a record that is in flight or can start, no further completion would trigger the measurement. If
            // that record fails, the next commit does.
            let expects_more = self.in_flight + self.outputs_in_flight > 0
                || self.queue.has_runnable_lanes()
                || next_of_lane().is_some_and(|next| self.hole_map_allows(next));
            if expects_more {
                MEASUREMENT_INTERVAL_WHILE_BLOCKING.max(wide).max(coding)
            } else {
                1
            }
        } else {
            let wide = self.tracker.span() / OFFSETS_PER_COMPLETION;
            let coding = self.map.coded_runs * COMPLETIONS_PER_RUN;
            MEASUREMENT_INTERVAL.max(wide).max(coding)
        };
        self.map.completions_since_measured >= every
    }

    /// Returns true if the hole map is over the threshold or blocks lanes.
    pub(crate) fn is_map_blocking(&self) -> bool {
        self.map.over_threshold || self.queue.lanes_behind_map() > 0
    }

    /// Measures the encoded hole map, and updates which offsets may start. `gate_chars` is the length of the gate's rider
    /// in Base64.
    pub(crate) fn measure_map(&mut self, format: MapFormat, broker: &Limits, gate_chars: usize) {
        let map = self.tracker.snapshot();
        // Key offsets are always written with a compact map.
        let reserved = self.deferred.reserved_bytes();
        let format = if reserved > 0 {
            MapFormat::Compact
        } else {
            format
        };
        let rider_bytes = match self.rider.state_size() {
            Some(state) => bytes_with_state(gate_chars, state, format, broker),
            None => with_growth(gate_chars),
        };
        let limits = limits_beside(rider_bytes, format, broker);
        let (chars, coded_runs) = match format {
            MapFormat::Compact => {
                let bytes = compact_bytes(&map).saturating_add(reserved);
                (format.alphabet().chars_of(bytes), map.holes().len() as u64)
            }
            _ => (java_format_len(&map, &limits), 0),
        };
        let spare_chars = limits.cap_chars.saturating_sub(chars);
        let capacity = format.alphabet().bytes_within(spare_chars);
        let quarters =
            (capacity.saturating_sub(COMPRESSION_MARGIN_BYTES) as u64).saturating_mul(8 * 4);
        let ahead = quarters.saturating_sub(hole_quarter_bits(&map)) / OFFSET_QUARTER_BITS;
        let horizon = map.highest().saturating_add_unsigned(ahead);
        let widest = map
            .base()
            .get()
            .saturating_add_unsigned(limits.max_window.saturating_sub(1));
        self.map = HoleMapPressure {
            over_threshold: limits.hold_back(chars, map.span()),
            chars,
            rider_bytes,
            holes: map.hole_count(),
            highest_started: self.map.highest_started,
            horizon: horizon.min(widest),
            safe_span: span_that_always_fits(format, broker, rider_bytes, reserved),
            coded_runs,
            completions_since_measured: 0,
        };
    }
}

/// Returns the bytes to leave for the gate's rider and a rider state. Their growth gets at most half of the space that they
/// leave now, so that the map keeps some. In the compact format, that half is enough for the largest rider.
fn bytes_with_state(
    gate_chars: usize,
    state: &StateSize,
    format: MapFormat,
    broker: &Limits,
) -> usize {
    let expected = with_growth(gate_chars) + with_growth(rider_chars(state.expected_bytes(broker)));
    let largest = text::bytes_within(rider_chars(most_bytes(broker)));
    let now = text::bytes_within(gate_chars + rider_chars(state.bytes()));
    let capacity = format
        .alphabet()
        .bytes_within(format.limits(broker).cap_chars);
    expected.min(largest).min(now.midpoint(capacity))
}

/// Returns the bytes to leave for a rider of this length in Base64.
fn with_growth(chars: usize) -> usize {
    match text::bytes_within(chars) {
        0 => 0,
        bytes => bytes + RIDER_GROWTH_BYTES + bytes / RIDER_BYTES_PER_GROWTH_BYTE,
    }
}

/// Returns the limits for a map of this format that shares the metadata with `rider_bytes`.
fn limits_beside(rider_bytes: usize, format: MapFormat, broker: &Limits) -> Limits {
    let limits = format.limits(broker);
    let gate_chars = format.alphabet().chars_of(rider_bytes);
    limits.lowered_to(limits.cap_chars.saturating_sub(gate_chars))
}

/// Returns by how much a map may grow while its holes are filled, in quarter bits.
fn hole_quarter_bits(map: &HoleMap) -> u64 {
    let holes = map.hole_count();
    let hole_distance = map.span().checked_div(holes).unwrap_or(1).max(1);
    holes.saturating_mul(HOLE_QUARTER_BITS + u64::from(hole_distance.ilog2()) + 1)
}

/// Returns the widest offset range for which every hole map fits into the metadata limit, beside the riders and
/// the bytes `reserved` for key offsets. Without those, Java's bitmap is the fallback of both formats.
fn span_that_always_fits(
    format: MapFormat,
    broker: &Limits,
    rider_bytes: usize,
    reserved: usize,
) -> u64 {
    let bitmap = if reserved > 0 {
        1
    } else {
        limits_beside(rider_bytes, MapFormat::Java, broker).span_that_always_fits()
    };
    if format != MapFormat::Compact {
        return bitmap;
    }
    let bytes = format
        .alphabet()
        .bytes_within(limits_beside(rider_bytes, format, broker).cap_chars);
    let eighths = bytes.saturating_sub(COMPRESSION_MARGIN_BYTES + reserved) as u64 * 8 * 8;
    bitmap.max((eighths / COMPACT_OFFSET_EIGHTH_BITS).min(broker.max_window))
}

/// Returns the bytes of the map in the compact format, or `usize::MAX` if it has too many holes to be encoded.
fn compact_bytes(map: &HoleMap) -> usize {
    match encode_compact(map, None).bytes.len() {
        0 if !map.is_caught_up() => usize::MAX,
        bytes => bytes,
    }
}

/// Returns the length in Java's format. Below the threshold it is an upper bound, which saves the compression.
fn java_format_len(map: &HoleMap, limits: &Limits) -> usize {
    let plain = plain_text_len(map);
    // `usize::MAX` means that the map is too wide for every encoding.
    if plain <= limits.threshold_chars || plain == usize::MAX {
        return plain;
    }
    text::chars_of(encode_payload(map).bytes.len())
}
