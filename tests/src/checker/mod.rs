//! The invariant checker: reads a run's events, and reports each violation with its partition and event.
//!
//! ```text
//!   produced records ---.
//!   event logs, merged --+--> check --> statistics, or violations
//!   commits before/after '      |
//!                               '-- loss | order | overlap | replay | repeats | monotonic | committed     one file each
//! ```
//!
//! Each invariant sees every event once, in order, and keeps only the state that it needs. A record counts as finished
//! after `done` or `dead`. A commit covers everything below its offset, and everything that its hole map marks
//! complete, except from a deferred key's offset on.
//!
//! The invariants are the commit protocol's guarantees: finished work in an acknowledged commit never runs again,
//! nothing unfinished is committed, and records of one key run in order, one at a time.
//!
//! Outputs are checked from the topics, not from the logs: [`outputs`].

mod committed;
mod coverage;
mod lane;
mod loss;
mod monotonic;
mod order;
pub mod outputs;
mod overlap;
mod paused;
mod repeats;
mod replay;
#[cfg(test)]
mod world;

use std::collections::BTreeSet;
use std::fmt;

use keyway_offsets::Offset;

use crate::cluster;
use crate::event_log::{Event, EventLog, Kind};

pub use lane::Ordering;
pub use paused::{held, split_at_pause};

/// A partition of a topic.
pub type TopicPartition = (String, i32);

/// The checker's input: everything recorded about a run.
#[derive(Debug, Default)]
pub struct Evidence {
    /// The logs of all members, merged.
    pub log: EventLog,
    /// Every record that has to be handled.
    pub produced: BTreeSet<(TopicPartition, Offset)>,
    /// The group's commits before the first event.
    pub before: Vec<Commit>,
    /// The group's commits after the last event.
    pub after: Vec<Commit>,
}

/// A committed offset and its metadata, from the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Commit {
    /// The partition.
    pub topic_partition: TopicPartition,
    /// The committed offset.
    pub offset: Offset,
    /// The metadata, as bytes.
    pub metadata: Vec<u8>,
}

impl Evidence {
    /// Merges the logs of a run over a topic that contains these records.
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
    fn of(topic: &str, committed: &cluster::Committed) -> Option<Commit> {
        let offset = Offset::new(committed.offset)?;
        Some(Commit {
            topic_partition: (topic.to_owned(), committed.partition),
            offset,
            metadata: committed.metadata.clone(),
        })
    }
}

/// The guarantees to check.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// The order in which records run.
    pub ordering: Ordering,
    /// True if records of one lane may start together in a batch.
    pub batches: bool,
    /// True if the run had to finish every produced record. Otherwise only committed records have to be finished.
    pub finished: bool,
    /// True if the run shut down gracefully, so that everything finished is also committed. False after a crash.
    pub committed: bool,
    /// True if lanes are checked across members. False if a handler may outlive the revocation of its partition, as in
    /// a paused process.
    pub across_members: bool,
    /// True if maps may have been stripped or discarded. Then only the *last* commit says which records must not run
    /// again.
    pub maps_may_be_lost: bool,
    /// True if a member commits everything it has finished before a graceful revoke. False if the broker may be down
    /// for longer than a revoke or a shutdown waits for it.
    pub only_crashes_repeat: bool,
}

impl Rules {
    /// The strictest rules: ordering by key, no batches, and all records finished. A final commit is not required.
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

/// A guarantee of the engine that the checker verifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Invariant {
    /// Every record is finished, and no commit marks an unfinished record complete.
    NoLoss,
    /// In a lane, a record starts only after all earlier records are finished, and first attempts start in offset
    /// order.
    Order,
    /// In a lane, only one record runs at a time.
    NoOverlap,
    /// A record that was finished and committed as complete does not start again.
    NoReplay,
    /// A finished record runs again only after a crash or a partition loss.
    OnlyCrashesRepeat,
    /// The committed offset never decreases within an assignment.
    MonotonicOffset,
    /// After a graceful shutdown every finished record is committed.
    AllCommitted,
}

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The invariant that was violated.
    pub invariant: Invariant,
    /// The partition in which the violation occurred.
    pub topic_partition: TopicPartition,
    /// The offset of the violating record, or the committed offset.
    pub offset: Offset,
    /// The violating event, as an index into the merged log; `None` if only the final state shows the violation.
    pub event: Option<usize>,
    /// A human-readable description.
    pub detail: String,
}

