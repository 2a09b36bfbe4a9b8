//! `--until-end`: waits until the whole group has passed the log ends that the run saw at its start.
//!
//! A member that waited only for its own partitions would leave before those of a crashed member are reassigned.

use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use keyway::__private::{OffsetTargets, partition_list, topics_matching};
use keyway::group::{Group, GroupError};
use keyway::{Status, TopicPartition};

/// The interval between two reads of the commits, which by default change once a second.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The offsets that remain; `None` until the log ends are known.
type Update = Result<Option<OffsetTargets>, GroupError>;

/// The state of `--until-end`. A thread makes its requests, until this is dropped.
pub(crate) struct UntilEnd {
    updates: Receiver<Update>,
    targets: Option<OffsetTargets>,
    pub(super) stall_timeout: Option<Duration>,
    /// The `--delay`, after which all records that existed at the start are due.
    delay: Duration,
    started_at: Instant,
    progressed_at: Instant,
}

impl UntilEnd {
    pub(crate) fn start(
        group: Group,
        topics: Vec<String>,
        stall_timeout: Option<Duration>,
        delay: Duration,
    ) -> io::Result<Self> {
        let (sender, updates) = mpsc::channel();
        let thread = thread::Builder::new().name("keyway-until-end".to_owned());
        thread.spawn(move || watch(&group, &topics, &sender))?;
        let now = Instant::now();
        Ok(Self {
            updates,
            targets: None,
            stall_timeout,
            delay,
            started_at: now,
            progressed_at: now,
        })
    }

    /// Returns true once the end is reached, or an error if it won't be.
    pub(super) fn poll(&mut self, status: &Status, now: Instant) -> Result<bool, String> {
        for update in self.updates.try_iter() {
            let targets =
                update.map_err(|error| format!("--until-end can't follow the group: {error}"))?;
            if targets != self.targets {
                (self.targets, self.progressed_at) = (targets, now);
            }
        }
        let behind = self.targets.as_ref().map(OffsetTargets::behind);
        if behind.as_ref().is_some_and(Vec::is_empty) {
            // A new group has to commit its start offsets. Otherwise `--start latest` would skip all until the next run.
            let has_joined = !status.partitions.is_empty() || status.idle_for.is_some();
            return Ok(has_joined && status.restoring.is_empty());
        }
        let due_for = now
            .duration_since(self.started_at)
            .saturating_sub(self.delay);
        let stalled_for = now.duration_since(self.progressed_at).min(due_for);
        match self.stall_timeout {
            Some(timeout) if stalled_for >= timeout => Err(stall_error(timeout, behind.as_deref())),
            _ => Ok(false),
        }
    }
}

fn stall_error(timeout: Duration, behind: Option<&[TopicPartition]>) -> String {
    match behind {
        Some(behind) => format!(
            "gave up after {timeout:?} without progress: the group has not reached the end of {}. \
             `keyway group inspect` shows the incomplete records. Also check for open transactions",
            partition_list(behind)
        ),
        None => format!(
            "gave up after {timeout:?}: the log ends can't be read. Check that each topic exists, and has leaders"
        ),
    }
}

fn watch(group: &Group, topics: &[String], updates: &Sender<Update>) {
    let mut targets: Option<OffsetTargets> = None;
    loop {
        let result = match &mut targets {
            Some(targets) => targets.poll(group),
            None => log_ends(group, topics).map(|ends| targets = ends),
        };
        let update = match result {
            // The member has the same errors, and the supervisor has timeouts for them.
            Ok(()) | Err(GroupError::NoAnswer { .. } | GroupError::Refused { .. }) => {
                Ok(targets.clone())
            }
            Err(error) => Err(error),
        };
        if updates.send(update).is_err() {
            return;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Returns `None` while a topic is missing, or a partition has no leader.
fn log_ends(group: &Group, topics: &[String]) -> Result<Option<OffsetTargets>, GroupError> {
    let mut names = BTreeSet::new();
    for topic in topics {
        let matches = topics_matching(group, topic)?;
        if matches.is_empty() {
            return Ok(None);
        }
        names.extend(matches);
    }
    let mut partitions = Vec::new();
    for name in names {
        let found = group.partitions_of(&name)?;
        if found.is_empty() {
            return Ok(None);
        }
        partitions.extend(found);
    }
    let ends = group.log_ends(&partitions)?.into_iter();
    let ends: Option<Vec<_>> = ends
        .map(|(partition, end)| Some((partition, end.ok()?.offset)))
        .collect();
    Ok(ends.as_deref().map(OffsetTargets::new))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use keyway::testing::TestEngine;
    use keyway::{Keyway, Record};

    use super::*;

    #[test]
    fn delay_and_progress_postpone_the_timeout() {
        let builder = Keyway::connect("b:1").group("g").topics(["t"]);
        let status = TestEngine::new(builder.handler(|_: &Record| ()))
            .unwrap()
            .status();
        let ((sender, updates), start) = (mpsc::channel(), Instant::now());
        let mut end = UntilEnd {
            updates,
            targets: None,
            stall_timeout: Some(Duration::from_secs(10)),
            delay: Duration::from_secs(100),
            started_at: start,
            progressed_at: start,
        };
        let mut poll = |second, partitions| {
            let ends =
                Vec::from_iter((0..partitions).map(|number| (TopicPartition::new("t", number), 5)));
            sender.send(Ok(Some(OffsetTargets::new(&ends)))).unwrap();
            end.poll(&status, start + Duration::from_secs(second))
        };
        for (second, partitions) in [(0, 3), (109, 3), (110, 2), (119, 2)] {
            assert_eq!(poll(second, partitions), Ok(false));
        }
        assert!(poll(120, 2).unwrap_err().contains("the end of t-0, t-1."));
    }
}
