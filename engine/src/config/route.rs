//! A route: a handler, and how its records run.

mod factory;
mod keyed;
mod overload;
mod plan;
mod with;

use std::fmt;
use std::future::Future;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::Ordering;
use keyway_offsets::KeySelector;

use self::factory::HandlerFactory;
pub(crate) use self::plan::{RoutePlan, RouteSettings};
use crate::api::bounds::{BatchHandlerResult, HandlerResult};
use crate::api::dead_letters::DeadLetters;
use crate::api::handler::Handler;
#[cfg(doc)]
use crate::api::outcome::BatchOutcome;
use crate::api::outcome::Outcome;
use crate::api::record::Record;
use crate::api::stream::{RecordStream, StreamSender};
use crate::config::circuit_breaker::Circuit;
use crate::config::limits::Rate;
use crate::config::retry::Retry;
use crate::config::tenants::Tenants;

/// The default of [`Route::concurrency`], for I/O-bound handlers.
const DEFAULT_CONCURRENCY: u32 = 16;

pub(crate) type LaneFn = dyn Fn(&Record) -> u64 + Send + Sync;

/// The rule that puts records into lanes.
#[derive(Clone)]
pub(crate) enum LaneRule {
    Ordering(Ordering),
    /// Never [`KeySelector::Key`], which is [`Ordering::Key`].
    Selector(KeySelector),
    Custom(Arc<LaneFn>),
}

impl fmt::Debug for LaneRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LaneRule::Ordering(ordering) => ordering.fmt(f),
            LaneRule::Selector(selector) => selector.fmt(f),
            LaneRule::Custom(_) => f.write_str("chosen"),
        }
    }
}

/// A handler with its ordering, concurrency, rates, batches and retries.
///
/// Begin with the constructor for the handler's kind:
///
/// | the handler | one record per call | one batch per call | where it runs |
/// |---|---|---|---|
/// | blocks on a database or HTTP | [`Route::handler`] | [`Route::batch_handler`] | a pool of threads |
/// | is CPU-bound | [`Route::cpu_handler`] | [`Route::cpu_batch_handler`] | a rayon pool |
/// | is an `async fn` | [`Route::async_handler`] | [`Route::async_batch_handler`] | tokio |
/// | is an `async fn` with shared state | [`Route::async_handler_with`] | [`Route::async_batch_handler_with`] | tokio |
/// | needs a connection of its own | [`Route::handler_with`] | [`Route::batch_handler_with`] | a pool of threads |
/// | keeps a state for each key | [`Route::keyed`] | | a pool of threads |
/// | is a pipeline over a `Stream` | [`Route::stream`] | | where you poll it |
///
/// The default route, [`Builder::route`](crate::Builder::route), serves all topics without a route of their own.
/// [`Builder::topic`](crate::Builder::topic) gives a topic its own, with its own workers. Settings that several routes have in
/// common are made once, with [`Builder::defaults`](crate::Builder::defaults).
///
/// ```
/// use std::time::Duration;
/// use keyway::{Exhausted, Record, Retry, Route};
///
/// fn charge(record: &Record) -> Result<(), std::io::Error> {
///     // ..
/// #   let _ = record;
///     Ok(())
/// }
///
/// let route = Route::handler(charge)
///     .concurrency(64)
///     .retry(Retry::every(Duration::from_secs(5)).attempts(3, Exhausted::Skip));
/// # let _ = keyway::Keyway::builder(keyway::ClientConfig::new()).topic("orders", route);
/// ```
#[derive(Clone)]
#[must_use]
pub struct Route {
    /// The handler; `None` in the placeholder route that only collects default settings.
    handler: Option<Handler>,
    own_settings: RouteSettings,
    needs: HandlerRequirements,
}

/// What certain kinds of handler require from their member.
#[derive(Clone, Debug, Default)]
pub(crate) struct HandlerRequirements {
    factory: Option<HandlerFactory>,
    /// True if a record depends on the earlier ones of its key.
    pub(crate) is_keyed: bool,
    pub(crate) stream: Option<Arc<StreamSender>>,
    pub(crate) is_ordered_stream: bool,
}

