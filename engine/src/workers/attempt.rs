//! One attempt: the steps around a handler's call, the same on whatever thread it runs.
//!
//! ```text
//!   admitted? -> started -> handler, panics caught -> `Ended`: log, observer -> verdict for the core
//! ```

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::slice;
use std::sync::Arc;

use keyway_core::{Finished, Task, TaskRef};

use super::ended::Ended;
use crate::context::Shared;
use crate::handler::EachFn;
use crate::observer::Observer;
use crate::panics::panic_text;
use crate::record::{Message, Record, SharedRecord};

/// Tells the observer that these records start.
///
/// # Panics
/// When the observer does; the caller counts that as the attempt's failure.
#[inline]
pub(super) fn announce_start(observer: Option<&dyn Observer>, records: &[Record]) {
    if let Some(observer) = observer {
        records.iter().for_each(|record| observer.started(record));
    }
}

/// Runs a handler of single records. `shared` is lent to the record for the call.
#[inline]
pub(super) fn run_each(
    handler: &EachFn,
    observer: Option<&dyn Observer>,
    task: Task<Message>,
    fence: u64,
    shared: Arc<Shared>,
) -> (Finished<Message>, Arc<Shared>) {
    let at = task.at;
    let message = match shared.tracer() {
        // Only a shared message has room for a span.
        Some(_) => Message::Shared(task.payload.into_shared()),
        None => task.payload,
    };
    let record = Record::new(message, &at, fence, shared);
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        announce_start(observer, slice::from_ref(&record));
        handler(&record)
    }));
    let ended = outcome.map_or_else(|panic| Ended::failed(panic_text(panic)), Ended::from);
    ended.finish(at, record, observer)
}

/// The worker's own reference to a record that its handler takes by value: it goes back to the core after the call.
pub(super) struct Kept {
    pub(super) at: TaskRef,
    pub(super) fence: u64,
    pub(super) native: Arc<SharedRecord>,
}

impl Kept {
    pub(super) fn new(task: Task<Message>, fence: u64) -> Self {
        Self {
            at: task.at,
            fence,
            native: task.payload.into_shared(),
        }
    }

    /// Makes the record that the handler takes.
    pub(super) fn record(&self, shared: &Arc<Shared>) -> Record {
        Record::new(
            Message::Shared(Arc::clone(&self.native)),
            &self.at,
            self.fence,
            Arc::clone(shared),
        )
    }

    /// Ends the attempt; see [`Ended::finish`].
    pub(super) fn finish(
        self,
        ended: Ended,
        observer: Option<&dyn Observer>,
        shared: Arc<Shared>,
    ) -> (Finished<Message>, Arc<Shared>) {
        let record = Record::new(Message::Shared(self.native), &self.at, self.fence, shared);
        ended.finish(self.at, record, observer)
    }
}
