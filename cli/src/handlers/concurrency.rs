//! Lowers the concurrency while the host can't support it.
//!
//! ```text
//!   a call hits a limit --> 3/4 of the calls in flight --> hold --> a quarter more each second --> as configured
//! ```
//!
//! The calls report, and the supervisor applies the result to the engine. `Failure::overloaded` would lower the
//! concurrency too, but it charges attempts to a record that is rejected repeatedly while others succeed.

use std::fmt::Display;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keyway::{LimitError, Limits, Reason};

use super::exhaustion::Exhaustion;

/// How long a lowered limit is held. It doubles when raising the limit exhausts the host again, since that also
/// endangers the running children and the connections to the brokers.
const INITIAL_HOLD: Duration = Duration::from_secs(5);
const MAX_HOLD: Duration = Duration::from_secs(300);

const RAISE_INTERVAL: Duration = Duration::from_secs(1);

/// For this long after an exhaustion, it explains errors that don't name their cause.
const RECENT: Duration = Duration::from_secs(5);

/// The concurrency of the handler.
#[derive(Debug)]
pub(crate) struct Concurrency {
    /// Relaxed: an estimate that guards no other memory.
    calls: AtomicU32,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    configured: u32,
    /// What the engine was last given.
    applied: u32,
    /// The limit after the latest exhaustion. It may have grown back to `configured`.
    limit: Option<HostLimit>,
}

#[derive(Clone, Copy, Debug)]
struct HostLimit {
    calls: u32,
    cause: Exhaustion,
    exhausted_at: Instant,
    hold: Duration,
    raised_at: Option<Instant>,
}

/// Counts a call as in flight until it is dropped.
pub(super) struct CallGuard<'c>(&'c AtomicU32);

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Concurrency {
    pub(crate) fn new(configured: u32) -> Self {
        Self {
            calls: AtomicU32::new(0),
            state: Mutex::new(State::new(configured)),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn configured(&self) -> u32 {
        self.state().configured
    }

    pub(super) fn enter(&self) -> CallGuard<'_> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        CallGuard(&self.calls)
    }

    /// Returns the number of calls in flight.
    pub(super) fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed) as usize
    }

    /// Returns the lowered concurrency while it is in effect. Children and connections beyond it should be released.
    pub(super) fn lowered(&self) -> Option<usize> {
        let state = self.state();
        (state.applied < state.configured).then_some(state.applied as usize)
    }

    /// Reports that a call has hit a limit of the host. Returns the reason for its `Failure::unavailable`.
    pub(super) fn exhausted(&self, cause: Exhaustion, error: impl Display) -> Reason {
        let other_calls = self.calls.load(Ordering::Relaxed).saturating_sub(1);
        self.state().lower(cause, other_calls, Instant::now());
        reason(cause, error)
    }

    /// Like [`Self::exhausted`], for a call that failed before its record was read, without naming the cause. Returns
    /// `None` unless the host is at a limit, or just was.
    pub(super) fn exhausted_if_evident(&self, error: impl Display) -> Option<Reason> {
        let limit = self.state().limit;
        match limit.filter(|limit| limit.exhausted_at.elapsed() < RECENT) {
            // This is not reported, or a broken handler would keep it recent forever.
            Some(recent) => Some(reason(recent.cause, error)),
            None => Some(self.exhausted(Exhaustion::probe()?, error)),
        }
    }

    /// Changes the configured concurrency. It applies at once, since the operator may have raised the host's limit.
    pub(crate) fn configure(&self, calls: u32, limits: &Limits) -> Result<(), LimitError> {
        let mut state = self.state();
        limits.set_concurrency(calls)?;
        *state = State::new(calls);
        Ok(())
    }

    /// Gives the engine the current limit, if it has changed.
    pub(crate) fn apply(&self, limits: &Limits) {
        let mut state = self.state();
        state.raise_if_due(Instant::now());
        let Some(HostLimit { calls, cause, .. }) = state.limit else {
            return;
        };
        // The only possible error is that the engine has ended.
        if calls == state.applied || limits.set_concurrency(calls).is_err() {
            return;
        }
        if calls < state.applied {
            tracing::warn!(
                runbook = crate::output::log::SETTINGS,
                "{cause}: lowered the concurrency from {} to {calls} for a while. Raise that limit, or lower \
                 --concurrency",
                state.applied
            );
        } else if calls == state.configured {
            tracing::info!("restored the concurrency to {calls}");
        }
        state.applied = calls;
    }
}

