//! Hooks for stateful applications. `docs/state.md` shows them together.
//!
//! | to | use |
//! |---|---|
//! | load a partition's state before its first record | [`Builder::prepare`](crate::Builder::prepare), with a [`Preparation`] |
//! | write state once for each transaction | [`Builder::commit_outputs`](crate::Builder::commit_outputs), with [`Completing`] |
//! | be notified of each commit | [`Observer::stored`], with [`Stored`] |
//! | close a partition's store | [`Observer::left`] |
//! | send outputs outside a handler | [`Engine::send`](crate::Engine::send), or a [`Sender`] |
//!
//! All hooks except `send` run on the engine's own thread, one at a time. No record is fetched or dispatched meanwhile,
//! so keep them short.

mod completeness;
mod completing;
mod fold_check;
mod log_reader;
pub(crate) mod observers;
mod preparation;
mod seek;
mod sender;
mod stored;
pub(crate) mod versions;

use std::sync::Arc;

use keyway_core::Epoch;

pub(crate) use self::completeness::Completeness;
pub use self::completing::{Completing, DoneRecord};
pub(crate) use self::fold_check::{CheckedFold, FoldCheck, FoldSettings};
pub(crate) use self::log_reader::{LogReader, Visit, Visited, fatal_read_error};
pub use self::preparation::{Preparation, Preparing};
pub(crate) use self::preparation::{Prepared, Preparers, Progress, Work, not_prepared};
pub(crate) use self::seek::{Seek, SeekEpochs};
pub(crate) use self::sender::SendRequest;
pub use self::sender::{Receipt, SendError, Sender};
pub use self::stored::Stored;
use crate::api::observer::Observer;
use crate::api::outcome::Reason;
use crate::api::record::Record;
use crate::api::rider::Assigned;
use crate::kafka::StatisticsCallback;

type PrepareFn = dyn Fn(&Assigned, Preparation) + Send + Sync;
pub(crate) type CommitOutputsFn = dyn Fn(&Completing<'_>) -> Result<(), Reason> + Send + Sync;

/// The application's hooks.
#[derive(Clone, Default)]
pub(crate) struct Hooks {
    pub(crate) prepare: Option<Arc<PrepareFn>>,
    pub(crate) has_external_offsets: bool,
    pub(crate) commit_outputs: Option<Arc<CommitOutputsFn>>,
    /// The observers of [`Builder::add_observer`](crate::Builder::add_observer).
    pub(crate) observers: Vec<Arc<dyn Observer>>,
    pub(crate) on_statistics: Option<StatisticsCallback>,
    pub(crate) folds: FoldSettings,
}

/// One assignment of one partition to this engine. A partition that is revoked and reassigned gets a new id.
///
/// A handler or an observer may still be called for a record after its partition was revoked, and even after it was
/// reassigned. Keep the id with your state, and don't touch the state if a record has a different id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AssignmentId(Epoch);

impl Preparation {
    /// Returns the assignment that is being prepared.
    pub fn assignment(&self) -> AssignmentId {
        AssignmentId(self.assignment.1)
    }
}

impl Record {
    /// Returns the assignment under which this attempt began.
    pub fn assignment(&self) -> AssignmentId {
        AssignmentId(self.prepared_epoch())
    }
}
