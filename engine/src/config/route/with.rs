//! Handlers with an extra argument: shared application state, or a pooled resource.

use std::future::Future;
use std::sync::Arc;

use super::Route;
use crate::api::bounds::{BatchHandlerResult, HandlerResult};
use crate::api::failure::Failure;
use crate::api::handler::Handler;
use crate::api::record::Record;
use crate::api::resource_pool::ResourcePool;

impl Route {
    /// Makes a route for an async function that gets a clone of `state` with each record: an `Arc`, a client or a pool. See
    /// [`Route::async_handler`].
    ///
    /// ```
    /// use std::sync::Arc;
    /// use keyway::{Failure, Record, Route};
    ///
    /// # struct Bank;
    /// # impl Bank { async fn post(&self, _: Option<&[u8]>) -> std::io::Result<()> { Ok(()) } }
    /// async fn charge(bank: Arc<Bank>, record: Record) -> Result<(), Failure> {
    ///     Ok(bank.post(record.value()).await?)
    /// }
    /// let route = Route::async_handler_with(Arc::new(Bank), charge);
    /// ```
    pub fn async_handler_with<S, O, F>(
        state: S,
        handler: impl Fn(S, Record) -> F + Send + Sync + 'static,
    ) -> Self
    where
        S: Clone + Send + Sync + 'static,
        O: HandlerResult,
        F: Future<Output = O> + Send + 'static,
    {
        Self::async_handler(move |record| handler(state.clone(), record))
    }

    /// Makes a route for an async function that gets a clone of `state` with each batch; see [`Route::async_batch_handler`].
    pub fn async_batch_handler_with<S, O, F>(
        state: S,
        handler: impl Fn(S, Vec<Record>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        S: Clone + Send + Sync + 'static,
        O: BatchHandlerResult,
        F: Future<Output = O> + Send + 'static,
    {
        Self::async_batch_handler(move |records| handler(state.clone(), records))
    }

    /// Creates a route for a function that needs exclusive use of a resource, such as a database connection that is not
    /// `Sync`. See [`Route::handler`].
    ///
    /// A worker calls `init` when the pool has no free value, so the pool grows to the peak concurrency. An error of
    /// `init` is the outcome of that attempt. Any value may serve any key.
    ///
    /// A value is dropped after a panic of the handler, and when the engine ends. It is kept after an error: a handler that
    /// finds its connection broken assigns a new one.
    ///
    /// While calls overlap, a value that keeps failing gets few of them, and its retries go to others. For that, a call waits up to
    /// 1 s for another's value, or 30 s once records that the idle one failed have succeeded on others.
    ///
    /// With one call at a time, calls stay on the value that has failed. The others have been idle, so their connections may be stale.
    ///
    /// ```
    /// use std::io::Write;
    /// use std::net::TcpStream;
    ///
    /// let route = keyway::Route::handler_with(
    ///     || Ok(TcpStream::connect("localhost:2003")?),
    ///     |socket, record| socket.write_all(record.value().unwrap_or_default()),
    /// );
    /// ```
    pub fn handler_with<S: Send + 'static, O: HandlerResult>(
        init: impl Fn() -> Result<S, Failure> + Send + Sync + 'static,
        handler: impl Fn(&mut S, &Record) -> O + Send + Sync + 'static,
    ) -> Self {
        let (init, handler) = (Arc::new(init), Arc::new(handler));
        Self::for_each_member(move || {
            let pool = ResourcePool::new(init.clone());
            let handler = Arc::clone(&handler);
            let each =
                move |record: &Record| pool.call(record, |value| handler(value, record).into());
            (Handler::threads(each), None)
        })
    }

    /// Creates a route for a batch function that needs exclusive use of a resource; see [`Route::handler_with`] and
    /// [`Route::batch_handler`].
    pub fn batch_handler_with<S: Send + 'static, O: BatchHandlerResult>(
        init: impl Fn() -> Result<S, Failure> + Send + Sync + 'static,
        handler: impl Fn(&mut S, Vec<Record>) -> O + Send + Sync + 'static,
    ) -> Self {
        let (init, handler) = (Arc::new(init), Arc::new(handler));
        Self::for_each_member(move || {
            let pool = ResourcePool::new(init.clone());
            let handler = Arc::clone(&handler);
            let batch = move |records| {
                pool.call_batch(records, |value, records| handler(value, records).into())
            };
            (Handler::threads_batch(batch), None)
        })
    }
}
