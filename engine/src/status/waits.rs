//! What the status says about each reason for which records wait.

use std::time::Duration;

use keyway_core::{WaitReason, Waits};

use crate::base::runbook;

/// The waiting records of a member, and whether it makes progress on them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Waiting {
    /// The records that are not complete and not in a call, including those that are not fetched yet.
    pub(crate) records: Waits,
    /// For how long due records have waited while none completed.
    pub(crate) stalled_for: Duration,
    /// The longest time for which failing keys have blocked a whole partition.
    pub(crate) partition_blocked_for: Duration,
    /// For how long there has been no evidence that the member keeps up; `None` while there is.
    pub(crate) unproven_for: Option<Duration>,
    /// The error of a call that was rejected as overloaded within the last minute.
    pub(crate) overload_error: Option<String>,
    /// True if outputs are acknowledged as usual, and each key waits for that.
    pub(crate) awaits_round_trips: bool,
    /// True if the writes are the unacknowledged records of an ordered stream.
    pub(crate) awaits_stream_acks: bool,
    /// True if transactions commit as usual, and their size limits the rate.
    pub(crate) is_transaction_limited: bool,
    /// True if workers are idle while a few keys fill the buffers, and `defer_keys` would read past them.
    pub(crate) suggests_deferral: bool,
}

impl Waiting {
    pub(crate) fn words(&self, reason: WaitReason) -> WaitWords {
        match reason {
            WaitReason::Writes if self.awaits_stream_acks => WaitWords {
                runbook: runbook::WAIT_REASONS,
                awaited: "the ordered stream's acknowledgements",
                remedy: "Check the pipeline's store, and that it flushes on a timer and at `flush_requested`.",
                ..WaitWords::of(reason)
            },
            _ => WaitWords::of(reason),
        }
    }

    /// Returns what an operator can do about records that wait for this reason.
    pub(crate) fn remedy(&self, reason: WaitReason) -> &'static str {
        match reason {
            WaitReason::Writes if self.awaits_round_trips => {
                "With a keyed handler, state hooks or `expire_after` (--expire-after), each key waits a round trip to the \
                 broker for each record. It does not with transactions (--exactly-once)."
            }
            WaitReason::Writes if self.is_transaction_limited => {
                "Transactions are at their size limit, a 32nd of the memory budget. With distant brokers, raise `memory_budget` \
                 (--memory-budget)."
            }
            WaitReason::KeyOrder if self.suggests_deferral => {
                "A few keys fill the buffers while workers are idle. If other keys follow them, as in an import that is sorted by \
                 key, set `defer_keys` (--defer-keys) or raise `memory_budget` (--memory-budget). Otherwise speed up the handler, \
                 or use batches."
            }
            _ => self.words(reason).remedy,
        }
    }
}

/// The words for a [`WaitReason`].
#[derive(Clone, Copy)]
pub(crate) struct WaitWords {
    /// The name in JSON and metrics.
    pub(crate) name: &'static str,
    pub(crate) runbook: &'static str,
    /// Completes "they wait for".
    pub(crate) awaited: &'static str,
    /// The default of [`Waiting::remedy`].
    remedy: &'static str,
}

