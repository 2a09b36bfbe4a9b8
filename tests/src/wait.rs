//! Waits for conditions. No other code of this crate sleeps.
//!
//! A test never sleeps *instead of* waiting for a condition. It names the condition and a timeout. The timeout is
//! generous, since it costs nothing when the test passes. A condition compares its counts with [`count`](crate::count),
//! so that the timeout restarts while they make progress.

#[path = "../../engine/src/kafka/tests/returned.rs"]
mod returned;

use std::thread;
use std::time::Duration;

use keyway::{Engine, Report, StopReason};

pub use self::returned::until_returned;
use crate::count::Timeout;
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
    let mut timeout = Timeout::start(timeout);
    loop {
        if let Some(value) = timeout.poll(&mut condition) {
            return Some(value);
        }
        if timeout.is_expired() {
            return None;
        }
        thread::sleep(interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::count::{at_least, each_exactly, exactly, more_than};

    /// Passes one value to each poll. The polls are a whole timeout apart, so the first one without progress is the last.
    fn is_met<T, const N: usize>(values: [T; N], condition: impl Fn(T) -> bool) -> bool {
        let mut values = values.into_iter();
        let poll = || condition(values.next().expect("the wait has ended")).then_some(());
        try_until_every(POLL_EVERY, POLL_EVERY, poll).is_some()
    }

    #[test]
    fn progress_restarts_the_timeout() {
        assert!(is_met([0, 1, 2, 9], |n| at_least(n, 5)));
        assert!(is_met([9, 7, 6, 5], |n| exactly(n, 5)));
        let offsets = [[0, 0], [0, 1], [0, 2], [1, 2], [2, 2]];
        assert!(is_met(offsets, |n| each_exactly(n, &[2, 2])));
    }

    #[test]
    fn stalled_count_times_out() {
        assert!(!is_met([0, 4, 4], |n| at_least(n, 5)));
        assert!(!is_met([0, 5, 5], |n| more_than(n, 5)));
        assert!(!is_met([None::<u64>; 2], |n| exactly(n, 0)));
        assert!(!is_met([[2], [2]], |n| each_exactly(n, &[2, 2])));
    }

    #[test]
    fn oscillation_and_overshoot_time_out() {
        let mut values = [1, 2].into_iter().cycle();
        let oscillates = || at_least(values.next(), 5).then_some(());
        assert_eq!(try_until(5 * POLL_EVERY, oscillates), None);
        assert!(!is_met([0, 6, 7], |n| exactly(n, 5)));
        assert!(!is_met([0, 6, 7], |n| at_least(n, 5) && n < 0));
    }

    #[test]
    fn nested_wait_has_its_own_progress() {
        let inner = |n| try_until(Duration::ZERO, || Some(at_least(n, 9))) == Some(true);
        assert!(!is_met([0, 1], inner));
        assert!(is_met([0, 1, 2, 3], |n| at_least(n, 3) || inner(0)));
    }
}
