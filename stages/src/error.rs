//! Errors that prevent a stage from starting, or stop it.

use std::sync::Arc;

use keyway::__private::NO_TIME_ROLL;
use keyway::group::GroupError;
use keyway::{BuildError, Reason, StartError, StopReason, TopicPartition};

use crate::changelog::BadEntry;
use crate::store::StoreError;

/// The error of a stage that failed to start or stopped unexpectedly.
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

    /// Returns the stage's group, `application.stage`, or the application's name if the error is not specific to a
    /// stage.
    pub fn group(&self) -> &str {
        &self.group
    }

    /// Returns the cause.
    #[doc(alias = "cause")]
    pub fn fault(&self) -> &Fault {
        &self.fault
    }
}

/// Same as `Display`, so that the advice is shown when `main` or `unwrap` prints the error.
impl std::fmt::Debug for StageError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// The consequence of a changed partition count, and how to recover. Folding the same source again does not help: a
/// key's records are now in two partitions.
const REPARTITION_ADVICE: &str = "keys have moved away from their state, and totals committed since the change may be wrong. Keep the changelog as it is. Let a stage copy the source into a new topic, and fold that with a new stage name and a new changelog";

/// The cause of a [`StageError`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "error kind")]
pub enum Fault {
    /// The application's declaration is invalid, for example two stages have the same name.
    #[error("{0}")]
    Declaration(String),
    /// Topics do not exist, or this client is not authorized to describe them.
    #[error("these topics are missing: {}. Create them, as with `Application::create_topics`, or grant the Describe ACL on them. A changelog needs \
         cleanup.policy=compact and as many partitions as its source", .0.join(", "))]
    MissingTopics(Vec<String>),
    /// A changelog's partition count differs from its source's.
    #[error(
        "the changelog `{changelog}` has {has} partition(s), and its source has {needs}. If the fold has never run, create the changelog with {needs}. If it has, and the source has gained partitions, {REPARTITION_ADVICE}"
    )]
    ChangelogPartitions {
        /// The changelog.
        changelog: String,
        /// The changelog's partition count.
        has: usize,
        /// The source's partition count.
        needs: usize,
    },
    /// A changelog's `cleanup.policy` is not exactly `compact`, so retention would delete the state of quiet keys.
    #[error(
        "the retention of the changelog `{0}` would delete state: set cleanup.policy=compact, without `delete`"
    )]
    NotCompacted(String),
    /// Partitions were added to a fold's source while the stage was running.
    #[error("{0} was added to the source of a fold, so {REPARTITION_ADVICE}")]
    PartitionAdded(TopicPartition),
    /// The state was built from a source with a different partition count.
    #[error(
        "the state in `{changelog}` was built from {built_with} source partition(s), and the source now has {has}, so {REPARTITION_ADVICE}"
    )]
    #[non_exhaustive]
    SourceRepartitioned {
        /// The changelog.
        changelog: String,
        /// The source's partition count as recorded in the changelog's entries.
        built_with: usize,
        /// The source's partition count.
        has: usize,
    },
    /// A changelog has lost its first records, to retention or to a `DeleteRecords` request. The local store is
    /// untouched.
    #[error(
        "the changelog {changelog} starts at offset {start}, so retention or a deletion has removed state, and keys would restart from `Default`: fold again with a new stage name and a new changelog, or accept the loss with `Application::accept_truncated_changelog`. The local store is kept"
    )]
    #[non_exhaustive]
    ChangelogTruncated {
        /// The partition of the changelog.
        changelog: TopicPartition,
        /// The changelog partition's log start offset.
        start: i64,
    },
    /// The stage's logic sent a record to a topic that is not declared as a sink.
    #[error(
        "a record was emitted to `{0}`, which is not a sink of the stage: declare it with `Stage::sink`"
    )]
    UndeclaredSink(&'static str),
    /// An emission's timestamp is so old that the retention of this sink can delete it before it is read. It was not sent.
    #[error(
        "the retention of `{0}` can delete an emission before it is read, because its timestamp is old: set {name}={value} on that topic, and start the stage again. If the sink is compacted, set cleanup.policy=compact or retention.ms=-1 instead",
        name = NO_TIME_ROLL.0,
        value = NO_TIME_ROLL.1
    )]
    SinkRetention(String),
    /// A step scheduled a wake (timer), but its fold has no wake handler.
    #[error(
        "a step calls `wake_at`, but its fold has no wake handler: declare it with `Stage::fold_with_wakes`"
    )]
    UndeclaredWake,
    /// The state is ahead of the committed offsets: it includes a record that would be processed again. Usually the
    /// group was reset or renamed, or its offsets have expired.
    #[error(
        "the changelog {changelog} includes the source record at offset {offset}, which the group has not \
         committed, so it would count twice: restore the group's offsets, or fold again with a new stage name and a \
         new changelog. If a reset has erased their hole map, you can also reset past the last record that has run, and \
         accept the loss that the next start names"
    )]
    #[doc(alias = "state ahead of offsets")]
    Parted {
        /// The partition of the changelog.
        changelog: TopicPartition,
        /// The offset of the uncommitted source record.
        offset: i64,
    },
    /// A newer version of the program has written state.
    #[error(
        "the changelog {changelog} has state of schema {found}, but this program supports only up to {known}: \
         deploy the newer program"
    )]
    NewerSchema {
        /// The partition of the changelog.
        changelog: TopicPartition,
        /// The schema version found in the changelog.
        found: u16,
        /// The highest schema version that this program supports.
        known: u16,
    },
    /// A record in the changelog is not a valid entry.
    #[error(
        "the record of {changelog} at offset {offset} is not a changelog entry, {error}: give the fold a topic that \
         nothing else writes to"
    )]
    BadEntry {
        /// The partition of the changelog.
        changelog: TopicPartition,
        /// The record's offset in the changelog.
        offset: i64,
        /// What is wrong with the record.
        error: BadEntry,
    },
    /// The codec or the upgrade can't read a state. Usually its type was changed without a new schema.
    #[error(
        "the state in `{changelog}` that the record {record} needs can't be read: {reason}. If its type has changed, declare that with `State::schema`"
    )]
    UnreadableState {
        /// The changelog topic's declared name.
        changelog: &'static str,
        /// The source record.
        record: keyway::RecordId,
        /// The codec's error.
        reason: Reason,
    },
    /// The state store failed, for example on a full disk.
    #[error(
        "the store has failed: {0}. Its files may be deleted, since the changelog has all state"
    )]
    Store(#[from] StoreError),
    /// [`Application::create_topics`](crate::Application::create_topics) has failed.
    #[error("the topic `{topic}` was not created: {error}")]
    #[non_exhaustive]
    TopicNotCreated {
        /// The topic's name in the cluster.
        topic: String,
        /// The cluster's error.
        error: Box<GroupError>,
    },
    /// The cluster did not respond, or rejected a request.
    #[error(transparent)]
    Cluster(#[from] GroupError),
    /// The engine rejected a setting.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The engine can't start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The stage's engine stopped with an error that the stage did not cause.
    #[error(transparent)]
    Stopped(#[from] StopReason),
}
