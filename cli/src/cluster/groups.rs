//! Queries many groups or topics concurrently, with one client.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Max number of concurrent queries. Each has a thread, and mostly waits.
const MAX_IN_FLIGHT: usize = 16;

/// Returns the result for each name, in any order. `timeout` is that of one query.
pub(crate) fn query_each<T: Send>(
    names: &[String],
    timeout: Duration,
    query: impl Fn(&str) -> T + Sync,
) -> Vec<T> {
    let started = Instant::now();
    let first = names.first().map(|name| query(name));
    let in_flight = max_in_flight(started.elapsed(), timeout);
    let (next, (sender, results)) = (AtomicUsize::new(1), mpsc::channel());
    let work = || {
        while let Some(name) = names.get(next.fetch_add(1, Ordering::Relaxed)) {
            // The receiver outlives these threads.
            let _ = sender.send(query(name));
        }
    };
    thread::scope(|scope| {
        for _ in 1..in_flight.min(names.len()) {
            // If spawning fails, the other threads do the work.
            let _ = thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
    first.into_iter().chain(results.try_iter()).collect()
}

/// A broker serves a connection's requests in order, so concurrent queries use up each other's timeout. As many run at once as
/// fit into half of it, judged by the time of one alone. If that one did not fit, its broker is probably down, and fewer at once
/// would only wait for it more often.
fn max_in_flight(alone: Duration, timeout: Duration) -> usize {
    match (timeout / 2).div_duration_f64(alone) as usize {
        0 => MAX_IN_FLIGHT,
        fitting => fitting.min(MAX_IN_FLIGHT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_broker_gets_fewer_queries_at_once() {
        let in_flight =
            |millis| max_in_flight(Duration::from_millis(millis), Duration::from_secs(10));
        assert_eq!(
            [0, 60, 750, 1_200, 4_000, 9_900].map(in_flight),
            [16, 16, 6, 4, 1, 16]
        );
    }
}
