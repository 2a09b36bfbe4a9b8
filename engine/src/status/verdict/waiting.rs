//! Adds to a member's verdict what most of its records wait for, and makes it `bad` if they have stopped.

use std::time::Duration;

use keyway_core::{LimitReason, WaitReason};

use super::remedy::remedy;
use super::wording::{count, rate};
use super::{Level, Verdict};
use crate::status::snapshot::{Status, Trouble, TroubleKind};

/// A member needs an operator if a fault has kept all its due records from completing for this long.
const BAD_STALL: Duration = Duration::from_secs(60);

pub(super) fn explain(mut verdict: Verdict, status: &Status) -> Verdict {
    let reason = status.waiting.records.largest_due();
    let is_stalled = status.waiting.stalled_for >= BAD_STALL && !is_one_key(status);
    if is_stalled && reason.is_some_and(|reason| is_fault(reason, status)) && !status.stopping {
        verdict.level = Level::Bad;
    }
    let mut bad = status.troubles.iter().filter(|trouble| trouble.is_bad());
    verdict.is_one_key = verdict.level == Level::Bad
        && status.keys_failing() == 1
        && !is_stalled
        && status.waiting.partition_blocked_for < BAD_STALL
        && status.health.not_ready.is_empty()
        && bad.all(|trouble| is_failing_key(trouble) || trouble.is_output_of_failing_key);
    if verdict.cause == TroubleKind::CircuitOpen.name()
        && status.routes.iter().any(|route| route.is_fully_rejected)
    {
        "Every call is rejected as overloaded".clone_into(&mut verdict.headline);
    }
    if status.keys_failing() > 0 && status.routes.iter().any(|route| route.is_rationing) {
        verdict.explanation += " This may be an outage, so only a few records are given up until a call succeeds, for up to 15 minutes.";
    }
    if let Some(reason) = reason {
        let words = status.waiting.words(reason);
        verdict.reason = Some(words.name);
        if !is_one_key(status) {
            let records = count(status.waiting.records.of(reason), "record");
            let overload = if reason == WaitReason::Overload {
                overload(status, &verdict)
            } else {
                String::new()
            };
            verdict.explanation += &format!(
                " Waiting for {}: {records}.{overload} {}",
                words.awaited,
                remedy(status, reason)
            );
        }
    }
    verdict
}

fn is_failing_key(trouble: &Trouble) -> bool {
    matches!(trouble.kind, TroubleKind::KeyFails | TroubleKind::OnHold)
}

/// Returns true if one key fails or hangs, and no due record of another key waits.
pub(super) fn is_one_key(status: &Status) -> bool {
    let is_of_key = |kind| {
        matches!(
            kind,
            TroubleKind::KeyFails | TroubleKind::OnHold | TroubleKind::CallHangs
        )
    };
    let mut keys = status
        .troubles
        .iter()
        .filter(|trouble| is_of_key(trouble.kind));
    match (keys.next(), keys.next()) {
        (Some(key), None) => status.waiting.records.due() <= key.behind.unwrap_or(0) + 1,
        _ => false,
    }
}

/// Returns false if the application may have meant records to wait this long.
fn is_fault(reason: WaitReason, status: &Status) -> bool {
    match reason {
        WaitReason::Workers | WaitReason::KeyOrder | WaitReason::Buffers => {
            status.stuck > 0 || status.keys_failing() > 0
        }
        WaitReason::Fetch => status
            .troubles
            .iter()
            .all(|it| it.kind != TroubleKind::FetchThrottled),
        WaitReason::RateLimit | WaitReason::Paused | WaitReason::Merge => false,
        _ => true,
    }
}

/// Returns the limit in force, the rejection rate, and the server's error unless the verdict has it already.
fn overload(status: &Status, verdict: &Verdict) -> String {
    let lowered = status
        .routes
        .iter()
        .filter(|route| route.limit_reason != LimitReason::Configured);
    let mut text = String::new();
    if let Some(route) = lowered.min_by(|one, other| one.limit.total_cmp(&other.limit)) {
        let limit = (route.limit * 100.0).round() / 100.0;
        text += &format!(
            " The concurrency limit is {limit} of {}.",
            route.concurrency
        );
    }
    if let Some(error) = &status.waiting.overload_error {
        let error = error.trim_end_matches('.');
        let quoted = if verdict.explanation.contains(error) {
            String::new()
        } else {
            format!(" ({error})")
        };
        text += &format!(
            " Rejections: {}{quoted}.",
            rate(status.history.rejection_rate())
        );
    }
    text
}
