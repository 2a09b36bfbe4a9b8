//! Per-partition state that advances with the committed offset: the second kind of rider.
//!
//! A rider supplier is called at commit time, and sees the application's state at that moment, which may be ahead of
//! the commit's offset and map. A [`CellState`] is updated with each completed record instead, so that rider, offset
//! and map are always consistent.

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use thiserror::Error;

/// The state in a [`StateCell`]. The engine implements it around the application's `RiderState`.
pub trait CellState: Clone + Send + Sync + 'static {
    /// The update that a handler returns with a finished record.
    type Update: Send + Sync + 'static;

    /// Applies the update of a completed record.
    fn apply(&mut self, update: &Self::Update);

    /// Applies a commit's context, whose type only the driver knows.
    fn on_commit(&mut self, _context: &dyn Any) {}

    /// Returns the state as a rider, or `None` if it is empty.
    ///
    /// # Errors
    /// If the state can't be encoded, with the reason.
    fn encode(&self, max_bytes: usize) -> Result<Option<Vec<u8>>, String>;
}

/// A type-erased update, passed from a handler to the rider state of the record's partition.
#[derive(Clone)]
pub struct Update(Option<Arc<dyn Any + Send + Sync>>);

impl Update {
    /// Returns an update for a state whose `Update` type is `U`.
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
    /// `on_commit` panicked.
    #[error("`RiderState::on_commit` panicked")]
    CommitPanicked,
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
    pub fn new<S: CellState>(state: S) -> Self {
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
        self.change(StateFault::Panicked, |state| state.apply(update.get()))
    }

    /// Applies the context of a stored commit to the state.
    ///
    /// # Errors
    /// As [`apply`](Self::apply).
    pub fn on_commit(&mut self, context: &dyn Any) -> Result<(), StateFault> {
        self.change(StateFault::CommitPanicked, |state| {
            state.on_commit(context);
            Ok(())
        })
    }

    fn change(
        &mut self,
        on_panic: StateFault,
        change: impl FnOnce(&mut Box<dyn ErasedState>) -> Result<(), StateFault>,
    ) -> Result<(), StateFault> {
        // Take the state out first, so that a panic can't leave it half updated.
        let mut cell = self.0.take().ok_or(StateFault::Lost)?;
        let applied = catch_unwind(AssertUnwindSafe(|| change(&mut cell)));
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
                Err(on_panic)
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
    ///
    /// # Errors
    /// As [`CellState::encode`].
    pub fn encode(&self, max_bytes: usize) -> Result<Option<Vec<u8>>, String> {
        self.0.encode(max_bytes)
    }

    /// Returns a copy to which a commit's context is applied. The application's panics are not caught.
    #[must_use]
    pub fn for_commit(&self, context: &dyn Any) -> Self {
        Self(self.0.for_commit(context))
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
    fn on_commit(&mut self, context: &dyn Any);
    fn snapshot(&self) -> Arc<dyn Snapshot>;
    fn fork(&self) -> Box<dyn ErasedState>;
}

trait Snapshot: Send + Sync {
    fn encode(&self, max_bytes: usize) -> Result<Option<Vec<u8>>, String>;
    fn for_commit(&self, context: &dyn Any) -> Arc<dyn Snapshot>;
}

impl<S: CellState> ErasedState for Arc<S> {
    fn apply(&mut self, update: &(dyn Any + Send + Sync)) -> Result<(), StateFault> {
        let update = update.downcast_ref().ok_or(StateFault::WrongType)?;
        // This copies the state only while a commit still uses the last snapshot.
        Arc::make_mut(self).apply(update);
        Ok(())
    }

    fn on_commit(&mut self, context: &dyn Any) {
        CellState::on_commit(Arc::<S>::make_mut(self), context);
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        Arc::<S>::clone(self)
    }

    fn fork(&self) -> Box<dyn ErasedState> {
        Box::new(Arc::<S>::clone(self))
    }
}

impl<S: CellState> Snapshot for S {
    fn encode(&self, max_bytes: usize) -> Result<Option<Vec<u8>>, String> {
        CellState::encode(self, max_bytes)
    }

    fn for_commit(&self, context: &dyn Any) -> Arc<dyn Snapshot> {
        let mut state = self.clone();
        CellState::on_commit(&mut state, context);
        Arc::new(state)
    }
}