impl HandlerRequirements {
    /// Returns true if a timeout can end a call. A blocking call or a stream's pipeline can't be cancelled.
    fn can_cancel(&self, handler: &Handler) -> bool {
        matches!(handler, Handler::Async(_)) && self.stream.is_none()
    }
}

/// The default of [`Route::stuck_after`]: longer than a handler's usual timeouts, and equal to Kafka's default
/// `max.poll.interval.ms`.
const DEFAULT_STUCK_AFTER: Duration = Duration::from_secs(300);

/// The default of [`Route::replace_stuck`]: equal to the default concurrency, so that a route keeps its capacity even
/// while that many calls hang. A hung thread costs little more than its stack.
const DEFAULT_REPLACE_STUCK: u32 = 16;

impl Route {
    fn new(handler: Handler) -> Self {
        Self {
            handler: Some(handler),
            own_settings: RouteSettings::default(),
            needs: HandlerRequirements::default(),
        }
    }

    /// Applies `change` to settings that belong to no route yet. Returns `None` if the change sets a handler.
    pub(crate) fn change_settings(
        settings: RouteSettings,
        change: impl FnOnce(Route) -> Route,
    ) -> Option<RouteSettings> {
        let changed = change(Self {
            handler: None,
            own_settings: settings,
            needs: HandlerRequirements::default(),
        });
        changed.handler.is_none().then_some(changed.own_settings)
    }

    /// Resolves this route's settings: `overrides` take precedence, then the route's own, then `defaults`. Returns
    /// `None` without a handler.
    pub(crate) fn plan(
        self,
        overrides: RouteSettings,
        defaults: &RouteSettings,
    ) -> Option<RoutePlan> {
        let own_settings = overrides.or(&self.own_settings);
        Some(RoutePlan::new(
            self.handler?,
            self.needs,
            own_settings,
            defaults,
        ))
    }

    /// Returns this route's handler with the settings of `previous`, except a timeout that it can't have.
    pub(crate) fn with_settings_of(mut self, previous: Self) -> Self {
        self.own_settings = previous.own_settings;
        let handler = self.handler.as_ref();
        if !handler.is_some_and(|handler| self.needs.can_cancel(handler)) {
            self.own_settings.timeout = None;
        }
        self
    }

    /// Creates a route for a blocking function. It runs on a pool of threads, which are started on demand.
    ///
    /// The function returns anything that converts into an [`Outcome`]: see the table there. An `Err` is a failed
    /// attempt, which is retried. A [`Failure`](crate::Failure) can ask for something else: a dead letter, a permanent
    /// failure, or stopping the engine.
    pub fn handler<O: HandlerResult>(
        handler: impl Fn(&Record) -> O + Send + Sync + 'static,
    ) -> Self {
        Self::new(Handler::threads(handler))
    }

    /// Creates a route for a CPU-bound function. It runs on the route's own rayon pool, by default on all cores.
    pub fn cpu_handler<O: HandlerResult>(
        handler: impl Fn(&Record) -> O + Send + Sync + 'static,
    ) -> Self {
        Self::new(Handler::cpu(handler))
    }

