//! A route's pool: the real [`ReadyQueue`], and what its member knows about it.

use keyway_core::{Prefetch, ReadyQueue, RouteId, SLOW_ATTEMPT, WorkerReport};

use crate::record::Payload;

impl Prefetch for Payload {}

#[derive(Debug)]
pub(crate) struct Pool<P = Payload> {
    pub(crate) queue: ReadyQueue<P>,
    /// True if a worker has signalled results that the member has not collected.
    pub(crate) is_signalled: bool,
    /// True while the member collects results on a timer.
    pub(crate) needs_polling: bool,
}

impl<P> Default for Pool<P> {
    fn default() -> Self {
        Self {
            queue: ReadyQueue::default(),
            is_signalled: false,
            needs_polling: false,
        }
    }
}

impl<P: Prefetch> Pool<P> {
    /// Returns true if the member has a reason to collect results. Any others would wait forever in an idle member.
    pub(crate) fn is_collection_due(&self) -> bool {
        self.is_signalled || (self.needs_polling && self.queue.has_results())
    }

    /// Takes the stored results as a report.
    pub(crate) fn collect(&mut self, route: RouteId) -> WorkerReport<P> {
        self.is_signalled = false;
        let (mut finished, mut calls) = (Vec::new(), Vec::new());
        self.queue.take_results(&mut finished, &mut calls);
        let durations = || calls.iter().map(|(_, took)| *took);
        WorkerReport {
            route,
            worker: None,
            finished,
            busy: durations().sum(),
            slow: durations().filter(|took| *took > SLOW_ATTEMPT).count() as u32,
            batch_failed: false,
            is_partial: false,
        }
    }
}
