//! Evidence of an outage may lengthen a wait, but never make it endless.
//!
//! Bad records that block all keys can look exactly like an outage, as after a restart. So a breaker that has been open for
//! [`FIRST_WAIT`] without a success gives up one probe, and then waits twice as long. If that record was bad, its key's next one
//! succeeds, and [`blockage`](super::blockage) frees the other keys.

use std::time::Duration;

use super::{Call, Resilience};
use crate::base::{Exhausted, ResultKind, Timestamp};

const FIRST_WAIT: Duration = Duration::from_secs(600);

/// When a route or a tenant gives up its next probe. A success removes it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    at: Timestamp,
    wait: Duration,
}

impl Deadline {
    fn after(wait: Duration, now: Timestamp) -> Self {
        let at = now.after(wait);
        Self { at, wait }
    }

    /// Without a record behind it, a probe frees nothing that could succeed. So it leaves its turn to the others for a while.
    fn is_due(self, call: &Call, now: Timestamp) -> bool {
        let frees_a_record = call.last_failure.is_some_and(|last| last.has_new_successor);
        now >= self.at && (frees_a_record || now.since(self.at) >= self.wait / 2)
    }
}

impl Resilience {
    /// Returns true if the record that has failed alone in this call is given up now, whatever its attempt.
    pub(super) fn admit_overdue_probe(&mut self, call: &Call, now: Timestamp) -> bool {
        let is_rejected_again = call.kind == ResultKind::DeadLetter && call.last_failure.is_some();
        let applies = (self.is_failed_retry(call) || (is_rejected_again && self.frees_keys()))
            && self.config.retry.exhausted == Exhausted::DeadLetter
            && !self.config.is_strict
            && self.is_any_breaker_open(call);
        let tenant = self.tenants.as_ref().and_then(|it| it.state(call.tenant));
        let circuit = tenant.map(|it| &it.circuit).or(self.circuit.as_ref());
        let limiter = circuit.and_then(|it| it.dead_letter_limiter);
        // A record that the limit keeps would wait for its next period, even if the outage ends before.
        if !applies || limiter.is_some_and(|it| it.is_used_up(now)) {
            return false;
        }
        // While no tenant succeeds, the route's deadline stands for all of them.
        let others_succeed = self.outage.has_success_within(FIRST_WAIT / 2, now);
        let tenants = self.tenants.as_mut();
        let tenant = tenants.and_then(|it| it.state_mut(call.tenant));
        let tenant = tenant.filter(|state| state.is_tripped() && others_succeed);
        let of_tenant = tenant.map(|state| (&mut state.outage, &mut state.blockage));
        let of_route = (&mut self.outage, &mut self.blockage);
        for (outage, blockage) in of_tenant.into_iter().chain([of_route]) {
            let first = Deadline::after(FIRST_WAIT, now);
            let deadline = outage.deadline.get_or_insert(first);
            if deadline.is_due(call, now) {
                *deadline = Deadline::after(deadline.wait.saturating_mul(2), now);
                (blockage.trial_at, self.overdue_probe) = (Some(now), Some(call.at));
                return true;
            }
        }
        false
    }
}
