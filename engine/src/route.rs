//! A route: a handler, and how its records run.

mod fresh;
mod keyed;
mod plan;
mod with;

use std::fmt;
use std::future::Future;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::Ordering;

use self::fresh::Fresh;
pub(crate) use self::plan::{RoutePlan, RouteSettings};
use crate::circuit::Circuit;
use crate::dead_letters::DeadLetters;
use crate::handler::Handler;
use crate::limits::Rate;
use crate::outcome::{BatchOutcome, Outcome};
use crate::record::Record;
use crate::retry::Retry;
use crate::stream::{RecordStream, Supply};

/// The default of [`Route::concurrency`], for handlers that wait.
const DEFAULT_CONCURRENCY: u32 = 16;

pub(crate) type LaneFn = dyn Fn(&Record) -> u64 + Send + Sync;

/// The rule that puts records into lanes.
#[derive(Clone)]
pub(crate) enum LaneRule {
    Ordering(Ordering),
    Chosen(Arc<LaneFn>),
}

impl fmt::Debug for LaneRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LaneRule::Ordering(ordering) => ordering.fmt(f),
            LaneRule::Chosen(_) => f.write_str("chosen"),
        }
    }
}

/// A handler with its ordering, concurrency, rates, batches and retries.
///
/// Begin with the constructor for the handler's kind:
///
/// | the handler | one record a call | a batch a call | where it runs |
/// |---|---|---|---|
/// | waits, for a database or HTTP | [`Route::handler`] | [`Route::batch_handler`] | a pool of threads |
/// | computes | [`Route::cpu_handler`] | [`Route::cpu_batch_handler`] | a rayon pool |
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
    /// `None` in a route that only collects settings for others.
    handler: Option<Handler>,
    own: RouteSettings,
    needs: Needs,
}

/// The things that some kinds of handler need from their member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Needs {
    fresh: Option<Fresh>,
    /// True if a record depends on the earlier ones of its key.
    pub(crate) is_keyed: bool,
    pub(crate) stream: Option<Arc<Supply>>,
}

/// The default of [`Route::stuck_after`]: longer than the timeouts that sensible handlers have of their own, and as long as
/// Kafka's clients give a consumer between two polls.
const DEFAULT_STUCK_AFTER: Duration = Duration::from_secs(300);

/// The default of [`Route::replace_stuck`]: as many as the default concurrency, so that a route keeps its capacity even while
/// that many calls hang. A thread that hangs costs little but its stack.
const DEFAULT_REPLACE_STUCK: u32 = 16;

impl Route {
    fn new(handler: Handler) -> Self {
        Self {
            handler: Some(handler),
            own: RouteSettings::default(),
            needs: Needs::default(),
        }
    }

    /// Applies `change` to settings that belong to no route yet. `None` if the change gives them a handler.
    pub(crate) fn change_settings(
        settings: RouteSettings,
        change: impl FnOnce(Route) -> Route,
    ) -> Option<RouteSettings> {
        let changed = change(Self {
            handler: None,
            own: settings,
            needs: Needs::default(),
        });
        changed.handler.is_none().then_some(changed.own)
    }

    /// Makes the plan of this route. Settings in `over` come before its own, and `defaults` last. `None` without a handler.
    pub(crate) fn plan(self, over: RouteSettings, defaults: &RouteSettings) -> Option<RoutePlan> {
        let own = over.or(&self.own);
        Some(RoutePlan::new(self.handler?, self.needs, own, defaults))
    }

    /// Makes a route for a function that may wait. It runs on a pool of threads, which are started as they are needed.
    ///
    /// The function returns anything that converts into an [`Outcome`]: see the table there. An `Err` is a failed attempt,
    /// which is retried. Only an `Err` of a [`Failure`](crate::Failure) can mean something else: a dead letter, a record
    /// given up, or the engine's end.
    pub fn handler<O: Into<Outcome>>(
        handler: impl Fn(&Record) -> O + Send + Sync + 'static,
    ) -> Self {
        Self::new(Handler::threads(handler))
    }

