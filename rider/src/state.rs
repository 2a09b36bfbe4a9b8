//! Per-partition state that advances with the committed offset: the second kind of rider.
//!
//! A rider supplier is called at commit time, and sees the application's state at that moment, which may be ahead of
//! the commit's offset and map. A [`RiderState`] is updated with each completed record instead, so that rider, offset
//! and map are always consistent.

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use thiserror::Error;

/// The state of one partition, changed by the updates that handlers return.
///
/// [`apply`](Self::apply) runs on the member's thread, between two records, so it must be fast and must not block.
/// [`encode`](Self::encode) runs on another thread, on a copy that is made at most once per commit. The commit waits for it.
/// A panic in either stops the member, and leaves the last commit as it is.
pub trait RiderState: Clone + Send + Sync + 'static {
    /// The update that a handler returns with a finished record.
    type Update: Send + Sync + 'static;

    /// Applies the update of a completed record. Records complete in any order. The committed state reflects each
    /// update exactly once.
    fn apply(&mut self, update: &Self::Update);

    /// Returns the state as a rider. `None` or no bytes mean that the state is empty, and remove the stored rider.
    ///
    /// If the state does not fit into `max_bytes`, return it anyway. The commit then waits for a shorter hole map. A state
    /// that fits beside none stops the member.
    fn encode(&self, max_bytes: usize) -> Option<Vec<u8>>;
}

/// A type-erased [`RiderState::Update`], passed from a handler to the state of the record's partition.
#[derive(Clone)]
pub struct Update(Option<Arc<dyn Any + Send + Sync>>);

impl Update {
    /// Returns an update for a state whose [`RiderState::Update`] is `U`.
    pub fn new<U: Send + Sync + 'static>(update: U) -> Self {
        Self(Some(Arc::new(update)))
    }

    fn get(&self) -> &(dyn Any + Send + Sync) {
        // `None` only while the update is being dropped.
        self.0.as_deref().unwrap_or(&())
    }
}

/// Catches panics of the application's own `Drop`.
impl Drop for Update {
    fn drop(&mut self) {
        drop_catching_panic(self.0.take());
    }
}

impl fmt::Debug for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Update(..)")
    }
}

/// Compares identity and not contents: two updates are equal only if they are the same one.
impl PartialEq for Update {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(own), Some(other)) => Arc::ptr_eq(own, other),
            _ => false,
        }
    }
}

impl Eq for Update {}

/// The error that invalidated a rider state.
#[doc(alias = "StateError")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StateFault {
    /// `apply` panicked.
    #[error("`RiderState::apply` panicked")]
    Panicked,
    /// The handler returned an update of the wrong type.
    #[error("the handler returned an update whose type is not `RiderState::Update`")]
    WrongType,
    /// An earlier error has already invalidated the state.
    #[error("the rider state was already lost")]
    Lost,
}

/// The type-erased state of one partition.
pub struct StateCell(Option<Box<dyn ErasedState>>);

impl StateCell {
    /// Returns a cell that begins with `state`.
    pub fn new<S: RiderState>(state: S) -> Self {
        Self(Some(Box::new(Arc::new(state))))
    }

    /// Returns a cell whose state is lost, for a state that could not be created.
    pub const fn lost() -> Self {
        Self(None)
    }

    /// Applies an update to the state.
    ///
    /// # Errors
    /// If the update could not be applied. The state is lost then, since it would be wrong from that record on.
    pub fn apply(&mut self, update: &Update) -> Result<(), StateFault> {
        // Take the state out first, so that a panic can't leave it half updated.
        let mut cell = self.0.take().ok_or(StateFault::Lost)?;
        let applied = catch_unwind(AssertUnwindSafe(|| cell.apply(update.get())));
        match applied {
            Ok(Ok(())) => {
                self.0 = Some(cell);
                Ok(())
            }
            Ok(Err(fault)) => {
                drop_catching_panic(cell);
                Err(fault)
            }
            Err(panic) => {
                drop_catching_panic(panic);
                drop_catching_panic(cell);
                Err(StateFault::Panicked)
            }
        }
    }

    /// Returns a cell with the same state, which changes independently from here on.
    pub fn fork(&self) -> Self {
        Self(self.0.as_ref().map(|cell| cell.fork()))
    }

    /// Returns a snapshot of the state, or `None` if the state is lost.
    pub fn snapshot(&self) -> Option<StateSnapshot> {
        self.0.as_ref().map(|cell| StateSnapshot(cell.snapshot()))
    }
}

/// Catches panics of the application's own `Drop`.
impl Drop for StateCell {
    fn drop(&mut self) {
        if let Some(cell) = self.0.take() {
            drop_catching_panic(cell);
        }
    }
}

/// Drops an application value and catches any panic.
fn drop_catching_panic<T>(value: T) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(value))) {
        // Dropping the panic's payload may panic again, so it is leaked.
        std::mem::forget(panic);
    }
}

impl fmt::Debug for StateCell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() {
            "StateCell(..)"
        } else {
            "StateCell(lost)"
        })
    }
}

/// A snapshot of the rider state, taken when a commit is prepared.
#[derive(Clone)]
pub struct StateSnapshot(Arc<dyn Snapshot>);

impl StateSnapshot {
    /// Returns the state as a rider of at most `max_bytes` bytes. The application's result is not validated, and its
    /// panics are not caught.
    pub fn encode(&self, max_bytes: usize) -> Option<Vec<u8>> {
        self.0.encode(max_bytes)
    }
}

impl fmt::Debug for StateSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StateSnapshot(..)")
    }
}

/// Compares identity: two snapshots are equal only if they are the same one.
impl PartialEq for StateSnapshot {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for StateSnapshot {}

trait ErasedState: Send {
    fn apply(&mut self, update: &(dyn Any + Send + Sync)) -> Result<(), StateFault>;
    fn snapshot(&self) -> Arc<dyn Snapshot>;
    fn fork(&self) -> Box<dyn ErasedState>;
}

trait Snapshot: Send + Sync {
    fn encode(&self, max_bytes: usize) -> Option<Vec<u8>>;
}

impl<S: RiderState> ErasedState for Arc<S> {
    fn apply(&mut self, update: &(dyn Any + Send + Sync)) -> Result<(), StateFault> {
        let update = update.downcast_ref().ok_or(StateFault::WrongType)?;
        // This copies the state only while a commit still uses the last snapshot.
        Arc::make_mut(self).apply(update);
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        Arc::<S>::clone(self)
    }

    fn fork(&self) -> Box<dyn ErasedState> {
        Box::new(Arc::<S>::clone(self))
    }
}

impl<S: RiderState> Snapshot for S {
    fn encode(&self, max_bytes: usize) -> Option<Vec<u8>> {
        RiderState::encode(self, max_bytes)
    }
}
