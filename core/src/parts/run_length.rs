//! How many records of one lane are worth dispatching together.
//!
//! Outputs for which a key waits close their lane, and the worker returns the records behind them. So a lane gets as
//! many records at a time as there are, on average, between two with outputs.

/// Both counts are halved at this many calls, so that the mean follows the recent ones.
const WINDOW: usize = 1_024;

#[derive(Debug)]
pub(crate) struct RunLength {
    calls: usize,
    with_outputs: usize,
    max: u32,
}

impl Default for RunLength {
    fn default() -> Self {
        Self {
            calls: 0,
            with_outputs: 0,
            max: u32::MAX,
        }
    }
}

impl RunLength {
    /// Returns the max number of in-flight records of a lane.
    #[inline]
    pub(crate) fn max(&self) -> u32 {
        self.max
    }

    /// Counts calls, of which `with_outputs` have closed their lane.
    #[inline]
    pub(crate) fn observe(&mut self, calls: usize, with_outputs: usize) {
        self.calls += calls;
        self.with_outputs += with_outputs;
        while self.calls >= WINDOW {
            (self.calls, self.with_outputs) = (self.calls / 2, self.with_outputs / 2);
        }
        self.max = self
            .calls
            .checked_div(self.with_outputs)
            .map_or(u32::MAX, |mean| mean.max(1) as u32);
    }
}
