//! A stage wired to its engine: the handler and the hooks. A cluster and the harness run the same wiring.
//!
//! ```text
//!   prepare --> restore     handler --> version     commit_outputs --> changelog     stored --> store     left --> close
//! ```

use std::sync::{Arc, OnceLock};

use keyway::__private::{
    OutputCauses, Sequencing, UpstreamGroup, declare_fold, honour_key_offsets, sequence,
    set_output_causes, set_partitioner,
};
use keyway::hooks::{Completing, Preparation, Sender, Stored};
use keyway::{
    Builder, ClientConfig, CommitMode, Failure, Keyway, Observer, Ordering, Outcome, Output,
    Reason, Record, Status, StopReason, TopicPartition,
};

use crate::application::Application;
use crate::assignor::with_assignor;
use crate::error::{Fault, StageError};
use crate::fold::{Fold, Restore};
use crate::logic::{Handler, LogicError};
use crate::stage::{Logic, Order, Stage};
use crate::time::{Clock, Ticks, scheduled_wake_time};
use crate::topic::Emission;
use crate::topics::TopicMetadata;

/// A stage's runtime state, for the lifetime of one engine.
pub(crate) struct Wiring {
    pub(crate) stage: String,
    pub(crate) group: String,
    /// The sources by their names in the cluster. A stage has few, so a linear search beats a hash map.
    sources: Vec<(Arc<str>, Source)>,
    sinks: Vec<Sink>,
    clock: Clock,
    /// The stage's first error, kept in typed form because the engine carries only its text.
    pub(crate) error: OnceLock<StageError>,
    /// Set once the source of a fold was seen with more partitions. Nothing is committed afterwards.
    pub(crate) repartitioned: OnceLock<StageError>,
}

struct Sink {
    declared: &'static str,
    /// The name in the cluster.
    topic: Arc<str>,
    /// The age in milliseconds beyond which the topic's retention can delete an emission.
    max_age: Option<i64>,
}

enum Source {
    Handler(Handler),
    Ticks(Ticks, Handler),
    Fold(Fold),
}

impl Wiring {
    pub(crate) fn new(
        application: &Application,
        stage: &Stage,
        clock: &Clock,
        metadata: &TopicMetadata,
    ) -> Arc<Self> {
        let wire = |(source, logic): &(&str, Logic)| {
            let wired = match logic.clone() {
                Logic::Handler(handler) => Source::Handler(handler),
                Logic::Ticks { every, handler } => Source::Ticks(Ticks::new(every), handler),
                Logic::Fold { changelog, logic } => Source::Fold(Fold::new(
                    application,
                    changelog,
                    metadata.changelogs[changelog],
                    logic,
                )),
            };
            (application.topic(source), wired)
        };
        let sinks = stage.sinks.iter().map(|&declared| Sink {
            declared,
            topic: application.topic(declared),
            max_age: metadata.max_ages.get(declared).copied(),
        });
        Arc::new(Self {
            stage: stage.name.clone(),
            group: application.group(stage),
            sources: stage.sources.iter().map(wire).collect(),
            sinks: sinks.collect(),
            clock: clock.clone(),
            error: OnceLock::new(),
            repartitioned: OnceLock::new(),
        })
    }

    /// Returns the engine's configuration: defaults, then the application's settings, then those that a stage depends
    /// on.
    pub(crate) fn builder(
        self: &Arc<Self>,
        application: &Application,
        stage: &Stage,
        client: &ClientConfig,
        cores: u32,
    ) -> Result<Builder, StageError> {
        let mut builder = Keyway::builder(client.clone())
            .concurrency(cores)
            .metric_label("stage", &self.group);
        for (sink, partitioner) in &stage.partitioners {
            builder = set_partitioner(builder, &application.topic(sink), partitioner.property());
        }
        if let Some(id) = client.get("transactional.id") {
            // With the same `transactional.id`, the stages would fence each other.
            builder = builder.property("transactional.id", &format!("{id}.{}", self.stage));
        }
        if let Some(causal) = &application.causal {
            builder = builder.causal(causal.clone());
        }
        if let Some(token_provider) = application.token_provider.clone() {
            builder = builder.oauth_token(move || token_provider());
        }
        for change in &stage.settings {
            builder = change(builder);
        }
        builder = set_output_causes(builder, output_causes(stage));
        let merged_topics = Vec::from_iter(
            stage
                .merged_sources()
                .map(|source| application.topic(source)),
        );
        builder = with_assignor(builder, !merged_topics.is_empty())
            .map_err(|fault| StageError::new(&self.group, fault))?;
        builder = match stage.order {
            Order::Key => builder,
            Order::Partition => sequence(builder, Sequencing::default()),
            Order::Timestamp { idle_wait } => sequence(
                builder,
                Sequencing {
                    merged_topics,
                    idle_wait,
                    upstream: upstream_groups(application, stage),
                },
            ),
        };
        if self.folds().any(Fold::has_wake_handler) {
            builder = builder.skip_wakes(false);
        }
        for (source, changelog, _) in stage.folds() {
            builder = declare_fold(
                builder,
                application.topic(source),
                application.topic(changelog),
                application.stores.is_durable(),
            );
        }
        let [handling, preparing, committing, observing] = [self; 4].map(Arc::clone);
        if stage.folds().next().is_some() {
            builder = builder
                .ordering(Ordering::Key)
                .commit_outputs(move |commit| committing.write_changelog(commit));
        }
        Ok(honour_key_offsets(builder)
            .group(&self.group)
            .topics(self.sources.iter().map(|(topic, _)| &**topic))
            .commit_mode(CommitMode::Transactional(stage.commit_interval))
            .handler(move |record: &Record| handling.handle(record))
            .prepare(move |_, preparation| Arc::clone(&preparing).prepare(preparation))
            .add_observer(StageObserver(observing)))
    }