impl WaitWords {
    pub(crate) fn of(reason: WaitReason) -> Self {
        let [name, runbook, awaited, remedy] = match reason {
            WaitReason::Workers => [
                "workers",
                runbook::FALLS_BEHIND,
                "a free worker",
                "Raise the concurrency, add members, or speed up the handler.",
            ],
            WaitReason::KeyOrder => [
                "key_order",
                runbook::FALLS_BEHIND,
                "an earlier call of their key",
                "A key runs one record at a time, so more members won't help: speed up the handler, or use batches.",
            ],
            WaitReason::Batch => [
                "batch",
                runbook::WAIT_REASONS,
                "their batch to fill",
                "They start when the batch is full, or its wait is over.",
            ],
            WaitReason::Delay => [
                "delay",
                runbook::WAIT_REASONS,
                "their delay to end",
                "They start when they are due.",
            ],
            WaitReason::RateLimit => [
                "rate_limit",
                runbook::WAIT_REASONS,
                "a rate limit",
                "Raise it if the dependency allows that.",
            ],
            WaitReason::Overload => [
                "overload",
                runbook::OVERLOADED,
                "an overloaded dependency",
                "Raise its capacity or this client's quota. More members won't help.",
            ],
            WaitReason::Bulkhead => [
                "bulkhead",
                runbook::A_KEY_FAILS,
                "the few workers of keys that fail slowly",
                "Fix what those calls wait for.",
            ],
            WaitReason::Retry => [
                "retry",
                runbook::A_KEY_FAILS,
                "a failing record of their key",
                "Fix the cause of its error, or give it up.",
            ],
            WaitReason::OnHold => [
                "on_hold",
                runbook::ON_HOLD,
                "a record of their key that is on hold",
                "Fix the cause and retry it, or give it up.",
            ],
            WaitReason::Dependency => [
                "dependency",
                runbook::DEPENDENCY_UNAVAILABLE,
                "an unavailable dependency",
                "Fix what its error names.",
            ],
            WaitReason::CircuitBreaker => [
                "circuit_breaker",
                runbook::CIRCUIT_OPEN,
                "the circuit breaker to close",
                "Check the service that the handler calls.",
            ],
            WaitReason::TenantOutage => [
                "tenant_outage",
                runbook::TENANT_OUTAGE,
                "their tenant's circuit breaker to close",
                "Check that tenant's service or credentials.",
            ],
            WaitReason::CrashIsolation => [
                "crash_isolation",
                runbook::CRASH_LOOP,
                "the search for a record that causes crashes",
                "It ends by itself while commits succeed.",
            ],
            WaitReason::HoleMap => [
                "hole_map",
                runbook::MAP_FULL,
                "space in the hole map",
                "Fix the oldest record, or give it up.",
            ],
            WaitReason::Causes => [
                "causes",
                runbook::WAITS_FOR_CAUSE,
                "their causes",
                "Find out why those don't complete.",
            ],
            WaitReason::Merge => [
                "merge",
                runbook::STAGES,
                "another input of their merge",
                "Check that its partition is fetched, and that its upstream stage runs.",
            ],
            WaitReason::Writes => [
                "writes",
                runbook::OUTPUTS_REFUSED,
                "outputs, dead letters or a transaction to be written",
                "Check the brokers, the topics and the producer's quota.",
            ],
            WaitReason::CatchUp => [
                "catch_up",
                runbook::CATCH_UP_FAILS,
                "the catch-up reads of deferred keys",
                "Raise the catch-up rate, if one is set.",
            ],
            WaitReason::Fetch => [
                "fetch",
                runbook::FALLS_BEHIND,
                "a fetch",
                "Check the brokers, the network and the consumer's quota.",
            ],
            WaitReason::Paused => [
                "paused",
                runbook::WAIT_REASONS,
                "their partition to be resumed or prepared",
                "Resume it, or wait until its state is loaded.",
            ],
            WaitReason::Buffers => [
                "buffers",
                runbook::WAIT_REASONS,
                "space in the buffers, which running records fill",
                "Raise `memory_budget` (--memory-budget), or `partition_buffer` if one partition is paused.",
            ],
            WaitReason::Lease => [
                "lease",
                runbook::LEASE_EXPIRED,
                "the membership lease",
                "Check the connection to the group coordinator.",
            ],
        };
        Self {
            name,
            runbook,
            awaited,
            remedy,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::http::runbook::MARKDOWN;

    #[test]
    fn runbook_has_each_reason() {
        for (index, reason) in WaitReason::ALL.into_iter().enumerate() {
            assert_eq!(reason as usize, index);
            let name = WaitWords::of(reason).name;
            assert!(MARKDOWN.contains(&format!("\n| `{name}` |")), "{name}");
        }
    }
}
