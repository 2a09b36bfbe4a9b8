//! Waits for conditions. No other code of this crate sleeps.
//!
//! A test never sleeps *instead of* waiting for a condition. It names the condition and a timeout. The timeout is
//! generous, since it costs nothing when the test passes.

use std::panic::resume_unwind;
use std::thread;
use std::time::{Duration, Instant};

use keyway::{Engine, Report, StopReason};

use crate::threads;

/// The polling interval.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Polls `condition` until it returns `Some`. Panics with `what` after `timeout`.
#[track_caller]
pub fn until<T>(what: &str, timeout: Duration, condition: impl FnMut() -> Option<T>) -> T {
    try_until(timeout, condition).unwrap_or_else(|| {
        panic!(
            "timed out after {timeout:?} waiting for {what}\n{}",
            threads::waits()
        )
    })
}

/// Waits until the engine has stopped, for any reason. After `timeout`, panics with its status and its threads' stacks.
#[track_caller]
pub fn until_ended(engine: &Engine, timeout: Duration) -> Result<Report, StopReason> {
    try_until(timeout, || engine.ended()).unwrap_or_else(|| {
        let (status, waits, stacks) = (engine.status(), threads::waits(), threads::stacks());
        panic!("timed out after {timeout:?} waiting for the engine to stop\n{status:#?}\n{waits}\n{stacks}")
    })
}

/// Runs a call that must not block on another thread, and returns its result. Panics with `what` after `timeout`.
#[track_caller]
pub fn until_returned<T: Send + 'static>(
    what: &str,
    timeout: Duration,
    call: impl FnOnce() -> T + Send + 'static,
) -> T {
    let caller = thread::spawn(call);
    until(what, timeout, || caller.is_finished().then_some(()));
    caller.join().unwrap_or_else(|panic| resume_unwind(panic))
}

/// Polls `condition` until it returns `Some`. Returns `None` after `timeout`.
pub fn try_until<T>(timeout: Duration, condition: impl FnMut() -> Option<T>) -> Option<T> {
    try_until_every(POLL_EVERY, timeout, condition)
}

/// Like [`try_until`], for a condition that is too expensive to poll every 10 ms.
pub fn try_until_every<T>(
    interval: Duration,
    timeout: Duration,
    mut condition: impl FnMut() -> Option<T>,
) -> Option<T> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(value) = condition() {
            return Some(value);
        }
        if Instant::now() >= deadline {
            return None;
        }
        thread::sleep(interval);
    }
}
