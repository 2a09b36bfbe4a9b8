//! Decides whether a partition is so far behind that its wakes should wait.

use std::time::Duration;

use keyway::{PartitionStatus, Status};

/// A partition is far behind if its lag exceeds both limits. A busy partition that keeps up exceeds only the first, and
/// one with old timestamps only the second.
const MAX_LAG_RECORDS: u64 = 1_000;
const MAX_TIME_LAG: Duration = Duration::from_secs(10);

/// The progress through the records that a partition had when it was assigned. They may include wake records of its
/// previous owner, so nothing is sent before they are committed.
#[derive(Clone, Copy, Default)]
pub(crate) enum InitialBacklog {
    #[default]
    Unknown,
    Running {
        end: i64,
    },
    /// The records are finished, and committed once the member has made this many commits.
    Finished {
        by_commit: u64,
    },
    Committed,
}

impl InitialBacklog {
    /// Returns true if the partition has not committed its initial backlog, or has fallen far behind since.
    pub(crate) fn is_far_behind(&mut self, status: &Status, topic: &str, partition: i32) -> bool {
        let mut partitions = status.partitions.iter();
        let Some(part) = partitions
            .find(|part| part.partition.partition == partition && *part.partition.topic == *topic)
        else {
            return true;
        };
        self.advance(part, status.commits);
        let is_late = part
            .late
            .map_or(!part.caught_up, |late| late > MAX_TIME_LAG);
        !matches!(self, Self::Committed) || (is_late && part.lag() > Some(MAX_LAG_RECORDS))
    }

    fn advance(&mut self, part: &PartitionStatus, commits: u64) {
        if let (Self::Unknown, Some(end)) = (*self, part.log_end) {
            *self = Self::Running { end };
        }
        // The log's last records may never finish, if their keys are stuck.
        let is_idle = part.caught_up && part.late == Some(Duration::ZERO);
        if matches!(*self, Self::Running { end } if part.highest_complete >= end - 1 || is_idle) {
            // A commit that is in flight may have been planned earlier.
            *self = Self::Finished {
                by_commit: commits + 2,
            };
        }
        if matches!(*self, Self::Finished { by_commit } if !part.uncommitted || commits >= by_commit)
        {
            *self = Self::Committed;
        }
    }
}
