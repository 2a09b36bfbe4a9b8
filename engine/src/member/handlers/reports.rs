//! Passes the workers' reports to the core, and keeps their timings for the status and the final report.

use std::time::Duration;

use keyway_core::{Durations, PartitionSlot, Timestamp, Verdict};

use super::Handlers;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::workers::{Results, Timings, WorkerPool};

/// When records were received and completed, and how long their handlers took.
#[derive(Default)]
pub(super) struct ProcessingStats {
    first_received_at: Option<Timestamp>,
    completed: u64,
    last_completed_at: Option<Timestamp>,
    /// The handler latencies of each partition since they were last collected, indexed by partition slot.
    latencies: Vec<Durations>,
}

impl ProcessingStats {
    /// Updates the total number of completed records.
    fn set_completed(&mut self, records: u64, now: Timestamp) {
        if records != self.completed {
            self.completed = records;
            self.last_completed_at = Some(now);
        }
    }

    fn record_timings(&mut self, timings: &Timings) {
        for timing in timings.iter() {
            let index = timing.slot.index();
            if index >= self.latencies.len() {
                self.latencies.resize_with(index + 1, Durations::default);
            }
            self.latencies[index].add(timing.mean(), timing.calls.into());
        }
    }
}

impl Handlers {
    pub(crate) fn on_received(&mut self, now: Timestamp) {
        self.stats.first_received_at.get_or_insert(now);
    }

    /// Passes the workers' reports to the core. Returns the time at which the last report was read.
    pub(crate) fn drain_reports(&mut self, core: &mut EngineCore, cx: &Context) -> Timestamp {
        self.pools.iter().for_each(WorkerPool::flush_results);
        let mut now = cx.now();
        while let Some(results) = self.reports.try_next() {
            // Retry delays are measured from this time, so it must not be earlier than the failure.
            now = cx.now();
            self.conflicts.on_report(&results.report, cx, now);
            self.apply_results(core, results, now);
        }
        self.stats.set_completed(core.counters().completed, now);
        now
    }

    fn apply_results(&mut self, core: &mut EngineCore, results: Results, now: Timestamp) {
        let Results {
            done,
            report,
            timings,
        } = results;
        self.stats.record_timings(&timings);
        self.reports.recycle_timings(timings);
        // Their outputs are taken right after this, and another core has written them.
        for result in &report.finished {
            if let Verdict::Staged { payload, .. } = &result.verdict {
                payload.prefetch_shared();
            }
        }
        let spent = core.reported(report, done, now);
        self.reports.recycle(spent);
    }

    /// Takes the handler latencies recorded since the last call, for each partition that has any.
    pub(crate) fn take_handler_latencies(
        &mut self,
    ) -> impl Iterator<Item = (PartitionSlot, Durations)> {
        let by_slot = (0..).map(PartitionSlot).zip(&mut self.stats.latencies);
        let non_empty = by_slot.filter(|(_, latencies)| latencies.count() > 0);
        non_empty.map(|(slot, latencies)| (slot, std::mem::take(latencies)))
    }

    /// Returns the time from the first record received to the last record completed.
    pub(crate) fn processing_time(&self) -> Duration {
        match (self.stats.first_received_at, self.stats.last_completed_at) {
            (Some(first), Some(last)) => last.since(first),
            _ => Duration::ZERO,
        }
    }

    pub(crate) fn last_completed_at(&self) -> Option<Timestamp> {
        self.stats.last_completed_at
    }
}
