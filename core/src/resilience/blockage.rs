//! Keeps bad records from stopping a route for good.
//!
//! Once each key has reached a bad record, nothing succeeds and a circuit breaker opens. Its probes can only be those records, and
//! a probe uses no attempt. Such a *blockage* differs from an outage in how it has begun:
//!
//! ```text
//!   blockage   ok A ok ok B ok a ok C ok b ok D | a c b d a ..    keys fail one by one, beside successes
//!   outage     ok ok ok ok ok ok ok ok ok ok ok | A B C D E ..    many keys fail at once
//!                                                                 (a capital is a record's first failure)
//! ```
//!
//! **The rule: a record that has failed beside successes uses its attempts as a probe too, and such records are given up one at a
//! time.** Each is a *trial*: its key's next record succeeds, which closes the breaker, or is one more first failure. So the
//! number of first failures since the last success is the evidence of an outage. Each makes the next trial wait [`WAIT_FACTOR`]
//! times as long, and from [`OUTAGE_FAILURES`] on there is none.
//!
//! A new owner of blocked keys has no success to go by. It makes the same trials without evidence, at most [`BLIND_TRIALS`] times.
//!
//! The price is a healthy record that is given up in an outage which begins like a blockage.

use std::time::Duration;

use super::circuit::Circuit;
use super::circuit::detector::FailureKind;
use super::{Call, Calls, Resilience};
use crate::base::{Exhausted, ResultKind, Symptom, TaskRef, Timestamp};

/// This many first failures since the latest successful call began are an outage.
const OUTAGE_FAILURES: usize = 8;

/// Each of those failures multiplies by this the seconds without a success after which a probe may be given up.
const WAIT_FACTOR: u64 = 4;

/// How many probes are given up without evidence until a call succeeds, and the time between the first two, which then doubles.
const BLIND_TRIALS: u32 = 3;
const BLIND_INTERVAL: Duration = Duration::from_secs(60);

/// The evidence that bad records block a route, or a tenant.
#[derive(Debug, Default)]
pub(super) struct Blockage {
    /// When the latest successful call began. One that was in flight when the dependency went down shows nothing.
    accepted_at: Timestamp,
    /// The times of the latest first failures, the newest first.
    first_failures: [Timestamp; OUTAGE_FAILURES],
    /// True if a record that has failed beside successes has failed again since the last success.
    has_bad_record: bool,
    /// The trials since the last success, and the time of the latest. A route also counts those of its tenants.
    trials: usize,
    trial_at: Option<Timestamp>,
}

impl Blockage {
    /// For a tenant that gets state during a call that `began` then. A success has removed its previous state, so a record that
    /// had failed before has failed beside that.
    pub(super) fn since(began: Timestamp) -> Self {
        Self {
            accepted_at: began,
            ..Self::default()
        }
    }

    #[inline]
    pub(super) fn record_success(&mut self, began: Timestamp) {
        self.accepted_at = self.accepted_at.max(began);
        (self.has_bad_record, self.trials, self.trial_at) = (false, 0, None);
    }

    fn record_failure(&mut self, call: &Call, now: Timestamp) {
        self.has_bad_record |= self.has_failed_beside_successes(call);
        if call.last_failure.is_none() {
            self.first_failures.rotate_right(1);
            self.first_failures[0] = now;
        }
    }

    fn has_failed_beside_successes(&self, call: &Call) -> bool {
        call.last_failure
            .is_some_and(|last| self.accepted_at > last.first_failed_at)
    }

    fn first_failures(&self) -> usize {
        let times = self.first_failures.iter();
        times.filter(|at| **at > self.accepted_at).count()
    }

    fn is_outage(&self) -> bool {
        self.first_failures() == OUTAGE_FAILURES
    }

    fn is_likely(&self) -> bool {
        self.has_bad_record && !self.is_outage()
    }

