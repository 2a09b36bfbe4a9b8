//! Records a status event when a problem (`Trouble`) begins or ends, and repeats the log lines of ongoing problems.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_core::{Timestamp, WaitReason};

use crate::member::context::Context;
use crate::status::health::NotReady;
use crate::status::snapshot::{Status, Trouble, TroubleKind};
use crate::status::verdict::{MAX_UNKNOWN, Verdict};
use crate::status::waits::WaitWords;

/// How long a problem must last to become a status event. Shorter failures would push all other events out of the
/// history.
const MIN_EVENT_DURATION: Duration = Duration::from_secs(10);

/// The interval for repeating the log line of an ongoing problem, so that the tail of any log shows it.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(300);

/// Ongoing problems and not-ready reasons, each with the time at which it began or was last logged.
#[derive(Default)]
pub(super) struct OngoingIssues {
    troubles: BTreeMap<TroubleKind, Timestamp>,
    reasons: BTreeMap<&'static str, Timestamp>,
    stall: Option<Timestamp>,
}

/// Returns true, and updates `logged_at`, if a log line is due to be repeated.
fn is_repeat_due(logged_at: &mut Timestamp, now: Timestamp) -> bool {
    let is_due = now.since(*logged_at) >= LOG_REPEAT_INTERVAL;
    if is_due {
        *logged_at = now;
    }
    is_due
}

impl OngoingIssues {
    /// Records an event when a kind of problem begins or ends, and periodically logs the most severe problem of each
    /// ongoing kind.
    pub(super) fn track_troubles(&mut self, cx: &mut Context, status: &Status, now: Timestamp) {
        let mut previous = std::mem::take(&mut self.troubles);
        let mut current = BTreeMap::new();
        // Circuit breakers have their own events.
        let is_event = |kind: &TroubleKind| {
            !matches!(kind, TroubleKind::CircuitOpen | TroubleKind::CircuitFlaps)
        };
        for trouble in &status.troubles {
            let (kind, known) = (trouble.kind, previous.remove(&trouble.kind));
            if current.contains_key(&kind)
                || (known.is_none() && trouble.lasting < MIN_EVENT_DURATION)
            {
                continue;
            }
            if known.is_none() && is_event(&kind) {
                cx.record_event("trouble_began", trouble.to_string());
            }
            // Only these kinds get their first log line here. All others are logged by the code that detects them.
            let is_first_report = known.is_none()
                && matches!(
                    kind,
                    TroubleKind::AckOverdue
                        | TroubleKind::CrashSuspect
                        | TroubleKind::DeadLettering
                        | TroubleKind::Expiring
                        | TroubleKind::FallsBehind
                        | TroubleKind::FetchThrottled
                        | TroubleKind::MapFull
                        | TroubleKind::NotFetched
                        | TroubleKind::OpenTransaction
                        | TroubleKind::Unowned
                        | TroubleKind::RetentionAtRisk
                        | TroubleKind::TenantOutage
                        | TroubleKind::WaitsForSource
                );
            if is_repeat_due(current.entry(kind).or_insert(known.unwrap_or(now)), now)
                || is_first_report
            {
                log_ongoing(trouble, status);
            }
        }
        // While a circuit breaker is open, failing keys are not listed. They have not recovered, so don't report them
        // as resolved.
        let is_any_open = status.routes.iter().any(|route| route.is_circuit_open())
            || status
                .troubles
                .iter()
                .any(|its| its.kind == TroubleKind::TenantOutage);
        if status.keys_failing() > 0 && is_any_open {
            current.extend(previous.remove_entry(&TroubleKind::KeyFails));
        }
        for kind in previous.into_keys().filter(is_event) {
            cx.record_event("trouble_ended", format!("resolved: {kind}"));
        }
        self.troubles = current;
    }

    /// Logs that no record completes, and repeats that, unless a problem or a pause already says why.
    pub(super) fn track_stall(&mut self, status: &Status, now: Timestamp) {
        let reason = status.waiting.records.largest_due().filter(|reason| {
            let is_explained = !status.troubles.is_empty()
                || matches!(reason, WaitReason::Paused | WaitReason::RateLimit);
            status.waiting.stalled_for >= MAX_UNKNOWN
                && (*reason == WaitReason::Overload || !is_explained)
        });
        let Some(reason) = reason.map(|reason| status.waiting.words(reason)) else {
            self.stall = None;
            return;
        };
        let is_new = self.stall.is_none();
        if is_repeat_due(self.stall.get_or_insert(now), now) || is_new {
            tracing::warn!(
                reason = reason.name,
                explanation = Verdict::of_member(status, &status.health).explanation,
                runbook = reason.runbook,
                "no record completes"
            );
        }
    }

    /// Periodically logs ongoing reasons for not being ready, except those that `track_troubles` already logs.
    pub(super) fn track_not_ready(&mut self, reasons: &[NotReady], now: Timestamp) {
        let logged_at = &mut self.reasons;
        logged_at.retain(|name, _| reasons.iter().any(|reason| reason.name() == *name));
        for reason in reasons {
            let is_trouble = matches!(
                reason,
                NotReady::Denied { .. }
                    | NotReady::CommitDenied { .. }
                    | NotReady::Unreadable { .. }
                    | NotReady::CircuitOpen { .. }
            );
            if !is_trouble && is_repeat_due(logged_at.entry(reason.name()).or_insert(now), now) {
                tracing::warn!(
                    reason = reason.name(),
                    runbook = reason.runbook(),
                    "the member is still not ready: {reason}"
                );
            }
        }
    }
}

fn log_ongoing(trouble: &Trouble, status: &Status) {
    let kind = trouble.kind;
    let mut partitions = status.partitions.iter();
    let part = partitions.find(|part| trouble.partition().as_ref() == Some(&part.partition));
    let not_deferred = part.and_then(|part| part.not_deferred.as_deref());
    let reason = status
        .waiting
        .records
        .largest_due()
        .filter(|_| kind == TroubleKind::FallsBehind);
    tracing::warn!(
        topic = trouble.topic.as_deref(),
        partition = trouble.partition().map(tracing::field::display),
        offset = trouble.offset,
        key = trouble.key.as_deref(),
        lasting = ?Duration::from_secs(trouble.lasting.as_secs()),
        behind = trouble.behind,
        error = trouble.error.as_deref(),
        listed = status.troubles.iter().filter(|other| other.kind == kind).count(),
        not_deferred,
        reason = reason.map(|reason| WaitWords::of(reason).name),
        runbook = kind.runbook(),
        "ongoing problem: {kind}"
    );
}