fn reason(cause: Exhaustion, error: impl Display) -> Reason {
    format!("{cause}: {error}").into()
}

impl State {
    fn new(configured: u32) -> Self {
        Self {
            configured,
            applied: configured,
            limit: None,
        }
    }

    /// The other calls in flight hold all that the host has. A quarter of that is released, for the rest of the process.
    fn lower(&mut self, cause: Exhaustion, other_calls: u32, now: Instant) {
        let current = self.limit.map_or(self.configured, |limit| limit.calls);
        let hold = match self.limit.map(|limit| (limit.hold, limit.raised_at)) {
            Some((hold, None)) => hold,
            Some((hold, Some(raised_at))) if now - raised_at < MAX_HOLD => MAX_HOLD.min(hold * 2),
            _ => INITIAL_HOLD,
        };
        self.limit = Some(HostLimit {
            calls: (other_calls - other_calls.div_ceil(4)).clamp(1, current),
            cause,
            exhausted_at: now,
            hold,
            raised_at: None,
        });
    }

    fn raise_if_due(&mut self, now: Instant) {
        let Some(limit) = &mut self.limit else { return };
        let due = match limit.raised_at {
            Some(raised_at) => raised_at + RAISE_INTERVAL,
            None => limit.exhausted_at + limit.hold,
        };
        if now >= due && limit.calls < self.configured {
            limit.calls = self.configured.min(limit.calls + limit.calls.div_ceil(4));
            limit.raised_at = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a host with capacity for so many calls in each second. Returns the limit after each.
    fn limits(configured: u32, seconds: u32, capacity: impl Fn(u32) -> u32) -> Vec<u32> {
        let (mut state, begin) = (State::new(configured), Instant::now());
        let calls = |state: &State| state.limit.map_or(configured, |limit| limit.calls);
        let step = |second| {
            let now = begin + Duration::from_secs(u64::from(second));
            state.raise_if_due(now);
            if calls(&state) > capacity(second) {
                state.lower(Exhaustion::Processes, capacity(second), now);
            }
            calls(&state)
        };
        (0..seconds).map(step).collect()
    }

    #[test]
    fn drops_to_one_and_recovers() {
        let limits = limits(8, 72, |second| if second < 60 { 0 } else { 8 });
        assert_eq!(limits[..64], [1; 64]);
        assert_eq!(limits[64..], [2, 3, 4, 5, 7, 8, 8, 8]);
    }

    #[test]
    fn lasting_limit_is_tested_less_and_less() {
        let limits = limits(500, 1_000, |_| 100);
        assert!(limits.iter().all(|calls| (75..=100).contains(calls)));
        let raised = (0..).zip(limits).filter(|(_, calls)| *calls > 75);
        let seconds = Vec::from_iter(raised.map(|(second, _)| second));
        assert_eq!(seconds, [5, 16, 37, 78, 159, 320, 621, 922]);
    }

    #[test]
    fn unexplained_error_needs_evidence() {
        let concurrency = Concurrency::new(4);
        assert_eq!(concurrency.exhausted_if_evident("exit code 2"), None);
        concurrency.exhausted(Exhaustion::Memory, "fork");
        assert_eq!(
            concurrency.exhausted_if_evident("exit code 2"),
            Some("the host is out of memory: exit code 2".into())
        );
    }
}
