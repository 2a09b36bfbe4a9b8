//! Formats an error, and notices those of ours that it displays.
//!
//! A [`Reason`](super::outcome::Reason) is no standard error, so it is in no source chain: `anyhow!(reason)` and an
//! application's enum can only display it, perhaps by way of a `String`. Its outage must still be seen, or healthy records
//! are given up. So it sets a flag of the thread that formats it.

use std::cell::Cell;
use std::fmt::{Display, Write};

/// What was formatted, besides text.
#[derive(Clone, Copy, Default)]
pub(super) struct Marks {
    /// An unavailable reason, or a boxed failure that blames the dependency.
    pub(super) is_unavailable: bool,
    /// A decode error or a boxed failure. Only a hint depends on this.
    pub(super) has_action: bool,
}

thread_local! {
    static MARKS: Cell<Marks> = Cell::default();
}

impl Marks {
    /// Reports these to the [`Displayed::of`] that runs on this thread, if any.
    pub(super) fn report(self) {
        MARKS.set(MARKS.get().or(self));
    }

    pub(super) fn or(self, other: Self) -> Self {
        Self {
            is_unavailable: self.is_unavailable || other.is_unavailable,
            has_action: self.has_action || other.has_action,
        }
    }
}

/// The text of an error, and its marks.
#[derive(Default)]
pub(super) struct Displayed {
    pub(super) text: String,
    pub(super) marks: Marks,
}

impl Displayed {
    pub(super) fn of(error: impl Display) -> Self {
        let outer = MARKS.take();
        let mut text = String::new();
        // If the error's `Display` fails, the text so far is all there is.
        let _ = write!(text, "{error}");
        let marks = MARKS.replace(outer);
        Self { text, marks }
    }
}
