//! The builder methods that most services need.

use std::future::Future;

use super::Builder;
use crate::api::bounds::HandlerResult;
use crate::api::dead_letters::DeadLetters;
use crate::api::record::Record;
use crate::config::circuit_breaker::Circuit;
use crate::config::resolved::StartAt;
use crate::config::retry::Retry;
use crate::config::route::Route;
use crate::kafka::check_builder_property;

/// # What most services need
impl Builder {
    /// Sets the consumer group. Required, here or as the property `group.id`.
    pub fn group(self, group: impl AsRef<str>) -> Self {
        self.property("group.id", group.as_ref())
    }

    /// Adds topics to consume with the default route. One that begins with `^` is a pattern; see
    /// [`topic_pattern`](Self::topic_pattern).
    pub fn topics<T: Into<String>>(mut self, topics: impl IntoIterator<Item = T>) -> Self {
        self.topics.extend(topics.into_iter().map(Into::into));
        self
    }

    /// Sets where a partition without a committed offset starts. Default: the value of `auto.offset.reset`, else
    /// [`StartAt::Earliest`], so that an added topic or an expired offset skips no record. Kafka's own consumers start at the end:
    /// set [`StartAt::Latest`] for that, as for a group that lasts only as long as its process.
    ///
    /// With `auto.offset.reset=error`, such a partition stops the engine unless this is set. Records that were deleted unread
    /// stop it either way.
    #[doc(alias = "auto.offset.reset")]
    pub fn start_at(mut self, start: StartAt) -> Self {
        self.start = Some(start);
        self
    }

    /// Sets a librdkafka property, such as `session.timeout.ms`. [`Builder::build`] rejects those that would break the
    /// engine.
    ///
    /// `enable.auto.commit=true` and `isolation.level=read_uncommitted` are rejected here. In the
    /// [`ClientConfig`](crate::ClientConfig) given to [`Keyway::builder`](crate::Keyway::builder) they are accepted and
    /// have no effect, since a configuration shared with other consumers often has them.
    pub fn property(mut self, name: &str, value: &str) -> Self {
        match check_builder_property(name, value) {
            Ok(()) => self.property_errors.remove(name),
            Err(error) => self.property_errors.insert(name.to_owned(), error),
        };
        self.client.set(name, value);
        self
    }

    /// Sets an async handler, on tokio, for the default route; see [`Route::async_handler`].
    pub fn async_handler<O, F>(self, handler: impl Fn(Record) -> F + Send + Sync + 'static) -> Self
    where
        O: HandlerResult,
        F: Future<Output = O> + Send + 'static,
    {
        self.with_handler_of(Route::async_handler(handler))
    }

    /// Sets a blocking handler, on a pool of threads, for the default route; see [`Route::handler`].
    pub fn handler<O: HandlerResult>(
        self,
        handler: impl Fn(&Record) -> O + Send + Sync + 'static,
    ) -> Self {
        self.with_handler_of(Route::handler(handler))
    }

    /// Sets a CPU-bound handler, on a rayon pool, for the default route; see [`Route::cpu_handler`].
    pub fn cpu_handler<O: HandlerResult>(
        self,
        handler: impl Fn(&Record) -> O + Send + Sync + 'static,
    ) -> Self {
        self.with_handler_of(Route::cpu_handler(handler))
    }

    /// Sets how many calls the default route makes at once; see [`Route::concurrency`].
    /// Default: 16, or one for each core with [`cpu_handler`](Self::cpu_handler).
    #[doc(alias = "max_in_flight")]
    pub fn concurrency(self, calls: u32) -> Self {
        self.change_default_route(move |route| route.concurrency(calls))
    }

    /// Sets the retry policy of the default route; see [`Route::retry`].
    /// Default: unlimited attempts, with exponential backoff from 1 s to 1 min.
    pub fn retry(self, retry: Retry) -> Self {
        self.change_default_route(move |route| route.retry(retry))
    }

    /// Sets the dead-letter topic of the default route; see [`Route::dead_letters`]. Default: none.
    pub fn dead_letters(self, letters: DeadLetters) -> Self {
        self.change_default_route(move |route| route.dead_letters(letters))
    }

    /// Adds a circuit breaker to the default route; see [`Route::circuit`]. Default: none.
    #[doc(alias = "circuit_breaker")]
    pub fn circuit(self, circuit: Circuit) -> Self {
        self.change_default_route(move |route| route.circuit(circuit))
    }

    /// Extends key isolation to bursts, or turns it off. A deferred key does not stall its partition: its backlog stays in
    /// Kafka, the commit stores an offset for that key, and a second consumer reads the backlog when the key can continue.
    ///
    /// By default a key is deferred only once it blocks its partition: if it fails, or if other keys have overtaken it while
    /// workers are idle. That needs a topic that is not compacted, and an application that has
    /// no [`prepare`](Self::prepare) or [`commit_outputs`](Self::commit_outputs).
    ///
    /// It applies to routes that order by key or with [`order_by`](Self::order_by), except with `batch_same_lane`,
    /// `latest_wins`, causal delivery or [`MapFormat::Java`](crate::MapFormat::Java). The topic's retention must outlast the backlog.
    #[doc(alias("key isolation", "head-of-line blocking", "hot key", "poison pill"))]
    pub fn defer_keys(mut self, enabled: bool) -> Self {
        self.key_isolation.defers_keys = Some(enabled);
        self
    }
}
