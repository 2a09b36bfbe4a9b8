//! Judges a round. The writers tell it the true ancestors of each record, so it does not read headers to learn them.
//!
//! ```text
//!   event logs of all processes, by wall clock --> each start:  every ancestor is done, and still counts as done
//!                                              --> each commit: records that it completes have complete ancestors
//!   the broker's commits, read again and again --------------->  the same, for all partitions at one moment
//!   the outputs --------------------------------------------->  name their ancestors, and the causes of earlier shards
//! ```

use std::collections::{BTreeMap, BTreeSet};

use keyway::causality::{Causes, Channel, HEADER, Position, Shard};
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset};
use keyway_rider::{Rider, read};
use keyway_tests::cluster::Received;
use keyway_tests::event_log::{Event, EventLog, Kind};

use super::chains::{CONSUMED, Place, Set, Topics, Truth, number_in};

/// Nanoseconds by which the line of a commit can be late: the member writes it when it gets the answer, and another
/// member may have read the commit before that.
const LINE_LATE: u64 = 300_000_000;

/// The longest time between the lines of one request, in nanoseconds. Lines of handlers and of waiting records may
/// stand between them.
const REQUEST: u64 = 50_000_000;

/// The longest time between reading the group's commits and the line of the assignment, in nanoseconds.
const READ_EARLY: u64 = 2_000_000_000;

/// The most violations to report.
const TOLD: usize = 10;

/// A partition, by its topic's index and its number.
type Lane = (usize, i32);

/// The broker's commit for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) topic: usize,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) metadata: String,
}

/// The group's commits at one moment.
pub(crate) struct Snapshot {
    /// A time at which the broker had them already, by the wall clock, in nanoseconds since 1970.
    pub(crate) ns: u64,
    pub(crate) commits: Vec<Held>,
}

/// The evidence of a round.
pub(crate) struct Case<'a> {
    pub(crate) topics: &'a Topics,
    pub(crate) truth: &'a Truth,
    /// The processes, each with its start time and its log.
    pub(crate) lives: &'a [(u64, EventLog)],
    /// The group's commits at successive moments. The last one is the end.
    pub(crate) snapshots: &'a [Snapshot],
    pub(crate) outputs: &'a [Received],
}

/// Counts of a round.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) records: usize,
    pub(crate) repeated: usize,
    pub(crate) held: usize,
    /// The number of waits for a record in another member's partition.
    pub(crate) foreign: usize,
    pub(crate) moves: usize,
    pub(crate) commits: usize,
    pub(crate) snapshots: usize,
    pub(crate) outputs: usize,
    /// The number of outputs whose sender must have known, from shards, of a topic that the group does not consume.
    pub(crate) carried: usize,
}

/// Judges a round.
///
/// # Errors
/// Returns the broken promises, or the first ten.
pub(crate) fn judge(case: &Case<'_>) -> Result<Tally, String> {
    let mut judge = Judge::new(case);
    judge.lives();
    judge.snapshots();
    judge.outputs();
    match judge.faults.is_empty() {
        true => Ok(judge.tally),
        false => Err(judge.faults.join("\n")),
    }
}

struct Judge<'a> {
    case: &'a Case<'a>,
    /// The starts of each record, as places among all lines.
    starts: Vec<Vec<usize>>,
    /// The causes that the sender of an output must have known from shards. Only for records that ran once.
    owed: BTreeMap<usize, Causes>,
    tally: Tally,
    faults: Vec<String>,
}

/// The latest completion of a record.
#[derive(Clone, Copy)]
struct Done {
    life: usize,
    /// True if the process has given the partition away since then.
    has_left: bool,
}

/// The state at one moment, while the judge walks through the lines.
#[derive(Default)]
struct Moment {
    done: BTreeMap<usize, Done>,
    owned: BTreeMap<usize, BTreeSet<Lane>>,
    /// The records that the commits so far call complete.
    complete: BTreeMap<Lane, Set>,
    shards: BTreeMap<Lane, Causes>,
    /// The causes in all shards so far, each with the time from which it is known.
    said: Vec<(u64, Causes)>,
    /// The causes that each process got from shards.
    told: BTreeMap<usize, Causes>,
    /// The lanes of killed processes, whose last commit may have no line.
    unsure: BTreeSet<Lane>,
    /// Causes whose line is still missing, as (deadline, effect, cause).
    expected: Vec<(u64, usize, usize)>,
}

impl Moment {
    fn is_complete(&self, lane: Lane, record: usize) -> bool {
        let of = self.complete.get(&lane);
        of.is_some_and(|complete| complete.has(record))
    }
}

