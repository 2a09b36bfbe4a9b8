//! A paired sign test (McNemar's): are the calls of one class rejected more often than *controls*?
//!
//! Each tested call is paired with a control that starts next to it, so that both meet the same load. Unpaired rates would
//! misread true overload, in which retries cluster where the load is highest.

use std::collections::BTreeMap;
use std::time::Duration;

use super::CallResult;
use crate::base::{LaneId, Timestamp};

/// The number of standard deviations at which a difference becomes significant, and below which it ceases to be.
const SIGNIFICANCE: (f64, f64) = (2.5, 1.0);

/// The max time between the starts of a pair's calls.
const MAX_PAIR_GAP: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Tested,
    Control,
}

/// How the tested call of a pair has fared against its control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PairResult {
    /// Only the tested call was rejected.
    Worse,
    /// Only the control was rejected.
    Better,
    BothRejected,
    /// Both have succeeded, or one has failed.
    Other,
}

#[derive(Debug, Default)]
pub(super) struct SignTest {
    /// The calls of the class, paired or not.
    calls: f64,
    /// The pairs in which only the tested call was rejected, only the control, or neither.
    worse: f64,
    better: f64,
    neither: f64,
    is_significant: bool,
    /// True if both calls of the latest pair were rejected.
    were_both_rejected: bool,
    /// The number of the latest pair.
    pairs: u64,
    /// Its first call, while it has no second.
    open: Option<(LaneId, Side, Timestamp)>,
    /// The pair of each call in flight.
    in_flight: BTreeMap<LaneId, (u64, Side)>,
    /// The result of each pair's call that has ended first.
    first_results: BTreeMap<u64, CallResult>,
}

impl SignTest {
    pub(super) fn is_significant(&self) -> bool {
        self.is_significant
    }

    pub(super) fn were_both_rejected(&self) -> bool {
        self.were_both_rejected
    }

    pub(super) fn has_call(&self, lane: LaneId) -> bool {
        self.in_flight.contains_key(&lane)
    }

    /// Returns the side of a call that waits for its partner.
    pub(super) fn open_side(&self, now: Timestamp) -> Option<Side> {
        let (_, side, started_at) = self.open?;
        (now.since(started_at) <= MAX_PAIR_GAP).then_some(side)
    }

    /// Returns the side that should start next. The order alternates from pair to pair, since the moment at which a tested
    /// call is due is not independent of the load.
    pub(super) fn next_side(&self, now: Timestamp) -> Side {
        match self.open_side(now) {
            Some(Side::Control) => Side::Tested,
            None if self.pairs.is_multiple_of(2) => Side::Tested,
            _ => Side::Control,
        }
    }

    /// Adds a call to the open pair, or begins a new pair with it.
    pub(super) fn record_start(&mut self, lane: LaneId, side: Side, now: Timestamp) {
        let completes_pair = self.open_side(now).is_some_and(|open| open != side);
        if completes_pair {
            self.open = None;
        } else {
            self.drop_open_pair();
            self.pairs += 1;
            self.open = Some((lane, side, now));
        }
        self.in_flight.insert(lane, (self.pairs, side));
    }

    /// Forgets a call that waits for its partner.
    pub(super) fn drop_open_pair(&mut self) {
        if let Some((unpaired, ..)) = self.open.take()
            && self.first_results.remove(&self.pairs).is_none()
        {
            self.in_flight.remove(&unpaired);
        }
    }

    /// Records a call's result. Returns that of its pair, if both calls have now ended.
    pub(super) fn record_result(&mut self, lane: LaneId, result: CallResult) -> Option<PairResult> {
        let (pair, side) = self.in_flight.remove(&lane)?;
        let Some(other) = self.first_results.remove(&pair) else {
            self.first_results.insert(pair, result);
            return None;
        };
        let (tested, control) = match side {
            Side::Tested => (result, other),
            Side::Control => (other, result),
        };
        let result = match (tested, control) {
            (CallResult::Rejection(_), CallResult::Success) => PairResult::Worse,
            (CallResult::Success, CallResult::Rejection(_)) => PairResult::Better,
            (CallResult::Rejection(_), CallResult::Rejection(_)) => PairResult::BothRejected,
            _ => PairResult::Other,
        };
        self.were_both_rejected = result == PairResult::BothRejected;
        if result == PairResult::Worse {
            self.worse += 1.0;
        }
        if result == PairResult::Better {
            self.better += 1.0;
        }
        if (tested, control) == (CallResult::Success, CallResult::Success) {
            self.neither += 1.0;
        }
        self.update_significance();
        Some(result)
    }

    fn update_significance(&mut self) {
        let deviations = if self.is_significant {
            SIGNIFICANCE.1
        } else {
            SIGNIFICANCE.0
        };
        self.is_significant =
            self.worse - self.better > deviations * (self.worse + self.better).sqrt();
    }

    /// Counts a call of the class.
    pub(super) fn count_call(&mut self) {
        self.calls += 1.0;
    }

    /// Halves the weight of all evidence.
    pub(super) fn decay(&mut self) {
        for count in [
            &mut self.calls,
            &mut self.worse,
            &mut self.better,
            &mut self.neither,
        ] {
            *count /= 2.0;
        }
        self.update_significance();
    }

    /// Estimates how many of the class's calls were rejected because of their key.
    pub(super) fn own_rejections(&self) -> f64 {
        if self.is_significant {
            self.calls * (self.worse - self.better) / (self.worse + self.neither)
        } else {
            0.0
        }
    }
}
