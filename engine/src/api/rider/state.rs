//! The rider state as the application implements it, and its adapter for the core.

use std::any::Any;
use std::fmt;

use keyway_rider::CellState;

use super::RiderContext;

/// The state of one partition, changed by the updates that handlers return, and encoded by your own code. A state that derives
/// serde's traits needs no encoding: implement `SerdeState` instead, with the feature `serde`.
///
/// [`apply`](Self::apply) runs on the member's thread, between two records, so it must be fast and must not block.
/// [`encode`](Self::encode) runs on another thread, on a copy. The commit waits for it.
/// A panic in any method stops the member, and leaves the last commit as it is.
pub trait RiderState: Clone + Send + Sync + 'static {
    /// The update that a handler returns with a finished record.
    type Update: Send + Sync + 'static;

    /// Applies the update of a completed record. Updates apply in the order in which records complete, not in that of their
    /// offsets. The committed state reflects each update exactly once.
    fn apply(&mut self, update: &Self::Update);

    /// Applies what a commit knows, such as the [stream time](RiderContext::timestamp). Default: nothing.
    ///
    /// It is called on the copy that the commit encodes. Once that is stored, it is called with the same context on the live
    /// state, on the member's thread. So change only `self`, and don't block.
    #[doc(alias("watermark", "stream_time"))]
    fn on_commit(&mut self, _commit: &RiderContext) {}

    /// Returns the state as a rider. `None` or no bytes mean that the state is empty, and remove the stored rider.
    ///
    /// If the state does not fit into `max_bytes`, return it anyway. The commit then waits for a shorter hole map. A state
    /// that fits beside none stops the member.
    fn encode(&self, max_bytes: usize) -> Option<Vec<u8>>;
}

/// What the function of [`Builder::rider_state`](crate::Builder::rider_state) may return: a [`RiderState`], or a `Result` of one.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a rider state",
    label = "must return a `RiderState`, or a `Result` of one whose error has `Display`",
    note = "for a `SerdeState`, call `serde_state` instead of `rider_state`"
)]
pub trait IntoRiderState {
    /// The state's type.
    type State: RiderState;

    /// Returns the state.
    ///
    /// # Errors
    /// If there is none, with the reason.
    fn into_rider_state(self) -> Result<Self::State, String>;
}

#[diagnostic::do_not_recommend]
impl<S: RiderState> IntoRiderState for S {
    type State = S;

    fn into_rider_state(self) -> Result<S, String> {
        Ok(self)
    }
}

impl<S: RiderState, E: fmt::Display> IntoRiderState for Result<S, E> {
    type State = S;

    fn into_rider_state(self) -> Result<S, String> {
        // In the alternate form, `anyhow` includes the source chain.
        self.map_err(|error| format!("{error:#}"))
    }
}

/// Lets the core keep a [`RiderState`], without knowing the type of a commit's context.
#[derive(Clone)]
pub(super) struct HandPacked<S>(pub(super) S);

impl<S: RiderState> CellState for HandPacked<S> {
    type Update = S::Update;

    fn apply(&mut self, update: &S::Update) {
        self.0.apply(update);
    }

    fn on_commit(&mut self, context: &dyn Any) {
        if let Some(commit) = context.downcast_ref::<RiderContext>() {
            self.0.on_commit(commit);
        }
    }

    fn encode(&self, max_bytes: usize) -> Result<Option<Vec<u8>>, String> {
        Ok(self.0.encode(max_bytes))
    }
}