    /// Creates a route for an async function. It runs on the tokio runtime in which the engine was started, or on the
    /// route's own runtime if there was none.
    ///
    /// The function gets the [`Record`] by value, so it may keep it across awaits.
    ///
    /// ```
    /// use keyway::{Record, Route};
    ///
    /// # async fn post(_: &[u8]) -> Result<(), std::io::Error> { Ok(()) }
    /// let route = Route::async_handler(|record: Record| async move {
    ///     post(record.value().unwrap_or_default()).await // an `Err` is retried
    /// })
    /// .concurrency(10_000);
    /// ```
    pub fn async_handler<O, F>(handler: impl Fn(Record) -> F + Send + Sync + 'static) -> Self
    where
        O: HandlerResult,
        F: Future<Output = O> + Send + 'static,
    {
        Self::new(Handler::asynchronous(handler))
    }

    /// Creates a route for a blocking function that takes a batch of records; see [`Route::handler`].
    ///
    /// A batch has at most [`batch_max`](Self::batch_max) records, of any partitions of the route's topics. By default no
    /// two of them are of one lane. The function returns one outcome for all, or one for each; see [`BatchOutcome`].
    pub fn batch_handler<O: BatchHandlerResult>(
        handler: impl Fn(Vec<Record>) -> O + Send + Sync + 'static,
    ) -> Self {
        Self::new(Handler::threads_batch(handler))
    }

    /// Creates a route for a CPU-bound function that takes a batch of records; see [`Route::cpu_handler`] and
    /// [`Route::batch_handler`].
    pub fn cpu_batch_handler<O: BatchHandlerResult>(
        handler: impl Fn(Vec<Record>) -> O + Send + Sync + 'static,
    ) -> Self {
        Self::new(Handler::cpu_batch(handler))
    }

    /// Makes a route for an async function that takes a batch of records; see [`Route::async_handler`] and
    /// [`Route::batch_handler`].
    pub fn async_batch_handler<O, F>(
        handler: impl Fn(Vec<Record>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        O: BatchHandlerResult,
        F: Future<Output = O> + Send + 'static,
    {
        Self::new(Handler::asynchronous_batch(handler))
    }

    /// Makes a route without a handler: its records come out of a [`RecordStream`], each with an acknowledgement.
    pub fn stream() -> (Self, RecordStream) {
        let (sender, records) = StreamSender::new();
        let handler_sender = Arc::clone(&sender);
        let mut route = Self::async_handler(move |record| handler_sender.offer(record));
        route.needs.stream = Some(sender);
        (route, records)
    }

    /// The handler only passes each record on: see `member/writes/ordered_stream.rs`.
    pub(crate) fn ordered_stream() -> (Self, RecordStream) {
        let (sender, records) = StreamSender::new();
        let mut route =
            Self::handler(|record| record.message.take_nack().unwrap_or(Outcome::Streamed));
        route.needs.stream = Some(sender);
        route.needs.is_ordered_stream = true;
        (route, records)
    }

    /// Sets which records run one after another. Default: [`Ordering::Key`], those of a partition with equal keys.
    pub fn ordering(mut self, ordering: Ordering) -> Self {
        self.own_settings.ordering = Some(LaneRule::Ordering(ordering));
        self
    }

    /// Orders records by a header or by a prefix of the key, such as a tenant id: records of a partition with equal
    /// ordering keys run one after another. This replaces [`Route::ordering`].
    ///
    /// Prefer it to [`Route::lane_by`] where it suffices, since it works with
    /// [`Builder::defer_keys`](crate::Builder::defer_keys): a failing tenant then takes one key offset, however many keys
    /// it has. To run a tenant's keys in parallel, use [`Route::tenants`] instead.
    ///
    /// ```
    /// use keyway::{KeySelector, Record, Route};
    ///
    /// let by_header = Route::handler(|_: &Record| ()).order_by(KeySelector::Header("tenant".into()));
    /// // Keys are `customer/order`.
    /// let by_customer = Route::handler(|_: &Record| ()).order_by(KeySelector::KeyPrefix("/".into()));
    /// ```
    #[doc(alias = "tenant")]
    pub fn order_by(mut self, selector: KeySelector) -> Self {
        self.own_settings.ordering = Some(match selector {
            KeySelector::Key => LaneRule::Ordering(Ordering::Key),
            selector => LaneRule::Selector(selector),
        });
        self
    }

    /// Isolates tenants from each other; see [`Tenants`]. Default: none.
    ///
    /// It implies [`defer_keys(true)`](crate::Builder::defer_keys) for this route, and needs the default ordering.
    pub fn tenants(mut self, tenants: Tenants) -> Self {
        self.own_settings.tenants = Some(tenants);
        self
    }

    /// Orders records by a custom key: records of a partition for which `lane` returns equal values run one after
    /// another. This replaces [`Route::ordering`]. Such keys are never deferred; see [`Route::order_by`].
    ///
    /// The function is called on the engine's own thread for each record, so it must be fast. A panic in it stops the engine,
    /// since the order would be lost.
    ///
    /// ```
    /// use keyway::{Record, Route};
    ///
    /// // Keys are `customer/order`; the records of one customer stay in order.
    /// let route = Route::handler(|_: &Record| ()).lane_by(|record| {
    ///     let key = record.key().unwrap_or_default();
    ///     key.split(|byte| *byte == b'/').next().map(<[u8]>::to_vec)
    /// });
    /// ```
    pub fn lane_by<K: Hash>(mut self, lane: impl Fn(&Record) -> K + Send + Sync + 'static) -> Self {
        let lane = LaneRule::Custom(Arc::new(move |record| {
            let mut hasher = DefaultHasher::new();
            lane(record).hash(&mut hasher);
            hasher.finish()
        }));
        self.own_settings.ordering = Some(lane);
        self
    }

    /// Sets how many calls of the handler run at once. Default: 16, for [`Route::cpu_handler`] the number of cores.
    ///
    /// [`Route::handler`] takes a thread for each call, and at most 4,096. An async handler may have tens of thousands, and
    /// at most 1,000,000. [`Limits::set_concurrency`](crate::Limits::set_concurrency) changes the number while the engine
    /// runs.
    ///
    /// If each call needs a pooled connection, use the pool's size. Waiting for one counts toward [`Route::timeout`].
    #[doc(alias = "max_in_flight")]
    pub fn concurrency(mut self, calls: u32) -> Self {
        self.own_settings.concurrency = Some(calls);
        self
    }

    /// Limits how many records of each topic of this route start in a second. Default: no limit.
    /// [`Limits::set_topic_rate`](crate::Limits::set_topic_rate) changes it while the engine runs.
    #[doc(alias = "rate_limit")]
    pub fn topic_rate(mut self, rate: Rate) -> Self {
        self.own_settings.topic_rate = Some(rate);
        self
    }

    /// Limits how many records of each key of a topic start in a second. Records without a key are not limited. Default: no
    /// limit. [`Limits::set_key_rate`](crate::Limits::set_key_rate) changes it while the engine runs.
    pub fn key_rate(mut self, rate: Rate) -> Self {
        self.own_settings.key_rate = Some(rate);
        self
    }

    /// Sets the maximum number of records in a batch. Default: 100.
    pub fn batch_max(mut self, records: usize) -> Self {
        self.own_settings.batch_max = Some(records);
        self
    }

    /// Sets the maximum size of a batch in bytes. A larger record forms a batch of its own. Default: 1 MiB.
    pub fn batch_bytes(mut self, bytes: usize) -> Self {
        self.own_settings.batch_bytes = Some(bytes);
        self
    }

    /// Sets how long a record may wait for others to fill its batch, like `linger.ms`. Default: zero, so that a free
    /// worker takes whatever is available.
    ///
    /// A batch has one record of each key, so a key with three more records waiting ends the wait, and batches get smaller.
    /// [`batch_same_lane`](Self::batch_same_lane) avoids that.
    #[doc(alias = "linger")]
    pub fn batch_wait(mut self, wait: Duration) -> Self {
        self.own_settings.batch_wait = Some(wait);
        self
    }

    /// Allows several records of one lane in one batch, in their order. The handler gets them together, so it must keep
    /// their order itself. If it fails one that is then retried or put on hold, the later ones of that lane run again after
    /// it, unless they were skipped or given up. Default: no.
    pub fn batch_same_lane(mut self, allowed: bool) -> Self {
        self.own_settings.batch_same_lane = Some(allowed);
        self
    }

    /// Sets the retry policy. Default: [`Retry::default`], unlimited attempts with exponential backoff from 1 s to 1
    /// min.
    pub fn retry(mut self, retry: Retry) -> Self {
        self.own_settings.retry = Some(retry);
        self.own_settings.retry_delay = Some(retry);
        self
    }

    /// Adds a circuit breaker, which stops the route's calls while most attempts fail, such as when a database is down.
    /// Records that wait for it use no attempts. Default: none.
    #[doc(alias = "circuit_breaker")]
    pub fn circuit(mut self, circuit: Circuit) -> Self {
        self.own_settings.circuit = Some(circuit);
        self
    }

    /// Sets the dead-letter topic. A record is written there after its last attempt, if the [`Retry`] policy says so
    /// ([`Exhausted::DeadLetter`](crate::Exhausted::DeadLetter)), or at once, if its handler does
    /// ([`Failure::dead_letter`](crate::Failure::dead_letter)). Default: none.
    ///
    /// While a dead letter is written, its lane waits and no worker is occupied. If the write fails, because the topic
    /// is missing or rejects it or no broker responds, it is retried indefinitely with backoff from 0.5 s to 30 s.
    /// Until then the record stays incomplete and its lane waits.
    /// [`Status::dead_letter_error`](crate::Status::dead_letter_error) says why.
    pub fn dead_letters(mut self, letters: DeadLetters) -> Self {
        self.own_settings.dead_letters = Some(letters);
        self
    }

    /// Allows outputs that loop back to this group: to the record's own topic, or to one whose records lead to outputs
    /// there. For handlers that re-enqueue a record a limited number of times.
    ///
    /// By default the engine stops at the first such output, before it is sent, with
    /// [`StopReason::OutputLoop`](crate::StopReason::OutputLoop). An endless loop would fill the topic as fast as the handler
    /// runs.
    pub fn allow_output_loops(mut self) -> Self {
        self.own_settings.allow_output_loops = Some(true);
        self
    }

    /// Sets how long a call of an async handler may take. After that its future is dropped at the await where it waits, and
    /// the attempt has failed. Default: no limit.
    ///
    /// A request that the call has sent may still take effect, even after the key's later records. So give the server a
    /// shorter timeout, such as PostgreSQL's `statement_timeout`.
    ///
    /// [`Builder::build`](crate::Builder::build) rejects it for other handlers and for streams, which can't be
    /// cancelled. The tokio runtime must have its time driver enabled.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.own_settings.timeout = Some(limit);
        self
    }

    /// Polls all calls of an async handler in one tokio task, as `buffer_unordered` does. By default each concurrent call
    /// has its own task, so that calls can use all cores. It has no effect on handlers that are not async.
    ///
    /// Choose it for thousands of concurrent calls that do little but wait: it saves CPU for each. But the calls then share
    /// one core, and one that blocks, even in `block_in_place`, stalls all others and their timeouts.
    #[doc(alias("buffer_unordered", "FuturesUnordered"))]
    pub fn single_task(mut self) -> Self {
        self.own_settings.single_task = Some(true);
        self
    }

    /// Sets after how long a call counts as stuck. [`Health`](crate::Health) then names its record, and an extra call
    /// may take its place; see [`Route::replace_stuck`]. The stuck call keeps running, and its record runs nowhere else
    /// in this member. An [ordered stream](crate::Builder::ordered_stream) names a record that is unacknowledged for twice as
    /// long. Default: 5 min; at least 100 ms.
    pub fn stuck_after(mut self, time: Duration) -> Self {
        self.own_settings.stuck_after = Some(time);
        self
    }

    /// Sets how many stuck calls are replaced: while a call is stuck, one extra call may run beyond
    /// [`Route::concurrency`]. For [`Route::handler`] that is one more thread. Default: 16, and 0 for a stream.
    ///
    /// Further stuck calls lower the route's concurrency; [`Health::unreplaced`](crate::Health::unreplaced) counts them. Calls
    /// of [`Route::cpu_handler`] are never replaced, since one that computes without end keeps its core busy.
    pub fn replace_stuck(mut self, calls: u32) -> Self {
        self.own_settings.replace_stuck = Some(calls);
        self
    }

    /// Sets a fixed delay between attempts, as [`Retry::every`] has. The attempt limit, and what follows it, stay as an
    /// earlier [`Route::retry`] or the builder's defaults set them.
    pub fn retry_delay(mut self, delay: Duration) -> Self {
        self.own_settings.retry_delay = Some(Retry::every(delay));
        self
    }
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Route")
            .field("handler", &self.handler)
            .field("own", &self.own_settings)
            .finish()
    }
}
