//! Detects the shutdown of a tokio runtime. Tokio has no query for that, but it cancels all tasks, new ones included.

use std::future::pending;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// A task that ends only with its runtime.
#[derive(Debug)]
pub(crate) struct ShutdownWatch(JoinHandle<()>);

impl ShutdownWatch {
    pub(crate) fn new(runtime: &Handle) -> Self {
        Self(runtime.spawn(pending()))
    }

    pub(crate) fn has_shut_down(&self) -> bool {
        self.0.is_finished()
    }
}

impl Drop for ShutdownWatch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns true if this thread is in a runtime that has begun to shut down. That is so before it cancels its first task,
/// whereas an older [`ShutdownWatch`] may be the last.
pub(crate) fn is_shutting_down() -> bool {
    Handle::try_current().is_ok_and(|runtime| ShutdownWatch::new(&runtime).has_shut_down())
}
