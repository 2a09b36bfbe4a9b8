//! Decides whether a commit has space for a hole map, beside the riders that it must carry.

use keyway_offsets::{Limits, Progress, plain_text_len, text};
use keyway_rider::{CommitMap, MapFormat, rider_chars};

use super::schedule::Commits;
use super::state_size::StateSize;

/// The metadata limits left for a hole map after the gate's rider and the rider state, in each format that a commit may use.
pub(crate) struct HoleMapBudget {
    format: MapFormat,
    broker: Limits,
    /// The length of both riders in Base64, an upper bound on their length in the compact format.
    rider_chars: usize,
    /// The bytes of both riders, if there is a rider state.
    with_state_bytes: Option<usize>,
}

impl HoleMapBudget {
    /// Creates the budget. `gate_chars` is the length of the gate's rider in Base64.
    pub(crate) fn new(commits: &Commits, gate_chars: usize, state: Option<&StateSize>) -> Self {
        let gate_bytes = text::bytes_within(gate_chars.saturating_sub(rider_chars(0)));
        let with_state_bytes = state.map(|state| gate_bytes + state.bytes());
        let rider_chars = with_state_bytes.map_or(gate_chars, rider_chars);
        Self {
            format: commits.format(),
            broker: *commits.limits(),
            rider_chars,
            with_state_bytes,
        }
    }

    /// Returns the limits that the riders leave for a map in this format.
    fn beside_riders(&self, format: MapFormat) -> Limits {
        let limits = format.limits(&self.broker);
        limits.capped_at(limits.cap_chars.saturating_sub(self.rider_chars))
    }

    /// Returns the length of the metadata that carries `progress` and the riders.
    pub(crate) fn chars(&self, progress: &Progress) -> usize {
        let java = self.beside_riders(MapFormat::Java);
        CommitMap::of_progress(self.format, progress, &java).inner_chars() + self.rider_chars
    }

    /// Returns true if the commit will carry `progress`. [`CommitMap::in_format`] uses Java's format where only that fits.
    pub(crate) fn fits(&self, progress: &Progress) -> bool {
        let (map, java) = (progress.map(), &self.beside_riders(MapFormat::Java));
        let has_key_offsets = !progress.key_offsets().is_empty();
        let is_plain = map.span() <= java.max_window && plain_text_len(map) <= java.cap_chars;
        if is_plain && !has_key_offsets {
            return true;
        }
        // A state can take a large share, so an upper bound would reject commits that back-pressure has allowed.
        if let Some(bytes) = self.with_state_bytes {
            let encoded = CommitMap::of_progress(self.format, progress, &self.broker);
            return !encoded.is_stripped() && bytes <= encoded.max_rider_bytes();
        }
        if has_key_offsets {
            return !CommitMap::of_progress(MapFormat::Compact, progress, java).is_stripped();
        }
        let fits_compact = self.format == MapFormat::Compact
            && !CommitMap::compact(map, &self.beside_riders(self.format), None).is_stripped();
        fits_compact || !CommitMap::new(map, java).is_stripped()
    }
}