impl<'a> Judge<'a> {
    fn new(case: &'a Case<'a>) -> Self {
        Judge {
            case,
            starts: vec![Vec::new(); case.truth.places.len()],
            owed: BTreeMap::new(),
            tally: Tally::default(),
            faults: Vec::new(),
        }
    }

    fn fault(&mut self, what: String) {
        if self.faults.len() < TOLD {
            self.faults.push(what);
        }
    }

    fn place(&self, record: usize) -> Place {
        self.case.truth.places[record].expect("it was acknowledged")
    }

    fn lane(&self, record: usize) -> Lane {
        let place = self.place(record);
        (place.topic, place.partition)
    }

    fn name(&self, record: usize) -> String {
        let Place {
            topic,
            partition,
            offset,
        } = self.place(record);
        format!("{}-{partition}@{offset}", self.case.topics.names[topic])
    }

    /// Returns the ancestors that the group processes.
    fn causes_of(&self, record: usize) -> Vec<usize> {
        let ancestors = self.case.truth.ancestors[record].iter();
        ancestors
            .filter(|cause| self.place(*cause).topic < CONSUMED)
            .collect()
    }

    fn record(&self, event: &Event) -> Option<usize> {
        let place = Place {
            topic: self.case.topics.find(&event.topic)?,
            partition: event.partition,
            offset: event.offset?.get(),
        };
        self.case.truth.consumed.get(&place).copied()
    }

    fn lane_of(&self, event: &Event) -> Option<Lane> {
        Some((self.case.topics.find(&event.topic)?, event.partition))
    }

    /// Returns the existing records that this commit calls complete, and its shard.
    fn completed(&self, lane: Lane, offset: i64, metadata: &str) -> (Set, Option<Shard>) {
        let base = Offset::new(offset).expect("committed offsets are not negative");
        let metadata = read(base, metadata.as_bytes(), DEFAULT_MAX_WINDOW);
        let map: HoleMap = metadata.map.expect("a map that can be read").map;
        let mut complete = Set::default();
        let first = Place {
            topic: lane.0,
            partition: lane.1,
            offset: 0,
        };
        let last = Place {
            offset: i64::MAX,
            ..first
        };
        for (place, record) in self.case.truth.consumed.range(first..=last) {
            if Offset::new(place.offset).is_some_and(|offset| map.is_complete(offset)) {
                complete.insert(*record);
            }
        }
        let shard = match metadata.rider {
            Rider::Present(rider) => Shard::decode(&rider).ok(),
            _ => None,
        };
        (complete, shard)
    }

    /// Returns all lines in the order of the wall clock. The lines of one process keep their order.
    fn lines(&self) -> Vec<(usize, usize)> {
        let mut lines = Vec::new();
        for (life, (_, log)) in self.case.lives.iter().enumerate() {
            let mut latest = 0;
            for (at, event) in log.events.iter().enumerate() {
                latest = event.ns.max(latest);
                lines.push((latest, life, at));
            }
        }
        lines.sort();
        lines.into_iter().map(|(_, life, at)| (life, at)).collect()
    }

    fn lives(&mut self) {
        let lives = self.case.lives;
        let lines = self.lines();
        for (when, &(life, at)) in lines.iter().enumerate() {
            let event = &lives[life].1.events[at];
            if let (Kind::Start, Some(record)) = (event.kind, self.record(event)) {
                self.starts[record].push(when);
            }
        }
        let mut moment = Moment::default();
        for (when, &(life, at)) in lines.iter().enumerate() {
            let event = &lives[life].1.events[at];
            match event.kind {
                Kind::Committed => self.committed(&mut moment, life, event),
                _ => self.line(&mut moment, when, life, event),
            }
        }
        for (record, starts) in self.starts.iter().enumerate() {
            self.tally.repeated += starts.len().saturating_sub(1);
            self.tally.records += usize::from(moment.done.contains_key(&record));
        }
        let all = self.case.truth.consumed.len();
        if self.tally.records != all {
            self.fault(format!("{} of {all} are done", self.tally.records));
        }
        self.expect(&mut moment, u64::MAX);
    }