impl Violation {
    /// Returns the events most useful for debugging: those of the record, the assignments and revokes of its partition,
    /// and the last commits before the violation.
    pub fn history(&self, log: &EventLog) -> String {
        const MAX_SHOWN_COMMITS: usize = 3;
        let until = self.event.map_or(log.events.len(), |event| event + 1);
        let mut lines = Vec::new();
        let mut commits = 0;
        for event in log.events[..until].iter().rev() {
            let here = (event.topic.as_str(), event.partition)
                == (&self.topic_partition.0, self.topic_partition.1);
            let shown = match event.kind {
                Kind::Killed => true,
                Kind::Assigned | Kind::Revoked | Kind::Lost => here,
                Kind::Committed => {
                    commits += usize::from(here);
                    here && commits <= MAX_SHOWN_COMMITS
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
        let (topic, partition) = &self.topic_partition;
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

/// Statistics of a run. Tests use them to assert that their scenario really occurred.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RunStats {
    /// Attempts that were started.
    pub starts: usize,
    /// Distinct records that were finished.
    pub finished: usize,
    /// Finished records that were started again, after a crash.
    pub repeated: usize,
    /// Acknowledged commits of partitions.
    pub commits: usize,
    /// The number of acknowledged commits that have a hole map.
    pub maps: usize,
    /// Members that were killed.
    pub kills: usize,
    /// The number of partition assignments.
    pub assignments: usize,
}

/// All violations of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violations {
    /// The violations in the order in which they happened, at least one.
    pub violations: Vec<Violation>,
}

impl fmt::Display for Violations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_SHOWN_VIOLATIONS: usize = 20;
        writeln!(f, "{} violations", self.violations.len())?;
        self.violations
            .iter()
            .take(MAX_SHOWN_VIOLATIONS)
            .try_for_each(|violation| writeln!(f, "  {violation}"))
    }
}

impl std::error::Error for Violations {}

/// The check of one invariant. It sees each event in order, and then the final commits.
trait Check {
    fn event(&mut self, index: usize, event: &Event, found: &mut Vec<Violation>);
    fn end(&mut self, _after: &[Commit], _found: &mut Vec<Violation>) {}
}

/// Checks a run against all invariants.
///
/// # Errors
/// Returns all violations, in the order in which they happened.
pub fn verify(evidence: &Evidence, rules: &Rules) -> Result<RunStats, Violations> {
    let decoder = coverage::Decoder::new(&evidence.log);
    let mut checks: [Box<dyn Check>; 7] = [
        Box::new(loss::NoLoss::new(evidence, rules, &decoder)),
        Box::new(order::Order::new(rules)),
        Box::new(overlap::NoOverlap::new(rules)),
        Box::new(replay::NoReplay::new(evidence, rules, &decoder)),
        Box::new(repeats::OnlyCrashesRepeat::new(rules)),
        Box::new(monotonic::MonotonicOffset::default()),
        Box::new(committed::AllCommitted::new(evidence, rules, &decoder)),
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
    if !violations.is_empty() {
        return Err(Violations { violations });
    }
    Ok(run_stats(&evidence.log))
}

fn run_stats(log: &EventLog) -> RunStats {
    let mut finished = BTreeSet::new();
    let mut stats = RunStats::default();
    for event in &log.events {
        let record = || (event.topic.as_str(), event.partition, event.offset);
        match event.kind {
            Kind::Start => {
                stats.starts += 1;
                stats.repeated += usize::from(event.attempt <= 1 && finished.contains(&record()));
            }
            Kind::Done | Kind::Dead => drop(finished.insert(record())),
            Kind::Committed => {
                stats.commits += 1;
                stats.maps += usize::from(!event.metadata.is_empty());
            }
            Kind::Killed => stats.kills += 1,
            Kind::Assigned => stats.assignments += 1,
            Kind::Failed
            | Kind::Retry
            | Kind::Revoked
            | Kind::Lost
            | Kind::Held
            | Kind::Released => {}
        }
    }
    stats.finished = finished.len();
    stats
}
