//! The declaration of an application, and its validation without a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use keyway::{Causal, OauthToken, TopicPartition};

use crate::error::{Fault, StageError};
use crate::stage::{Logic, Stage};
use crate::store::{Memory, Stores};
use crate::time::MIN_TICK_INTERVAL;

type FutureToken = Pin<Box<dyn Future<Output = Result<OauthToken, String>> + Send>>;

/// A named set of stages (a topology). [`start`](Self::start) runs it on a cluster, and [`test`](Self::test) without
/// one.
#[derive(Clone)]
#[must_use]
#[doc(alias = "topology")]
pub struct Application {
    pub(crate) name: String,
    pub(crate) stages: Vec<Stage>,
    pub(crate) stores: Arc<dyn Stores>,
    pub(crate) causal: Option<Causal>,
    pub(crate) token_provider: Option<Arc<dyn Fn() -> FutureToken + Send + Sync>>,
    /// For each changelog partition, the highest log start offset that the user has accepted as data loss. Unlisted
    /// partitions must start at 0.
    pub(crate) accepted_starts: BTreeMap<TopicPartition, i64>,
    topic_mapper: Arc<dyn Fn(&str) -> String + Send + Sync>,
    only: Option<Vec<String>>,
}

impl Application {
    /// Creates an application. The name may contain ASCII letters, digits, `.`, `-` and `_`, and is the prefix of its
    /// consumer groups.
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            stages: Vec::new(),
            stores: Arc::new(Memory),
            causal: None,
            token_provider: None,
            accepted_starts: BTreeMap::new(),
            topic_mapper: Arc::new(str::to_owned),
            only: None,
        }
    }

    /// Adds a stage.
    pub fn stage(mut self, stage: Stage) -> Self {
        self.stages.push(stage);
        self
    }

    /// Sets the state stores in which folds keep their local state. Default: [`Memory`].
    pub fn stores(mut self, stores: impl Stores) -> Self {
        self.stores = Arc::new(stores);
        self
    }

    /// Accepts that a partition of a changelog has lost its records below `start`. Take both arguments from
    /// [`Fault::ChangelogTruncated`]; `changelog` uses the topic's name in the cluster. A later loss stops the stage
    /// again. Default: no loss is accepted.
    ///
    /// A key whose latest entry is lost restarts from `Default`, or from its state in a durable store that has the key.
    #[doc(alias = "data loss")]
    pub fn accept_truncated_changelog(mut self, changelog: TopicPartition, start: i64) -> Self {
        self.accepted_starts.insert(changelog, start);
        self
    }

    /// Maps each declared source, sink, changelog or tick topic to its name in the cluster. Groups and dead-letter
    /// topics are not mapped. Default: the declared names.
    pub fn topic_names(mut self, name: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        self.topic_mapper = Arc::new(name);
        self
    }

    /// Enables causal delivery for all stages: each record that they send lists its causes, and a message waits for
    /// those of its causes that its stage reads. Default: off.
    ///
    /// Each stage chooses what its emissions depend on: their message, as with [`Causal::write_lineage`], or in a stage with a
    /// fold also its key's earlier messages, as with [`Causal::per_key`]. With ticks, it is all that the member has read.
    pub fn causal(mut self, causal: Causal) -> Self {
        self.causal = Some(causal);
        self
    }

    /// Runs only these stages in this process. Default: all.
    pub fn only<S: Into<String>>(mut self, stages: impl IntoIterator<Item = S>) -> Self {
        self.only = Some(stages.into_iter().map(Into::into).collect());
        self
    }

    /// Sets the source of OAUTHBEARER tokens for all clients; see [`keyway::Builder::oauth_token`].
    pub fn oauth_token<F, E>(mut self, provider: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<OauthToken, E>> + Send + 'static,
        E: fmt::Display,
    {
        self.token_provider = Some(Arc::new(move || {
            let token = provider();
            Box::pin(async { token.await.map_err(|error| error.to_string()) })
        }));
        self
    }

    /// Returns a topic's name in the cluster.
    pub(crate) fn topic(&self, declared: &str) -> Arc<str> {
        (self.topic_mapper)(declared).into()
    }

    pub(crate) fn group(&self, stage: &Stage) -> String {
        format!("{}.{}", self.name, stage.name)
    }

    /// Returns the stages that run in this process.
    pub(crate) fn enabled_stages(&self) -> impl Iterator<Item = &Stage> {
        let only = self.only.as_ref();
        self.stages
            .iter()
            .filter(move |stage| only.is_none_or(|only| only.contains(&stage.name)))
    }

    pub(crate) fn check(&self) -> Result<(), StageError> {
        let invalid = |group: &str, text| StageError::new(group, Fault::Declaration(text));
        self.check_names()
            .map_err(|text| invalid(&self.name, text))?;
        let sinks = self.stages.iter().flat_map(|stage| &stage.sinks);
        let mut written = sinks.map(|sink| self.topic(sink)).collect();
        self.stages.iter().try_for_each(|stage| {
            let checked = self.check_sources(stage, &mut written);
            checked.map_err(|text| invalid(&self.group(stage), text))
        })
    }

    fn check_names(&self) -> Result<(), String> {
        if !self.name.split('.').all(is_valid_name) {
            return Err(
                "name the application with ASCII letters, digits, `-`, `_`, and `.` between them"
                    .into(),
            );
        }
        let mut names = BTreeSet::new();
        for Stage { name, .. } in &self.stages {
            if !is_valid_name(name) {
                return Err(format!(
                    "`{name}` is not a valid stage name: use ASCII letters, digits, `-` and `_`"
                ));
            }
            if !names.insert(name) {
                return Err(format!("two stages are named `{name}`: rename one"));
            }
        }
        if let Some(name) = self
            .only
            .iter()
            .flatten()
            .find(|name| !names.contains(name))
        {
            return Err(format!(
                "`only` names `{name}`, and the stages are {names:?}"
            ));
        }
        match self.enabled_stages().next() {
            Some(_) => Ok(()),
            None => Err("there is no stage to run: add one with `Application::stage`".into()),
        }
    }

    /// Validates a stage, and adds its changelog and tick topics to `written`.
    fn check_sources(&self, stage: &Stage, written: &mut BTreeSet<Arc<str>>) -> Result<(), String> {
        if stage.sources.is_empty() {
            return Err("the stage reads nothing: add `on`, `fold` or `ticks`".into());
        }
        let changelogs = stage.folds().map(|(_, changelog, _)| self.topic(changelog));
        let mut read: BTreeSet<_> = changelogs.collect();
        for (source, logic) in &stage.sources {
            if !read.insert(self.topic(source)) {
                return Err(format!(
                    "the stage reads `{source}` twice: give each reader a stage of its own"
                ));
            }
            let own = match logic {
                Logic::Handler(_) => continue,
                Logic::Ticks { every, .. } if *every < MIN_TICK_INTERVAL => {
                    return Err(format!(
                        "ticks are {every:?} apart: choose at least {MIN_TICK_INTERVAL:?}"
                    ));
                }
                Logic::Ticks { .. } => source,
                Logic::Fold { logic, .. }
                    if logic.has_wake_handler() && !stage.owned_sources.contains(source) =>
                {
                    return Err(format!(
                        "the fold writes its wakes to `{source}`, where other consumers would take them for tombstones. If only stages and Keyway 0.2 or later read that topic, declare it with `Stage::owns_source`. Otherwise let a stage forward it to a topic of your own, and fold that"
                    ));
                }
                Logic::Fold { changelog, .. } => changelog,
            };
            if !written.insert(self.topic(own)) {
                return Err(format!(
                    "`{own}` has two writers: give each fold's state, and each stage's ticks, a topic that is no sink and that nothing else uses"
                ));
            }
        }
        Ok(())
    }
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    !name.is_empty() && name.bytes().all(is_allowed)
}

impl fmt::Debug for Application {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Application")
            .field("name", &self.name)
            .field("stages", &self.stages)
            .finish_non_exhaustive()
    }
}
