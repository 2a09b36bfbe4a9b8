//! Finds a record that crashes a route's dependency: it is in flight whenever an outage begins.
//!
//! ```text
//!   calls    ok ok | X a b | c d e f | ok ok | X g | h i j | ok |   X   | k l m | ok
//!                    onset   victims          onset          drain, alone: the attempt counts
//! ```
//!
//! A *streak* is a series of failures without a success. Its *onset* is the calls that were in flight at the first one. It
//! is an *outage* once later calls fail too, of records that were not known to fail. A record in the onset of two outages is
//! a *crash suspect*, and runs alone.
//!
//! A burst of bad records looks the same. So outages stop counting while no failed record recovers between them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyway_offsets::Offset;

use crate::base::{PartitionSlot, TaskRef, Timestamp};

/// The number of outages that make a record a crash suspect.
const OUTAGES_OF_SUSPECT: u8 = 2;

/// A streak is an outage with this many victims, or with [`FEW_VICTIMS`] once it has lasted [`MIN_OUTAGE`].
const MANY_VICTIMS: u32 = 10;
const FEW_VICTIMS: u32 = 2;
const MIN_OUTAGE: Duration = Duration::from_secs(1);

/// This many streaks in a row count as outages without a recovery: a second poison record may crash the dependency before any
/// victim has recovered.
const MAX_STREAKS_WITHOUT_RECOVERY: u8 = 2;

/// For this long, the success of a call that began before a streak does not end it. Workers report out of order.
const REPORT_SKEW: Duration = Duration::from_millis(100);

/// How long a crashed dependency may take to restart. After that, its outage is treated like any other.
const MAX_RESTART: Duration = Duration::from_secs(120);

/// A suspect waits for the end of an outage only while other records have failed within this time, and checks at this
/// interval.
const MAX_FAILURE_GAP: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The max wait for the calls in flight before a suspect starts. Slower ones must not stop the route.
const MAX_DRAIN: Duration = Duration::from_secs(5);

type RecordId = (PartitionSlot, Offset);

/// A call that has failed.
pub(crate) struct FailedCall {
    pub(crate) at: TaskRef,
    pub(crate) dispatched_at: Timestamp,
    /// True if its record had not failed before, or it is a probe.
    pub(crate) is_unexpected: bool,
}

/// Whose fault a failure is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attribution {
    Unknown,
    /// The outage began with this record's lone call.
    Own,
    /// Another record may have caused the outage.
    Other,
}

/// What keeps a record from starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoneWait {
    /// It is a suspect, and is checked again at this time.
    Until(Timestamp),
    /// It is a suspect, and the route's calls must end first. Or a suspect is running.
    Route,
}

#[derive(Debug)]
struct Streak {
    since: Timestamp,
    onset: BTreeSet<RecordId>,
    /// The first two records of the onset that were in an earlier outage's.
    repeaters: Vec<RecordId>,
    victims: u32,
    is_outage: bool,
    /// The last failure of a record that is no suspect.
    other_failed_at: Option<Timestamp>,
}

#[derive(Debug)]
struct EndedOutage {
    at: Timestamp,
    /// The onset, until a recovery confirms the outage.
    unconfirmed: BTreeSet<RecordId>,
    /// The number of streaks that have ended since a failed record last succeeded.
    streaks_without_recovery: u8,
}

impl EndedOutage {
    /// Returns false if it may have been a burst of bad records.
    fn is_real(&self) -> bool {
        self.streaks_without_recovery <= MAX_STREAKS_WITHOUT_RECOVERY
    }
}

/// The progress of a suspect's lone call. `since` is when the route was stopped for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LoneCall {
    #[default]
    None,
    Draining {
        since: Timestamp,
    },
    Drained {
        since: Timestamp,
    },
    Running {
        since: Timestamp,
        record: RecordId,
    },
}

/// The outages of one route.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// How long other records wait for a call that must run apart from them.
    pub(crate) max_call_time: Duration,
    streak: Option<Streak>,
    /// The latest outage, for [`MAX_RESTART`] after its end.
    last_outage: Option<EndedOutage>,
    /// For incomplete records, the number of outages in whose onset they were.
    counts: BTreeMap<RecordId, u8>,
    lone_call: LoneCall,
    /// After a lone call, other records get as much time as it has cost them.
    next_lone_call_at: Timestamp,
    /// The suspect whose lone call has begun a streak in the current report.
    charged: Option<RecordId>,
}

