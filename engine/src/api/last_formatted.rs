//! Finds one of our errors within an error that can't be downcast: formatting the outer one formats ours too.

use std::cell::Cell;
use std::thread::LocalKey;

/// Holds the error of one type that this thread formatted last. That type's `Display` sets it.
type LastFormatted<T> = LocalKey<Cell<Option<T>>>;

/// Does nothing while the thread exits, when a destructor may still log an error.
pub(super) fn replace<T>(last: &'static LastFormatted<T>, error: Option<T>) -> Option<T> {
    last.try_with(|last| last.replace(error)).ok().flatten()
}

/// Returns the result of `format`, and the last error that it formatted.
pub(super) fn during<T, R>(
    last: &'static LastFormatted<T>,
    format: impl FnOnce() -> R,
) -> (R, Option<T>) {
    replace(last, None);
    let result = format();
    (result, replace(last, None))
}
