//! Why a lane's first record is not at a worker.

use crate::base::Timestamp;
use crate::parts::flow_control::rate_limit::RateLimitScope;
use crate::resilience::WaitList;

/// The reason why a lane's first waiting record is not at a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LaneState {
    /// In no queue: the lane is empty, or its waiting records go to the worker that has its earlier ones.
    Unqueued,
    /// In its partition's ready queue.
    Ready,
    /// In the wait list or timer for this blocker, if it has one.
    Blocked(Blocker),
}

/// What keeps a record from starting, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocker {
    /// The causal gate holds it.
    Causes,
    /// It has failed, and waits for its retry.
    Backoff(Timestamp),
    /// It has failed, and is not retried.
    OnHold,
    /// The handler has postponed it.
    Postponed(Timestamp),
    /// It waits for responses to the pipelined outputs of its lane.
    Acks,
    /// It waits for its dead letter to be written, not for a call.
    DeadLetter,
    /// The hole map is too long, or would be with this record.
    HoleMap,
    /// It has failed under an earlier assignment, and its lane must be queued again to learn that.
    Unrestored,
    /// The crash guard does not admit it, or not before the next wave.
    Wave,
    /// Its lane was rejected or has failed slowly, and waits for its turn in this list.
    Degraded(WaitList),
    /// Its batch was split, and it waits for the turn of its part.
    Split,
    /// Only its tenant's turn is missing.
    TenantTurn,
    /// The user has paused its partition, or the partition's ledger is not stored yet.
    Paused,
    /// It has never started, and the start limit is used up.
    StartLimit,
    /// It may crash the dependency, and is checked again at this time.
    CrashSuspect(Timestamp),
    /// It is in no lane yet, and its route checks each start.
    Metered,
    /// It is younger than the route's delay.
    Delay(Timestamp),
    /// It is filtered, expired or superseded, and is completed without a call.
    Shed(Shed),
    /// Its tenant's circuit breaker is open, and it is not the probe. It is checked again at this time.
    TenantOutage(Timestamp),
    /// The rate limiter delays it, and the others in this scope.
    RateLimit(Timestamp, RateLimitScope),
}

impl Blocker {
    /// Returns when the blocker ends by itself.
    pub(crate) fn until(self) -> Option<Timestamp> {
        match self {
            Self::Backoff(until)
            | Self::Postponed(until)
            | Self::CrashSuspect(until)
            | Self::Delay(until)
            | Self::TenantOutage(until)
            | Self::RateLimit(until, _) => Some(until),
            _ => None,
        }
    }
}

/// Why a record is completed without a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shed {
    Expired { is_dead_letter: bool },
    Superseded,
    Filtered,
}
