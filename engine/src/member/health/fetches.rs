//! Detects a fetch size that is too small for the brokers' distance, or too large for the records' compression.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_core::Timestamp;

use crate::base::runbook;
use crate::base::setting_names::Setting;
use crate::config::budget::{MemoryBudget, RECORD_OVERHEAD};
use crate::kafka::FetchStats;
use crate::member::context::Context;
use crate::status::snapshot::{FetchState, Status};

/// The time over which waiting for fetches is measured.
const WINDOW: Duration = Duration::from_secs(5);

pub(super) struct FetchWatch {
    fetch_bytes: u64,
    budget: MemoryBudget,
    window_start: Timestamp,
    /// [`ResponseTotals::full_fetch_time`](crate::kafka::ResponseTotals) at the start of the window.
    full_fetch_time: BTreeMap<i32, Duration>,
    /// True if some broker had a full fetch in flight for most of the last window.
    waits_for_fetches: bool,
    has_warned: bool,
}

impl FetchWatch {
    pub(super) fn new(fetch_bytes: u64, budget: MemoryBudget, now: Timestamp) -> Self {
        Self {
            fetch_bytes,
            budget,
            window_start: now,
            full_fetch_time: BTreeMap::new(),
            waits_for_fetches: false,
            has_warned: false,
        }
    }

    pub(super) fn check(
        &mut self,
        state: FetchStats,
        status: &mut Status,
        cx: &mut Context,
        now: Timestamp,
    ) {
        if let Some(text) = self.memory_warning(&state) {
            tracing::warn!(runbook = runbook::SETTINGS, "{text}");
            cx.record_event("fetch_too_large", text);
        }
        self.end_window_if_due(state, now);
        status.fetch_max_bytes = self.fetch_bytes;
        // Under a quota, larger fetches are only throttled for longer.
        let is_throttled = status
            .partitions
            .iter()
            .any(|part| part.fetch == FetchState::Throttled);
        status.is_fetch_limited =
            self.waits_for_fetches && !is_throttled && status.lag() > status.buffered as u64;
    }

    fn end_window_if_due(&mut self, state: FetchStats, now: Timestamp) {
        let elapsed = now.since(self.window_start);
        if elapsed < WINDOW {
            return;
        }
        let before = std::mem::replace(&mut self.full_fetch_time, state.responses.full_fetch_time);
        self.waits_for_fetches = self.full_fetch_time.iter().any(|(broker, total)| {
            total.saturating_sub(before.get(broker).copied().unwrap_or_default()) > elapsed * 2 / 3
        });
        self.window_start = now;
    }

    /// Returns a warning the first time that librdkafka's queue takes over half of the memory budget.
    fn memory_warning(&mut self, state: &FetchStats) -> Option<String> {
        let queued = state.queued as u64 * (state.mean_record_bytes + RECORD_OVERHEAD as u64);
        if self.has_warned || queued <= self.budget.0 as u64 / 2 {
            return None;
        }
        self.has_warned = true;
        // The responses may be far smaller than their limit.
        let fetched = self.fetch_bytes.min(state.responses.max_fetch_bytes);
        let fitting = fetched as f64 * self.budget.fetch_share() as f64 / queued as f64;
        Some(format!(
            "fetched records take about {} MiB uncompressed, so the memory budget of {} MiB may be exceeded: lower \
             `fetch.max.bytes` from {} to {fitting:.0}, or raise {}",
            queued >> 20,
            self.budget.0 >> 20,
            self.fetch_bytes,
            Setting("memory_budget"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watch() -> FetchWatch {
        FetchWatch::new(4 << 20, MemoryBudget(256 << 20), Timestamp::ZERO)
    }

    #[test]
    fn waiting_is_measured_per_broker_and_window() {
        let (mut watch, mut now) = (watch(), Timestamp::ZERO);
        for (seconds, expected) in [([2, 2], false), ([6, 2], true), ([7, 3], false)] {
            let mut state = FetchStats::default();
            state.responses.full_fetch_time = (0..).zip(seconds.map(Duration::from_secs)).collect();
            now = now.after(WINDOW);
            watch.end_window_if_due(state, now);
            assert_eq!(watch.waits_for_fetches, expected, "{seconds:?}");
        }
    }

    #[test]
    fn oversized_queue_warns_once_and_names_the_setting() {
        let mut watch = watch();
        let mut warning = |queued| {
            let (mean_record_bytes, mut responses) = (512, FetchStats::default().responses);
            responses.max_fetch_bytes = 2 << 20;
            watch.memory_warning(&FetchStats {
                queued,
                mean_record_bytes,
                responses,
            })
        };
        assert_eq!(warning(128 << 10), None);
        let text = warning(512 << 10).expect("a warning");
        assert!(
            text.contains("`fetch.max.bytes` from 4194304 to 262144"),
            "{text}"
        );
        assert_eq!(warning(512 << 10), None);
    }
}
