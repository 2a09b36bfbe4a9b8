//! The declaration of an application, and the checks that need no cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use keyway::{Causal, OauthToken};

use crate::error::{Fault, StageError};
use crate::stage::{Logic, Stage};
use crate::store::{Memory, Stores};
use crate::time::SHORTEST_TICK;

type FutureToken = Pin<Box<dyn Future<Output = Result<OauthToken, String>> + Send>>;

/// Stages under one name. [`start`](Self::start) runs them on a cluster, and [`test`](Self::test) without one.
#[derive(Clone)]
#[must_use]
pub struct Application {
    pub(crate) name: String,
    pub(crate) stages: Vec<Stage>,
    pub(crate) stores: Arc<dyn Stores>,
    pub(crate) causal: Option<Causal>,
    pub(crate) tokens: Option<Arc<dyn Fn() -> FutureToken + Send + Sync>>,
    names: Arc<dyn Fn(&str) -> String + Send + Sync>,
    only: Option<Vec<String>>,
}

impl Application {
    /// Begins an application. The name has ASCII letters, digits, `.`, `-` and `_`, and begins the names of its groups.
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            stages: Vec::new(),
            stores: Arc::new(Memory),
            causal: None,
            tokens: None,
            names: Arc::new(str::to_owned),
            only: None,
        }
    }

    /// Adds a stage.
    pub fn stage(mut self, stage: Stage) -> Self {
        self.stages.push(stage);
        self
    }

    /// Sets where folds keep their copy of the state. Default: [`Memory`].
    pub fn stores(mut self, stores: impl Stores) -> Self {
        self.stores = Arc::new(stores);
        self
    }

    /// Turns each declared name of a source, a sink, a changelog or a topic of ticks into its name in the cluster. Groups and
    /// dead-letter topics keep theirs. Default: names as they are declared.
    pub fn topic_names(mut self, name: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        self.names = Arc::new(name);
        self
    }

    /// Turns on causal delivery for all stages: each record that they send names its causes, and a message waits for those of
    /// its causes that its stage reads. Default: off.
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
        self.tokens = Some(Arc::new(move || {
            let token = provider();
            Box::pin(async { token.await.map_err(|error| error.to_string()) })
        }));
        self
    }

    /// Returns a topic's name in the cluster.
    pub(crate) fn topic(&self, declared: &str) -> Arc<str> {
        (self.names)(declared).into()
    }

    pub(crate) fn group(&self, stage: &Stage) -> String {
        format!("{}.{}", self.name, stage.name)
    }

    /// Returns the stages that run in this process.
    pub(crate) fn chosen(&self) -> impl Iterator<Item = &Stage> {
        let only = self.only.as_ref();
        self.stages
            .iter()
            .filter(move |stage| only.is_none_or(|only| only.contains(&stage.name)))
    }

    pub(crate) fn check(&self) -> Result<(), StageError> {
        let refuse = |group: &str, text| StageError::new(group, Fault::Declaration(text));
        self.check_names()
            .map_err(|text| refuse(&self.name, text))?;
        let sinks = self.stages.iter().flat_map(|stage| &stage.sinks);
        let mut written = sinks.map(|sink| self.topic(sink)).collect();
        self.stages.iter().try_for_each(|stage| {
            let checked = self.check_sources(stage, &mut written);
            checked.map_err(|text| refuse(&self.group(stage), text))
        })
    }

    fn check_names(&self) -> Result<(), String> {
        if !self.name.split('.').all(is_name) {
            return Err(
                "name the application with ASCII letters, digits, `-`, `_`, and `.` between them"
                    .into(),
            );
        }
        let mut names = BTreeSet::new();
        for Stage { name, .. } in &self.stages {
            if !is_name(name) {
                return Err(format!(
                    "`{name}` is no name for a stage: use ASCII letters, digits, `-` and `_`"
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
        match self.chosen().next() {
            Some(_) => Ok(()),
            None => Err("there is no stage to run: add one with `Application::stage`".into()),
        }
    }

    /// Checks a stage, and adds the topics that are its own to those that are `written`.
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
                Logic::Ticks { every, .. } if *every < SHORTEST_TICK => {
                    return Err(format!(
                        "ticks are {every:?} apart: choose at least {SHORTEST_TICK:?}"
                    ));
                }
                Logic::Ticks { .. } => source,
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

fn is_name(name: &str) -> bool {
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
