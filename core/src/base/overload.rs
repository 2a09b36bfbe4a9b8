//! Overload control: how many calls a route's dependency can take, and which records wait or are shed.
//!
//! ```text
//!   reports --> `degraded`: whose rejection? -----> `rejections` --.
//!          '--> `latency` (on request) ----------------------------+--> `limit`: may another call start?
//!
//!   a lane's first record --> `shedding`: delayed, filtered, expired or superseded?
//! ```
//!
//! A route without rejections, slow failures or a policy only counts its successes.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::retry::Exhausted;

/// The accessors with which shedding reads and marks payloads.
#[derive(Debug)]
pub struct OverloadHooks<P> {
    /// Returns true if both records have a key, and it is the same.
    pub same_key: fn(&P, &P) -> bool,
    /// Stores in a payload, for its dead letter, that it expired at this Unix time in milliseconds.
    pub mark_expired: fn(P, i64) -> P,
}

impl<P> Clone for OverloadHooks<P> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<P> Copy for OverloadHooks<P> {}

impl<P> Default for OverloadHooks<P> {
    fn default() -> Self {
        Self {
            same_key: |_, _| false,
            mark_expired: |payload, _| payload,
        }
    }
}

/// Selects records that are completed without a call, in their lane's order and after their causes.
pub struct Filter<P>(Arc<dyn Fn(&P) -> bool + Send + Sync>);

impl<P> Filter<P> {
    /// `excludes` must always give the same result for a record.
    pub fn excluding(excludes: impl Fn(&P) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(excludes))
    }

    pub(crate) fn excludes(&self, payload: &P) -> bool {
        (self.0)(payload)
    }
}

impl<P> Clone for Filter<P> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<P> fmt::Debug for Filter<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Filter")
    }
}

/// A route's optional policies. Expiry and latest-wins must not be combined with a gate that holds records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OverloadPolicy {
    /// Whether latency limits the concurrency.
    pub adaptive: Adaptive,
    /// The age that a record must have to start.
    pub delay: Duration,
    /// The age at which a record is shed. With [`Exhausted::DeadLetter`] it is dead-lettered, otherwise skipped.
    pub expiry: Option<(Duration, Exhausted)>,
    /// True if a record is skipped when a newer one of its key waits.
    pub latest_wins: bool,
}

/// Whether a route's latency limits its concurrency. Rejections always do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "adaptive concurrency")]
pub enum Adaptive {
    /// Latency has no effect.
    #[default]
    Off,
    /// The status and the metrics show the limit that latency suggests. It is not applied.
    Observe,
    /// The limit is applied.
    Enforce,
}

/// What sets a route's concurrency limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LimitReason {
    /// The configured concurrency.
    Configured,
    /// The dependency has rejected calls as overloaded.
    Rejections,
    /// The dependency's latency, with [`Adaptive::Enforce`].
    Latency,
    /// Most calls have timed out, or failed as slowly.
    Timeouts,
}
