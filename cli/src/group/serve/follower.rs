//! Reads one group again and again, and compares each reading with the one before.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use keyway::group::{Group, GroupError};
use keyway::{TopicPartition, Window};
use serde::Serialize;

use crate::cluster::standing::{Standing, holes, standings, totals};

/// The time after which a committed offset that does not move is a trouble: twelve commits at Kafka's usual interval.
const STANDS_AFTER: Duration = Duration::from_secs(60);

/// The readings in a history, as in a member's status.
const HISTORY: usize = 60;

/// The most troubles of a group, as in a member's status.
const MOST_TROUBLES: usize = 100;

/// A group as `/status` shows it. `docs/groups.md` describes the fields.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Reading {
    pub(super) group: String,
    state: Option<String>,
    pub(super) members: Option<usize>,
    at_ms: i64,
    pub(super) error: Option<String>,
    pub(super) totals: Totals,
    recent: Recent,
    troubles: Vec<Trouble>,
    pub(super) partitions: Vec<Partition>,
    history: History,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Totals {
    pub(super) remaining: Option<u64>,
    committed_lag: Option<u64>,
    /// The number of troubles, those beyond the list included.
    troubles: usize,
}

#[derive(Debug, Default, Serialize)]
struct Recent {
    done_per_s: Option<f64>,
}

#[derive(Debug, Serialize)]
struct Trouble {
    kind: &'static str,
    level: &'static str,
    runbook: &'static str,
    topic: String,
    partition: i32,
    offset: i64,
    since_s: f64,
    behind: u64,
    error: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Partition {
    pub(super) topic: String,
    pub(super) partition: i32,
    committed: Option<i64>,
    log_end: Option<i64>,
    pub(super) remaining: Option<u64>,
    pub(super) committed_lag: Option<u64>,
    holes: Option<u64>,
    window: String,
    error: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize)]
struct History {
    every_s: f64,
    done: VecDeque<Option<f64>>,
    remaining: VecDeque<Option<u64>>,
}

/// A partition at the last reading that had it.
struct Mark {
    read_at: Instant,
    committed: i64,
    /// The number of offsets from 0 on that are not left.
    passed: u64,
    /// The first reading of this committed offset with members and something left.
    stands_since: Option<Instant>,
}

/// The memory between the readings of a group.
pub(crate) struct Follower {
    topics: Vec<String>,
    /// True if the topics count even though the group has no commit in them.
    is_named: bool,
    marks: HashMap<TopicPartition, Mark>,
    history: History,
}

impl Follower {
    pub(crate) fn new(topics: &[String], is_named: bool, every: Duration) -> Self {
        Self {
            topics: topics.to_vec(),
            is_named,
            marks: HashMap::new(),
            history: History {
                every_s: every.as_secs_f64(),
                ..History::default()
            },
        }
    }

    /// Asks the cluster. After a failure the reading has an error and no figures, since old ones would mislead a scaler.
    pub(crate) fn read(&mut self, group: &Group) -> Reading {
        let reading = self
            .ask(group)
            .unwrap_or_else(|error| Reading::failed(&error));
        let History {
            done, remaining, ..
        } = &mut self.history;
        if done.len() == HISTORY {
            done.pop_front();
            remaining.pop_front();
        }
        done.push_back(reading.recent.done_per_s);
        remaining.push_back(reading.totals.remaining);
        Reading {
            group: group.id().to_owned(),
            at_ms: Timestamp::now().as_millisecond(),
            history: self.history.clone(),
            ..reading
        }
    }

    fn ask(&mut self, group: &Group) -> Result<Reading, GroupError> {
        let mut all = standings(group, if self.is_named { &self.topics } else { &[] })?;
        all.retain(|one| {
            self.topics.is_empty() || self.topics.iter().any(|topic| **topic == *one.at.topic)
        });
        let state = group.state()?;
        let reading = match all.is_empty() && self.is_named {
            true => Reading::failed(
                &"the group has no commit in a topic that exists: see that the names are right",
            ),
            false => self.compare(&all, state.members > 0, Instant::now()),
        };
        Ok(Reading {
            state: Some(state.name),
            members: Some(state.members),
            ..reading
        })
    }