    /// Returns true if this record is part of it. No call has succeeded beside the last one to fail, so that follows the others.
    pub(super) fn includes(&self, call: &Call) -> bool {
        self.is_likely() && (self.has_failed_beside_successes(call) || self.trial_at.is_some())
    }

    /// Records that a record was given up while the breaker was closed. That counts like a trial.
    pub(super) fn record_give_up(&mut self, call: &Call, now: Timestamp) {
        if self.includes(call) {
            self.trial_at = Some(now);
        }
    }

    /// Records that a limit on dead letters has kept a record that was given up. That counts like a trial, since the last key would
    /// have no evidence, unless the failures since the last success have exceeded the limit by themselves.
    pub(super) fn record_kept(&mut self, circuit: &Circuit, now: Timestamp) {
        if self.first_failures() <= circuit.dead_letters_per_period() {
            (self.has_bad_record, self.trial_at) = (true, Some(now));
        }
    }

    /// Returns true if this probe's record may be given up now, after these `trials` of its route.
    ///
    /// Without a new record behind it, a trial can't raise the count. So it goes by the number of trials, or else an outage could
    /// give up a whole backlog that had failed once before.
    fn admit_trial(&mut self, call: &Call, trials: usize, now: Timestamp) -> bool {
        let count = match call.last_failure {
            Some(last) if last.has_new_successor => self.first_failures(),
            _ => self.first_failures().max(self.trials).max(trials),
        };
        let is_due = count < OUTAGE_FAILURES
            && now.since(self.accepted_at).as_secs() >= WAIT_FACTOR.pow(count as u32)
            && Some(call.dispatched_at) > self.trial_at;
        if is_due {
            (self.trials, self.trial_at) = (self.trials + 1, Some(now));
        }
        is_due
    }
}

/// The trials of a route on which nothing has succeeded since it gained a partition.
#[derive(Debug, Default)]
pub(super) struct BlindTrials {
    is_blind: bool,
    /// The trials since the last success. A rebalance keeps them.
    count: u32,
    next_at: Timestamp,
    latest: Option<TaskRef>,
}

impl BlindTrials {
    #[inline]
    pub(super) fn record_success(&mut self) {
        (self.is_blind, self.count, self.next_at) = (false, 0, Timestamp::ZERO);
    }

    /// Records that a limit on dead letters has opened the breaker. Those were trials enough, until the next assignment.
    pub(super) fn record_dead_letter_limit(&mut self) {
        self.is_blind = false;
    }

    fn admit(&mut self, call: &Call, now: Timestamp) -> bool {
        let is_due = now >= self.next_at;
        if is_due {
            self.next_at = now.after(BLIND_INTERVAL * 2_u32.pow(self.count));
            (self.count, self.latest) = (self.count + 1, Some(call.at));
        }
        is_due
    }
}

impl Resilience {
    /// Records that the route has gained a partition, whose keys may be blocked already.
    pub(crate) fn on_assignment(&mut self) {
        self.blind_trials.is_blind = true;
    }

    pub(super) fn report_to_blockages(&mut self, calls: &Calls<'_>) {
        use ResultKind::{DeadLetter, Failed, GivenUp};
        let has_failed = |call: &&Call| matches!(call.kind, Failed | GivenUp | DeadLetter);
        // A batch may have several records of a lane, and only the first that fails blocks it.
        let lanes = calls.each.chunk_by(|one, next| one.lane == next.lane);
        for call in lanes.filter_map(|calls| calls.iter().find(has_failed)) {
            self.blockage.record_failure(call, calls.now);
            let tenants = self.tenants.as_mut();
            if let Some(state) = tenants.and_then(|it| it.state_mut(call.tenant)) {
                state.blockage.record_failure(call, calls.now);
            }
        }
    }

    /// Returns true if repeated failures open the breaker only at a last attempt, so that the records use theirs at the usual pace.
    pub(super) fn is_blocked(&self) -> bool {
        self.blockage.is_likely() && self.frees_keys() && !self.config.is_strict
    }

