//! Polls a group periodically, and builds the snapshot that `group serve` and `top` show.

mod progress;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use jiff::Timestamp;
use keyway::__private::{Level, Observation, Subject, Verdict};
use keyway::group::{Group, GroupError, Liveness};
use keyway::{Trouble, Window};

use self::progress::{DueEnds, Findings, Members, Progress};
use super::members::{LeftTopics, set_owners};
use super::position::{PartitionPosition, fetch_positions, holes, totals};
use super::status::{History, Partition, Problem, RecentRates, Status, Totals};

/// The number of samples in the history, as in a member's status.
const HISTORY_SAMPLES: usize = 60;

/// Max number of problems listed per group, as in a member's status.
const MAX_PROBLEMS: usize = 100;

/// What the operator has declared about a group.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Expectations {
    /// Younger records are not due.
    pub(crate) delay: Option<Duration>,
    pub(crate) scales_to_zero: bool,
}

/// Polls one group, and keeps state between polls.
pub(crate) struct GroupMonitor {
    topics: Vec<String>,
    /// True if `topics` are reported even when the group has no commits in them.
    has_explicit_topics: bool,
    expectations: Expectations,
    /// True if the group was named, or has been seen with members.
    is_in_use: bool,
    started: Instant,
    progress: Progress,
    left_topics: LeftTopics,
    history: History,
}

impl GroupMonitor {
    pub(crate) fn new(topics: &[String], has_explicit_topics: bool, every: Duration) -> Self {
        Self {
            topics: topics.to_vec(),
            has_explicit_topics,
            expectations: Expectations::default(),
            is_in_use: has_explicit_topics,
            started: Instant::now(),
            progress: Progress::default(),
            left_topics: LeftTopics::default(),
            history: History {
                every_s: every.as_secs_f64(),
                ..History::default()
            },
        }
    }

    pub(crate) fn expecting(self, expectations: Expectations) -> Self {
        Self {
            expectations,
            ..self
        }
    }

    /// Queries the cluster. On failure the snapshot has an error and no statistics, since stale ones would mislead an
    /// autoscaler.
    pub(crate) fn read(&mut self, group: &Group) -> Status {
        let snapshot = self
            .fetch(group)
            .unwrap_or_else(|error| Status::of_error(&error));
        let History {
            done, remaining, ..
        } = &mut self.history;
        if done.len() == HISTORY_SAMPLES {
            done.pop_front();
            remaining.pop_front();
        }
        done.push_back(snapshot.recent.done_per_s);
        remaining.push_back(snapshot.totals.remaining);
        Status {
            group: group.id().to_owned(),
            at_ms: Timestamp::now().as_millisecond(),
            history: self.history.clone(),
            ..snapshot
        }
    }

    fn fetch(&mut self, group: &Group) -> Result<Status, GroupError> {
        let mut positions = fetch_positions(
            group,
            if self.has_explicit_topics {
                &self.topics
            } else {
                &[]
            },
        )?;
        positions.retain(|position| {
            self.topics.is_empty()
                || self
                    .topics
                    .iter()
                    .any(|topic| **topic == *position.tp.topic)
        });
        let state = group.state()?;
        set_owners(&mut positions, &state);
        let has_commits = !positions.is_empty();
        if self.topics.is_empty() {
            self.left_topics.remove_from(&mut positions, &state);
        }
        let snapshot = if !has_commits && self.has_explicit_topics {
            Status::failed(
                &"the group has no commit in a topic that exists: check the group and topic names",
            )
        } else {
            self.compare(
                &positions,
                &self.due_ends(group, &positions)?,
                state.members,
                self.started.elapsed(),
            )
        };
        Ok(Status {
            is_gone: state.liveness() == Liveness::Absent,
            left_topics: self.left_topics.names(),
            state: Some(state.name),
            members: Some(state.members),
            ..snapshot
        })
    }

