//! Builder methods for stateful handlers and streams on the default route.

use std::future::Future;

use super::Builder;
use crate::api::bounds::{BatchHandlerResult, HandlerResult};
use crate::api::failure::Failure;

use crate::api::record::Record;
use crate::api::stream::RecordStream;
use crate::config::route::Route;

/// # Handlers with state, and streams
impl Builder {
    /// Sets an async handler that gets a clone of `state` with each record; see [`Route::async_handler_with`].
    pub fn async_handler_with<S, O, F>(
        self,
        state: S,
        handler: impl Fn(S, Record) -> F + Send + Sync + 'static,
    ) -> Self
    where
        S: Clone + Send + Sync + 'static,
        O: HandlerResult,
        F: Future<Output = O> + Send + 'static,
    {
        self.with_handler_of(Route::async_handler_with(state, handler))
    }

    /// Sets an async handler that gets a clone of `state` with each batch; see [`Route::async_batch_handler_with`].
    pub fn async_batch_handler_with<S, O, F>(
        self,
        state: S,
        handler: impl Fn(S, Vec<Record>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        S: Clone + Send + Sync + 'static,
        O: BatchHandlerResult,
        F: Future<Output = O> + Send + 'static,
    {
        self.with_handler_of(Route::async_batch_handler_with(state, handler))
    }

    /// Sets a handler that needs exclusive use of a resource, such as a connection; see [`Route::handler_with`].
    pub fn handler_with<S: Send + 'static, O: HandlerResult>(
        self,
        init: impl Fn() -> Result<S, Failure> + Send + Sync + 'static,
        handler: impl Fn(&mut S, &Record) -> O + Send + Sync + 'static,
    ) -> Self {
        self.with_handler_of(Route::handler_with(init, handler))
    }

    /// Sets a batch handler that needs exclusive use of a resource; see [`Route::batch_handler_with`].
    pub fn batch_handler_with<S: Send + 'static, O: BatchHandlerResult>(
        self,
        init: impl Fn() -> Result<S, Failure> + Send + Sync + 'static,
        handler: impl Fn(&mut S, Vec<Record>) -> O + Send + Sync + 'static,
    ) -> Self {
        self.with_handler_of(Route::batch_handler_with(init, handler))
    }

    /// Sets a handler that gets the state of its record's key; see [`Route::keyed`].
    pub fn keyed<T: Clone + Send + 'static, O: HandlerResult>(
        self,
        load: impl Fn(&Record) -> Result<T, Failure> + Send + Sync + 'static,
        handler: impl Fn(&mut T, &Record) -> O + Send + Sync + 'static,
    ) -> Self {
        self.with_handler_of(Route::keyed(load, handler))
    }

    /// Hands the records of the default route to a [`RecordStream`] in place of a handler.
    pub fn stream(self) -> (Self, RecordStream) {
        let (route, records) = Route::stream();
        (self.with_handler_of(route), records)
    }

    /// Like [`stream`](Self::stream), for a pipeline that gathers records and acknowledges them later. A key's records come in
    /// order, and **don't wait for the [`Ack`](crate::Ack) of earlier ones**. Apply them in the order in which they come.
    ///
    /// After a failure or a dropped `Ack`, that record comes again, and so do the later ones of its key, even if they were
    /// acknowledged. So the key ends on its newest record. Only the first uses an attempt. The key then resumes with one
    /// unacknowledged record, and gains one with each acknowledgement.
    ///
    /// [`partition_buffer`](Self::partition_buffer) and the memory budget bound the unacknowledged records, and
    /// [`concurrency`](Self::concurrency) has no effect. With the default [`metadata_limit`](Self::metadata_limit), those
    /// of a partition span at most 54,158 offsets. Begin a [`Flush`](crate::Flush) on a timer, and at
    /// [`RecordStream::flush_requested`]. Otherwise a revoke waits for [`revoke_wait`](Self::revoke_wait). An `Ack` counts no
    /// longer once that wait has ended, or its partition is lost.
    ///
    /// **Drop the records that are [cancelled](Record::cancelled) before each flush.** After a lost session, they would overwrite
    /// what the next owner has written.
    ///
    /// `build` rejects other routes, transactions, tenants, a circuit breaker, adaptive concurrency and `remember_failures`. An `Ack` with outputs
    /// stops the engine.
    pub fn ordered_stream(self) -> (Self, RecordStream) {
        let (route, records) = Route::ordered_stream();
        (self.with_handler_of(route), records)
    }
}
