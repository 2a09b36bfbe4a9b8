//! Detects an async handler that blocks the threads of its runtime, so that more concurrency can't help.
//!
//! Each thread publishes whose worker it is polling, and each status snapshot samples the kernel's state of those threads. One
//! that sleeps within a poll is in a blocking call. A late timer would not show that: it is also late on a starved machine,
//! whose threads are runnable.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::workers::thread_monitor::ThreadMonitor;

/// A runtime is blocked if it was in this many of the last 32 samples. That takes five seconds.
const MIN_BLOCKED_SAMPLES: u32 = 20;

/// Identifies a pool among those that exist. It is not 0.
pub(super) type PoolId = usize;

/// Aligned, so that no two threads write to the same cache line.
#[derive(Default)]
#[repr(align(128))]
struct RuntimeThread {
    monitor: ThreadMonitor,
    /// The pool whose worker the thread is polling, or 0.
    pool: AtomicUsize,
}

thread_local! {
    static CURRENT: Arc<RuntimeThread> = register();
}

/// Returns the threads of this process that have polled a worker.
fn all_threads() -> MutexGuard<'static, Vec<Weak<RuntimeThread>>> {
    static THREADS: Mutex<Vec<Weak<RuntimeThread>>> = Mutex::new(Vec::new());
    THREADS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn register() -> Arc<RuntimeThread> {
    let thread = Arc::new(RuntimeThread::default());
    thread.monitor.attach();
    let mut threads = all_threads();
    threads.retain(|other| other.strong_count() > 0);
    threads.push(Arc::downgrade(&thread));
    thread
}

/// Marks the current thread as polling a worker, until it is dropped.
pub(super) struct PollGuard(());

impl PollGuard {
    #[inline]
    pub(super) fn enter(pool: PoolId) -> Self {
        publish(pool);
        Self(())
    }
}

impl Drop for PollGuard {
    #[inline]
    fn drop(&mut self) {
        publish(0);
    }
}

#[inline]
fn publish(pool: PoolId) {
    // A thread that is exiting needs no sample.
    let _ = CURRENT.try_with(|thread| thread.pool.store(pool, Ordering::Relaxed));
}

/// The recent samples of one pool.
pub(super) struct BlockingDetector {
    /// The number of threads that can poll its workers at once.
    threads: usize,
    /// One bit for each sample, set if the runtime was blocked.
    samples: u32,
}

impl BlockingDetector {
    pub(super) fn new(threads: usize) -> Self {
        Self {
            threads,
            samples: 0,
        }
    }

    /// Takes a sample, and returns true if the runtime is blocked. It costs nothing unless workers outnumber threads.
    pub(super) fn sample(&mut self, pool: PoolId, workers: usize) -> bool {
        let is_blocked = workers > self.threads && self.are_all_blocked(pool);
        self.samples = (self.samples << 1) | u32::from(is_blocked);
        self.samples.count_ones() >= MIN_BLOCKED_SAMPLES
    }

    fn are_all_blocked(&self, pool: PoolId) -> bool {
        let is_polling = |thread: &Arc<RuntimeThread>| thread.pool.load(Ordering::Relaxed) == pool;
        let polling = Vec::from_iter(
            all_threads()
                .iter()
                .filter_map(Weak::upgrade)
                .filter(is_polling),
        );
        // If there are more, `block_in_place` has replaced them. And a thread may have ended its poll meanwhile, and be idle.
        polling.len() == self.threads
            && polling
                .iter()
                .all(|thread| thread.monitor.is_blocked() && is_polling(thread))
    }
}
