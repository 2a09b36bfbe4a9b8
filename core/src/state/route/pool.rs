//! The work that a pool has and has not reported.

use std::collections::VecDeque;

use crate::base::{Action, RouteId, WorkerIndex};

/// The work that a pool has and has not reported.
#[derive(Debug, Default)]
pub(crate) struct PoolLoad {
    /// The number of runs or batches.
    pub(crate) runs: u32,
    /// The number of records in runs.
    pub(crate) records: u32,
    /// True if runs were dispatched since the last recall.
    pub(crate) may_have_unstarted: bool,
}

impl PoolLoad {
    /// Takes back all records in the pool's ready queue that have not started.
    pub(crate) fn recall<P>(&mut self, route: RouteId, actions: &mut VecDeque<Action<P>>) {
        if std::mem::take(&mut self.may_have_unstarted) && self.records > 0 {
            let worker = WorkerIndex(0);
            actions.push_back(Action::TakeBack(route, worker));
        }
    }
}