    /// Makes a route for a function that computes. It runs on a rayon pool of the route's own, by default on all cores.
    pub fn cpu_handler<O: Into<Outcome>>(
        handler: impl Fn(&Record) -> O + Send + Sync + 'static,
    ) -> Self {
        Self::new(Handler::cpu(handler))
    }

    /// Makes a route for an async function. It runs on the tokio runtime in which the engine was started, or on one of the
    /// route's own where there was none.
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
        O: Into<Outcome>,
        F: Future<Output = O> + Send + 'static,
    {
        Self::new(Handler::asynchronous(handler))
    }

    /// Makes a route for a function that takes a batch of records and may wait; see [`Route::handler`].
    ///
    /// A batch has at most [`batch_max`](Self::batch_max) records, of any partitions of the route's topics. By default no
    /// two of them are of one lane. The function returns one outcome for all, or one for each; see [`BatchOutcome`].
    pub fn batch_handler<O: Into<BatchOutcome>>(
        handler: impl Fn(Vec<Record>) -> O + Send + Sync + 'static,
    ) -> Self {
        Self::new(Handler::threads_batch(handler))
    }

    /// Makes a route for a function that takes a batch of records and computes; see [`Route::cpu_handler`] and
    /// [`Route::batch_handler`].
    pub fn cpu_batch_handler<O: Into<BatchOutcome>>(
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
        O: Into<BatchOutcome>,
        F: Future<Output = O> + Send + 'static,
    {
        Self::new(Handler::asynchronous_batch(handler))
    }

    /// Makes a route without a handler: its records come out of a [`RecordStream`], each with an acknowledgement.
    pub fn stream() -> (Self, RecordStream) {
        let (supply, records) = Supply::new();
        let of_handler = Arc::clone(&supply);
        // A pipeline that stands still would not take the replacements either.
        let mut route =
            Self::async_handler(move |record| of_handler.offer(record)).replace_stuck(0);
        route.needs.stream = Some(supply);
        (route, records)
    }

    /// Sets which records run one after another. Default: [`Ordering::Key`], those of a partition with equal keys.
    pub fn ordering(mut self, ordering: Ordering) -> Self {
        self.own.ordering = Some(LaneRule::Ordering(ordering));
        self
    }

    /// Runs those records of a partition one after another for which `lane` returns equal values. This replaces
    /// [`Route::ordering`].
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
        let lane = LaneRule::Chosen(Arc::new(move |record| {
            let mut hasher = DefaultHasher::new();
            lane(record).hash(&mut hasher);
            hasher.finish()
        }));
        self.own.ordering = Some(lane);
        self
    }

    /// Sets how many calls of the handler run at once. Default: 16, for [`Route::cpu_handler`] the number of cores.
    ///
    /// [`Route::handler`] takes a thread for each call, and at most 4,096. An async handler may have tens of thousands, and
    /// at most 1,000,000. [`Limits::set_concurrency`](crate::Limits::set_concurrency) changes the number while the engine
    /// runs.
    pub fn concurrency(mut self, calls: u32) -> Self {
        self.own.concurrency = Some(calls);
        self
    }

    /// Limits how many records of each topic of this route start in a second. Default: no limit.
    /// [`Limits::set_topic_rate`](crate::Limits::set_topic_rate) changes it while the engine runs.
    pub fn topic_rate(mut self, rate: Rate) -> Self {
        self.own.topic_rate = Some(rate);
        self
    }

    /// Limits how many records of each key of a topic start in a second. Records without a key are not limited. Default: no
    /// limit. [`Limits::set_key_rate`](crate::Limits::set_key_rate) changes it while the engine runs.
    pub fn key_rate(mut self, rate: Rate) -> Self {
        self.own.key_rate = Some(rate);
        self
    }

    /// Sets the most records that one call of a batch handler gets. Default: 100.
    pub fn batch_max(mut self, records: usize) -> Self {
        self.own.batch_max = Some(records);
        self
    }

    /// Sets the most bytes that one call of a batch handler gets. A larger record goes alone. Default: 1 MiB.
    pub fn batch_bytes(mut self, bytes: usize) -> Self {
        self.own.batch_bytes = Some(bytes);
        self
    }

