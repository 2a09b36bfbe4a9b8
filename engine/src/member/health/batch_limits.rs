//! Logs which setting keeps a route's batches below their max size, once for each route and setting.

use keyway_core::BatchLimit;

use crate::base::runbook;
use crate::base::setting_names::Advice;
use crate::status::snapshot::{RouteStatus, batch_setting};

#[derive(Default)]
pub(super) struct BatchLimitLog {
    /// The index of each route with a limit that was logged.
    logged: Vec<(usize, BatchLimit)>,
}

impl BatchLimitLog {
    pub(super) fn update(&mut self, routes: &[RouteStatus]) {
        for (index, route) in routes.iter().enumerate() {
            let is_new = |(limit, _): &(BatchLimit, usize)| !self.logged.contains(&(index, *limit));
            let Some((limit, records)) = route.batch_limit.filter(is_new) else {
                continue;
            };
            self.logged.push((index, limit));
            tracing::info!(
                topic = route.topic,
                records,
                setting = batch_setting(limit),
                runbook = runbook::SMALL_BATCHES,
                "batches are smaller than their max size although more records wait: {}",
                Advice(advice(limit))
            );
        }
    }
}

fn advice(limit: BatchLimit) -> &'static str {
    match limit {
        BatchLimit::Bytes => "raise `batch_bytes`",
        BatchLimit::OnePerLane => {
            "a batch takes one record of each key, unless `batch_same_lane` is set"
        }
        BatchLimit::Memory => "raise `memory_budget`",
        BatchLimit::PartitionRecords => {
            "raise `memory_budget`, or in a program `Builder::partition_buffer`"
        }
        BatchLimit::HoleMap => {
            "the hole map limits how far records may run ahead of the oldest incomplete one"
        }
    }
}
