//! Judges runs: reads their events, and reports each broken promise with its place and line.
//!
//! ```text
//!   produced records ---.
//!   event logs, merged --+--> judge --> Tally, or the Violations
//!   commits before/after '      |
//!                               '-- loss | order | overlap | replay | repeats | base | committed     one file each
//! ```
//!
//! Each invariant sees every event once, in the order in which they happened, and keeps only the state that it needs. A
//! record counts as finished after `done` or `dead`. A commit covers everything below its offset, and everything that
//! its map calls complete.
//!
//! The promises are those of the commit protocol: finished work in an acknowledged commit never runs again, nothing
//! unfinished is committed, and records of one key run in order, one at a time.
//!
//! Exactly-once processing is judged from the topics, not from the logs: [`outputs`].

mod absence;
mod base;
mod committed;
mod coverage;
mod lane;
mod loss;
mod order;
pub mod outputs;
mod overlap;
mod repeats;
mod replay;
#[cfg(test)]
mod world;

use std::collections::BTreeSet;
use std::fmt;

use keyway_offsets::{HoleMap, Offset};

use crate::cluster;
use crate::event_log::{Event, EventLog, Kind};

pub use absence::{held, set_apart};
pub use lane::Ordering;

/// A partition of a topic.
pub type Place = (String, i32);

/// The evidence of a run.
#[derive(Debug, Default)]
pub struct Evidence {
    /// The logs of all members, merged.
    pub log: EventLog,
    /// Every record that has to be handled.
    pub produced: BTreeSet<(Place, Offset)>,
    /// The group's commits before the first event.
    pub before: Vec<Commit>,
    /// The group's commits after the last event.
    pub after: Vec<Commit>,
}

/// A committed offset and its metadata, from the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Commit {
    /// The partition.
    pub place: Place,
    /// The committed offset.
    pub offset: Offset,
    /// The metadata, as bytes.
    pub metadata: Vec<u8>,
}

impl Evidence {
    /// Collects these logs of a topic in which these records were produced.
    pub fn of(
        logs: impl IntoIterator<Item = EventLog>,
        topic: &str,
        produced: &[cluster::Produced],
    ) -> Evidence {
        let at = |record: &cluster::Produced| {
            Some((
                (topic.to_owned(), record.partition),
                Offset::new(record.offset)?,
            ))
        };
        let produced = produced.iter().filter_map(at).collect();
        Evidence {
            log: EventLog::merge(logs),
            produced,
            ..Evidence::default()
        }
    }

    /// Adds the group's commits from before the first event.
    pub fn before(mut self, topic: &str, committed: &[cluster::Committed]) -> Evidence {
        self.before.extend(
            committed
                .iter()
                .filter_map(|committed| Commit::of(topic, committed)),
        );
        self
    }

    /// Adds the group's commits from after the last event.
    pub fn after(mut self, topic: &str, committed: &[cluster::Committed]) -> Evidence {
        self.after.extend(
            committed
                .iter()
                .filter_map(|committed| Commit::of(topic, committed)),
        );
        self
    }
}

impl Commit {
    /// Returns the commit's hole map, or the reason why its text can't be read.
    fn map(&self) -> Result<HoleMap, String> {
        coverage::of(self.offset, &self.metadata)
    }

    fn of(topic: &str, committed: &cluster::Committed) -> Option<Commit> {
        let offset = Offset::new(committed.offset)?;
        Some(Commit {
            place: (topic.to_owned(), committed.partition),
            offset,
            metadata: committed.metadata.clone(),
        })
    }
}

/// The promises of the run.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// The order in which records run.
    pub ordering: Ordering,
    /// True if records of one lane may start together in a batch.
    pub batches: bool,
    /// True if the run had to finish every produced record. Otherwise only committed records have to be finished.
    pub finished: bool,
    /// True if the run ended in good order, so that everything finished is committed too. False after a crash.
    pub committed: bool,
    /// True if lanes are judged across members. False if a handler may outlive the revocation of its partition, as in a
    /// paused process.
    pub across_members: bool,
    /// True if maps may have been stripped or discarded. Then only the *last* commit says which records must not run
    /// again.
    pub maps_may_be_lost: bool,
    /// True if a member that gives back a partition in good order has committed everything that it finished. False if
    /// the broker may be away for longer than a revoke or an end waits for it.
    pub only_crashes_repeat: bool,
}

impl Rules {
    /// Ordering by key, no batches, everything finished, and the strictest reading of the other rules. Commits at the
    /// end are not required.
    pub const STRICT: Rules = Rules {
        ordering: Ordering::Key,
        batches: false,
        finished: true,
        committed: false,
        across_members: true,
        maps_may_be_lost: false,
        only_crashes_repeat: false,
    };
}

impl Default for Rules {
    /// Returns [`Rules::STRICT`].
    fn default() -> Self {
        Rules::STRICT
    }
}

