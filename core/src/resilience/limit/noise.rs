//! Tells random rejections from overload, where the response can mean either: a 503 without `Retry-After`.
//!
//! A flaky proxy or a replica that restarts rejects a share of the calls at any load, so a lower limit only costs
//! throughput. Each success therefore pays for one ambiguous rejection that is ignored. At a full server that would cost one
//! rejection per success. So while a limit is in force, a success pays only for the rejections that a decrease does not cure.

/// The number of ignored rejections that can be saved up.
const MAX_SAVED: f64 = 8.0;

/// The ignored rejections per success under a limit, as a multiple of those that remain after a decrease.
const SLACK: f64 = 2.0;

/// The weight that the counts after decreases keep with each further call.
const DECAY: f64 = 0.99;

#[derive(Debug, Default)]
pub(super) struct Noise {
    /// The ignored rejections that successes have not paid for yet.
    debt: f64,
    /// The ambiguous rejections and the successes in rounds that follow a decrease.
    rejections: f64,
    successes: f64,
}

/// The state of the limit by rejections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Unlimited,
    AfterDecrease,
    Limited,
}

impl Noise {
    #[inline]
    pub(super) fn record_successes(&mut self, calls: u32, phase: Phase) {
        if phase == Phase::AfterDecrease {
            self.count(0, calls);
        }
        let earned = match phase {
            Phase::Unlimited => 1.0,
            _ => (SLACK * self.rejections / (self.successes + 1.0)).min(1.0),
        };
        self.debt = (self.debt - earned * f64::from(calls)).max(0.0);
    }

    /// Records an ambiguous rejection. Returns true if it is ignored.
    pub(super) fn absorbs_rejection(&mut self, phase: Phase) -> bool {
        if phase == Phase::AfterDecrease {
            self.count(1, 0);
        }
        let is_ignored = self.has_budget();
        if is_ignored {
            self.debt += 1.0;
        }
        is_ignored
    }

    pub(super) fn has_budget(&self) -> bool {
        self.debt + 1.0 <= MAX_SAVED
    }

    fn count(&mut self, rejections: u32, successes: u32) {
        let kept = DECAY.powf((rejections + successes).into());
        self.rejections = kept * self.rejections + f64::from(rejections);
        self.successes = kept * self.successes + f64::from(successes);
    }
}
