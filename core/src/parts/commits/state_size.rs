//! The space that a hole map leaves for its partition's rider state.
//!
//! No offset is committed without its state, and only a commit encodes the state. So the core learns its size one commit
//! late, while a backlog can fill an empty state and the map within one interval. The map therefore leaves space for growth.

use keyway_offsets::Limits;
use keyway_rider::most_bytes;

/// The number of sizes after which the growth is known: that of the restored rider, and those of two commits. An
/// assignment's first commit can follow its first record, so it says little.
const SIZES_UNTIL_SETTLED: u8 = 3;

/// The measured size of one assignment's rider state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StateSize {
    /// What the state added to the rider when it was last encoded.
    bytes: usize,
    /// The growth in bytes since the time before.
    growth: usize,
    measurements: u8,
}

impl StateSize {
    pub(crate) fn record(&mut self, bytes: usize) {
        self.growth = bytes.saturating_sub(self.bytes);
        self.bytes = bytes;
        self.measurements = self.measurements.saturating_add(1);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.measurements >= SIZES_UNTIL_SETTLED
    }

    /// Returns the bytes that the state may have in the next commit. Until its growth is known, that is the largest rider.
    pub(crate) fn expected_bytes(&self, broker: &Limits) -> usize {
        if self.is_settled() {
            self.bytes.saturating_add(self.growth)
        } else {
            most_bytes(broker)
        }
    }
}
