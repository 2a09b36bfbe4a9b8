//! Seeded random numbers for the searches, and the selection of their seeds.

use std::ops::Range;

/// Maps a number to a pseudo-random one above 0 and up to 1 (SplitMix64).
pub(crate) fn uniform(value: u64) -> f64 {
    let mixed = value.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (((mixed ^ (mixed >> 31)) >> 11) + 1) as f64 / (1_u64 << 53) as f64
}

pub(crate) struct Dice(pub(crate) u64);

impl Dice {
    pub(crate) fn fraction(&mut self) -> f64 {
        self.0 += 1;
        uniform(self.0)
    }

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[(self.fraction() * 1e9) as usize % choices.len()]
    }
}

pub(crate) fn selected_seeds() -> Option<Range<u64>> {
    let text = std::env::var("KEYWAY_SCENARIOS").ok()?;
    let bounds = text.split_once("..");
    let seeds = bounds.and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    Some(seeds.expect("KEYWAY_SCENARIOS has the form 0..5000"))
}

/// Asserts that at most this `share` of the seeds was found. Chance exceeds the margin, four standard deviations, in fewer
/// than one of a thousand runs.
#[track_caller]
pub(crate) fn assert_rare(found: usize, seeds: &Range<u64>, share: f64) {
    let expected = (seeds.end - seeds.start) as f64 * share;
    let test = std::thread::current();
    println!(
        "{}: {found} of {seeds:?}, at a stated share of {share}",
        test.name().unwrap_or_default()
    );
    assert!(
        found as f64 <= expected + 4.0 * expected.sqrt(),
        "{found} of {seeds:?}"
    );
}