    fn compare(&mut self, all: &[Standing], is_live: bool, now: Instant) -> Reading {
        let (remaining, committed_lag) = totals(all);
        let mut reading = Reading {
            totals: Totals {
                remaining,
                committed_lag,
                troubles: 0,
            },
            partitions: all.iter().map(Partition::of).collect(),
            ..Reading::default()
        };
        let before = std::mem::take(&mut self.marks);
        for one in all {
            let (Some(commit), Some(end), Some(left)) =
                (one.committed(), one.log_end(), one.remaining())
            else {
                continue;
            };
            let (before, passed) = (before.get(&one.at), end.unsigned_abs().saturating_sub(left));
            if let Some(before) = before.filter(|before| before.read_at < now) {
                let done = passed.saturating_sub(before.passed) as f64;
                *reading.recent.done_per_s.get_or_insert(0.0) +=
                    done / (now - before.read_at).as_secs_f64();
            }
            // A lag of 1 is mostly a transaction's marker, which plain consumers never commit.
            let has_work = is_live && left > 0 && one.lag() > Some(1);
            let unmoved = before.filter(|before| before.committed == commit.offset);
            let stands_since =
                has_work.then(|| unmoved.and_then(|mark| mark.stands_since).unwrap_or(now));
            if let Some(since) = stands_since.filter(|since| now - *since >= STANDS_AFTER) {
                reading
                    .troubles
                    .push(Trouble::stands(&one.at, commit.offset, now - since, left));
            }
            let mark = Mark {
                read_at: now,
                committed: commit.offset,
                passed,
                stands_since,
            };
            self.marks.insert(one.at.clone(), mark);
        }
        reading
            .troubles
            .sort_by(|one, other| other.since_s.total_cmp(&one.since_s));
        reading.totals.troubles = reading.troubles.len();
        reading.troubles.truncate(MOST_TROUBLES);
        reading
    }
}

impl Reading {
    fn failed(error: &impl ToString) -> Self {
        Self {
            error: Some(error.to_string()),
            ..Self::default()
        }
    }
}

impl Trouble {
    fn stands(at: &TopicPartition, offset: i64, lasted: Duration, left: u64) -> Self {
        Self {
            kind: "commit_stands",
            level: "warn",
            runbook: "a-key-fails",
            topic: at.topic.to_string(),
            partition: at.partition,
            offset,
            since_s: lasted.as_secs_f64().round(),
            behind: left - 1,
            error: None,
        }
    }
}

impl Partition {
    fn of(one: &Standing) -> Self {
        let start = one.start().ok();
        let window = start
            .as_ref()
            .zip(one.log_end())
            .map(|(map, end)| Window::new(map, end).cells());
        let of_log = one.log.as_ref().err().map(ToString::to_string);
        Self {
            topic: one.at.topic.to_string(),
            partition: one.at.partition,
            committed: one.committed().map(|commit| commit.offset),
            log_end: one.log_end(),
            remaining: one.remaining(),
            committed_lag: one.lag(),
            holes: start.as_ref().map(holes),
            window: window.unwrap_or_default(),
            error: of_log.or(one.error().map(|error| error.detail)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::standing::tests::{MAP, standing};

    #[test]
    fn a_commit_stands_after_a_minute_with_members_and_work() {
        let (mut follower, begun) = (Follower::new(&[], true, Duration::ZERO), Instant::now());
        for (second, commit, end, is_live, stands, rate) in [
            (0, (100, ""), 100, true, None, None),
            (100, (100, ""), 110, false, None, Some(0.0)),
            (200, (100, ""), 110, true, None, Some(0.0)),
            (207, (100, MAP), 110, true, None, Some(1.0)),
            (260, (100, MAP), 120, true, Some((60.0, 12)), Some(0.0)),
            (261, (110, ""), 120, true, None, Some(3.0)),
        ] {
            let now = begun + Duration::from_secs(second);
            let reading = follower.compare(&[standing(Some(commit), 0..end)], is_live, now);
            let found = reading
                .troubles
                .first()
                .map(|one| (one.since_s, one.behind));
            assert_eq!(
                (found, reading.recent.done_per_s),
                (stands, rate),
                "at {second} s"
            );
        }
    }
}
