//! Builder methods for routes.

use std::future::Future;
use std::time::Duration;

use keyway_core::{Adaptive, Exhausted, Ordering};
use keyway_offsets::KeySelector;

use super::Builder;
use crate::api::bounds::BatchHandlerResult;
use crate::api::record::Record;
use crate::config::limits::Rate;
use crate::config::route::Route;
use crate::config::tenants::Tenants;

/// # Ordering
impl Builder {
    /// Sets which records of the default route run one after another; see [`Route::ordering`].
    /// Default: [`Ordering::Key`].
    pub fn ordering(self, ordering: Ordering) -> Self {
        self.change_default_route(move |route| route.ordering(ordering))
    }

    /// Orders the records of the default route by a header or a key prefix; see [`Route::order_by`].
    /// Default: by the whole key.
    pub fn order_by(self, selector: KeySelector) -> Self {
        self.change_default_route(move |route| route.order_by(selector))
    }

    /// Isolates the tenants of the default route from each other; see [`Route::tenants`]. Default: none.
    pub fn tenants(self, tenants: Tenants) -> Self {
        self.change_default_route(move |route| route.tenants(tenants))
    }

    /// Sets a function that chooses the lanes of the default route; see [`Route::lane_by`].
    /// Default: one lane for each key.
    pub fn lane_by<K: std::hash::Hash>(
        self,
        lane: impl Fn(&Record) -> K + Send + Sync + 'static,
    ) -> Self {
        self.change_default_route(move |route| route.lane_by(lane))
    }
}

/// # Failures
impl Builder {
    /// Sets one delay for all retries of the default route; see [`Route::retry_delay`].
    /// Default: the backoff of [`retry`](Self::retry).
    pub fn retry_delay(self, delay: Duration) -> Self {
        self.change_default_route(move |route| route.retry_delay(delay))
    }

    /// Sets how long a call of the default route's async handler may take; see [`Route::timeout`]. Default: no limit.
    pub fn timeout(self, limit: Duration) -> Self {
        self.change_default_route(move |route| route.timeout(limit))
    }

    /// Sets after what time a call of the default route counts as stuck; see [`Route::stuck_after`]. Default: 5 min.
    pub fn stuck_after(self, time: Duration) -> Self {
        self.change_default_route(move |route| route.stuck_after(time))
    }

    /// Sets how many stuck calls of the default route are replaced; see [`Route::replace_stuck`].
    /// Default: 16, and 0 for a stream.
    pub fn replace_stuck(self, calls: u32) -> Self {
        self.change_default_route(move |route| route.replace_stuck(calls))
    }

    /// Stores a *failure ledger* in each partition's rider, so that failures outlive the process. Default: off.
    ///
    /// - A record that kills the process, as by an abort, a stack overflow or running out of memory, is found within six
    ///   crashes. It then gets its route's [`Exhausted`] action without a call.
    /// - About a hundred failing records in each partition keep their attempt counts and retry times across rebalances and
    ///   restarts.
    ///
    /// Each assignment waits for one commit before its first record. After two crashes in a row, the member runs slowly until
    /// it has found the record, or for a minute.
    ///
    /// It can't be used in a stage that joins topics.
    #[doc(alias("poison pill", "poison message", "crash loop", "delivery count"))]
    pub fn remember_failures(mut self) -> Self {
        self.remembers_failures = true;
        self
    }

    /// Allows output loops on the default route; see [`Route::allow_output_loops`].
    /// Default: such an output stops the engine.
    pub fn allow_output_loops(self) -> Self {
        self.change_default_route(Route::allow_output_loops)
    }
}

/// # Overload control
impl Builder {
    /// Sets whether latency limits the default route's concurrency; see [`Route::adaptive`].
    /// Default: [`Adaptive::Off`].
    pub fn adaptive(self, mode: Adaptive) -> Self {
        self.change_default_route(move |route| route.adaptive(mode))
    }

    /// Limits the rate of each topic of the default route; see [`Route::topic_rate`]. Default: no limit.
    pub fn topic_rate(self, rate: Rate) -> Self {
        self.change_default_route(move |route| route.topic_rate(rate))
    }

    /// Limits the rate of each key of the default route; see [`Route::key_rate`]. Default: no limit.
    pub fn key_rate(self, rate: Rate) -> Self {
        self.change_default_route(move |route| route.key_rate(rate))
    }

    /// Delays the records of the default route; see [`Route::delay`]. Default: zero.
    pub fn delay(self, delay: Duration) -> Self {
        self.change_default_route(move |route| route.delay(delay))
    }

    /// Sheds the default route's old records; see [`Route::expire_after`]. Default: records never expire.
    pub fn expire_after(self, age: Duration, then: Exhausted) -> Self {
        self.change_default_route(move |route| route.expire_after(age, then))
    }

    /// Runs only the newest waiting record of each key on the default route; see [`Route::latest_wins`].
    /// Default: every record runs.
    pub fn latest_wins(self) -> Self {
        self.change_default_route(Route::latest_wins)
    }
}