    fn line(&mut self, moment: &mut Moment, when: usize, life: usize, event: &Event) {
        let (record, lane) = (self.record(event), self.lane_of(event));
        match (event.kind, record, lane) {
            (Kind::Start, Some(record), _) => self.started(moment, when, life, record),
            (Kind::Done, Some(record), _) => {
                let done = Done {
                    life,
                    has_left: false,
                };
                moment.done.insert(record, done);
            }
            (Kind::Held, Some(record), _) => {
                self.tally.held += 1;
                let owned = moment.owned.get(&life);
                let is_foreign = |cause: &usize| {
                    let lane = self.lane(*cause);
                    let owns = owned.is_some_and(|owned| owned.contains(&lane));
                    !owns && !moment.is_complete(lane, *cause)
                };
                let foreign = self.causes_of(record).iter().any(is_foreign);
                self.tally.foreign += usize::from(foreign);
            }
            (Kind::Assigned, _, Some(lane)) => {
                self.tally.moves += usize::from(moment.shards.contains_key(&lane));
                moment.owned.entry(life).or_default().insert(lane);
                let read = event
                    .ns
                    .saturating_sub(READ_EARLY)
                    .max(self.case.lives[life].0);
                let told = moment.told.entry(life).or_default();
                let said = moment.said.iter().rev().find(|(since, _)| *since <= read);
                let said = said.map(|(_, said)| said);
                for causes in said.into_iter().chain(moment.shards.get(&lane)) {
                    told.merge_all(causes);
                }
            }
            (Kind::Revoked | Kind::Lost, _, Some(lane)) => {
                moment.owned.entry(life).or_default().remove(&lane);
                for (record, done) in &mut moment.done {
                    done.has_left |= done.life == life && self.lane(*record) == lane;
                }
            }
            (Kind::Killed, ..) => {
                let owned = moment.owned.remove(&life);
                moment.unsure.extend(owned.into_iter().flatten());
            }
            _ => {}
        }
    }

    fn started(&mut self, moment: &Moment, when: usize, life: usize, record: usize) {
        for cause in self.causes_of(record) {
            let (effect, cause_name) = (self.name(record), self.name(cause));
            let Some(done) = moment.done.get(&cause) else {
                self.fault(format!(
                    "{effect} started before its cause {cause_name} was ever done"
                ));
                continue;
            };
            let elsewhere = done.life != life || done.has_left;
            let again = self.starts[cause].last().is_some_and(|last| *last > when);
            if elsewhere && again {
                self.fault(format!("{effect} started after its cause {cause_name} was done by another member, which was undone: it ran again"));
            }
        }
        if let ([_], Some(told)) = (&self.starts[record][..], moment.told.get(&life)) {
            self.owed.insert(record, told.clone());
        }
    }

    /// Judges the commit of one partition.
    fn committed(&mut self, moment: &mut Moment, life: usize, event: &Event) {
        self.tally.commits += 1;
        self.expect(moment, event.ns);
        let (Some(lane), Some(offset)) = (self.lane_of(event), event.offset) else {
            return;
        };
        let (complete, shard) = self.completed(lane, offset.get(), &event.metadata);
        let Some(shard) = shard else {
            self.fault(format!("a commit without a shard: {event:?}"));
            return;
        };
        self.shard(moment, lane, event, &shard);
        moment.unsure.remove(&lane);
        let before = moment.complete.insert(lane, complete).unwrap_or_default();
        let fresh: Vec<_> = moment.complete[&lane].without(&before).collect();
        for effect in fresh {
            for cause in self.causes_of(effect) {
                let lane = self.lane(cause);
                let owned = moment.owned.get(&life);
                let late = match owned.is_some_and(|owned| owned.contains(&lane)) {
                    true => REQUEST,
                    false => LINE_LATE,
                };
                if !moment.is_complete(lane, cause) {
                    moment.expected.push((event.ns + late, effect, cause));
                }
            }
        }
    }

    /// Reads the shard of a commit, which has causes in other topics and in its own.
    fn shard(&mut self, moment: &mut Moment, lane: Lane, event: &Event, shard: &Shard) {
        let mut causes = shard.learned.clone();
        let own = Place {
            topic: lane.0,
            partition: lane.1,
            offset: 0,
        };
        let (channel, _) = self.case.topics.cause(own);
        if shard.topic != channel.topic() || shard.is_lossy {
            self.fault(format!(
                "a shard of another topic, or one that lacks something: {event:?}"
            ));
        }
        if let Some(highest) = shard.highest_complete {
            causes.merge(channel, highest);
        }
        let before = moment.shards.get(&lane);
        let lost = before.and_then(|before| lacking(&causes, before).first().copied());
        if let Some((channel, position)) = lost {
            self.fault(format!("a shard lost {channel} at {position}: {event:?}"));
        }
        let mut said = moment
            .said
            .last()
            .map_or_else(Causes::new, |last| last.1.clone());
        said.merge_all(&causes);
        moment.said.push((event.ns, said));
        moment.shards.insert(lane, causes);
    }

    /// Reports lines that are missing although they are due.
    fn expect(&mut self, moment: &mut Moment, now: u64) {
        for (until, effect, cause) in std::mem::take(&mut moment.expected) {
            let lane = self.lane(cause);
            let is_known = moment.is_complete(lane, cause) || moment.unsure.contains(&lane);
            match is_known {
                true => {}
                false if until > now => moment.expected.push((until, effect, cause)),
                // Only the line is late: its thread stood still after the broker's answer.
                false if self.was_stored_by(until, cause) => {}
                false => {
                    let (effect, cause) = (self.name(effect), self.name(cause));
                    self.fault(format!(
                        "{effect} was committed, and its cause {cause} was not by {until}"
                    ));
                }
            }
        }
    }

