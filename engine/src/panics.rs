//! Calls code of the application, and turns its panics into text.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::floods::observer_panicked;

/// Calls code of the application.
///
/// # Errors
/// When it panics, with the panic's text.
pub(crate) fn caught<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(call)).map_err(words)
}

/// Calls an observer, or other code of the application that returns nothing. A panic is logged.
pub(crate) fn guarded(tell: impl FnOnce()) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(tell)) {
        let panic = panic_text(panic);
        // The subscriber of the log may be what panicked.
        let _ = catch_unwind(|| observer_panicked(&panic));
    }
}

/// The beginning of the error of an attempt that panicked.
pub(crate) const PANICKED: &str = "panicked: ";

/// Returns the text of a panic as the error of a failed attempt.
pub(crate) fn panic_text(panic: Box<dyn Any + Send>) -> String {
    format!("{PANICKED}{}", words(panic))
}

/// Returns the text of a panic alone.
pub(crate) fn words(panic: Box<dyn Any + Send>) -> String {
    let words = match (panic.downcast_ref::<&str>(), panic.downcast_ref::<String>()) {
        (Some(words), _) => (*words).to_owned(),
        (_, Some(words)) => words.clone(),
        _ => "a value that is no text".to_owned(),
    };
    // The value is the application's, and may panic again when it is dropped.
    let _ = catch_unwind(AssertUnwindSafe(|| drop(panic)));
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_a_panic_survive() {
        let text = |panic: fn()| panic_text(catch_unwind(panic).expect_err("it panics"));
        assert_eq!(text(|| panic!("plain")), "panicked: plain");
        assert_eq!(text(|| panic!("number {}", 3)), "panicked: number 3");
        assert_eq!(
            text(|| std::panic::panic_any(3)),
            "panicked: a value that is no text"
        );
    }

    /// The value of a panic may itself panic when it is dropped. Uncaught, that would end the thread.
    #[test]
    fn a_value_that_panics_when_it_is_dropped_is_caught_too() {
        struct Bomb;
        impl Drop for Bomb {
            fn drop(&mut self) {
                panic!("again");
            }
        }
        let words = caught(|| std::panic::panic_any(Bomb));
        assert_eq!(words, Err("a value that is no text".to_owned()));
    }
}
