//! Runs async workers on tokio: each in a task of its own, or all in one task.

use std::future::poll_fn;
use std::task::Poll;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use super::async_worker::AsyncWorker;
use super::blocking::BlockingDetector;
use super::worker::Worker;
use crate::api::handler::AsyncHandler;
use crate::base::runtime::ShutdownWatch;
use crate::workers::WorkersError;

pub(in crate::workers) struct TokioExecutor {
    handler: AsyncHandler,
    handle: Handle,
    shutdown: ShutdownWatch,
    pub(super) blocking: BlockingDetector,
    /// The pool's own runtime, if the application provided none.
    own_runtime: Option<Runtime>,
    /// The channel to the task that polls all workers, if they share one. The pool's concurrency bounds its length.
    single_task: Option<UnboundedSender<Vec<AsyncWorker>>>,
}

impl TokioExecutor {
    pub(super) fn new(
        handler: AsyncHandler,
        runtime: Option<Handle>,
        single_task: bool,
    ) -> Result<Self, WorkersError> {
        let (handle, own_runtime) = match runtime {
            Some(handle) => (handle, None),
            None => {
                let runtime = Builder::new_multi_thread()
                    .thread_name("keyway-async")
                    .enable_all()
                    .build()
                    .map_err(WorkersError::Tokio)?;
                (runtime.handle().clone(), Some(runtime))
            }
        };
        let threads = if single_task {
            1
        } else {
            handle.metrics().num_workers()
        };
        let single_task = single_task.then(|| {
            let (sender, workers) = mpsc::unbounded_channel();
            // Tokio's budget of 128 operations per poll is meant for one call, and would make thousands of them spin.
            // `FuturesUnordered` yields by itself after polling each worker once.
            drop(handle.spawn(tokio::task::unconstrained(poll_together(workers))));
            sender
        });
        Ok(Self {
            handler,
            shutdown: ShutdownWatch::new(&handle),
            blocking: BlockingDetector::new(threads),
            handle,
            own_runtime,
            single_task,
        })
    }

    pub(super) fn has_shut_down(&self) -> bool {
        self.shutdown.has_shut_down()
    }

    pub(super) fn is_shutting_down(&self) -> bool {
        ShutdownWatch::new(&self.handle).has_shut_down()
    }

    /// A runtime that has shut down drops the workers at once. Their work stays in the queue until the member stops.
    pub(super) fn start(&self, workers: impl Iterator<Item = Worker>) {
        let workers = workers.map(|worker| AsyncWorker::new(worker, self.handler.clone(), false));
        let mut workers: Vec<_> = workers.collect();
        if let Some(task) = &self.single_task {
            return drop(task.send(workers));
        }
        // Each spawn from outside the runtime wakes a thread, so the first task spawns the others.
        drop(self.handle.spawn(async move {
            if workers.len() == 1 {
                return workers.swap_remove(0).await;
            }
            workers
                .into_iter()
                .for_each(|worker| drop(tokio::spawn(worker)));
        }));
    }
}

impl Drop for TokioExecutor {
    fn drop(&mut self) {
        if let Some(runtime) = self.own_runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Polls all workers in the current task, until the pool is gone and the last one has exited.
async fn poll_together(mut new_workers: UnboundedReceiver<Vec<AsyncWorker>>) {
    let mut workers = FuturesUnordered::new();
    poll_fn(|cx| {
        let is_open = loop {
            match new_workers.poll_recv(cx) {
                Poll::Ready(Some(new)) => workers.extend(new),
                Poll::Ready(None) => break false,
                Poll::Pending => break true,
            }
        };
        while let Poll::Ready(Some(())) = workers.poll_next_unpin(cx) {}
        if is_open || !workers.is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    })
    .await;
}

#[cfg(test)]
#[path = "tokio_tests.rs"]
mod tests;
