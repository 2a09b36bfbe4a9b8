//! The trait of observers, which are called as records and partitions come and go.

use crate::hooks::Stored;
use crate::kafka::TopicPartition;
use crate::record::Record;

/// Gets a call for each thing that happens to a record or a partition, at the moment it happens. Set one with
/// [`Builder::observer`](crate::Builder::observer), or several with [`Builder::add_observer`](crate::Builder::add_observer).
/// Every method does nothing unless it is implemented.
///
/// Calls come from several of the engine's threads at the same time, and each thread waits for the return. So a method must be
/// fast, and must not wait for the engine. A panic is logged and changes nothing, but one in [`started`](Self::started) fails
/// the attempt.
///
/// ```
/// use std::sync::atomic::{AtomicU64, Ordering};
/// use keyway::{Observer, Record};
///
/// #[derive(Default)]
/// struct Failures(AtomicU64);
///
/// impl Observer for Failures {
///     fn failed(&self, record: &Record, error: &str) {
///         self.0.fetch_add(1, Ordering::Relaxed);
///         eprintln!("{}, attempt {}: {error}", record.id(), record.attempt());
///     }
/// }
/// # let _ = keyway::Keyway::builder(keyway::ClientConfig::new()).observer(Failures::default());
/// ```
pub trait Observer: Send + Sync + 'static {
    /// An attempt begins: the handler is called after this returns.
    fn started(&self, record: &Record) {
        let _ = record;
    }

    /// The record is done. If it has outputs, the broker has acknowledged them; in transactional mode they are written later,
    /// with the transaction. Called before the next record of the lane starts, and before a commit covers the record.
    fn done(&self, record: &Record) {
        let _ = record;
    }

    /// The record was passed over, by its handler or after its last attempt, and is complete. Calls [`done`](Self::done)
    /// unless it is implemented.
    fn skipped(&self, record: &Record) {
        self.done(record);
    }

    /// The broker has acknowledged the record's dead letter, and the record is complete. Calls [`done`](Self::done) unless it
    /// is implemented. Called before the next record of the lane starts, and before a commit covers the record.
    fn dead(&self, record: &Record) {
        self.done(record);
    }

    /// The attempt failed. `error` is the handler's error, the text of its panic, or its reason for another attempt, for a
    /// dead letter or for the engine's end.
    fn failed(&self, record: &Record, error: &str) {
        let _ = (record, error);
    }

    /// The record waits for its causes, and its key waits with it. Only with causal delivery.
    fn held(&self, partition: &TopicPartition, offset: i64, key: Option<&[u8]>) {
        let _ = (partition, offset, key);
    }

    /// The causes of a waiting record are done, and it may start. Only with causal delivery.
    fn released(&self, partition: &TopicPartition, offset: i64, key: Option<&[u8]>) {
        let _ = (partition, offset, key);
    }

    /// The committed offset of a new partition is known. Called just before [`assigned`](Self::assigned). `None` if the group
    /// has committed none, or committed it for a topic that was deleted since: the partition then starts where
    /// [`Builder::start_at`](crate::Builder::start_at) says.
    fn restored(&self, partition: &TopicPartition, committed: Option<i64>) {
        let _ = (partition, committed);
    }

    /// The partition is assigned to this member, and its records may start.
    fn assigned(&self, partition: &TopicPartition) {
        let _ = partition;
    }

    /// The partition is given back, at a revoke or at the engine's end: none of its records starts any more.
    fn revoked(&self, partition: &TopicPartition) {
        let _ = partition;
    }

    /// The partition was lost: another member may have it already. A record that a worker is just taking up may still start,
    /// and no other. Attempts that end after this have no effect.
    fn lost(&self, partition: &TopicPartition) {
        let _ = partition;
    }

    /// An assignment is over, and its last commit is stored or given up: the moment to close what belongs to the partition.
    ///
    /// Called once for each [`assigned`](Self::assigned): after a revoke, just before [`lost`](Self::lost), at the engine's
    /// end, and when a partition begins anew from its commit. Not called after [`Engine::abandon`](crate::Engine::abandon).
    /// A handler that was not waited for may still run, without effect on commits.
    fn left(&self, partition: &TopicPartition) {
        let _ = partition;
    }

    /// The broker stored a commit, here as values: the moment for a checkpoint. Called on the engine's own thread, before the
    /// next commit is made, and never after [`left`](Self::left). A commit without an answer by then may be stored all the same.
    fn stored(&self, commit: &Stored<'_>) {
        let _ = commit;
    }

    /// The broker stored a commit: `offset` is the next offset to read, `metadata` the text beside it.
    fn committed(&self, partition: &TopicPartition, offset: i64, metadata: &str) {
        let _ = (partition, offset, metadata);
    }
}
