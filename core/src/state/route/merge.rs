//! Timestamp merge: co-partitioned partitions of several topics form one [sequence](crate::steps::picker::sequence).
//!
//! Of the inputs' next records, the one with the lowest timestamp starts. An input without a next record may still get
//! an older one, so the others wait for it:
//!
//! | the input | the others wait |
//! |---|---|
//! | is at its log end | until the idle wait has passed since their record arrived |
//! | is at its log end, and written by an upstream stage | then until that stage has caught up; see [`UpstreamBarrier`] |
//! | is paused, as during a restore | until it is resumed |
//! | has unfetched records, or is blocked by its hole map | until it has a next record, or is at its log end |
//! | is not assigned | at most [`MAX_MERGE_WAIT`] |
//! | has a record that waits for its causes | if they are newer, while the member has older work |
//! | can take no more records before such causes have run | not at all |
//!
//! An upstream stage's progress comes from its commits. Watermarks in the topic would change what other readers see.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use keyway_offsets::Offset;

use crate::base::{
    LaneIndex, MergePlace, MergeSettings, Mutant, PartitionSlot, Timestamp, mutated,
};
use crate::state::partition::Partition;
use crate::state::partition::sequence::held::HeldRecords;
use crate::state::partition::sequence::{MergeInput, UpstreamBarrier};

/// The max wait for an input that is not assigned, or for a record's causes: either may never come to this member. It
/// outlasts the default session timeout.
pub const MAX_MERGE_WAIT: Duration = Duration::from_secs(60);

/// How often a merge that waits for others is checked. They may move on without a result, which would cause a dispatch.
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The merged sequences of a route.
#[derive(Debug)]
pub(crate) struct Merge {
    pub(crate) topics: usize,
    idle_wait: Duration,
    /// True if the gate holds records until others have run.
    pub(crate) is_causal: bool,
    /// For each partition number, one input per topic.
    pub(crate) groups: BTreeMap<i32, Vec<Input>>,
    /// When the first idle wait ends.
    idle_until: Timestamp,
    /// When the first wait for an unassigned input times out.
    timeout_at: Timestamp,
    /// True if records wait for an assigned input's unfetched ones.
    awaits_records: bool,
    /// True if records wait for a barrier.
    awaits_upstream: bool,
    /// When a wait for other merges, or for unfetched records, is checked again.
    recheck_at: Timestamp,
    /// Inputs whose wait has timed out, until that is reported.
    pub(crate) timeouts: VecDeque<MergePlace>,
    /// The topics that an upstream stage writes.
    with_upstream: Vec<usize>,
    /// Those of them for which a record needs a new barrier.
    pub(crate) barrier_requests: BTreeSet<usize>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Input {
    /// The slot that the partition had when it was last assigned.
    pub(crate) slot: Option<PartitionSlot>,
    pub(crate) wait: Option<InputWait>,
}

/// What the other inputs of a merge wait for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum InputWait {
    Records { since: Timestamp },
    Assignment { since: Timestamp },
    TimedOut,
}

impl Merge {
    pub(crate) fn new(settings: &MergeSettings, is_causal: bool) -> Self {
        Self {
            topics: settings.topics,
            idle_wait: settings.idle_wait,
            is_causal,
            groups: BTreeMap::new(),
            idle_until: Timestamp::NEVER,
            timeout_at: Timestamp::NEVER,
            awaits_records: false,
            awaits_upstream: false,
            recheck_at: Timestamp::NEVER,
            timeouts: VecDeque::new(),
            with_upstream: settings.with_upstream.clone(),
            barrier_requests: BTreeSet::new(),
        }
    }

    /// Adds a partition whose assignment has just begun.
    pub(crate) fn join<P>(
        &mut self,
        slot: PartitionSlot,
        partition: &mut Partition<P>,
        place: MergePlace,
    ) {
        let inputs = self
            .groups
            .entry(place.partition)
            .or_insert_with(|| vec![Input::default(); self.topics]);
        for (topic, input) in inputs.iter_mut().enumerate() {
            *input = Input {
                slot: if topic == place.topic {
                    Some(slot)
                } else {
                    input.slot
                },
                wait: None,
            };
        }
        partition.sequence.merge_input = Some(MergeInput {
            place,
            log_end: None,
            barrier: None,
            idle_waits: VecDeque::new(),
            older_idle_until: Timestamp::ZERO,
            held: HeldRecords::default(),
            started: VecDeque::new(),
        });
    }

    /// Makes a dispatch due, after an assignment has ended. The others may have waited for it without a deadline, if it
    /// was paused.
    pub(crate) fn record_departure(&mut self) {
        self.idle_until = Timestamp::ZERO;
    }

    /// Begins the idle wait of the records from `first` on.
    pub(crate) fn record_arrival<P>(
        &self,
        partition: &mut Partition<P>,
        first: Offset,
        now: Timestamp,
    ) {
        if let Some(input) = &mut partition.sequence.merge_input {
            input
                .idle_waits
                .push_back((first, now.after(self.idle_wait)));
        }
    }

