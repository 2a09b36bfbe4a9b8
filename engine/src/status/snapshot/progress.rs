//! The evidence that a member reads all that it should: each partition's fetch state, and the audit of the group's owners.

use std::sync::Arc;

/// How far the reading of an assigned partition has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchState {
    /// Everything was fetched, and the leader has recently confirmed that.
    CaughtUp,
    /// Records remain to be fetched.
    Behind,
    /// Back-pressure or the user keeps it from being fetched.
    Paused,
    /// Everything below the leader's last stable offset was read, and the high watermark is higher.
    OpenTransaction,
    /// It is behind, and a broker enforces a quota.
    Throttled,
    /// Neither fetches nor probes get through.
    Unknown,
}

impl FetchState {
    /// Returns true if no readable record remains to be fetched.
    pub(crate) fn is_at_end(self) -> bool {
        matches!(self, Self::CaughtUp | Self::OpenTransaction)
    }

    /// Returns its name in JSON.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::CaughtUp => "caught_up",
            Self::Behind => "behind",
            Self::Paused => "paused",
            Self::OpenTransaction => "open_transaction",
            Self::Throttled => "throttled",
            Self::Unknown => "unknown",
        }
    }
}

/// Whether each partition of the member's topics has an owner in the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// The group was not audited since its last rebalance.
    #[default]
    Pending,
    Complete,
    /// The latest audit has found partitions without an owner.
    Incomplete,
    /// The audit can't run, for this reason.
    Unavailable(Arc<str>),
}

impl Ownership {
    /// Returns its name in JSON.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Complete => "complete",
            Self::Incomplete => "incomplete",
            Self::Unavailable(_) => "unavailable",
        }
    }

    pub(crate) fn error(&self) -> Option<&str> {
        match self {
            Self::Unavailable(error) => Some(error),
            _ => None,
        }
    }
}
