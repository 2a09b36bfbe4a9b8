//! Formats an error, and notices those of ours that it displays without having them as a source.
//!
//! A [`Reason`](super::outcome::Reason) is no standard error, so it is in no source chain, and an application's enum may lack
//! `#[source]`. An outage must still be seen, or healthy records are given up. So ours report to the thread that formats them.

use std::cell::Cell;
use std::fmt::{Display, Write};

use super::failure::Failure;

/// What was formatted, besides text.
#[derive(Default)]
pub(super) struct Marks {
    /// An unavailable reason.
    pub(super) is_unavailable: bool,
    /// The last decode error or boxed failure.
    pub(super) failure: Option<Failure>,
}

thread_local! {
    static MARKS: Cell<Marks> = Cell::default();
}

impl Marks {
    /// Reports these to the [`Displayed::of`] that runs on this thread, if any.
    pub(super) fn report(self) {
        // An error may be formatted while its thread exits.
        let _ = MARKS.try_with(|marks| marks.set(marks.take().and_then(self)));
    }

    pub(super) fn and_then(self, later: Self) -> Self {
        Self {
            is_unavailable: self.is_unavailable || later.is_unavailable,
            failure: later.failure.or(self.failure),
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
        let replace = |marks| MARKS.try_with(|it| it.replace(marks)).unwrap_or_default();
        let outer = replace(Marks::default());
        let mut text = String::new();
        // If the error's `Display` fails, the text so far is all there is.
        let _ = write!(text, "{error}");
        let marks = replace(outer);
        Self { text, marks }
    }
}