impl Outages {
    /// Returns true if reports without a failure matter.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.streak.is_some() || self.last_outage.is_some() || self.affects_starts()
    }

    /// Returns true if some record was in the onset of an outage.
    #[inline]
    pub(crate) fn affects_starts(&self) -> bool {
        !self.counts.is_empty()
    }

    /// Returns true if the record was in the onset of an outage.
    pub(crate) fn was_in_onset(&self, slot: PartitionSlot, offset: Offset) -> bool {
        self.counts.contains_key(&(slot, offset))
    }

    pub(crate) fn is_suspect(&self, slot: PartitionSlot, offset: Offset) -> bool {
        self.counts.get(&(slot, offset)) >= Some(&OUTAGES_OF_SUSPECT)
    }

    pub(crate) fn suspects(&self) -> impl Iterator<Item = RecordId> {
        let records = self.counts.keys().copied();
        records.filter(|(slot, offset)| self.is_suspect(*slot, *offset))
    }

    /// Returns true while no call may start, because of a suspect's lone call.
    #[inline]
    pub(crate) fn stops_route(&self) -> bool {
        matches!(
            self.lone_call,
            LoneCall::Draining { .. } | LoneCall::Running { .. }
        )
    }

    /// Returns what keeps a record from starting now. `calls` returns the route's calls in flight.
    pub(crate) fn wait_of(
        &self,
        at: &TaskRef,
        calls: impl FnOnce() -> u32,
        now: Timestamp,
    ) -> Option<LoneWait> {
        if self.stops_route() {
            return Some(LoneWait::Route);
        }
        if !self.is_suspect(at.slot, at.offset) {
            return None;
        }
        // As the first call after a restart, it would crash the dependency again before any success has shown that.
        let is_down = self.recent_streak(now).is_some_and(|streak| {
            let failed_at = streak.other_failed_at;
            failed_at.is_some_and(|at| now.since(at) < MAX_FAILURE_GAP)
        });
        match self.lone_call {
            _ if is_down => Some(LoneWait::Until(now.after(CHECK_INTERVAL))),
            _ if now < self.next_lone_call_at => Some(LoneWait::Until(self.next_lone_call_at)),
            LoneCall::Drained { .. } => None,
            _ => (calls() > 0).then_some(LoneWait::Route),
        }
    }

    fn recent_streak(&self, now: Timestamp) -> Option<&Streak> {
        let streak = self.streak.as_ref();
        streak.filter(|streak| now.since(streak.since) < MAX_RESTART)
    }

    /// Stops the route until its calls have ended.
    pub(crate) fn begin_drain(&mut self, now: Timestamp) {
        if self.lone_call == LoneCall::None {
            self.lone_call = LoneCall::Draining { since: now };
        }
    }

    /// Ends a wait that is over, before a dispatch.
    pub(crate) fn advance(&mut self, calls: u32, now: Timestamp) {
        match self.lone_call {
            LoneCall::Draining { since } if calls == 0 || now >= self.deadline() => {
                self.lone_call = LoneCall::Drained { since };
            }
            LoneCall::Running { .. } if calls == 0 || now >= self.deadline() => {
                self.end_lone_call(now);
            }
            _ => {}
        }
    }

    fn end_lone_call(&mut self, now: Timestamp) {
        if let LoneCall::Running { since, .. } = self.lone_call {
            self.next_lone_call_at = now.after(now.since(since));
        }
        self.lone_call = LoneCall::None;
    }

    /// Returns when the route stops waiting.
    pub(crate) fn deadline(&self) -> Timestamp {
        match self.lone_call {
            LoneCall::Draining { since } => since.after(MAX_DRAIN.min(self.max_call_time)),
            LoneCall::Running { since, .. } => since.after(MAX_DRAIN).after(self.max_call_time),
            LoneCall::None | LoneCall::Drained { .. } => Timestamp::NEVER,
        }
    }

    /// Records the start of a record that is no probe.
    pub(crate) fn record_start(&mut self, at: &TaskRef, now: Timestamp) {
        let record = (at.slot, at.offset);
        self.lone_call = match self.lone_call {
            _ if !self.is_suspect(at.slot, at.offset) => LoneCall::None,
            LoneCall::Drained { since } => LoneCall::Running { since, record },
            _ => LoneCall::Running { since: now, record },
        };
    }

    /// Begins a worker's report. Its successes are recorded before its failures.
    pub(crate) fn begin_report(&mut self) {
        self.charged = None;
    }

    /// Records successes. `dispatched_at` is the start of the latest, and `has_recovered` true if any record had failed.
    pub(crate) fn record_success(
        &mut self,
        dispatched_at: Timestamp,
        has_recovered: bool,
        now: Timestamp,
    ) {
        let is_over = |streak: &mut Streak| {
            dispatched_at >= streak.since || now.since(streak.since) > REPORT_SKEW
        };
        match self.streak.take_if(is_over) {
            None => {}
            Some(streak) if streak.is_outage => {
                let last = self.last_outage.as_ref();
                let before = last.map_or(0, |last| last.streaks_without_recovery);
                self.last_outage = Some(EndedOutage {
                    at: now,
                    unconfirmed: streak.onset,
                    streaks_without_recovery: before.saturating_add(1),
                });
            }
            // The failures at the onset were those of ordinary bad records.
            Some(streak) => {
                if let Some(last) = &mut self.last_outage {
                    last.streaks_without_recovery = last.streaks_without_recovery.saturating_add(1);
                }
                for record in streak.onset {
                    self.uncount(record);
                }
            }
        }
        self.last_outage
            .take_if(|last| now.since(last.at) >= MAX_RESTART);
        if let Some(last) = self.last_outage.as_mut().filter(|_| has_recovered) {
            last.streaks_without_recovery = 0;
            last.unconfirmed.clear();
        }
    }

    /// Takes one outage off a record's count.
    fn uncount(&mut self, record: RecordId) {
        match self.counts.get_mut(&record) {
            Some(count @ 2..) => *count -= 1,
            _ => self.remove(record),
        }
    }

    /// Records a failure. At most `max_running` records can have been running at once.
    pub(crate) fn record_failure(&mut self, call: &FailedCall, max_running: usize, now: Timestamp) {
        let record = (call.at.slot, call.at.offset);
        let is_suspect = self.is_suspect(record.0, record.1);
        if matches!(self.lone_call, LoneCall::Running { record: lone, .. } if lone == record) {
            self.charged = self.streak.is_none().then_some(record);
        }
        if let Some(last) = self.last_outage.as_mut().filter(|last| !last.is_real()) {
            for record in std::mem::take(&mut last.unconfirmed) {
                self.uncount(record);
            }
        }
        let streak = self.streak.get_or_insert_with(|| Streak {
            since: now,
            onset: BTreeSet::new(),
            repeaters: Vec::new(),
            victims: 0,
            is_outage: false,
            other_failed_at: None,
        });
        if !is_suspect {
            streak.other_failed_at = Some(now);
        }
        let is_in_onset = call.dispatched_at <= streak.since && streak.onset.len() < max_running;
        if is_in_onset && streak.onset.insert(record) {
            if streak.repeaters.len() < 2 && self.counts.contains_key(&record) {
                streak.repeaters.push(record);
            }
            if streak.is_outage {
                count_outage(&mut self.counts, record);
            }
        } else if call.is_unexpected && !streak.is_outage && !streak.onset.contains(&record) {
            streak.victims += 1;
        }
        let is_outage = streak.victims >= MANY_VICTIMS
            || (streak.victims >= FEW_VICTIMS && now.since(streak.since) >= MIN_OUTAGE);
        if is_outage && !std::mem::replace(&mut streak.is_outage, true) {
            for record in &streak.onset {
                count_outage(&mut self.counts, *record);
            }
        }
    }

    /// Returns whether a failure of the current report uses an attempt.
    pub(crate) fn attribution(&self, at: &TaskRef, now: Timestamp) -> Attribution {
        let record = (at.slot, at.offset);
        let Some(streak) = self.recent_streak(now) else {
            return Attribution::Unknown;
        };
        let is_victim = streak.repeaters.iter().any(|other| *other != record)
            || (self.is_suspect(at.slot, at.offset) && streak.other_failed_at.is_some());
        match is_victim {
            _ if self.charged == Some(record) => Attribution::Own,
            true => Attribution::Other,
            false => Attribution::Unknown,
        }
    }

    /// Returns true shortly after an outage. A failure may then begin the next one, too quietly to open a circuit breaker.
    pub(crate) fn is_unstable(&self, now: Timestamp) -> bool {
        self.last_outage
            .as_ref()
            .is_some_and(|last| last.is_real() && now.since(last.at) < MAX_RESTART)
    }

    /// Forgets a record that is complete.
    pub(crate) fn forget(&mut self, at: &TaskRef) {
        let record = (at.slot, at.offset);
        if let Some(streak) = &mut self.streak {
            streak.onset.remove(&record);
        }
        self.remove(record);
    }

    /// Forgets the records of a partition whose assignment has ended.
    pub(crate) fn forget_partition(&mut self, slot: PartitionSlot) {
        if let Some(streak) = &mut self.streak {
            streak.onset.retain(|(other, _)| *other != slot);
        }
        self.counts.retain(|(other, _), _| *other != slot);
        self.reset_if_unused();
    }

    fn remove(&mut self, record: RecordId) {
        self.counts.remove(&record);
        self.reset_if_unused();
    }

    fn reset_if_unused(&mut self) {
        if self.counts.is_empty() {
            self.lone_call = LoneCall::None;
        }
    }
}

fn count_outage(counts: &mut BTreeMap<RecordId, u8>, record: RecordId) {
    let count = counts.entry(record).or_default();
    *count = OUTAGES_OF_SUSPECT.min(*count + 1);
}