    fn due_ends(
        &self,
        group: &Group,
        positions: &[PartitionPosition],
    ) -> Result<DueEnds, GroupError> {
        let Some(delay) = self.expectations.delay else {
            return Ok(DueEnds::new());
        };
        let partitions = Vec::from_iter(positions.iter().map(|position| position.tp.clone()));
        let due_until = Timestamp::now()
            .as_millisecond()
            .saturating_sub(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX));
        let offsets = group.offsets_at(&partitions, due_until.max(0))?;
        Ok(offsets
            .into_iter()
            .filter_map(|(tp, offset)| Some((tp, offset.ok()??)))
            .collect())
    }

    fn compare(
        &mut self,
        positions: &[PartitionPosition],
        due_ends: &DueEnds,
        members: usize,
        now: Duration,
    ) -> Status {
        let (remaining, committed_lag) = totals(positions);
        self.is_in_use |= members > 0;
        let presence = Members {
            are_present: members > 0,
            are_expected: self.is_in_use && !self.expectations.scales_to_zero,
        };
        let Findings {
            throughput,
            trend,
            delayed,
            stalled_for,
            troubles,
        } = self.progress.compare(positions, due_ends, presence, now);
        let partitions: Vec<_> = positions.iter().map(Partition::of).collect();
        let error = partitions
            .iter()
            .zip(positions)
            .filter(|(_, position)| position.log.is_err() || !has_foreign_metadata(position))
            .find_map(|(partition, _)| partition.error.as_deref());
        let verdict = Verdict::of(&Observation {
            subject: Subject::Group {
                members,
                committed_lag: committed_lag.unwrap_or(0),
                error,
                stalled_for,
            },
            troubles: &troubles,
            trouble_count: troubles.len(),
            partitions: partitions.len(),
            remaining: remaining.unwrap_or(0).saturating_sub(delayed),
            trend,
        });
        Status {
            totals: Totals {
                remaining,
                committed_lag,
                troubles: troubles.len(),
                ..Totals::default()
            },
            recent: RecentRates {
                done_per_s: throughput,
                growth_per_s: trend.and_then(|trend| trend.growth),
                catch_up_s: trend
                    .and_then(|trend| trend.catch_up())
                    .map(|time| time.as_secs()),
                dead_letters_last_hour: None,
            },
            troubles: troubles
                .iter()
                .take(MAX_PROBLEMS)
                .map(Problem::of)
                .collect(),
            partitions,
            ..Status::with_verdict(&verdict)
        }
    }
}

/// Returns true if the offset metadata is in no format of a hole map. Other consumers may store anything there, and
/// the committed offset alone gives their lag.
fn has_foreign_metadata(position: &PartitionPosition) -> bool {
    position
        .error()
        .is_some_and(|error| matches!(error.name, "kafka_streams" | "unknown_magic" | "bad_text"))
}

impl Status {
    /// Returns the snapshot of a poll whose request failed.
    pub(crate) fn of_error(error: &GroupError) -> Self {
        Self {
            is_gone: !matches!(error, GroupError::NoAnswer { .. }),
            ..Self::failed(error)
        }
    }

    fn failed(error: &impl ToString) -> Self {
        let error = error.to_string();
        let verdict = Verdict::of(&Observation {
            subject: Subject::Group {
                members: 0,
                committed_lag: 0,
                error: Some(&error),
                stalled_for: Duration::ZERO,
            },
            troubles: &[],
            trouble_count: 0,
            partitions: 0,
            remaining: 0,
            trend: None,
        });
        Self {
            error: Some(error),
            ..Self::with_verdict(&verdict)
        }
    }

    fn with_verdict(verdict: &Verdict) -> Self {
        Self {
            verdict: verdict.to_json(),
            severity: verdict.level.severity(),
            ..Self::default()
        }
    }
}

impl Problem {
    fn of(trouble: &Trouble) -> Self {
        Self {
            kind: trouble.kind.name().to_owned(),
            level: Level::of(trouble).name().to_owned(),
            runbook: trouble.kind.runbook().to_owned(),
            topic: trouble.topic.as_deref().map(str::to_owned),
            partition: trouble.partition().map(|only| only.partition),
            partitions: trouble.partitions.clone(),
            offset: trouble.offset,
            since_s: Some(trouble.lasting.as_secs_f64().round()),
            behind: trouble.behind,
            growth_per_s: trouble.growth,
            ..Self::default()
        }
    }
}

impl Partition {
    fn of(position: &PartitionPosition) -> Self {
        let start = position.starting_progress().ok();
        let window = start
            .as_ref()
            .zip(position.log_end())
            .map(|(progress, end)| Window::new(&progress.clipped(), end).cells());
        let log_error = position.log.as_ref().err().map(ToString::to_string);
        Self {
            topic: position.tp.topic.to_string(),
            partition: position.tp.partition,
            member: position.owner.clone(),
            committed: position.committed().map(|commit| commit.offset),
            log_end: position.log_end(),
            remaining: position.remaining(),
            committed_lag: position.lag(),
            holes: start.as_ref().map(|progress| holes(progress.map())),
            keys_deferred: start
                .as_ref()
                .map_or(0, |progress| progress.key_offsets().len()),
            window: Some(window.unwrap_or_default()),
            paused: Vec::new(),
            error: log_error.or(position.error().map(|error| error.detail)),
        }
    }
}
