//! Stores: a member's copy of the committed state.
//!
//! The changelog is the truth, and a store gets only what is committed there. So a store needs no rollback and no `fsync`. To
//! write one, implement [`Stores`] and [`Store`], and call [`conformance`] in a test.

mod conformance;
#[cfg(feature = "fjall")]
mod fjall;
mod memory;

use std::sync::Arc;

use keyway::TopicPartition;

pub use self::conformance::conformance;
#[cfg(feature = "fjall")]
pub use self::fjall::Fjall;
pub use self::memory::Memory;

/// The longest key of a fold, in bytes: half of the 64 KiB at which embedded stores commonly end. A record with a longer
/// one fails, whichever store is used.
pub const MAX_KEY_BYTES: usize = 32 << 10;

/// A key or an entry, which a store may keep without a copy.
pub type Shared = Arc<[u8]>;

/// The place of an application's stores.
pub trait Stores: Send + Sync + 'static {
    /// Opens the store of one partition of a changelog, which is dropped when the partition has left. A call that outlives
    /// its assignment may still read the store that was opened before, but nothing writes to that any more.
    ///
    /// # Errors
    /// When it can't be opened. The stage stops.
    fn open(&self, changelog: &TopicPartition) -> Result<Box<dyn Store>, StoreError>;

    /// Returns true if a store that is opened again has what was written to it. Otherwise it must be empty.
    fn is_durable(&self) -> bool;
}

/// The entries of one partition of a changelog. An error of any method stops the stage.
pub trait Store: Send + Sync {
    /// Returns a key's entry. Called by several threads at once, also during a write of other keys.
    fn get(&self, key: &[u8]) -> Result<Option<Shared>, StoreError>;

    /// Writes a batch. A crash may lose the latest batches, each as a whole, but none before one that survives.
    ///
    /// Called by one thread at a time. After the restore that is the engine's own, so it should not wait for a disk.
    fn write(&self, batch: &Batch) -> Result<(), StoreError>;

    /// Returns the checkpoint of the last batch; `None` only if the store is empty.
    fn checkpoint(&self) -> Result<Option<Vec<u8>>, StoreError>;

    /// Returns all keys that have a wake, with its time, in any order.
    fn wakes(&self) -> Result<Vec<(Shared, i64)>, StoreError>;

    /// Removes entries, wakes and checkpoint. A crash leaves all of them or none.
    fn clear(&mut self) -> Result<(), StoreError>;
}

/// Changes that a store writes together. `None` removes, and of two changes of one key the later one counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Keys with their entries. A key may be empty, and has at most [`MAX_KEY_BYTES`].
    pub entries: Vec<(Shared, Option<Shared>)>,
    /// Keys with the times of their wakes. They are kept apart so that a start need not read all entries.
    pub wakes: Vec<(Shared, Option<i64>)>,
    /// A few bytes that replace the checkpoint.
    pub checkpoint: Vec<u8>,
}

/// The error of a store. Its text is logged, so it should quote no key and no entry.
#[derive(Clone, Debug, thiserror::Error)]
#[error(transparent)]
pub struct StoreError(Arc<dyn std::error::Error + Send + Sync>);

impl StoreError {
    /// Wraps an error or a text.
    pub fn new(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self(error.into().into())
    }
}
