//! Warns about engines of one process that have the same labels. A recorder shows them as one set of series.

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Labels;
use crate::base::runbook;

/// The labels of each running engine.
static IN_USE: Mutex<Vec<Labels>> = Mutex::new(Vec::new());

fn in_use() -> MutexGuard<'static, Vec<Labels>> {
    IN_USE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Marks labels as those of a running engine, until it is dropped.
#[derive(Debug)]
pub(crate) struct LabelClaim(Labels);

impl LabelClaim {
    pub(crate) fn new(labels: &Labels) -> Self {
        let mut in_use = in_use();
        let is_shared = in_use.contains(labels);
        in_use.push(labels.clone());
        drop(in_use);
        if is_shared {
            tracing::warn!(
                %labels,
                runbook = runbook::SETTINGS,
                "another engine of this process has the same metric labels, so they overwrite each other's gauges in a \
                 `metrics` recorder: give each its own `metric_label`"
            );
        }
        Self(labels.clone())
    }
}

impl Drop for LabelClaim {
    fn drop(&mut self) {
        let mut in_use = in_use();
        if let Some(index) = in_use.iter().position(|labels| *labels == self.0) {
            in_use.swap_remove(index);
        }
    }
}
