//! Hooks for programs that keep state beside their records. `docs/hooks.md` shows them together.
//!
//! | to | use |
//! |---|---|
//! | load a partition's state before its first record | [`Builder::prepare`](crate::Builder::prepare), with a [`Preparation`] |
//! | write state once for each transaction | [`Builder::commit_outputs`](crate::Builder::commit_outputs), with [`Completing`] |
//! | learn what is committed | [`Observer::stored`], with [`Stored`] |
//! | close a partition's store | [`Observer::left`] |
//! | send without a record | [`Engine::send`](crate::Engine::send), or a [`Sender`] |
//!
//! The first four are called on the engine's own thread, one at a time. No record is fetched or handed out meanwhile, so keep
//! them short.

mod assignment;
mod completing;
pub(crate) mod observers;
mod preparation;
mod reading;
mod sender;
mod stored;

use std::sync::Arc;

use keyway_offsets::{HoleMap, Offset};

pub use self::assignment::AssignmentId;
pub use self::completing::{Completing, DoneRecord};
pub use self::preparation::{Preparation, Preparing};
pub(crate) use self::preparation::{Prepared, Preparers, Progress, Work};
pub(crate) use self::reading::{Logs, Visit, refused};
pub(crate) use self::sender::SendRequest;
pub use self::sender::{Receipt, SendError, Sender};
pub use self::stored::Stored;
use crate::observer::Observer;
use crate::outcome::Reason;
use crate::riders::Assigned;

type Prepare = dyn Fn(&Assigned, Preparation) + Send + Sync;
pub(crate) type Make = dyn Fn(&Completing<'_>) -> Result<(), Reason> + Send + Sync;

/// The application's hooks.
#[derive(Clone, Default)]
pub(crate) struct Hooks {
    pub(crate) prepare: Option<Arc<Prepare>>,
    pub(crate) commit_outputs: Option<Arc<Make>>,
    /// The observers of [`Builder::add_observer`](crate::Builder::add_observer).
    pub(crate) observers: Vec<Arc<dyn Observer>>,
}

fn is_complete(map: &HoleMap, offset: i64) -> bool {
    Offset::new(offset).map_or(offset < 0, |offset| map.is_complete(offset))
}
