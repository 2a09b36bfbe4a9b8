//! Handlers that get something beside their records: the application's state, or a value of the worker's own.

use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};

use super::Route;
use crate::failure::Failure;
use crate::handler::Handler;
use crate::outcome::{BatchOutcome, Outcome};
use crate::record::Record;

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
        O: Into<Outcome>,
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
        O: Into<BatchOutcome>,
        F: Future<Output = O> + Send + 'static,
    {
        Self::async_batch_handler(move |records| handler(state.clone(), records))
    }

    /// Makes a route for a function that needs a value for itself alone, such as a database connection that is not `Sync`. See
    /// [`Route::handler`].
    ///
    /// A worker calls `init` when no value is free, so there are as many values as calls have run at once. An error of `init`
    /// is the outcome of that attempt. Any value may serve any key.
    ///
    /// A value is dropped after a panic of the handler, and when the engine ends. It is kept after an error: a handler that
    /// finds its connection broken assigns a new one.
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
    pub fn handler_with<S: Send + 'static, O: Into<Outcome>>(
        init: impl Fn() -> Result<S, Failure> + Send + Sync + 'static,
        handler: impl Fn(&mut S, &Record) -> O + Send + Sync + 'static,
    ) -> Self {
        let (init, handler) = (Arc::new(init), Arc::new(handler));
        Self::for_each_member(move || {
            let (pool, handler) = (Pool::new(init.clone()), Arc::clone(&handler));
            let each = move |record: &Record| pool.lend(|own| handler(own, record));
            (Handler::threads(each), None)
        })
    }

    /// Makes a route for a function that takes a batch and needs a value for itself alone; see [`Route::handler_with`] and
    /// [`Route::batch_handler`].
    pub fn batch_handler_with<S: Send + 'static, O: Into<BatchOutcome>>(
        init: impl Fn() -> Result<S, Failure> + Send + Sync + 'static,
        handler: impl Fn(&mut S, Vec<Record>) -> O + Send + Sync + 'static,
    ) -> Self {
        let (init, handler) = (Arc::new(init), Arc::new(handler));
        Self::for_each_member(move || {
            let (pool, handler) = (Pool::new(init.clone()), Arc::clone(&handler));
            let batch = move |records| match pool.lend(|own| handler(own, records)) {
                Ok(outcome) => outcome.into(),
                // No record is to blame, so the batch is not split.
                Err(failure) => BatchOutcome::All(failure.into()),
            };
            (Handler::threads_batch(batch), None)
        })
    }
}

type Init<S> = Arc<dyn Fn() -> Result<S, Failure> + Send + Sync>;

/// The values that no call uses at the moment.
struct Pool<S> {
    init: Init<S>,
    free: Mutex<Vec<S>>,
}

impl<S> Pool<S> {
    fn new(init: Init<S>) -> Self {
        let free = Mutex::default();
        Self { init, free }
    }

    fn lend<O>(&self, call: impl FnOnce(&mut S) -> O) -> Result<O, Failure> {
        // No code of the application runs under the lock.
        let free = || self.free.lock().unwrap_or_else(PoisonError::into_inner);
        let found = free().pop();
        let mut own = found.map_or_else(&*self.init, Ok)?;
        let outcome = call(&mut own);
        free().push(own);
        Ok(outcome)
    }
}
