//! The reasons for which a stage does not start, or stops.

use std::sync::Arc;

use keyway::group::GroupError;
use keyway::{BuildError, Reason, StartError, StopReason, TopicPartition};

use crate::changelog::BadEntry;
use crate::store::StoreError;

/// The error of a stage that did not start, or has stopped without being asked to.
#[derive(Clone, thiserror::Error)]
#[error("`{group}`: {fault}")]
pub struct StageError {
    group: String,
    fault: Arc<Fault>,
}

impl StageError {
    pub(crate) fn new(group: &str, fault: impl Into<Fault>) -> Self {
        Self {
            group: group.to_owned(),
            fault: Arc::new(fault.into()),
        }
    }

    /// Returns the stage's group, `application.stage`; the application's name if the error is of no one stage.
    pub fn group(&self) -> &str {
        &self.group
    }

    /// Returns the cause.
    pub fn fault(&self) -> &Fault {
        &self.fault
    }
}

/// Shows the advice too, since this is the form in which `main` and `unwrap` print an error.
impl std::fmt::Debug for StageError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// The cause of a [`StageError`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// The application's declaration can't work, such as with two stages of one name.
    #[error("{0}")]
    Declaration(String),
    /// Topics do not exist, or this client may not see them.
    #[error("these topics are missing: {}. Create them, or grant the right to describe them. A changelog needs cleanup.policy=compact and as many partitions as its source", .0.join(", "))]
    MissingTopics(Vec<String>),
    /// A changelog has another number of partitions than its source.
    #[error(
        "the changelog `{changelog}` has {has} partition(s), and its source has {needs}: create it with {needs}"
    )]
    ChangelogPartitions {
        /// The changelog.
        changelog: String,
        /// Its partitions.
        has: usize,
        /// The partitions of its source.
        needs: usize,
    },
    /// A changelog is not cleaned by compaction alone, so retention would delete the state of quiet keys.
    #[error(
        "the retention of the changelog `{0}` would delete state: set cleanup.policy=compact, without `delete`"
    )]
    NotCompacted(String),
    /// The source of a fold has got more partitions while the stage ran.
    #[error(
        "{0} was added to the source of a fold, so keys have moved away from their state: fold again with a new stage name and a new changelog"
    )]
    PartitionAdded(TopicPartition),
    /// Logic has sent to a topic that its stage does not declare.
    #[error(
        "an emission goes to `{0}`, which is no sink of the stage: declare it with `Stage::sink`"
    )]
    UndeclaredSink(&'static str),
    /// A step has asked for a wake, and its fold has no function for wakes.
    #[error(
        "a step calls `wake_at`, and its fold takes no wakes: declare it with `Stage::fold_with_wakes`"
    )]
    UndeclaredWake,
    /// The state holds a record that would run again. Usually the group was reset or renamed, or its offsets have expired.
    #[error(
        "the changelog {changelog} holds the source's record at offset {offset}, which the group calls incomplete, so it would count twice: put the group's offsets back, or fold again with a new stage name and a new changelog"
    )]
    Parted {
        /// The partition of the changelog.
        changelog: TopicPartition,
        /// The offset in the source.
        offset: i64,
    },
    /// A newer version of the program has written state.
    #[error(
        "the changelog {changelog} has state of schema {found}, and this program knows {known}: deploy the newer program"
    )]
    NewerSchema {
        /// The partition of the changelog.
        changelog: TopicPartition,
        /// The schema that was written.
        found: u16,
        /// The schema of the program.
        known: u16,
    },
    /// A record of the changelog is no entry.
    #[error(
        "the record of {changelog} at offset {offset} is no entry of a changelog, {error}: give the fold a topic that nothing else writes to"
    )]
    BadEntry {
        /// The partition of the changelog.
        changelog: TopicPartition,
        /// The offset there.
        offset: i64,
        /// The flaw.
        error: BadEntry,
    },
    /// The codec or the upgrade can't read a state. Usually its type was changed without a new schema.
    #[error(
        "the state in `{changelog}` that the record {record} needs can't be read: {reason}. If its type has changed, declare that with `State::schema`"
    )]
    UnreadableState {
        /// The changelog as it was declared.
        changelog: &'static str,
        /// The source record.
        record: keyway::RecordId,
        /// The codec's reason.
        reason: Reason,
    },
    /// The store has failed, as on a full disk.
    #[error(
        "the store has failed: {0}. Its files may be deleted, since the changelog has all state"
    )]
    Store(#[from] StoreError),
    /// The cluster does not answer, or refuses.
    #[error(transparent)]
    Cluster(#[from] GroupError),
    /// The engine refuses a setting.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The engine can't start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The engine has stopped for a reason of its own.
    #[error(transparent)]
    Stopped(#[from] StopReason),
}
