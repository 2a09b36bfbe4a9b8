//! Wakes the member's thread only if it is asleep, without ever losing a wake-up.
//!
//! The thread sleeps inside librdkafka, and waking it costs far more than sending it a message. So it sets a flag
//! before it sleeps, and a worker with a report wakes it only if the flag is set:
//!
//! ```text
//!   member's thread                  worker
//!   set the flag                     send the report
//!   ---- fence ----                  ---- fence ----
//!   check again for reports          flag set? clear it, wake
//!   none: sleep
//! ```
//!
//! Either the worker sees the flag, or the member's final check sees the report. The two fences are totally ordered:
//! everything before the first fence is visible to everything after the second. If two workers see the flag, the worker
//! that clears it wakes the thread.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

/// A flag that is set while the thread is asleep or about to sleep.
#[derive(Debug, Default)]
pub(crate) struct SleepFlag {
    is_set: AtomicBool,
}

impl SleepFlag {
    /// Sets the flag. The sleeping thread calls this before its final check for work.
    pub(crate) fn set(&self) {
        // Use an `AcqRel` swap, as `take` does, so that a worker that is clearing the flag of an earlier sleep can't
        // clear the flag of this sleep.
        self.is_set.swap(true, Ordering::AcqRel);
        // SeqCst: no later load may be reordered before the store. Release or acquire ordering would allow that.
        fence(Ordering::SeqCst);
    }

    /// Clears the flag. The thread calls this when it wakes up.
    pub(crate) fn clear(&self) {
        // Relaxed: a worker that still sees the flag set only causes a spurious wake-up.
        self.is_set.store(false, Ordering::Relaxed);
    }

    /// Clears the flag. A worker calls this after its report is visible. Returns true, to one worker only, if the
    /// thread must be woken.
    pub(crate) fn take(&self) -> bool {
        // SeqCst: pairs with the fence in `set`.
        fence(Ordering::SeqCst);
        // A load before the swap keeps the cache line shared while the thread is awake.
        self.is_set.load(Ordering::Relaxed) && self.is_set.swap(false, Ordering::AcqRel)
    }
}

/// Wakes the member's thread from any other thread.
pub(crate) struct Wake {
    flag: SleepFlag,
    hook: Arc<dyn Fn() + Send + Sync>,
}

impl Wake {
    /// Wraps `hook`, which must interrupt the current sleep. If the thread is not asleep yet, `hook` must interrupt the
    /// next sleep, because the flag is set shortly before sleeping. `rd_kafka_queue_yield` behaves like that.
    pub(crate) fn new(hook: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            flag: SleepFlag::default(),
            hook: Arc::new(hook),
        }
    }

    /// Returns a waker of the same thread for other events, with a flag of its own.
    pub(crate) fn sibling(&self) -> Self {
        Self {
            flag: SleepFlag::default(),
            hook: Arc::clone(&self.hook),
        }
    }

    /// Announces a sleep. The thread must check for work once more after this.
    pub(crate) fn prepare_to_sleep(&self) {
        self.flag.set();
    }

    /// Announces the end of a sleep.
    pub(crate) fn finish_sleep(&self) {
        self.flag.clear();
    }

    /// Wakes the thread if it is asleep. Call it after the new work is visible.
    pub(crate) fn wake(&self) {
        if self.flag.take() {
            (self.hook)();
        }
    }
}

impl fmt::Debug for Wake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wake")
            .field("flag", &self.flag)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn wakes_only_a_sleeping_thread_once() {
        let (woken, wakes) = mpsc::channel();
        let wake = Wake::new(move || woken.send(()).expect("the receiver still exists"));
        wake.wake();
        assert!(wakes.try_recv().is_err());
        wake.prepare_to_sleep();
        wake.wake();
        wake.wake();
        assert_eq!(wakes.try_iter().count(), 1);
        wake.prepare_to_sleep();
        wake.finish_sleep();
        wake.wake();
        assert!(wakes.try_recv().is_err());
    }

    #[test]
    fn no_wake_up_is_lost() {
        const ROUNDS: usize = 20_000;
        let (woken, sleep) = mpsc::channel();
        let wake = Arc::new(Wake::new(move || woken.send(()).unwrap_or_default()));
        let (sender, work) = crossbeam_channel::unbounded();
        let worker = {
            let wake = Arc::clone(&wake);
            std::thread::spawn(move || {
                for round in 0..ROUNDS {
                    sender.send(round).expect("the receiver still exists");
                    wake.wake();
                    if round % 7 == 0 {
                        std::thread::yield_now();
                    }
                }
            })
        };
        let mut seen = 0;
        while seen < ROUNDS {
            seen += work.try_iter().count();
            wake.prepare_to_sleep();
            if work.is_empty() && seen < ROUNDS {
                sleep
                    .recv_timeout(Duration::from_secs(20))
                    .expect("new work wakes the thread");
            }
            wake.finish_sleep();
        }
        worker.join().expect("no panic");
    }
}
