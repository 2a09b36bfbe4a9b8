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
//!
//! The writer has all of a record that is being sent, and acknowledgements nearly always come in order. So the pipeline
//! keeps only offsets, and stores a record only if that has to wait for an earlier one.

use std::collections::VecDeque;

use keyway_offsets::Offset;
use keyway_rider::Update;

use crate::base::{Exhausted, TaskRef};

/// The number of offsets for which an unused pipeline keeps capacity. What a burst has allocated beyond it is freed.
const KEPT_OFFSETS: usize = 64;

/// The same for stored records, which are ten times as large.
const KEPT_RECORDS: usize = 8;

/// The records at the first positions of a pipeline. `None` is being sent, and is never the last.
pub(crate) type Stored<P> = VecDeque<Option<(TaskRef, Stage<P>)>>;

#[derive(Debug)]
pub(crate) struct Pipeline<P> {
    /// The offsets of all records, ascending. Unless it is empty, at least one is being sent.
    offsets: VecDeque<Offset>,
    /// Boxed, since most lanes never store a record.
    stored: Option<Box<Stored<P>>>,
    /// The number of records that are being sent.
    sends: u32,
    /// The max number of records here and at a worker.
    window: u32,
    flow: Flow,
    /// True while the lane is listed to be advanced after the current event's responses.
    pub(crate) is_listed: bool,
}

/// Whether records may start behind those in a pipeline. It only rises, until the pipeline is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Flow {
    Open,
    Closed,
    /// A send has failed. The records from that one on run again after the last response.
    Rewinding,
    /// The assignment has ended, so no record completes.
    Discarded,
}

/// What has become of a record that is not being sent. Each keeps its payload for a rewind.
#[derive(Debug)]
pub(crate) enum Stage<P> {
    Done(Success<P>),
    /// The filter has dropped it.
    Filtered(P),
    /// The broker has rejected an output.
    Rejected(P),
    /// Its outputs were not sent, through no fault of the record.
    NotSent(P),
    /// It has failed for the last time.
    GivenUp(P, Exhausted),
}

/// A record whose outputs are acknowledged, or that has none.
#[derive(Debug)]
pub(crate) struct Success<P> {
    pub(crate) payload: P,
    pub(crate) update: Option<Update>,
    pub(crate) is_skipped: bool,
    pub(crate) has_outputs: bool,
}

impl<P> Default for Pipeline<P> {
    fn default() -> Self {
        Self {
            offsets: VecDeque::new(),
            stored: None,
            sends: 0,
            window: u32::MAX,
            flow: Flow::Open,
            is_listed: false,
        }
    }
}

impl<P> Pipeline<P> {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.offsets.len()
    }

    /// Returns the lowest offset, unless the records belong to an assignment that has ended.
    pub(crate) fn first(&self) -> Option<Offset> {
        let first = self.offsets.front().copied();
        first.filter(|_| !self.is_discarded())
    }

    #[inline]
    pub(crate) fn is_discarded(&self) -> bool {
        self.flow == Flow::Discarded
    }

    #[inline]
    pub(crate) fn has_sends(&self) -> bool {
        self.sends > 0
    }

    #[inline]
    pub(crate) fn is_rewinding(&self) -> bool {
        self.flow >= Flow::Rewinding
    }

    /// Returns true if no record may follow the `in_flight` ones.
    #[inline]
    pub(crate) fn is_full(&self, in_flight: u32) -> bool {
        self.flow != Flow::Open || self.len() + in_flight as usize >= self.window as usize
    }

    /// Appends a record that is being sent.
    #[inline]
    pub(crate) fn push_send(&mut self, offset: Offset) {
        self.offsets.push_back(offset);
        self.sends += 1;
    }

    /// Appends a record that only waits for the earlier ones.
    pub(crate) fn push(&mut self, at: TaskRef, stage: Stage<P>) {
        self.offsets.push_back(at.offset);
        self.store(self.len() - 1, at, stage);
    }

    /// Lets no record start until the pipeline is empty.
    pub(crate) fn close(&mut self) {
        self.raise_flow(Flow::Closed);
    }

    /// Makes the last response drop all records, since their assignment has ended.
    pub(crate) fn discard(&mut self) {
        self.raise_flow(Flow::Discarded);
    }

    fn raise_flow(&mut self, flow: Flow) {
        if !self.offsets.is_empty() {
            self.flow = self.flow.max(flow);
        }
    }

    pub(crate) fn restart_slow_start(&mut self) {
        if !self.offsets.is_empty() {
            self.window = 1;
        }
    }

    /// Removes an acknowledged record if it is the first. Otherwise returns false: call [`Self::respond`] then.
    #[inline]
    pub(crate) fn pop_acknowledged(&mut self, offset: Offset) -> bool {
        // The only record needs no comparison, which would miss the cache.
        let is_only = self.len() == 1 && !self.is_discarded();
        let is_first = is_only || self.first() == Some(offset);
        if is_first {
            self.pop_front();
            self.sends -= 1;
        }
        is_first
    }

    /// Stores the response to a send. Unless it is an acknowledgement, the lane is rewound to that record.
    pub(crate) fn respond(&mut self, at: TaskRef, response: Stage<P>) {
        if !matches!(response, Stage::Done(_)) {
            self.raise_flow(Flow::Rewinding);
        }
        self.sends -= 1;
        let position = self.offsets.partition_point(|offset| *offset < at.offset);
        debug_assert_eq!(self.offsets.get(position), Some(&at.offset));
        self.store(position, at, response);
    }

    fn store(&mut self, position: usize, at: TaskRef, stage: Stage<P>) {
        let stored = self.stored.get_or_insert_default();
        if stored.len() <= position {
            stored.resize_with(position + 1, || None);
        }
        stored[position] = Some((at, stage));
    }

    #[inline]
    fn has_stored(&self) -> bool {
        self.len() > self.sends as usize
    }

    /// Removes the first record if it is stored, and its stage is one that `is_wanted`.
    #[inline]
    pub(crate) fn pop_if(
        &mut self,
        is_wanted: impl Fn(&Stage<P>) -> bool,
    ) -> Option<(TaskRef, Stage<P>)> {
        if !self.has_stored() || self.is_discarded() {
            return None;
        }
        let (_, stage) = self.stored.as_ref()?.front()?.as_ref()?;
        is_wanted(stage).then(|| self.pop_front())?
    }

    #[inline]
    fn pop_front(&mut self) -> Option<(TaskRef, Stage<P>)> {
        let has_stored = self.has_stored();
        self.offsets.pop_front();
        if self.offsets.is_empty() {
            self.flow = Flow::Open;
        }
        self.stored.as_mut().filter(|_| has_stored)?.pop_front()?
    }

    #[inline]
    pub(crate) fn record_completion(&mut self) {
        self.window = self.window.saturating_add(1);
    }

    /// Ends a rewind if every send has its response, and returns the records that run again.
    #[inline]
    pub(crate) fn take_rewound(&mut self) -> Option<Stored<P>> {
        if !self.is_rewinding() || self.has_sends() {
            return None;
        }
        self.restart_slow_start();
        self.offsets.clear();
        self.flow = Flow::Open;
        self.stored.take().map(|stored| *stored)
    }

    /// Prepares an empty pipeline for another lane.
    #[inline]
    pub(crate) fn reset(&mut self) {
        self.window = u32::MAX;
        self.offsets.shrink_to(KEPT_OFFSETS);
        if let Some(stored) = &mut self.stored {
            stored.shrink_to(KEPT_RECORDS);
        }
    }
}
