//! A lane's pipeline: the records whose handlers have returned, and that wait for their own or an earlier record's
//! outputs to be acknowledged. The lane continues meanwhile.
//!
//! ```text
//!   complete <-- [ 5 sending | 6 done | 7 rejected | 8 done | 9 sending ] <-- handler
//!                                       '---- rerun once 5 and 9 have their responses
//! ```
//!
//! Records complete from the front, so that a commit covers only a prefix of the lane. After a rewind the pipeline has a
//! window of one record, which grows with each completion as in TCP's slow start. So the reruns that the next rewind
//! causes are never more than the records that were completed before it.

use std::collections::VecDeque;

use keyway_offsets::Offset;
use keyway_rider::Update;

use crate::base::{Exhausted, TaskRef};

#[derive(Debug)]
pub(crate) struct Pipeline<P> {
    /// In the order of offsets. Unless it is empty, at least one is being sent.
    entries: VecDeque<(TaskRef, Stage<P>)>,
    /// The number of entries that are being sent.
    sends: u32,
    /// The max number of entries and records at a worker.
    window: u32,
    /// Set while the records from this offset on wait for the last response, to be rewound.
    rewind_from: Option<Offset>,
    /// True while the lane is listed to be advanced after the current event's responses.
    pub(crate) is_listed: bool,
}

/// How far a record of a pipeline has come.
#[derive(Debug)]
pub(crate) enum Stage<P> {
    Sending,
    /// Its outputs are acknowledged, or it has none. The payload is kept for a rewind.
    Done {
        payload: P,
        update: Option<Update>,
        is_skipped: bool,
        has_outputs: bool,
    },
    /// The broker has rejected an output.
    Rejected(P),
    /// Its outputs were not sent, through no fault of the record.
    NotSent(P),
    /// It has failed for the last time.
    GivenUp(P, Exhausted),
}

impl<P> Default for Pipeline<P> {
    fn default() -> Self {
        Self {
            entries: VecDeque::with_capacity(1),
            sends: 0,
            window: u32::MAX,
            rewind_from: None,
            is_listed: false,
        }
    }
}

impl<P> Pipeline<P> {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn first(&self) -> Option<&TaskRef> {
        self.entries.front().map(|(at, _)| at)
    }

    pub(crate) fn has_sends(&self) -> bool {
        self.sends > 0
    }

    pub(crate) fn is_rewinding(&self) -> bool {
        self.rewind_from.is_some()
    }

    /// Returns true if no record may follow the `in_flight` ones.
    #[inline]
    pub(crate) fn is_full(&self, in_flight: u32) -> bool {
        self.is_rewinding()
            || self.len() + in_flight as usize >= self.window as usize
            || matches!(self.entries.back(), Some((_, Stage::GivenUp(..))))
    }

    #[inline]
    pub(crate) fn push(&mut self, at: TaskRef, stage: Stage<P>) {
        if matches!(stage, Stage::Sending) {
            self.sends += 1;
        }
        self.entries.push_back((at, stage));
    }

    /// Returns the position of a record that is being sent.
    #[inline]
    pub(crate) fn position_of(&self, offset: Offset) -> Option<usize> {
        if self.first()?.offset == offset {
            Some(0)
        } else {
            self.entries
                .binary_search_by_key(&offset, |(at, _)| at.offset)
                .ok()
        }
    }

    /// Records the response to a send. Unless it is an acknowledgement, the lane is rewound to that record.
    #[inline]
    pub(crate) fn respond(&mut self, position: usize, response: Stage<P>) {
        let (at, stage) = &mut self.entries[position];
        let failed_at = (!matches!(response, Stage::Done { .. })).then_some(at.offset);
        *stage = response;
        self.sends -= 1;
        if let Some(offset) = failed_at {
            self.rewind_from(offset);
        }
    }

    /// Makes the records from `offset` on run again.
    pub(crate) fn rewind_from(&mut self, offset: Offset) {
        self.rewind_from = Some(self.rewind_from.map_or(offset, |first| first.min(offset)));
    }

    /// Removes the first record if it is not rewound, and its stage is one that `is_wanted`.
    #[inline]
    pub(crate) fn pop_if(
        &mut self,
        is_wanted: impl Fn(&Stage<P>) -> bool,
    ) -> Option<(TaskRef, Stage<P>)> {
        let (at, stage) = self.entries.front()?;
        let is_kept = self.rewind_from.is_none_or(|first| at.offset < first);
        (is_kept && is_wanted(stage)).then(|| self.entries.pop_front())?
    }

    #[inline]
    pub(crate) fn record_completion(&mut self) {
        self.window = self.window.saturating_add(1);
    }

    pub(crate) fn close_window(&mut self) {
        self.window = 1;
    }

    /// Ends a rewind if every send has its response, and returns the records that run again.
    #[inline]
    pub(crate) fn take_rewound(&mut self) -> Option<VecDeque<(TaskRef, Stage<P>)>> {
        self.rewind_from.take_if(|_| self.sends == 0)?;
        self.window = 1;
        Some(std::mem::take(&mut self.entries))
    }

    /// Prepares an empty pipeline for another lane, and frees what a burst has allocated beyond `capacity`.
    #[inline]
    pub(crate) fn reset(&mut self, capacity: usize) {
        self.window = u32::MAX;
        self.entries.shrink_to(capacity);
    }
}
