//! Random numbers for tests. Each run prints its seed, so that the run can be reproduced.

use std::env;
use std::ops::Range;
use std::thread;

/// A SplitMix64 generator, for which every seed is good.
#[derive(Debug, Clone)]
pub struct Random(u64);

impl Random {
    /// Creates a generator from a seed.
    pub fn of(seed: u64) -> Random {
        Random(seed)
    }

    /// Returns a number from the range.
    pub fn below(&mut self, range: Range<u64>) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        range.start + (mixed ^ (mixed >> 31)) % (range.end - range.start)
    }

    /// Returns one of the items.
    ///
    /// # Panics
    /// If `from` is empty.
    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        assert!(!from.is_empty(), "can't pick from an empty slice");
        from[self.below(0..from.len() as u64) as usize]
    }
}

/// Reads a number from an environment variable; `None` if the variable is not set.
///
/// # Panics
/// If the value is not a number.
pub fn number(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{variable}={text}: expected a number")))
}

/// Returns the seed in an environment variable, or else the fixed seed of the calling test.
///
/// The fixed seed is a hash of the test's name. With one seed for all, every test would draw the same group protocol.
///
/// # Panics
/// If it is not called on the test's own thread.
pub fn seed(variable: &str) -> u64 {
    number(variable).unwrap_or_else(|| {
        let thread = thread::current();
        let test = thread.name().expect("libtest names a test's thread");
        let hash = |seed, byte| Random::of(seed ^ u64::from(byte)).below(0..1 << 32);
        test.bytes().fold(0, hash)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_has_a_fixed_seed() {
        let seed_of = |test: &str| {
            let thread = thread::Builder::new().name(test.to_owned());
            let thread = thread.spawn(|| seed("KEYWAY_UNSET_SEED"));
            thread.expect("a thread").join().expect("a seed")
        };
        assert_eq!(seed_of("kills"), seed_of("kills"));
        assert_ne!(seed_of("kills"), seed_of("pauses"));
    }
}
