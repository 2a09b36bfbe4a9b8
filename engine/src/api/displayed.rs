//! Formats an error, and notices those of ours that it displays.
//!
//! A [`Reason`](super::outcome::Reason) is no standard error, so it is in no source chain: `anyhow!(reason)` and an
//! application's enum can only display it. Its outage must still be seen, or healthy records are given up. So it writes a
//! [`Mark`], an empty string that is known by its address. No text can imitate one, and other writers ignore it.

use std::fmt::{self, Display, Write};
use std::ptr;

/// Each mark is an empty slice from the middle of this text.
static MARKS: &str = "<marks>";

#[derive(Clone, Copy)]
pub(super) enum Mark {
    /// Written by an unavailable reason.
    Unavailable = 1,
    /// Written after the text of an error that has an action of its own.
    Action = 2,
}

impl Mark {
    pub(super) fn as_str(self) -> &'static str {
        &MARKS[self as usize..self as usize]
    }
}

/// The text of an error, and what its marks say.
#[derive(Default)]
pub(super) struct Displayed {
    pub(super) text: String,
    pub(super) is_unavailable: bool,
    /// True if the text ends with that of a decode error or a boxed failure.
    pub(super) ends_with_action: bool,
}

impl Displayed {
    pub(super) fn of(error: impl Display) -> Self {
        let mut displayed = Self::default();
        // If the error's `Display` fails, the text so far is all there is.
        let _ = write!(displayed, "{error}");
        displayed
    }
}

impl Write for Displayed {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        self.is_unavailable |= ptr::eq(piece, Mark::Unavailable.as_str());
        self.ends_with_action &= piece.is_empty();
        self.ends_with_action |= ptr::eq(piece, Mark::Action.as_str());
        self.text.write_str(piece)
    }
}
