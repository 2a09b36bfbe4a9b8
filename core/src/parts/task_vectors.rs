//! Reuses the vectors of dispatches.

use crate::base::Task;

/// The max number of task vectors kept for reuse.
const SPARE_VECTORS: usize = 256;

/// A pool of empty task vectors, so that a dispatch needs no allocation.
#[derive(Debug)]
pub(crate) struct TaskVectors<P>(Vec<Vec<Task<P>>>);

impl<P> Default for TaskVectors<P> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<P> TaskVectors<P> {
    pub(crate) fn recycle(&mut self, mut tasks: Vec<Task<P>>) {
        if self.0.len() < SPARE_VECTORS {
            tasks.clear();
            self.0.push(tasks);
        }
    }

    pub(crate) fn take(&mut self) -> Vec<Task<P>> {
        self.0.pop().unwrap_or_default()
    }
}