    fn source(&self, topic: &str) -> Option<&Source> {
        let found = self.sources.iter().find(|(name, _)| **name == *topic);
        found.map(|(_, source)| source)
    }

    fn handle(&self, record: &Record) -> Outcome {
        let outputs = match self.source(record.topic()) {
            Some(Source::Fold(fold)) => fold.step(record, |emissions| self.outputs(emissions)),
            // This wake (timer record) belongs to a fold of another stage that reads the same topic.
            Some(_) if scheduled_wake_time(record).is_some() => Ok(Vec::new()),
            Some(Source::Handler(handler) | Source::Ticks(_, handler)) => {
                handler(record).and_then(|emissions| self.outputs(emissions))
            }
            None => {
                let text = format!(
                    "`{}` has no logic: read it with `Stage::on`, not through `Stage::configure`",
                    record.topic()
                );
                Err(Fault::Declaration(text).into())
            }
        };
        match outputs {
            Ok(outputs) => Outcome::Send(outputs),
            Err(LogicError::Record(reason)) if reason.is_unavailable() => {
                Failure::unavailable(reason).into()
            }
            Err(LogicError::Record(reason)) => Failure::give_up(reason).into(),
            Err(LogicError::Stage(fault)) => Failure::stop(self.record_error(*fault)).into(),
        }
    }

    fn outputs(&self, emissions: Vec<Emission>) -> Result<Vec<Output>, LogicError> {
        let mut outputs = Vec::with_capacity(emissions.len());
        for emission in emissions {
            let Some(sink) = self
                .sinks
                .iter()
                .find(|sink| sink.declared == emission.topic)
            else {
                return Err(Fault::UndeclaredSink(emission.topic).into());
            };
            if let Some((max_age, timestamp)) = sink.max_age.zip(emission.timestamp)
                && self.clock.now().saturating_sub(timestamp) > max_age
            {
                return Err(Fault::SinkRetention(sink.topic.to_string()).into());
            }
            outputs.push(emission.into_output(Arc::clone(&sink.topic))?);
        }
        Ok(outputs)
    }

    fn prepare(self: Arc<Self>, preparation: Preparation) {
        match self.source(&preparation.partition().topic) {
            Some(Source::Fold(fold)) => {
                fold.mark_restore_pending(&self.stage, preparation.partition().partition);
            }
            Some(Source::Ticks(..)) => {}
            Some(Source::Handler(_)) | None => return preparation.ready(),
        }
        preparation.spawn(move |preparation| {
            let prepared = match self.source(&preparation.partition().topic) {
                Some(Source::Fold(fold)) => fold.restore(preparation, self.clock.now()),
                Some(Source::Ticks(ticks, _)) => ticks.resume(preparation),
                Some(Source::Handler(_)) | None => Ok(()),
            };
            match prepared {
                // Ignore errors after a cancellation: the changelog may then have entries of the next owner, which
                // would look like an error.
                Err(fault) if !preparation.is_cancelled() => Err(self.record_error(fault)),
                _ => Ok(()),
            }
        });
    }

    fn write_changelog(&self, commit: &Completing<'_>) -> Result<(), Reason> {
        if let Some(error) = self.repartitioned.get() {
            // Reject even the final commit at shutdown: its totals may be wrong.
            return Err(error.fault().to_string().into());
        }
        match self.source(&commit.partition().topic) {
            Some(Source::Fold(fold)) => fold.write_changelog(commit),
            _ => Ok(()),
        }
    }

