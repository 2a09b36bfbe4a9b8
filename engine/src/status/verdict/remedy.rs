//! The remedies that name a record, and how blocked calls are told from slow ones. More concurrency helps slow calls, but only adds to those that wait for a lock.

use std::time::Duration;

use keyway_core::{RouteId, WaitReason};

use super::EVIDENCE_GRACE;
use super::wording::time;
use crate::status::snapshot::{SAMPLE_INTERVAL, Status};

/// Calls are blocked if none completes for this many times their usual duration.
const BLOCKED_FACTOR: u32 = 2;

/// The usual duration of a call until one has completed.
const INITIAL_CALL_TIME: Duration = Duration::from_secs(30);

/// The number of samples that the usual duration is estimated from.
const ESTIMATE_SAMPLES: usize = 30;

/// The max number of failing records that a remedy names. The log has more.
const MAX_NAMED_RECORDS: usize = 3;

const BLOCKED_RUNTIME: &str = "An async handler blocks the threads of its tokio runtime, so more concurrency won't help. Use \
                               `handler` for blocking code, or move that code into `spawn_blocking`.";

const ENDLESS_CHAIN: &str = "The causes form a chain: they flow back to their own topic, so each request waits for earlier ones, \
                             and more members won't help. In the senders, set `stamp_outputs` (--stamp-outputs) if an output \
                             depends only on its input, or `per_key` (--per-key) if they keep state for each key.";

const MANY_BAD_RECORDS: &str = "If there are many, return `give_up` for them (--reject-status) or set `Retry::strict` \
                                (--retry-strict), with limits on dead letters that allow them all. With `Exhausted::Skip`, nothing \
                                else ends this wait.";

/// Returns what an operator can do about records that wait for this reason.
pub(in crate::status) fn remedy(status: &Status, reason: WaitReason) -> String {
    let awaits_calls = matches!(
        reason,
        WaitReason::Workers | WaitReason::KeyOrder | WaitReason::Buffers
    );
    // Calls that wait for a thread time out, which looks like a failing dependency.
    let may_follow_timeouts = matches!(
        reason,
        WaitReason::Retry
            | WaitReason::Overload
            | WaitReason::Bulkhead
            | WaitReason::CircuitBreaker
    );
    let remedy = match &status.oldest_call {
        Some(call) if awaits_calls && is_blocked(status, call.lasting) => format!(
            "The oldest call has run for {}, in {} at offset {}. Find out what it waits for, such as a lock.",
            time(call.lasting),
            call.partition,
            call.offset
        ),
        _ if awaits_calls && status.is_runtime_blocked => return BLOCKED_RUNTIME.to_owned(),
        _ if reason == WaitReason::Causes && is_slowed_by_chain(status) => ENDLESS_CHAIN.to_owned(),
        _ if reason == WaitReason::CircuitBreaker => {
            status.waiting.remedy(reason).to_owned() + &if_records_are_bad(status)
        }
        _ if reason == WaitReason::TenantOutage => format!(
            "{} If they work, its records are bad. {MANY_BAD_RECORDS}",
            status.waiting.remedy(reason)
        ),
        _ => status.waiting.remedy(reason).to_owned(),
    };
    if status.is_runtime_blocked && (awaits_calls || may_follow_timeouts) {
        format!("{remedy} {BLOCKED_RUNTIME}")
    } else {
        remedy
    }
}

/// Returns the remedy for an open breaker whose probes find only bad records. That can't be told from an outage.
fn if_records_are_bad(status: &Status) -> String {
    let is_open = |route: RouteId| status.routes[route.index()].is_circuit_open();
    let parts = status.partitions.iter().filter(|part| is_open(part.route));
    let places = parts.filter_map(|part| {
        Some(format!(
            "{} at offset {}",
            part.partition, part.first_failing?
        ))
    });
    let places = Vec::from_iter(places.take(MAX_NAMED_RECORDS));
    if places.is_empty() {
        return String::new();
    }
    format!(
        " If it works, bad records block all keys: give them up, beginning with {}. {MANY_BAD_RECORDS}",
        places.join(", ")
    )
}

/// A chain that does not advance waits for a stuck cause instead.
fn is_slowed_by_chain(status: &Status) -> bool {
    let has_chain = status
        .causal
        .as_ref()
        .is_some_and(|it| it.has_endless_chain);
    has_chain && status.waiting.stalled_for < EVIDENCE_GRACE
}

fn is_blocked(status: &Status, age: Duration) -> bool {
    let stalled_for = status.waiting.stalled_for.min(age);
    stalled_for >= EVIDENCE_GRACE
        && (status.stuck > 0 || stalled_for >= BLOCKED_FACTOR * usual_call_time(status))
}

/// Estimates the duration of a call from the samples before the last completion.
fn usual_call_time(status: &Status) -> Duration {
    let latest_first = status.history.samples.iter().rev();
    let earlier = latest_first.filter(|sample| sample.done < status.completed);
    let samples = Vec::from_iter(earlier.take(ESTIMATE_SAMPLES));
    let (Some(last), Some(first)) = (samples.first(), samples.last()) else {
        return INITIAL_CALL_TIME;
    };
    // Little's law.
    let in_flight: usize = samples.iter().map(|sample| sample.calls).sum();
    let per_record =
        SAMPLE_INTERVAL.mul_f64(in_flight as f64 / (status.completed - first.done) as f64);
    // A batch completes many records at once, so the wait for the last completion counts too.
    let waited = samples
        .iter()
        .filter(|sample| sample.done == last.done && sample.calls > 0);
    match waited.count() as u32 {
        0 | 1 => per_record,
        intervals => per_record.max(intervals * SAMPLE_INTERVAL),
    }
}
