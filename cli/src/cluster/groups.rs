//! Queries many groups or topics concurrently.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;

/// Max number of concurrent queries. A broker serves a connection's requests in order, so many more would use up each other's
/// timeout.
const MAX_IN_FLIGHT: usize = 16;

/// Returns the result for each name, in any order.
pub(crate) fn query_each<T: Send>(names: &[String], query: impl Fn(&str) -> T + Sync) -> Vec<T> {
    let (next, (sender, results)) = (AtomicUsize::new(0), mpsc::channel());
    let work = || {
        while let Some(name) = names.get(next.fetch_add(1, Ordering::Relaxed)) {
            // The receiver outlives these threads.
            let _ = sender.send(query(name));
        }
    };
    thread::scope(|scope| {
        for _ in 1..MAX_IN_FLIGHT.min(names.len()) {
            // If spawning fails, the other threads do the work.
            let _ = thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
    results.try_iter().collect()
}
