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
}