/// # Batches
impl Builder {
    /// Sets a handler of batches, on a pool of threads, for the default route; see [`Route::batch_handler`].
    pub fn batch_handler<O: BatchHandlerResult>(
        self,
        handler: impl Fn(Vec<Record>) -> O + Send + Sync + 'static,
    ) -> Self {
        self.with_handler_of(Route::batch_handler(handler))
    }

    /// Sets a CPU-bound batch handler, on a rayon pool, for the default route; see [`Route::cpu_batch_handler`].
    pub fn cpu_batch_handler<O: BatchHandlerResult>(
        self,
        handler: impl Fn(Vec<Record>) -> O + Send + Sync + 'static,
    ) -> Self {
        self.with_handler_of(Route::cpu_batch_handler(handler))
    }

    /// Sets an async handler of batches, on tokio, for the default route; see [`Route::async_batch_handler`].
    pub fn async_batch_handler<O, F>(
        self,
        handler: impl Fn(Vec<Record>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        O: BatchHandlerResult,
        F: Future<Output = O> + Send + 'static,
    {
        self.with_handler_of(Route::async_batch_handler(handler))
    }

    /// Sets the maximum number of records in a batch of the default route; see [`Route::batch_max`]. Default: 100.
    pub fn batch_max(self, records: usize) -> Self {
        self.change_default_route(move |route| route.batch_max(records))
    }

    /// Sets the maximum size of a batch of the default route; see [`Route::batch_bytes`]. Default: 1 MiB.
    pub fn batch_bytes(self, bytes: usize) -> Self {
        self.change_default_route(move |route| route.batch_bytes(bytes))
    }

    /// Sets how long the default route waits for a batch to fill; see [`Route::batch_wait`]. Default: zero.
    pub fn batch_wait(self, wait: Duration) -> Self {
        self.change_default_route(move |route| route.batch_wait(wait))
    }

    /// Allows several records of one lane in one batch of the default route; see
    /// [`Route::batch_same_lane`]. Default: false.
    pub fn batch_same_lane(self, allowed: bool) -> Self {
        self.change_default_route(move |route| route.batch_same_lane(allowed))
    }
}

/// # Routes
impl Builder {
    /// Adds a topic with a route of its own: its handler, workers and settings. A name that begins with `^` is a pattern;
    /// see [`topic_pattern`](Self::topic_pattern).
    ///
    /// The route uses its own settings first, then those of [`Builder::defaults`]. It inherits nothing from the default
    /// route.
    ///
    /// If a topic is given by name and also matches a pattern, the name's route wins. Among several patterns the first
    /// one given wins, and those of the default route come last.
    pub fn topic(mut self, topic: impl Into<String>, route: Route) -> Self {
        self.topic_routes.push((topic.into(), route));
        self
    }

    /// Sets the default route: the handler, and its settings, of all topics without a route of their own.
    pub fn route(mut self, route: Route) -> Self {
        self.route = Some(route);
        self
    }

    /// Changes the settings that all routes have in common: the default route and those of [`Builder::topic`]. A route's own
    /// setting comes first, whatever the order of the calls. May be called more than once.
    ///
    /// The builder's own `retry`, `dead_letters`, `concurrency` and so on are for the default route alone.
    ///
    /// ```
    /// use std::time::Duration;
    /// use keyway::{DeadLetters, Exhausted, Record, Retry, Route};
    ///
    /// # fn charge(_: &Record) -> Result<(), String> { Ok(()) }
    /// # fn refund(_: &Record) -> Result<(), String> { Ok(()) }
    /// # let _ = keyway::Keyway::builder(keyway::ClientConfig::new()).group("g")
    /// # .property("bootstrap.servers", "localhost:9092")
    /// // Keyway::builder(..)
    ///     .defaults(|route| {
    ///         route
    ///             .retry(Retry::every(Duration::from_secs(1)).attempts(5, Exhausted::DeadLetter))
    ///             .dead_letters(DeadLetters::headers("payments.dead"))
    ///     })
    ///     .topic("orders", Route::handler(charge))
    ///     .topic("refunds", Route::handler(refund).concurrency(4))
    /// #   .build().expect("a configuration");
    /// ```
    ///
    /// `timeout` applies to async handlers only, and the `batch_` settings to handlers of batches.
    pub fn defaults(mut self, settings: impl FnOnce(Route) -> Route) -> Self {
        match Route::change_settings(std::mem::take(&mut self.defaults), settings) {
            Some(defaults) => self.defaults = defaults,
            None => self.handler_in_defaults = true,
        }
        self
    }

    /// Polls all calls of the default route's async handler in one tokio task; see [`Route::single_task`].
    /// Default: a task for each concurrent call.
    pub fn single_task(self) -> Self {
        self.change_default_route(Route::single_task)
    }

    /// Replaces the default route's handler, and keeps its settings.
    pub(super) fn with_handler_of(mut self, route: Route) -> Self {
        match self.route.take() {
            Some(previous) => self.route(route.with_settings_of(previous)),
            None => self.route(route),
        }
    }

    pub(super) fn change_default_route(mut self, change: impl FnOnce(Route) -> Route) -> Self {
        let settings = std::mem::take(&mut self.route_settings);
        // The builder's own setters never set a handler.
        self.route_settings = Route::change_settings(settings, change).unwrap_or_default();
        self
    }
}