    /// Sets how long a record may wait for others to fill its batch. Default: zero, so that a free call takes the records
    /// that are there.
    pub fn batch_wait(mut self, wait: Duration) -> Self {
        self.own.batch_wait = Some(wait);
        self
    }

    /// Allows several records of one lane in one batch, in their order. The handler gets them together, so it must keep
    /// their order itself. Default: no.
    pub fn batch_same_lane(mut self, allowed: bool) -> Self {
        self.own.batch_same_lane = Some(allowed);
        self
    }

    /// Sets when a failed attempt is made again, and what follows the last one. Default: [`Retry::default`], with delays from
    /// 1 s up to a minute and no last attempt.
    pub fn retry(mut self, retry: Retry) -> Self {
        self.own.retry = Some(retry);
        self
    }

    /// Adds a circuit: while most attempts fail, such as when a database is down, it stops the route's calls. Records that
    /// wait for it spend no attempts. Default: none.
    pub fn circuit(mut self, circuit: Circuit) -> Self {
        self.own.circuit = Some(circuit);
        self
    }

    /// Sets the dead-letter topic. A record is written there after its last attempt, if the [`Retry`] policy says so
    /// ([`Exhausted::DeadLetter`](crate::Exhausted::DeadLetter)), or at once, if its handler does
    /// ([`Outcome::DeadLetter`]). Default: none.
    ///
    /// While a letter is written, its lane waits and no worker is busy with it. A letter that can't be written, since the
    /// topic is missing or refuses it, or no broker answers, is tried again without end: after half a second at first, and
    /// every half minute in the end. Until then the record stays incomplete and its lane waits.
    /// [`Status::dead_letter_error`](crate::Status::dead_letter_error) says why.
    pub fn dead_letters(mut self, letters: DeadLetters) -> Self {
        self.own.dead_letters = Some(letters);
        self
    }

    /// Allows outputs that come back to this group: to the record's own topic, or to one whose records lead to outputs there.
    /// For handlers that send a record round a limited number of times.
    ///
    /// By default the engine stops at the first such output, before it is sent, with
    /// [`StopReason::OutputLoop`](crate::StopReason::OutputLoop). An endless loop would fill the topic as fast as the handler
    /// runs.
    pub fn allow_output_loops(mut self) -> Self {
        self.own.allow_output_loops = Some(true);
        self
    }

    /// Sets how long a call of an async handler may take. After that its future is dropped at the await where it waits, and
    /// the attempt has failed. Default: no limit.
    ///
    /// [`Builder::build`](crate::Builder::build) refuses it for other handlers and for streams, which can't be broken off.
    /// The tokio runtime needs its time enabled.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.own.timeout = Some(limit);
        self
    }

    /// Sets after what time a call counts as stuck. [`Health`](crate::Health) then names its record, and another call may be
    /// made in its place; see [`Route::replace_stuck`]. The call itself goes on, and its record runs nowhere else in this
    /// member. Default: 5 min; at least 100 ms.
    pub fn stuck_after(mut self, time: Duration) -> Self {
        self.own.stuck_after = Some(time);
        self
    }

    /// Sets how many stuck calls are replaced: for each, one more call than [`Route::concurrency`] is made until it returns.
    /// For [`Route::handler`] that is one more thread. Default: 16, and 0 for a stream.
    ///
    /// Further stuck calls lower the route's concurrency; [`Health::unreplaced`](crate::Health::unreplaced) counts them. Calls
    /// of [`Route::cpu_handler`] are never replaced, since one that computes without end keeps its core busy.
    pub fn replace_stuck(mut self, calls: u32) -> Self {
        self.own.replace_stuck = Some(calls);
        self
    }

    /// Retries after the same delay each time, without a last attempt: short for [`Retry::every`].
    pub fn retry_delay(self, delay: Duration) -> Self {
        self.retry(Retry::every(delay))
    }
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Route")
            .field("handler", &self.handler)
            .field("own", &self.own)
            .finish()
    }
}
