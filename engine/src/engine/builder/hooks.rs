//! Builder methods that install callbacks: observers, state hooks and tracing.

use std::sync::Arc;

use tracing::Span;

use super::Builder;
use crate::api::hooks::{Completing, Preparation};
use crate::api::observer::Observer;
use crate::api::outcome::Reason;
use crate::api::record::Record;
use crate::api::rider::Assigned;
use crate::api::trace::Tracing;

/// # Hooks
impl Builder {
    /// Adds an observer. Observers are called in the order in which they were added, after that of
    /// [`observer`](Self::observer). Libraries should use this method, since it never replaces the application's
    /// observer.
    pub fn add_observer(mut self, observer: impl Observer) -> Self {
        self.hooks.observers.push(Arc::new(observer));
        self
    }

    /// Passes the statistics of the group's consumer to `report`, as librdkafka's JSON. Needs `statistics.interval.ms`.
    /// Default: none.
    ///
    /// `report` runs on the engine's own thread, so keep it short. A panic is logged and changes nothing. The test kit has no
    /// Kafka client, and never calls it.
    #[doc(alias("stats", "stats_cb"))]
    pub fn on_statistics(mut self, report: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.hooks.on_statistics = Some(Arc::new(report));
        self
    }

    /// Sets a function that prepares each assigned partition, for example by loading its state. No record of the
    /// partition starts before the [`Preparation`] is ready. Other partitions and rebalances continue meanwhile.
    /// Default: none.
    ///
    /// The function runs on the engine's own thread: give slow work to [`Preparation::spawn`].
    ///
    /// ```
    /// # fn load_cache(_: &keyway::TopicPartition) -> std::io::Result<()> { Ok(()) }
    /// # let _ = keyway::Keyway::builder(keyway::ClientConfig::new())
    /// // Keyway::builder(..)
    ///     .prepare(|_, preparation| {
    ///         preparation.spawn(|preparation| load_cache(preparation.partition()).map_err(keyway::Reason::of));
    ///     })
    /// #   ;
    /// ```
    pub fn prepare(
        mut self,
        prepare: impl Fn(&Assigned, Preparation) + Send + Sync + 'static,
    ) -> Self {
        self.hooks.prepare = Some(Arc::new(prepare));
        self
    }

    /// Sets a function that adds outputs to each transaction, such as the latest state of each key. Needs
    /// [`CommitMode::Transactional`](crate::CommitMode::Transactional). Default: none.
    ///
    /// `make` is called for each partition in which the transaction completes done records, with exactly those records.
    /// After an abort its outputs are dropped and it is called again, possibly with other records. It should therefore
    /// have no side effects: [`Observer::stored`] reports what is final. It runs on the engine's own thread. An error
    /// or a panic stops the engine without that transaction.
    ///
    /// With this hook, a record may depend on earlier records of its key. When a rejected output makes a record run
    /// again, all later records of the key do too, unless they were skipped.
    ///
    /// ```
    /// # use keyway::Output;
    /// # let _ = keyway::Keyway::builder(keyway::ClientConfig::new())
    /// // Keyway::builder(..)
    ///     .commit_outputs(|completing| {
    ///         if let Some(last) = completing.done().next_back() {
    ///             last.send(Output::to("counts").value(completing.done().count().to_string()));
    ///         }
    ///         Ok(())
    ///     })
    /// #   ;
    /// ```
    pub fn commit_outputs(
        mut self,
        make: impl Fn(&Completing<'_>) -> Result<(), Reason> + Send + Sync + 'static,
    ) -> Self {
        self.hooks.commit_outputs = Some(Arc::new(make));
        self
    }

    /// Continues after one loss of a fold's state, which [`StopReason::StateLoss`](crate::StopReason::StateLoss) has named. The fold
    /// goes on with what its changelog has, so its totals may be wrong. Default: the engine stops.
    ///
    /// The next loss has another name, so the call can stay in the program. Call it once for each loss.
    pub fn accept_state_loss(mut self, loss: &str) -> Self {
        self.hooks
            .folds
            .accepted_losses
            .insert(loss.trim().to_ascii_lowercase());
        self
    }
}

/// # Tracing
impl Builder {
    /// Turns on [tracing](crate::trace) for all routes: each attempt, output and commit gets a span, and outputs get the headers
    /// `traceparent` and `tracestate`. Default: off.
    pub fn tracing(mut self, tracing: Tracing) -> Self {
        self.trace.get_or_insert_default().tracing = tracing;
        self
    }

    /// Turns on [tracing](Self::tracing), with a span of your own for each attempt at a single record. The span is entered while
    /// the handler runs, its future included. Default: the engine's span `process {topic}`.
    ///
    /// A failure is recorded in the fields `error.type` and `otel.status_description`, if the span declares them. A panic of
    /// `make` fails the attempt. Handlers of batches get their span from [`batch_span`](Self::batch_span).
    ///
    /// ```
    /// # let _ = keyway::Keyway::builder(keyway::ClientConfig::new())
    /// // Keyway::builder(..)
    ///     .span(|record| tracing::info_span!("order", id = %record.id()))
    /// #   ;
    /// ```
    pub fn span(mut self, make: impl Fn(&Record) -> Span + Send + Sync + 'static) -> Self {
        self.trace.get_or_insert_default().span = Some(Arc::new(make));
        self
    }

    /// Like [`span`](Self::span), for each attempt at a batch.
    pub fn batch_span(mut self, make: impl Fn(&[Record]) -> Span + Send + Sync + 'static) -> Self {
        self.trace.get_or_insert_default().batch_span = Some(Arc::new(make));
        self
    }
}
