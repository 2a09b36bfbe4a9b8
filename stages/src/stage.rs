//! The declaration of a stage: its sources with their logic, and its sinks.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use keyway::Builder;

use crate::logic::{FoldLogic, Handler, TypedFold, WakeFn, catch_panic};
use crate::message::{Message, Tick, Wake};
use crate::partitioner::Partitioner;
use crate::state::State;
use crate::step::{IntoEmissions, IntoStep};
use crate::time::read_tick;
use crate::topic::{Codec, Topic};

/// The default of [`Stage::commit_interval`]. Each stage of a chain delays a message by up to this time.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// Processing logic wired to topics. A stage is one engine and one consumer group, `application.stage`, so it
/// progresses and fails independently of the others.
///
/// A source partition's messages run one after the other, and their emissions keep that order, whatever their keys. Only
/// a message that fails or waits for its causes is overtaken, by those of other keys.
///
/// An `Err` or a panic in the logic is not retried. The message is put on hold: its key is blocked, and other keys
/// continue. For dead letters see [`Stage::configure`].
#[derive(Clone)]
#[must_use]
pub struct Stage {
    pub(crate) name: String,
    pub(crate) sources: Vec<(&'static str, Logic)>,
    pub(crate) sinks: Vec<&'static str>,
    /// The sources to which the stage may write wakes.
    pub(crate) owned_sources: Vec<&'static str>,
    pub(crate) commit_interval: Duration,
    pub(crate) order: Order,
    /// The sinks that have their own partitioner.
    pub(crate) partitioners: Vec<(&'static str, Partitioner)>,
    pub(crate) settings: Vec<Arc<dyn Fn(Builder) -> Builder + Send + Sync>>,
}

/// Which of a stage's messages run one after the other, and keep their order in its sinks.
#[derive(Clone, Copy)]
pub(crate) enum Order {
    Key,
    Partition,
    Timestamp { idle_wait: Duration },
}

/// The logic of one source.
#[derive(Clone)]
pub(crate) enum Logic {
    Handler(Handler),
    Ticks {
        every: Duration,
        handler: Handler,
    },
    Fold {
        changelog: &'static str,
        logic: Arc<dyn FoldLogic>,
    },
}

impl Stage {
    /// Creates a stage. The name may contain ASCII letters, digits, `-` and `_`. A renamed stage is a new consumer
    /// group, which reads its sources from the beginning.
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            sources: Vec::new(),
            sinks: Vec::new(),
            owned_sources: Vec::new(),
            commit_interval: COMMIT_INTERVAL,
            order: Order::Partition,
            partitioners: Vec::new(),
            settings: Vec::new(),
        }
    }

    /// Calls `handler` with each message of `source`, and sends the emissions that it returns.
    pub fn on<K: Codec, V: Codec, R: IntoEmissions>(
        mut self,
        source: Topic<K, V>,
        handler: impl Fn(Message<K::Output, V::Output>) -> R + Send + Sync + 'static,
    ) -> Self {
        let topic = source.name;
        let handler: Handler = Arc::new(move |record| {
            let message = source.read(record)?;
            Ok(catch_panic(|| handler(message).into_emissions())?)
        });
        self.sources.push((topic, Logic::Handler(handler)));
        self
    }

    /// Aggregates by key: calls `step` with each message of `source` and its key's state, initially `Default`. A
    /// message without a key fails.
    #[doc(alias = "aggregate")]
    pub fn fold<K: Codec, V: Codec, C: Codec<Output: Default>, R: IntoStep<C::Output>>(
        self,
        source: Topic<K, V>,
        state: State<C>,
        step: impl Fn(C::Output, Message<K::Output, V::Output>) -> R + Send + Sync + 'static,
    ) -> Self {
        self.add_fold(source, state, step, None)
    }

    /// Like [`Stage::fold`], with per-key timers: calls `woken` when a time set by
    /// [`Step::wake_at`](crate::Step::wake_at) is reached.
    ///
    /// A wake is a record that the stage writes to `source`, with a null value and the header
    /// [`WAKE_HEADER`](crate::WAKE_HEADER). So the stage starts only with [`owns_source`](Self::owns_source).
    #[doc(alias = "timers")]
    pub fn fold_with_wakes<K, V, C, R, W>(
        self,
        source: Topic<K, V>,
        state: State<C>,
        step: impl Fn(C::Output, Message<K::Output, V::Output>) -> R + Send + Sync + 'static,
        woken: impl Fn(C::Output, Wake<K::Output>) -> W + Send + Sync + 'static,
    ) -> Self
    where
        K: Codec,
        V: Codec,
        C: Codec<Output: Default>,
        R: IntoStep<C::Output>,
        W: IntoStep<C::Output>,
    {
        let woken = move |state, wake| woken(state, wake).into_step();
        self.add_fold(source, state, step, Some(Box::new(woken)))
    }

    /// Declares that `source` is yours, so that [`fold_with_wakes`](Self::fold_with_wakes) may write wakes to it.
    ///
    /// Stages and Keyway engines [skip wakes](Builder::skip_wakes). Any other consumer takes them for tombstones, unless it
    /// checks for [`WAKE_HEADER`](crate::WAKE_HEADER). If the topic has such readers, let a stage
    /// [forward](Topic::forward) it to a topic of your own, and fold that.
    pub fn owns_source<K: Codec, V: Codec>(mut self, source: Topic<K, V>) -> Self {
        self.owned_sources.push(source.name);
        self
    }

