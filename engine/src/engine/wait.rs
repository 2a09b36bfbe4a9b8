//! Blocks until the engine stops, without deadlocking the caller's async runtime.
//!
//! Async handlers run on the runtime in which the engine was started. Calling [`Engine::wait`](crate::Engine::wait) in
//! one of its tasks blocks a thread that the handlers need, as does any task that would stop the engine. On a
//! single-threaded runtime that is a deadlock.
//!
//! On a dedicated thread, `wait` is fine with any runtime. So the runtime is probed by spawning an empty task on it. If
//! the task does not run, the runtime is blocked, and what follows depends on the caller:
//!
//! | the caller is | result |
//! |---|---|
//! | a task of a runtime with several threads | another thread takes over its work during the wait (`block_in_place`) |
//! | async code on a runtime with one thread | [`StopReason::RuntimeBlocked`]; only a log line if the handlers run on threads |
//! | on a thread of its own | a log line, since the runtime is blocked by other code |

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

use crate::api::errors::stop::{ExitResult, Report, StopReason};
use crate::base::panics::caught;
use crate::base::runbook;

/// Timeout for the probe task. An unblocked runtime runs it within microseconds, or within tenths of a second on a busy
/// machine.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The probe timeout on a multi-threaded runtime, where mistaking a busy runtime for a blocked one is harmless.
const MULTI_THREAD_PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// More operations than tokio's cooperative budget of 128 per poll.
const OVER_COOP_BUDGET: usize = 1_000;

/// Waits for the engine to stop. `handlers` is the application's runtime, if async handlers run on it. After a stop or
/// a drain the engine ends even if that runtime is blocked, without the results of its handlers.
pub(crate) fn wait(
    end: &Arc<ExitResult>,
    handlers: Option<&Handle>,
    is_stopping: impl Fn() -> bool,
) -> Result<Report, StopReason> {
    let Some(runtime) = handlers.cloned().or_else(|| Handle::try_current().ok()) else {
        return end.wait();
    };
    let has_one_thread = runtime.runtime_flavor() == RuntimeFlavor::CurrentThread;
    let timeout = if has_one_thread {
        PROBE_TIMEOUT
    } else {
        MULTI_THREAD_PROBE_TIMEOUT
    };
    let probe = Probe::spawn(&runtime, end);
    let deadline = Instant::now() + timeout;
    if let Some(result) = end.wait_unless(deadline, || probe.has_run()) {
        return result;
    }
    if probe.has_run() {
        return end.wait();
    }
    match has_one_thread {
        false => wait_in_place(end),
        true if handlers.is_some() && is_async_code() && !is_stopping() => {
            Err(StopReason::RuntimeBlocked)
        }
        true => {
            if handlers.is_some() {
                tracing::error!(
                    runbook = runbook::THREADS,
                    "the tokio runtime in which the engine was started is blocked: no async handler is called until it runs again"
                );
            } else if is_async_code() {
                tracing::warn!(
                    runbook = runbook::THREADS,
                    "engine.wait() blocks the only thread of a tokio runtime: none of its tasks runs before the engine has \
                     ended. Await engine.finished() instead"
                );
            }
            end.wait()
        }
    }
}

/// Waits in `block_in_place`, so that another worker thread takes over this one's tasks.
fn wait_in_place(end: &ExitResult) -> Result<Report, StopReason> {
    if tokio::task::try_id().is_none() {
        // Not a task: the runtime does not need this thread.
        return end.wait();
    }
    // `block_in_place` panics in a task of a `LocalSet`, whose thread the runtime does not need either.
    let waited = caught(|| tokio::task::block_in_place(|| end.wait()));
    waited.unwrap_or_else(|_| end.wait())
}

/// Returns true if this thread is polling a tokio task. Only there does the cooperative budget run out, which makes
/// even a ready future return `Pending`.
pub(crate) fn is_async_code() -> bool {
    let semaphore = Semaphore::new(1);
    let mut context = Context::from_waker(Waker::noop());
    (0..OVER_COOP_BUDGET).any(|_| {
        let acquired = pin!(semaphore.acquire()).poll(&mut context);
        matches!(acquired, Poll::Pending)
    })
}

/// An empty task that shows whether a runtime is making progress.
struct Probe(Arc<AtomicBool>);

impl Probe {
    fn spawn(runtime: &Handle, end: &Arc<ExitResult>) -> Self {
        let has_run = Arc::new(AtomicBool::new(false));
        let signal = SignalOnDrop {
            has_run: Arc::clone(&has_run),
            end: Arc::clone(end),
        };
        runtime.spawn(async move { drop(signal) });
        Self(has_run)
    }

    fn has_run(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// Signals on drop that the probe task ran. A runtime that was shut down also drops it; the engine then stops by
/// itself, so the runtime does not count as blocked.
struct SignalOnDrop {
    has_run: Arc<AtomicBool>,
    end: Arc<ExitResult>,
}

impl Drop for SignalOnDrop {
    fn drop(&mut self) {
        self.has_run.store(true, Ordering::Release);
        self.end.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_async_context_on_any_runtime() {
        let one = tokio::runtime::Builder::new_current_thread().build();
        let several = tokio::runtime::Builder::new_multi_thread().build();
        for runtime in [one, several] {
            let runtime = runtime.expect("a runtime");
            assert!(!is_async_code());
            {
                let _inside = runtime.enter();
                assert!(!is_async_code(), "entered, but not polling");
            }
            runtime.block_on(async {
                let in_a_task = tokio::spawn(async { is_async_code() });
                assert!(in_a_task.await.expect("no panic"));
                let on_blocking_thread = tokio::task::spawn_blocking(is_async_code);
                assert!(!on_blocking_thread.await.expect("no panic"));
                assert!(is_async_code());
            });
        }
    }
}
