//! Lifecycle callbacks for records and partitions.

use crate::api::hooks::Stored;
use crate::api::record::Record;
use crate::kafka::TopicPartition;

/// Receives a callback for each event in the life of a record or a partition, as it happens. Set one with
/// [`Builder::observer`](crate::Builder::observer), or several with
/// [`Builder::add_observer`](crate::Builder::add_observer). Every method does nothing unless it is implemented.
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
#[doc(alias("Listener", "RebalanceListener"))]
pub trait Observer: Send + Sync + 'static {
    /// An attempt begins: the handler is called after this returns.
    fn started(&self, record: &Record) {
        let _ = record;
    }

    /// The record is done: the broker has acknowledged its outputs, and those of the earlier records of its key. Called once,
    /// and before a commit covers the record. A record that runs again because an earlier one's output was rejected is
    /// [`started`](Self::started) again, without a call of this or of [`failed`](Self::failed) in between.
    ///
    /// On a route with outputs it comes from the engine's own thread, and later records of the key may have started. They
    /// have not with a keyed handler, `expire_after` or state hooks. In transactional mode it is called when the handler
    /// returns, and the outputs are written later.
    fn done(&self, record: &Record) {
        let _ = record;
    }

    /// The record was skipped and is complete: by its handler, after its last attempt, or as expired or superseded.
    /// Calls [`done`](Self::done)
    /// unless it is implemented.
    fn skipped(&self, record: &Record) {
        self.done(record);
    }

    /// The broker has acknowledged the record's dead letter, and the record is complete. Calls [`done`](Self::done) unless it
    /// is implemented. Called before the next record of the lane starts, and before a commit covers the record.
    fn dead(&self, record: &Record) {
        self.done(record);
    }

    /// The attempt failed. `error` is the handler's error, its panic message, or the reason that it gave for a retry, a
    /// dead letter or a stop. Also called for a call that was rejected as overloaded, or postponed its record.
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

    /// The partition is being revoked, by a rebalance or at shutdown: none of its records starts any more.
    fn revoked(&self, partition: &TopicPartition) {
        let _ = partition;
    }

    /// The partition was lost: another member may own it already. Only a record that a worker has just dequeued may
    /// still start. Attempts that end after this have no effect.
    fn lost(&self, partition: &TopicPartition) {
        let _ = partition;
    }

    /// An assignment has ended, and its final commit is stored or abandoned. Release the partition's resources here.
    ///
    /// Called once for each [`assigned`](Self::assigned): after a revoke, just before [`lost`](Self::lost), at
    /// shutdown, and when a partition restarts from its commit. Not called after
    /// [`Engine::abandon`](crate::Engine::abandon). A handler that outlasted the revoke wait may still be running,
    /// without effect on commits.
    fn left(&self, partition: &TopicPartition) {
        let _ = partition;
    }

    /// The broker stored a commit, given here as a typed view: the time to checkpoint. Called on the engine's own
    /// thread, before the next commit is made, and never after [`left`](Self::left). A commit that is unacknowledged by
    /// then may still be stored.
    fn stored(&self, commit: &Stored<'_>) {
        let _ = commit;
    }

    /// The broker stored a commit: `offset` is the next offset to read, and `metadata` is its offset metadata.
    ///
    /// To find out which records are complete, use [`stored`](Self::stored): the hole map in `metadata` does not say so
    /// for [deferred keys](crate::Builder::defer_keys).
    fn committed(&self, partition: &TopicPartition, offset: i64, metadata: &str) {
        let _ = (partition, offset, metadata);
    }
}