    fn add_fold<K: Codec, V: Codec, C: Codec<Output: Default>, R: IntoStep<C::Output>>(
        mut self,
        source: Topic<K, V>,
        state: State<C>,
        step: impl Fn(C::Output, Message<K::Output, V::Output>) -> R + Send + Sync + 'static,
        on_wake: Option<WakeFn<C::Output, K::Output>>,
    ) -> Self {
        let (topic, changelog) = (source.name, state.name);
        let on_message = Box::new(move |state, message| step(state, message).into_step());
        let logic = Arc::new(TypedFold {
            source,
            state,
            on_message,
            on_wake,
        });
        self.sources.push((topic, Logic::Fold { changelog, logic }));
        self
    }

    /// Calls `handler` at the start of each interval, once per partition of `topic`. The stage writes its ticks there
    /// and reads them back, so nothing else may use the topic. Intervals are aligned to the Unix epoch, and last at
    /// least 100 ms.
    ///
    /// A stage that starts mid-interval ticks at once, unless that interval already had its tick. Intervals during
    /// which no member runs are skipped.
    #[doc(alias = "punctuate")]
    pub fn ticks<R: IntoEmissions>(
        mut self,
        topic: &'static str,
        every: Duration,
        handler: impl Fn(Tick) -> R + Send + Sync + 'static,
    ) -> Self {
        let handler: Handler = Arc::new(move |record| {
            let tick = read_tick(record)?;
            Ok(catch_panic(|| handler(tick).into_emissions())?)
        });
        self.sources.push((topic, Logic::Ticks { every, handler }));
        self
    }

    /// Declares a topic that the logic sends to. An emission to any other stops the stage.
    pub fn sink<K: Codec, V: Codec>(mut self, sink: Topic<K, V>) -> Self {
        self.sinks.push(sink.name);
        self.partitioners
            .extend(sink.partitioner.map(|partitioner| (sink.name, partitioner)));
        self
    }

    /// Takes the messages of all sources in timestamp order, among the partitions of the same number. Of equal timestamps,
    /// the source that was declared first goes first. Ticks are not included.
    ///
    /// While a source has no new message, those of the others wait for `idle_wait` after they were fetched. Choose more than
    /// a producer needs from taking a timestamp to having its record stored. A source's backlog, and that of the stages
    /// that write it, is awaited without a limit: see [`WaitsForSource`](keyway::TroubleKind::WaitsForSource).
    ///
    /// The sources need the same partition count. The stage uses the `range` assignor, and does not start with another.
    #[doc(alias("merge", "join", "max.task.idle.ms"))]
    pub fn in_timestamp_order(mut self, idle_wait: Duration) -> Self {
        self.order = Order::Timestamp { idle_wait };
        self
    }

    /// Runs the keys of a partition in parallel, for CPU-heavy logic. Emissions then keep only the order of their *source*
    /// key, so those that get another key may overtake each other. Replaces [`in_timestamp_order`](Self::in_timestamp_order).
    pub fn parallel_keys(mut self) -> Self {
        self.order = Order::Key;
        self
    }

    /// Sets the time between two transactions. A longer interval delays emissions, and writes a busy key's state less
    /// often. Default: 100 ms.
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.commit_interval = interval;
        self
    }

    /// Changes settings of the stage's engine. Unlike a plain engine, its
    /// concurrency is the number of cores.
    ///
    /// The stage sets these afterwards, so they can't be changed: group, handler, commit mode, `prepare`, and with a
    /// fold the ordering and `commit_outputs`.
    ///
    /// ```
    /// use keyway_stages::Stage;
    /// use keyway_stages::keyway::{DeadLetters, Exhausted, Retry};
    ///
    /// let stage = Stage::named("totals").configure(|engine| {
    ///     engine
    ///         .dead_letters(DeadLetters::headers("orders.dead"))
    ///         .retry(Retry::default().then(Exhausted::DeadLetter))
    /// });
    /// ```
    pub fn configure(
        mut self,
        change: impl Fn(Builder) -> Builder + Send + Sync + 'static,
    ) -> Self {
        self.settings.push(Arc::new(change));
        self
    }

    /// Returns the source, the changelog and the logic of each fold.
    pub(crate) fn folds(
        &self,
    ) -> impl Iterator<Item = (&'static str, &'static str, &dyn FoldLogic)> {
        self.sources
            .iter()
            .filter_map(|(source, logic)| match logic {
                Logic::Fold { changelog, logic } => Some((*source, *changelog, &**logic)),
                Logic::Handler(_) | Logic::Ticks { .. } => None,
            })
    }

    /// Returns the sources that are merged by timestamp; none if there would be only one.
    pub(crate) fn merged_sources(&self) -> impl Iterator<Item = &'static str> {
        let sources = self
            .sources
            .iter()
            .filter(|(_, logic)| !matches!(logic, Logic::Ticks { .. }));
        let has_merge =
            matches!(self.order, Order::Timestamp { .. }) && sources.clone().count() > 1;
        sources
            .map(|(source, _)| *source)
            .filter(move |_| has_merge)
    }

    /// Returns all topics that the stage reads or writes, as they were declared.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &'static str> {
        let sources = self.sources.iter().map(|(source, _)| *source);
        sources.chain(self.written_topics())
    }

    pub(crate) fn written_topics(&self) -> impl Iterator<Item = &'static str> {
        let changelogs = self.folds().map(|(_, changelog, _)| changelog);
        changelogs.chain(self.sinks.iter().copied())
    }
}

impl fmt::Debug for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stage")
            .field("name", &self.name)
            .field("topics", &Vec::from_iter(self.topics()))
            .finish_non_exhaustive()
    }
}