    /// Forgets the waits that the last dispatch found. The next one finds those that remain.
    pub(crate) fn clear_deadlines(&mut self) {
        (self.idle_until, self.timeout_at) = (Timestamp::NEVER, Timestamp::NEVER);
        self.recheck_at = Timestamp::NEVER;
        (self.awaits_records, self.awaits_upstream) = (false, false);
    }

    pub(crate) fn schedule_recheck(&mut self, now: Timestamp) {
        self.recheck_at = now.after(RECHECK_INTERVAL);
    }

    pub(crate) fn deadline(&self) -> Timestamp {
        self.idle_until.min(self.timeout_at).min(self.recheck_at)
    }

    /// Returns true if records wait for an input that has unfetched ones.
    pub(crate) fn awaits_fetch(&self) -> bool {
        self.awaits_records || self.timeout_at != Timestamp::NEVER
    }

    /// Returns true if records wait for another input, with or without a deadline.
    pub(crate) fn is_waiting(&self) -> bool {
        self.awaits_upstream || self.deadline() != Timestamp::NEVER
    }

    /// Returns true if records wait, and none of them can start by `until` unless more are fetched.
    pub(crate) fn waits_beyond(&self, until: Timestamp) -> bool {
        self.deadline() != Timestamp::NEVER && self.idle_until > until
    }

    pub(crate) fn input_mut(&mut self, place: MergePlace) -> Option<&mut Input> {
        self.groups.get_mut(&place.partition)?.get_mut(place.topic)
    }

    /// Returns true while a record whose idle wait ends at `until` must wait for the idle inputs, which are given by topic.
    pub(crate) fn must_await_idle(
        &mut self,
        idle: &[(usize, Option<UpstreamBarrier>)],
        until: Timestamp,
        now: Timestamp,
    ) -> bool {
        if idle.is_empty() || mutated(Mutant::MergeSkipsIdleWait) {
            return false;
        }
        if now < until {
            self.idle_until = self.idle_until.min(until);
            return true;
        }
        let mut waits = false;
        for (topic, barrier) in idle {
            if self.with_upstream.contains(topic)
                && barrier.is_none_or(|barrier| barrier.began < until)
            {
                self.barrier_requests.insert(*topic);
                waits = true;
            }
        }
        self.awaits_upstream |= waits;
        waits
    }

    /// Makes the others wait for an assigned input's unfetched records. There is no limit, since any of those may be older.
    pub(crate) fn await_records(&mut self, place: MergePlace, now: Timestamp) {
        self.awaits_records = true;
        // The input may turn idle without a dispatch, as when its fetches resume.
        self.recheck_at = self.recheck_at.min(now.after(MAX_MERGE_WAIT));
        if let Some(input) = self.input_mut(place)
            && !matches!(input.wait, Some(InputWait::Records { .. }))
        {
            input.wait = Some(InputWait::Records { since: now });
        }
    }

    /// Returns true while the others must wait for an input that is not assigned.
    pub(crate) fn must_await_assignment(&mut self, place: MergePlace, now: Timestamp) -> bool {
        let Some(input) = self.input_mut(place) else {
            return false;
        };
        let since = match input.wait {
            Some(InputWait::TimedOut) => return false,
            Some(InputWait::Assignment { since }) => since,
            Some(InputWait::Records { .. }) | None => now,
        };
        let timeout_at = since.after(MAX_MERGE_WAIT);
        if now < timeout_at {
            input.wait = Some(InputWait::Assignment { since });
            self.timeout_at = self.timeout_at.min(timeout_at);
            return true;
        }
        input.wait = Some(InputWait::TimedOut);
        self.timeouts.push_back(place);
        false
    }

    /// Returns the inputs whose unfetched records were last awaited, and since when.
    pub(crate) fn awaited_inputs(&self) -> impl Iterator<Item = (PartitionSlot, Timestamp)> {
        let inputs = self
            .groups
            .values()
            .flatten()
            .filter(|_| self.awaits_records);
        inputs.filter_map(|input| match input.wait? {
            InputWait::Records { since } => Some((input.slot?, since)),
            InputWait::Assignment { .. } | InputWait::TimedOut => None,
        })
    }
}

/// The state of a route with sequential dispatch.
#[derive(Debug, Default)]
pub(crate) struct Sequencing {
    pub(crate) merge: Option<Merge>,
    /// The lane that the circuit breaker has chosen for its next probe.
    pub(crate) probe: Option<LaneIndex>,
    /// When a failed lane first made way for a probe that has not started yet.
    pub(crate) awaits_probe_since: Option<Timestamp>,
    /// A scratch buffer for the partitions that one pass serves.
    pub(crate) turns: Vec<PartitionSlot>,
}