/// A guarantee of the engine that the checker judges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Invariant {
    /// Every record is finished, and no commit calls an unfinished record complete.
    NoLoss,
    /// In a lane, a record starts only after all earlier ones are finished, and first starts follow the offsets.
    Order,
    /// In a lane, only one record runs at a time.
    NoOverlap,
    /// A record that was finished and committed as complete does not start again.
    NoReplay,
    /// A finished record runs again only after a crash or a loss.
    OnlyCrashesRepeat,
    /// The committed base never goes down within an assignment.
    BaseRises,
    /// After an orderly end every finished record is committed.
    AllCommitted,
}

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The promise.
    pub invariant: Invariant,
    /// The partition.
    pub place: Place,
    /// The record, or the committed offset.
    pub offset: Offset,
    /// The event that broke it, as an index into the merged log; `None` if only the end of the run shows it.
    pub event: Option<usize>,
    /// The details, for a person.
    pub detail: String,
}

impl Violation {
    /// Returns the events that a person looks at first: those of the record, the assignments and revokes of its
    /// partition, and the last commits before the violation.
    pub fn history(&self, log: &EventLog) -> String {
        const COMMITS: usize = 3;
        let until = self.event.map_or(log.events.len(), |event| event + 1);
        let mut lines = Vec::new();
        let mut commits = 0;
        for event in log.events[..until].iter().rev() {
            let here = (event.topic.as_str(), event.partition) == (&self.place.0, self.place.1);
            let shown = match event.kind {
                Kind::Killed => true,
                Kind::Assigned | Kind::Revoked | Kind::Lost => here,
                Kind::Committed => {
                    commits += usize::from(here);
                    here && commits <= COMMITS
                }
                _ => here && event.offset == Some(self.offset),
            };
            if shown {
                let Event {
                    ns,
                    kind,
                    member,
                    metadata,
                    ..
                } = event;
                let offset = event.offset.map_or(-1, Offset::get);
                lines.push(format!(
                    "    {:.3} s {kind:?} {member} {offset} {metadata}\n",
                    *ns as f64 / 1e9
                ));
            }
        }
        lines.into_iter().rev().collect()
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, partition) = &self.place;
        write!(
            f,
            "{:?} {topic}[{partition}]@{}: {}",
            self.invariant, self.offset, self.detail
        )?;
        match self.event {
            Some(event) => write!(f, " (event {event})"),
            None => Ok(()),
        }
    }
}

/// Counts of a run. Scenarios use them to assert that their subject occurred.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// Attempts that were started.
    pub starts: usize,
    /// Distinct records that were finished.
    pub finished: usize,
    /// Finished records that were started again, after a crash.
    pub repeated: usize,
    /// Acknowledged commits of partitions.
    pub commits: usize,
    /// Of these, commits with a map.
    pub maps: usize,
    /// Members that were killed.
    pub kills: usize,
    /// Partitions assigned.
    pub assignments: usize,
}

/// All broken promises of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// The violations in the order in which they happened, at least one.
    pub violations: Vec<Violation>,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 20;
        writeln!(f, "{} violations", self.violations.len())?;
        self.violations
            .iter()
            .take(SHOWN)
            .try_for_each(|violation| writeln!(f, "  {violation}"))
    }
}

impl std::error::Error for Verdict {}

/// One promise. The check sees each event in turn, and then the end.
trait Check {
    fn event(&mut self, index: usize, event: &Event, found: &mut Vec<Violation>);
    fn end(&mut self, _after: &[Commit], _found: &mut Vec<Violation>) {}
}

/// Judges a run.
///
/// # Errors
/// Returns all violations, in the order in which they happened.
pub fn judge(evidence: &Evidence, rules: &Rules) -> Result<Tally, Verdict> {
    let mut checks: [Box<dyn Check>; 7] = [
        Box::new(loss::NoLoss::new(evidence, rules)),
        Box::new(order::Order::new(rules)),
        Box::new(overlap::NoOverlap::new(rules)),
        Box::new(replay::NoReplay::new(evidence, rules)),
        Box::new(repeats::OnlyCrashesRepeat::new(rules)),
        Box::new(base::BaseRises::default()),
        Box::new(committed::AllCommitted::new(evidence, rules)),
    ];
    let mut violations = Vec::new();
    for (index, event) in evidence.log.events.iter().enumerate() {
        checks
            .iter_mut()
            .for_each(|check| check.event(index, event, &mut violations));
    }
    checks
        .iter_mut()
        .for_each(|check| check.end(&evidence.after, &mut violations));
    match violations.is_empty() {
        true => Ok(tally(&evidence.log)),
        false => Err(Verdict { violations }),
    }
}

fn tally(log: &EventLog) -> Tally {
    let mut finished = BTreeSet::new();
    let mut tally = Tally::default();
    for event in &log.events {
        let record = || (event.topic.as_str(), event.partition, event.offset);
        match event.kind {
            Kind::Start => {
                tally.starts += 1;
                tally.repeated += usize::from(event.attempt <= 1 && finished.contains(&record()));
            }
            Kind::Done | Kind::Dead => drop(finished.insert(record())),
            Kind::Committed => {
                tally.commits += 1;
                tally.maps += usize::from(!event.metadata.is_empty());
            }
            Kind::Killed => tally.kills += 1,
            Kind::Assigned => tally.assignments += 1,
            Kind::Failed
            | Kind::Retry
            | Kind::Revoked
            | Kind::Lost
            | Kind::Held
            | Kind::Released => {}
        }
    }
    tally.finished = finished.len();
    tally
}
