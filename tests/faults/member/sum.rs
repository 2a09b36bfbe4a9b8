//! The logic of the fold that `folds` kills, for the member and for the replay.

/// One record of so many is given up, and becomes a dead letter.
pub(crate) const BAD_EVERY: u64 = 53;

/// The effect of a record.
pub(crate) struct Effect {
    /// The new state; `None` clears it.
    pub(crate) state: Option<u64>,
    pub(crate) output: Option<u64>,
}

/// Adds a record's number to a sum in which the order counts. `None` gives the record up.
pub(crate) fn add(sum: u64, number: u64) -> Option<Effect> {
    let sum = sum.wrapping_mul(1_000_003).wrapping_add(number + 1);
    let clears = number % 97 == 0;
    (number % BAD_EVERY != 0).then_some(Effect {
        state: (!clears).then_some(sum),
        output: (clears || number % 3 != 0).then_some(sum),
    })
}
