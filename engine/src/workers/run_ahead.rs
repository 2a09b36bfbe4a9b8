//! Whether a key's next record starts before the broker has acknowledged the outputs of this one.
//!
//! A record that runs ahead may have to run again, so its result keeps its payload, which costs a fast handler a third more
//! CPU time. So results do that only once a key of their route has run ahead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::api::context::Shared;
use crate::api::output::Output;

/// The state that a route's workers share.
#[derive(Clone, Debug)]
pub(super) struct RunAhead {
    is_allowed: bool,
    /// Relaxed is enough, since only the later records of the same lane must see it. They end on the worker that has set it,
    /// or start after the member has that worker's report.
    has_begun: Arc<AtomicBool>,
}

impl RunAhead {
    pub(super) fn new(is_allowed: bool) -> Self {
        Self {
            is_allowed,
            has_begun: Arc::default(),
        }
    }

    /// Returns true if the key of a record with these outputs continues at once.
    #[inline]
    pub(super) fn begin(&self, outputs: &[Output], shared: &Shared) -> bool {
        let is_acknowledged =
            |output: &Output| shared.acknowledged_topics().contains(output.topic());
        let runs_ahead = self.is_allowed && outputs.iter().all(is_acknowledged);
        if runs_ahead && !self.has_begun() {
            self.has_begun.store(true, Ordering::Relaxed);
        }
        runs_ahead
    }

    /// Returns true if a record may be behind unacknowledged outputs of its key.
    #[inline]
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }
}

/// The earlier result of the same batch that has closed a record's lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Behind {
    #[default]
    Nothing,
    Failure,
    Outputs,
}
