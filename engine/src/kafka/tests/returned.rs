//! A wait that the integration tests use too, as `wait::until_returned`.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// Runs a call that must not block on another thread, and returns its result. Panics with `what` after `timeout`.
#[track_caller]
#[allow(unreachable_pub)]
pub fn until_returned<T: Send + 'static>(
    what: &str,
    timeout: Duration,
    call: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (sender, result) = mpsc::channel();
    thread::spawn(move || _ = sender.send(call()));
    result.recv_timeout(timeout).expect(what)
}