    /// Stores an error for [`Wiring::stop_error`], and returns its text for the engine.
    fn record_error(&self, fault: Fault) -> Reason {
        let reason = fault.to_string().into();
        self.error
            .get_or_init(|| StageError::new(&self.group, fault));
        reason
    }

    /// Returns the source of each fold, with its partition count at the start.
    pub(crate) fn folded_sources(&self) -> impl Iterator<Item = (&Arc<str>, usize)> {
        self.sources
            .iter()
            .filter_map(|(topic, source)| match source {
                Source::Fold(fold) => Some((topic, fold.partitions())),
                Source::Handler(_) | Source::Ticks(..) => None,
            })
    }

    /// Returns the error that stopped the engine.
    pub(crate) fn stop_error(&self, reason: StopReason) -> StageError {
        let own = self.repartitioned.get().or(self.error.get()).cloned();
        own.unwrap_or_else(|| StageError::new(&self.group, reason))
    }

    pub(crate) fn has_timers(&self) -> bool {
        self.sources.iter().any(|(_, source)| match source {
            Source::Handler(_) => false,
            Source::Ticks(..) => true,
            Source::Fold(fold) => fold.has_wake_handler(),
        })
    }

    /// Sends the timer records (ticks and wakes) that are due. Returns when to call again: immediately, while any are
    /// in flight. `status` tells which partitions are behind.
    pub(crate) fn send_due_timers(&self, sender: &Sender, status: Option<&Status>) -> Option<i64> {
        let now = self.clock.now();
        let next = self
            .sources
            .iter()
            .filter_map(|(topic, source)| match source {
                Source::Handler(_) => None,
                Source::Ticks(ticks, _) => ticks.send_due_timers(topic, sender, now),
                Source::Fold(fold) => fold.send_due_timers(topic, sender, status, now),
            });
        next.min()
    }

    pub(crate) fn folds(&self) -> impl Iterator<Item = &Fold> {
        self.sources.iter().filter_map(|(_, source)| match source {
            Source::Fold(fold) => Some(fold),
            Source::Handler(_) | Source::Ticks(..) => None,
        })
    }

    pub(crate) fn restores(&self) -> impl Iterator<Item = Restore> {
        self.folds().flat_map(Fold::restores)
    }
}

/// Returns what a stage's emissions depend on. Its logic is pure, so it sees only a message and that key's state.
fn output_causes(stage: &Stage) -> OutputCauses {
    let mut logics = stage.sources.iter().map(|(_, logic)| logic);
    if logics.any(|logic| matches!(logic, Logic::Ticks { .. })) {
        OutputCauses::Member
    } else if stage.folds().next().is_some() {
        OutputCauses::Key
    } else {
        OutputCauses::Input
    }
}

/// Returns the groups that each merged source of a stage waits for.
fn upstream_groups(application: &Application, merge: &Stage) -> Vec<Vec<UpstreamGroup>> {
    let group = |stage: &Stage| UpstreamGroup {
        id: application.group(stage),
        sources: Vec::from_iter(
            stage
                .sources
                .iter()
                .map(|(source, _)| application.topic(source)),
        ),
    };
    let of_source = |source| {
        application
            .upstream_of(merge, source)
            .into_iter()
            .map(group)
            .collect()
    };
    merge.merged_sources().map(of_source).collect()
}

struct StageObserver(Arc<Wiring>);

impl Observer for StageObserver {
    /// Rolls the state back at once: a record whose outputs were rejected may become a dead letter without running
    /// again.
    fn failed(&self, record: &Record, _: &str) {
        if let Some(Source::Fold(fold)) = self.0.source(record.topic()) {
            fold.roll_back(record);
        }
    }

    fn stored(&self, commit: &Stored<'_>) {
        if let Some(Source::Fold(fold)) = self.0.source(&commit.partition().topic)
            && let Err(error) = fold.store(commit, self.0.clock.now())
        {
            let reason = self.0.record_error(error.into());
            tracing::error!(group = self.0.group, %reason, runbook = "ended", "the stage stops at this partition's next record");
        }
    }

    fn left(&self, partition: &TopicPartition) {
        match self.0.source(&partition.topic) {
            Some(Source::Fold(fold)) => fold.close(partition.partition),
            Some(Source::Ticks(ticks, _)) => ticks.revoke(partition.partition),
            Some(Source::Handler(_)) | None => {}
        }
    }
}