    /// Returns true if the broker was seen to hold the record as complete by this time.
    fn was_stored_by(&self, ns: u64, record: usize) -> bool {
        let lane = self.lane(record);
        let latest = self.case.snapshots.iter().rfind(|seen| seen.ns <= ns);
        let mut commits = latest.into_iter().flat_map(|seen| &seen.commits);
        let held = commits.find(|held| (held.topic, held.partition) == lane);
        held.is_some_and(|held| {
            let (complete, _) = self.completed(lane, held.offset, &held.metadata);
            complete.has(record)
        })
    }

    /// Checks the broker's commits: at no moment is an effect complete without its causes.
    fn snapshots(&mut self) {
        let case = self.case;
        self.tally.snapshots = case.snapshots.len();
        let mut others = Set::default();
        for (record, place) in case.truth.places.iter().enumerate() {
            if place.is_none_or(|place| place.topic >= CONSUMED) {
                others.insert(record);
            }
        }
        for (at, snapshot) in case.snapshots.iter().enumerate() {
            let mut complete = Set::default();
            for held in &snapshot.commits {
                let lane = (held.topic, held.partition);
                complete.merge(&self.completed(lane, held.offset, &held.metadata).0);
            }
            let mut settled = others.clone();
            settled.merge(&complete);
            for effect in complete.iter() {
                let missing = case.truth.ancestors[effect].without(&settled).next();
                if let Some(cause) = missing {
                    let (effect, cause) = (self.name(effect), self.name(cause));
                    self.fault(format!(
                        "at moment {at} the broker held {effect} as complete, and not its cause {cause}"
                    ));
                }
            }
            let open = case
                .truth
                .consumed
                .values()
                .find(|record| !complete.has(**record));
            if let (Some(open), true) = (open, at + 1 == case.snapshots.len()) {
                self.fault(format!("at the end {} is not committed", self.name(*open)));
            }
        }
    }

    fn outputs(&mut self) {
        let case = self.case;
        self.tally.outputs = case.outputs.len();
        let mut sent = vec![0; case.truth.places.len()];
        for output in case.outputs {
            let record = number_in(output.value.as_deref());
            sent[record] += 1;
            let at = format!("the output {}@{}", output.partition, output.offset);
            let mut stamps = output.headers.iter().filter(|(name, _)| name == HEADER);
            let (Some((_, Some(stamp))), None) = (stamps.next(), stamps.next()) else {
                self.fault(format!("{at} has not exactly one stamp"));
                continue;
            };
            let causes = match Causes::decode(stamp) {
                Ok(causes) => causes,
                Err(fault) => {
                    self.fault(format!("{at} has a stamp that can't be read: {fault}"));
                    continue;
                }
            };
            let ancestors = case.truth.ancestors[record].iter();
            for cause in ancestors.chain([record]) {
                let (channel, position) = case.topics.cause(self.place(cause));
                if !causes.covers(channel, position) {
                    let (of, cause) = (self.name(record), self.name(cause));
                    self.fault(format!("{at} of {of} does not name {cause}"));
                }
            }
            if let Some(owed) = self.owed.get(&record) {
                let learned = |(channel, _): (Channel, Position)| {
                    let mut consumed = (0..CONSUMED).map(|topic| {
                        case.topics
                            .cause(Place {
                                topic,
                                partition: 0,
                                offset: 0,
                            })
                            .0
                            .topic()
                    });
                    consumed.all(|consumed| consumed != channel.topic())
                };
                self.tally.carried += usize::from(owed.iter().any(learned));
                if let Some((channel, position)) = lacking(&causes, owed).first() {
                    let of = self.name(record);
                    self.fault(format!("{at} of {of} does not name {channel} at {position}, which a shard of before said"));
                }
            }
        }
        for record in case.truth.consumed.values() {
            let is_right = match self.starts[*record].len() {
                1 => sent[*record] == 1,
                _ => sent[*record] > 0,
            };
            if !is_right {
                let (of, starts) = (self.name(*record), self.starts[*record].len());
                let sent = sent[*record];
                self.fault(format!("{of} ran {starts} times and was sent {sent} times"));
            }
        }
    }
}

/// Returns the causes that are in `wanted` and not in `found`.
fn lacking(found: &Causes, wanted: &Causes) -> Vec<(Channel, Position)> {
    let entries = wanted.iter();
    entries
        .filter(|(channel, position)| !found.covers(*channel, *position))
        .collect()
}
