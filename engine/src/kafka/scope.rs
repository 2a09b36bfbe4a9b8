//! What the Kafka clients of one engine share: the threads that use them, the watch of their TLS files, and which brokers are down.
//!
//! Clients are created and destroyed on many threads, which inherit their engine's scope. A thread destroys its clients
//! before it ends, or passes them to a closer thread, which inherits the scope in turn. So once these threads have ended,
//! librdkafka runs no more, and the process can exit safely (`native/exit.rs`).

use std::cell::RefCell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use super::native::free_thread_state;
use super::tls::TlsWatch;
use super::unresponsive::UnresponsiveBrokers;
use crate::base::metrics;

/// How often [`ClientScope::close`] checks the threads. It polls, since dropping a record notifies nobody.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

thread_local! {
    static CURRENT: RefCell<Option<Arc<ClientScope>>> = const { RefCell::new(None) };
}

/// Returns true while waiting for a thread is pointless.
type IsBlocked = dyn Fn() -> bool + Send + Sync;

#[derive(Default)]
pub(crate) struct ClientScope {
    /// Each thread owns its entry until it ends.
    threads: Mutex<Vec<Weak<IsBlocked>>>,
    adopted: Mutex<Vec<Box<dyn Send>>>,
    pub(crate) tls: TlsWatch,
    pub(super) unresponsive: Arc<UnresponsiveBrokers>,
}

impl fmt::Debug for ClientScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientScope").finish_non_exhaustive()
    }
}

impl ClientScope {
    /// Returns the scope of this thread's engine, or else a new one.
    pub(crate) fn current() -> Arc<Self> {
        // A client in a thread-local variable may be dropped after `CURRENT`.
        let current = CURRENT.try_with(|current| current.borrow().clone());
        current.ok().flatten().unwrap_or_default()
    }

    /// Runs `call` with this scope as the current one.
    pub(crate) fn enter<T>(self: &Arc<Self>, call: impl FnOnce() -> T) -> T {
        /// Restores the previous scope, even after a panic.
        struct RestoreGuard(Option<Arc<ClientScope>>);
        impl Drop for RestoreGuard {
            fn drop(&mut self) {
                CURRENT.set(self.0.take());
            }
        }
        let _before = RestoreGuard(CURRENT.replace(Some(Arc::clone(self))));
        call()
    }

    /// Wraps the body of a new thread, so that it runs in this scope. [`close`](Self::close) waits for it, except while
    /// it `is_blocked`.
    pub(super) fn track<T>(
        self: Arc<Self>,
        is_blocked: impl Fn() -> bool + Send + Sync + 'static,
        body: impl FnOnce() -> T,
    ) -> impl FnOnce() -> T {
        let entry: Arc<IsBlocked> = Arc::new(is_blocked);
        self.running_threads().push(Arc::downgrade(&entry));
        move || {
            let result = self.enter(body);
            free_thread_state();
            drop(entry);
            result
        }
    }

    /// Keeps a client that was created outside of the engine until [`close`](Self::close).
    pub(crate) fn adopt(&self, client: impl Send + 'static) {
        lock(&self.adopted).push(Box::new(client));
    }

    /// Waits until the threads have ended, or until the deadline. Returns false in the second case.
    pub(crate) fn close(self: &Arc<Self>, deadline: Instant) -> bool {
        self.enter(|| lock(&self.adopted).clear());
        free_thread_state();
        let is_blocked = |thread: &Weak<IsBlocked>| thread.upgrade().is_some_and(|is| is());
        while !self.running_threads().iter().all(is_blocked) {
            if Instant::now() >= deadline {
                return false;
            }
            thread::sleep(POLL_INTERVAL);
        }
        true
    }

    fn running_threads(&self) -> MutexGuard<'_, Vec<Weak<IsBlocked>>> {
        let mut threads = lock(&self.threads);
        threads.retain(|thread| thread.strong_count() > 0);
        threads
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Wraps the body of a new thread that uses a Kafka client. It inherits the current scope and metric registry, and the
/// engine's end waits for it.
pub(crate) fn client_thread<T>(body: impl FnOnce() -> T) -> impl FnOnce() -> T {
    ClientScope::current().track(|| false, metrics::inherited(body))
}
