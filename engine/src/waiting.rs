//! Waits for the engine's end on a thread that an async runtime may need.
//!
//! Async handlers run on the runtime in which the engine was started. A call of [`Engine::wait`](crate::Engine::wait) in one of
//! its tasks blocks a thread that they need, and that the task needs which would stop the engine. If the runtime has only one
//! thread, no record is handled and the end never comes.
//!
//! On a thread of its own, `wait` is fine with any runtime. So the runtime is tested: an empty task is spawned on it. If the task
//! does not run, the runtime is blocked, and the caller decides what follows:
//!
//! | the caller is | |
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

use crate::panics::caught;
use crate::runbook;
use crate::stop::{End, Report, StopReason};

/// The longest wait for the empty task. A runtime that is not blocked runs it within microseconds, or within tenths of
/// a second on a busy machine.
const TURNS_WITHIN: Duration = Duration::from_secs(1);

/// The same for a runtime with several threads, where it does no harm if the runtime was only busy.
const HAS_A_THREAD_WITHIN: Duration = Duration::from_millis(100);

/// More steps than the 128 that tokio lets a task make in one poll.
const MORE_THAN_A_BUDGET: usize = 1_000;

/// Waits for the end. `handlers` is the application's runtime, if async handlers run on it. After a stop or a drain the end
/// comes even if that runtime is blocked, without the results of its handlers.
pub(crate) fn wait(
    end: &Arc<End>,
    handlers: Option<&Handle>,
    is_asked_for: impl Fn() -> bool,
) -> Result<Report, StopReason> {
    let Some(runtime) = handlers.cloned().or_else(|| Handle::try_current().ok()) else {
        return end.wait();
    };
    let has_one_thread = runtime.runtime_flavor() == RuntimeFlavor::CurrentThread;
    let patience = match has_one_thread {
        true => TURNS_WITHIN,
        false => HAS_A_THREAD_WITHIN,
    };
    let probe = Probe::spawn(&runtime, end);
    let deadline = Instant::now() + patience;
    if let Some(result) = end.wait_unless(deadline, || probe.has_run()) {
        return result;
    }
    if probe.has_run() {
        return end.wait();
    }
    match has_one_thread {
        false => without_its_thread(end),
        true if handlers.is_some() && is_async_code() && !is_asked_for() => {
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

/// Waits, while another thread takes over this one's work for its runtime.
fn without_its_thread(end: &End) -> Result<Report, StopReason> {
    if tokio::task::try_id().is_none() {
        // Not a task: the runtime does not need this thread.
        return end.wait();
    }
    // `block_in_place` panics in a task of a `LocalSet`, whose thread the runtime does not need either.
    let waited = caught(|| tokio::task::block_in_place(|| end.wait()));
    waited.unwrap_or_else(|_| end.wait())
}

/// Returns true if this thread is polling a future for tokio. After a number of steps tokio answers such a future with `Pending`,
/// even if all is ready. Elsewhere it does not count steps.
pub(crate) fn is_async_code() -> bool {
    let semaphore = Semaphore::new(1);
    let mut context = Context::from_waker(Waker::noop());
    (0..MORE_THAN_A_BUDGET).any(|_| {
        let acquired = pin!(semaphore.acquire()).poll(&mut context);
        matches!(acquired, Poll::Pending)
    })
}

/// The empty task that shows whether a runtime runs.
struct Probe(Arc<AtomicBool>);

impl Probe {
    fn spawn(runtime: &Handle, end: &Arc<End>) -> Self {
        let has_run = Arc::new(AtomicBool::new(false));
        let says_so = SaysSo {
            has_run: Arc::clone(&has_run),
            end: Arc::clone(end),
        };
        runtime.spawn(async move { drop(says_so) });
        Self(has_run)
    }

    fn has_run(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// Reports that the task ran when it is dropped. A runtime that was shut down drops it too; then the handlers fail by
/// themselves, and there is nothing to wait for.
struct SaysSo {
    has_run: Arc<AtomicBool>,
    end: Arc<End>,
}

impl Drop for SaysSo {
    fn drop(&mut self) {
        self.has_run.store(true, Ordering::Release);
        self.end.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn async_code_is_told_from_other_code_whatever_the_runtime() {
        let one = tokio::runtime::Builder::new_current_thread().build();
        let several = tokio::runtime::Builder::new_multi_thread().build();
        for runtime in [one, several] {
            let runtime = runtime.expect("a runtime");
            assert!(!is_async_code());
            {
                let _inside = runtime.enter();
                assert!(!is_async_code(), "on a thread that may only spawn");
            }
            runtime.block_on(async {
                let in_a_task = tokio::spawn(async { is_async_code() });
                assert!(in_a_task.await.expect("no panic"));
                let beside = tokio::task::spawn_blocking(is_async_code);
                assert!(!beside.await.expect("no panic"));
                assert!(is_async_code());
            });
        }
    }
}
