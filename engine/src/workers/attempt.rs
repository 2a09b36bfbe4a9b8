//! One attempt at a record: the steps around the handler call, which are the same for every kind of worker.
//!
//! ```text
//!   admitted? -> started -> handler, panics caught -> `AttemptResult`: log, observer -> report to the core
//! ```

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::slice;
use std::sync::Arc;

use keyway_core::{Task, TaskRef, TaskResult};

use super::RouteContext;
use super::attempt_result::{AttemptResult, done_verdict};
use super::run_ahead::Behind;
use crate::api::context::Shared;
use crate::api::handler::EachFn;
use crate::api::observer::Observer;
use crate::api::outcome::Reason;
use crate::api::record::{Message, Record, SharedRecord};

/// Notifies the observer that these records are starting.
///
/// # Panics
/// If the observer panics. The caller counts that as a failed attempt.
#[inline]
pub(super) fn notify_started(observer: Option<&dyn Observer>, records: &[Record]) {
    if let Some(observer) = observer {
        records.iter().for_each(|record| observer.started(record));
    }
}

/// Runs a per-record handler. `shared` is moved into the record for the call and returned, which saves a reference
/// count update.
#[inline]
pub(super) fn run_each(
    handler: &EachFn,
    route: &RouteContext,
    task: Task<Message>,
    fence: u64,
    shared: Arc<Shared>,
) -> (TaskResult<Message>, Arc<Shared>) {
    let at = task.at;
    let message = match shared.tracer() {
        // Only a shared message can hold a trace span.
        Some(_) => Message::Shared(task.payload.into_shared()),
        None => task.payload,
    };
    let record = Record::new(message, &at, fence, shared);
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        notify_started(route.observer.as_deref(), slice::from_ref(&record));
        handler(&record)
    }));
    let result = outcome.map_or_else(
        |panic| AttemptResult::failed(Reason::panicked(panic)),
        AttemptResult::from,
    );
    result.finish(at, record, route, Behind::Nothing)
}

/// The worker's own reference to a record that the handler takes by value. It is returned to the core after the call.
pub(super) struct RetainedRecord {
    pub(super) at: TaskRef,
    pub(super) fence: u64,
    pub(super) native: Arc<SharedRecord>,
}

impl RetainedRecord {
    pub(super) fn new(task: Task<Message>, fence: u64) -> Self {
        Self {
            at: task.at,
            fence,
            native: task.payload.into_shared(),
        }
    }

    /// Creates the record that is passed to the handler.
    pub(super) fn record(&self, shared: &Arc<Shared>) -> Record {
        Record::new(
            Message::Shared(Arc::clone(&self.native)),
            &self.at,
            self.fence,
            Arc::clone(shared),
        )
    }

    /// Like [`RetainedRecord::finish`], for a caller that has no reference of its own to `shared`. A plain success needs
    /// none, which saves two updates of a reference count that all threads share.
    #[inline]
    pub(super) fn finish_in(
        self,
        result: AttemptResult,
        route: &RouteContext,
    ) -> TaskResult<Message> {
        let shared = &route.shared;
        if result.is_plain_success() && route.observer.is_none() && shared.tracer().is_none() {
            let is_pipelined = result.is_pipelined(route, Behind::Nothing);
            let verdict = done_verdict(Message::Shared(self.native), None, is_pipelined, shared);
            return TaskResult::new(self.at, verdict);
        }
        self.finish(result, route, Behind::Nothing, Arc::clone(shared))
            .0
    }

    /// Ends the attempt; see [`AttemptResult::finish`].
    pub(super) fn finish(
        self,
        result: AttemptResult,
        route: &RouteContext,
        behind: Behind,
        shared: Arc<Shared>,
    ) -> (TaskResult<Message>, Arc<Shared>) {
        let record = Record::new(Message::Shared(self.native), &self.at, self.fence, shared);
        result.finish(self.at, record, route, behind)
    }
}