    /// Returns true if a failure uses an attempt although a breaker is open.
    pub(super) fn is_blocking(&self, call: &Call) -> bool {
        let tenant = self.tenants.as_ref().and_then(|it| it.state(call.tenant));
        let (own, other) = match (tenant, call.failure_kind(self.successes())) {
            // Under a tenant's own breaker, only its successes are evidence.
            (Some(state), _) if state.is_tripped() => (&state.blockage, Some(&self.blockage)),
            // A call that an outage has just hit may follow any number of successes.
            (_, FailureKind::Isolated) if self.is_route_open() => return false,
            (_, FailureKind::First | FailureKind::Flaky) => return false,
            _ => (&self.blockage, tenant.map(|state| &state.blockage)),
        };
        self.is_failed_retry(call) && own.includes(call) && !other.is_some_and(Blockage::is_outage)
    }

    /// Like [`Self::is_blocking`], without evidence.
    pub(super) fn may_be_blocking(&self, call: &Call) -> bool {
        self.is_failed_retry(call) && self.has_blind_trials() && self.is_any_breaker_open(call)
    }

    /// It may be an outage, so the record must be one that can be replayed.
    fn has_blind_trials(&self) -> bool {
        self.blind_trials.is_blind
            && self.blind_trials.count < BLIND_TRIALS
            && self.config.retry.exhausted == Exhausted::DeadLetter
            && self.frees_keys()
    }

    /// Returns whether the last attempt of a probe gives its record up, or `None` if this rule does not apply to the call.
    pub(super) fn admit_trial(&mut self, call: &Call, now: Timestamp) -> Option<bool> {
        if !(self.is_probe(call) && self.is_blocking(call)) {
            return self
                .may_be_blocking(call)
                .then(|| self.blind_trials.admit(call, now));
        }
        let tenant = self
            .tenants
            .as_mut()
            .and_then(|it| it.state_mut(call.tenant));
        let Some(state) = tenant.filter(|state| state.is_tripped()) else {
            return Some(self.blockage.admit_trial(call, 0, now));
        };
        let is_admitted = state.blockage.admit_trial(call, self.blockage.trials, now);
        self.blockage.trials += usize::from(is_admitted);
        Some(is_admitted)
    }

    /// Returns true if a record may become a dead letter although a limit on those has opened the route's breaker.
    pub(super) fn admit_dead_letter(&mut self, call: &Call, now: Timestamp) -> bool {
        self.blockage.includes(call)
            || self.blind_trials.latest == Some(call.at)
            || (self.has_blind_trials()
                && call.last_failure.is_some()
                && self.blind_trials.admit(call, now))
    }

    /// Returns true under an open breaker, or if several tenants keep failing, which may be too few calls to open one.
    fn is_probe(&self, call: &Call) -> bool {
        let tenants = self.tenants.as_ref();
        self.is_route_open()
            || self.is_tenant_tripped(call.tenant)
            || (self.config.circuit.is_some()
                && call.failure_kind(self.successes()) == FailureKind::Repeated
                && tenants.is_some_and(|tenants| tenants.are_several_failing()))
    }

    /// A request that was not sent says nothing about its record.
    fn is_failed_retry(&self, call: &Call) -> bool {
        call.kind == ResultKind::Failed
            && call.symptom != Some(Symptom::NotSent)
            && call.last_failure.is_some()
            && self.frees_keys()
    }

    /// Returns true if the attempts are limited, and a key continues after the last. The released `CoreConfig` has no `onsets`, and
    /// keeps its behaviour.
    fn frees_keys(&self) -> bool {
        let retry = &self.config.retry;
        let continues = retry.exhausted == Exhausted::Skip
            || (retry.exhausted == Exhausted::DeadLetter && self.config.dead_letters);
        continues && retry.attempts.is_some() && self.onsets.is_some()
    }
}
