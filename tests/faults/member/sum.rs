//! The logic of the fold that `folds` tests, shared by the member and the sequential replay.

/// One record in this many fails and becomes a dead letter.
pub(crate) const BAD_EVERY: u64 = 53;

/// The effect of a record.
pub(crate) struct Effect {
    /// The new state; `None` clears it.
    pub(crate) state: Option<u64>,
    pub(crate) output: Option<u64>,
}

/// Adds a record's number to an order-sensitive sum. Returns `None` for a record that must fail.
pub(crate) fn add(sum: u64, number: u64) -> Option<Effect> {
    let sum = sum.wrapping_mul(1_000_003).wrapping_add(number + 1);
    let clears = number.is_multiple_of(97);
    (!number.is_multiple_of(BAD_EVERY)).then_some(Effect {
        state: (!clears).then_some(sum),
        output: (clears || !number.is_multiple_of(3)).then_some(sum),
    })
}
