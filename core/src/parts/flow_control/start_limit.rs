//! The limit on the number of records that a member starts.

use crate::base::TaskRef;

/// An optional limit on the number of records that may still start. Only first attempts count as starts.
#[derive(Debug, Default)]
pub(crate) struct StartLimit {
    remaining: Option<u64>,
}

impl StartLimit {
    pub(crate) fn set(&mut self, starts: u64) {
        self.remaining = Some(starts);
    }

    /// Refunds `starts` to the limit. Returns true if a limit is set and has increased.
    pub(crate) fn refund(&mut self, starts: u64) -> bool {
        let Some(remaining) = &mut self.remaining else {
            return false;
        };
        *remaining += starts;
        starts > 0
    }

    #[inline]
    pub(crate) fn allows(&self, at: &TaskRef) -> bool {
        self.remaining != Some(0) || at.attempt > 1
    }

    #[inline]
    pub(crate) fn count(&mut self, at: &TaskRef) {
        if let (1, Some(remaining)) = (at.attempt, &mut self.remaining) {
            *remaining = remaining.saturating_sub(1);
        }
    }
}
