//! Whether back-pressure lets a partition be fetched, and what it knows about the partition's traffic.

use keyway_offsets::Offset;

use super::Partition;
use crate::base::Timestamp;
use crate::parts::flow_control::watermarks::Level;

/// Why back-pressure has paused a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    /// It can take no more records until some of its own complete.
    Full,
    /// It has a backlog, and waits for its turn to be fetched. Nothing is wrong with its buffered records.
    AwaitsRefill,
    /// Its next records are delayed. The first review after this time may resume it.
    Delayed(Timestamp),
}

#[derive(Debug, Default)]
pub(crate) struct FetchState {
    pub(crate) pause: Option<Pause>,
    /// As of the last fetch, so it is too low after a pause.
    pub(crate) log_end: Option<Offset>,
    /// When it last delivered records or its log end.
    pub(crate) served_at: Timestamp,
    /// Since when it is known to have unfetched records, and has delivered none.
    pub(crate) unserved_since: Option<Timestamp>,
    /// True if it has reached its log end since it was last paused.
    pub(crate) was_caught_up: bool,
    pub(crate) completed_at: Timestamp,
    /// When the delay of its latest records ends, if that was soon after their arrival.
    pub(crate) due_at: Timestamp,
    /// What it held when it was last resumed.
    pub(crate) level_at_resume: Level,
    /// The mean level of one of its records, once it has had any.
    pub(crate) record_level: Option<Level>,
    /// True from its turn in a refill until it is served.
    pub(crate) has_turn: bool,
}

impl<P> Partition<P> {
    /// Returns true if back-pressure has paused the partition, for any reason.
    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.fetch.pause.is_some()
    }

    /// Returns true if the partition is not fetched because it has reached its buffer limit.
    pub(crate) fn is_paused_as_full(&self) -> bool {
        self.fetch.pause == Some(Pause::Full)
    }

    pub(crate) fn awaits_refill(&self) -> bool {
        self.fetch.pause == Some(Pause::AwaitsRefill)
    }

    /// Returns the number of offsets that are known to be in the log, and were not received.
    pub(crate) fn unfetched(&self) -> Option<u64> {
        let offsets = self.fetch.log_end?.get() - self.tracker.next().get();
        Some(u64::try_from(offsets).unwrap_or(0))
    }

    /// Returns true if records of the partition lack nothing but a worker.
    pub(crate) fn awaits_worker(&self) -> bool {
        self.wants_turn() || self.queue.awaiting_turn > 0
    }
}
