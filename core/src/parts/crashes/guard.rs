//! The crash guard finds a record that kills the member. Each process learns one more thing from the
//! [ledger](super::ledger) that its predecessor has left:
//!
//! | the crash was | so the next process |
//! |---|---|
//! | the first | runs normally |
//! | the second in a row | starts records in *waves*: it stores the offsets of the next records before they run |
//! | in a wave | runs each record of that wave, a *quarantined record*, alone. Waves of other records get [equal time](super::time_slices) |
//! | during a lone call | runs that quarantined record alone again. After the third such crash it is *blamed*: given up without a call |
//!
//! This module has the state that all partitions share.

use std::collections::VecDeque;
use std::time::Duration;

use super::time_slices::TimeSlices;
use crate::base::{CrashEvent, Timestamp};

/// After calls for this long without a crash, the earlier crashes are forgotten.
pub(crate) const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// The progress of the current wave. A lone call is a wave of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wave {
    /// There is no crash loop.
    Off,
    /// No record starts until the ledgers are stored.
    Storing,
    /// The stored records may start. A lone call, and the wave after it, wait for the calls in flight until this time.
    Running { busy_until: Option<Timestamp> },
}

#[derive(Debug)]
pub(crate) struct CrashGuard<P> {
    /// Identifies this process in the ledgers.
    pub(crate) process: u32,
    /// Stores in a payload, for its dead letter, that it was blamed at this Unix time in milliseconds.
    pub(crate) mark_blamed: fn(P, i64) -> P,
    pub(crate) wave: Wave,
    pub(crate) slices: TimeSlices,
    /// True while some partition has crashes or quarantined records.
    pub(crate) is_active: bool,
    /// True if the next tick should check whether a wave can begin or end.
    pub(crate) needs_review: bool,
    /// True if a record was blamed, and no call has succeeded since. Every call may crash then, whatever its record.
    pub(crate) awaits_success: bool,
    /// When a quarantined record runs although no call has succeeded, since nothing else can.
    pub(crate) probe_at: Option<Timestamp>,
    /// Set once a quarantined record has run alone or was blamed, to whether any was blamed.
    pub(crate) has_culprit: Option<bool>,
    /// When the first and the last call returned since the last crash or lone call.
    pub(crate) calls: Option<(Timestamp, Timestamp)>,
    /// The number of refills so far, which rotates the partition that is served first.
    pub(crate) waves: usize,
    pub(crate) events: VecDeque<CrashEvent>,
}

impl<P> CrashGuard<P> {
    pub(crate) fn new(process: u32, mark_blamed: fn(P, i64) -> P) -> Self {
        Self {
            process,
            mark_blamed,
            wave: Wave::Off,
            slices: TimeSlices::default(),
            is_active: false,
            needs_review: false,
            awaits_success: false,
            probe_at: None,
            has_culprit: None,
            calls: None,
            waves: 0,
            events: VecDeque::new(),
        }
    }

    /// Returns when the guard next needs a tick.
    pub(crate) fn deadline(&self) -> Timestamp {
        match self.wave {
            _ if self.needs_review => Timestamp::ZERO,
            Wave::Running { busy_until } => busy_until
                .or(self.slices.waves_until())
                .or(self.probe_at)
                .unwrap_or(Timestamp::NEVER),
            Wave::Off | Wave::Storing => Timestamp::NEVER,
        }
    }

    pub(crate) fn has_recovered(&self) -> bool {
        self.calls
            .is_some_and(|(first, last)| last.since(first) >= RECOVERY_TIME)
    }
}
