//! The questions to the cluster before a start: all topics are there, and each changelog suits its fold.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use keyway::ClientConfig;
use keyway::group::{Group, GroupError, OpenTransactions};

use crate::application::Application;
use crate::error::{Fault, StageError};
use crate::stage::Stage;

/// The timeout of each question: as long as the engine waits for a commit.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Kafka's default of `delete.retention.ms`, for a topic whose own can't be read.
pub(crate) const TOMBSTONES_STAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The facts about a changelog topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangelogFacts {
    pub(crate) partitions: usize,
    /// The topic's id, which tells it from an earlier topic of its name. Without one no checkpoint is trusted.
    pub(crate) id: Option<[u8; 16]>,
    pub(crate) tombstones_stay: Duration,
}

/// Checks the topics of the stages that run. Returns the facts of each changelog, by its declared name.
pub(crate) fn check(
    application: &Application,
    client: &ClientConfig,
) -> Result<BTreeMap<&'static str, ChangelogFacts>, StageError> {
    let failed = |fault: Fault| StageError::new(&application.name, fault);
    let cluster = Topics::ask(application, client).map_err(|error| failed(error.into()))?;
    let topics = application.chosen().flat_map(Stage::topics);
    let missing = topics.filter(|topic| cluster.partitions(topic) == 0);
    let missing = BTreeSet::from_iter(missing.map(|topic| application.topic(topic).to_string()));
    if !missing.is_empty() {
        return Err(failed(Fault::MissingTopics(Vec::from_iter(missing))));
    }
    let mut facts = BTreeMap::new();
    for stage in application.chosen() {
        let failed = |fault| StageError::new(&application.group(stage), fault);
        for (source, changelog, logic) in stage.folds() {
            if logic.takes_wakes() {
                cluster.check_wakes(source).map_err(failed)?;
            }
            facts.insert(
                changelog,
                cluster.changelog(source, changelog).map_err(failed)?,
            );
        }
    }
    Ok(facts)
}

struct Topics<'a> {
    application: &'a Application,
    group: Group,
    partitions: BTreeMap<Arc<str>, usize>,
    /// False once a question about settings had no answer, as with a mock broker. Each would take its whole timeout.
    tells_settings: Cell<bool>,
}

impl<'a> Topics<'a> {
    fn ask(application: &'a Application, client: &ClientConfig) -> Result<Self, GroupError> {
        let mut client = client.clone();
        // The client looks for its coordinator, so it takes a group that it has the right to.
        if let Some(stage) = application.chosen().next() {
            client.set("group.id", application.group(stage));
        }
        let transactions = OpenTransactions::LookPast;
        let group = match application.tokens.clone() {
            Some(tokens) => {
                Group::open_with_tokens(&client, ANSWER_WITHIN, transactions, move || tokens())
            }
            None => Group::open(&client, ANSWER_WITHIN, transactions),
        }?;
        let mut partitions = BTreeMap::new();
        for partition in group.all_partitions()? {
            *partitions.entry(partition.topic).or_default() += 1;
        }
        Ok(Self {
            application,
            group,
            partitions,
            tells_settings: Cell::new(true),
        })
    }

    fn partitions(&self, declared: &str) -> usize {
        let found = self.partitions.get(&self.application.topic(declared));
        found.copied().unwrap_or_default()
    }

    /// Returns a topic's setting if the cluster tells it. A stage runs without the right to it.
    fn setting(&self, topic: &str, name: &str) -> Option<String> {
        let answer = self
            .tells_settings
            .get()
            .then(|| self.group.topic_setting(topic, name));
        if matches!(answer, Some(Err(GroupError::NoAnswer { .. }))) {
            self.tells_settings.set(false);
        }
        let value = answer.and_then(Result::ok).flatten();
        if value.is_none() {
            tracing::info!(
                topic,
                name,
                "the cluster does not tell this setting, so it is not checked"
            );
        }
        value
    }

    fn is_compacted(&self, topic: &str) -> Option<bool> {
        Some(self.setting(topic, "cleanup.policy")?.contains("compact"))
    }

    /// Returns true unless compaction alone cleans the topic. With `compact,delete` retention applies as well.
    fn may_lose_keys(&self, topic: &str) -> bool {
        let policy = self.setting(topic, "cleanup.policy");
        policy.is_some_and(|policy| policy.trim() != "compact")
    }

    fn check_wakes(&self, source: &str) -> Result<(), Fault> {
        let source = self.application.topic(source);
        match self.is_compacted(&source) {
            Some(true) => Err(Fault::Declaration(format!(
                "`{source}` is compacted, so a wake would delete the records of its key: let a stage copy them to a topic that is not, and fold that"
            ))),
            Some(false) | None => Ok(()),
        }
    }

    fn changelog(&self, source: &str, changelog: &str) -> Result<ChangelogFacts, Fault> {
        let (has, needs) = (self.partitions(changelog), self.partitions(source));
        let changelog = self.application.topic(changelog).to_string();
        if has != needs {
            return Err(Fault::ChangelogPartitions {
                changelog,
                has,
                needs,
            });
        }
        if self.may_lose_keys(&changelog) {
            return Err(Fault::NotCompacted(changelog));
        }
        let mut facts = ChangelogFacts {
            partitions: has,
            id: None,
            tombstones_stay: TOMBSTONES_STAY,
        };
        if self.application.stores.is_durable() {
            facts.id = self.group.topic_id(&changelog)?.map(|id| id.bytes());
            // Silence is an error here: too long a retention could bring cleared keys back.
            let retention = self
                .group
                .topic_setting(&changelog, "delete.retention.ms")?;
            let millis = retention.and_then(|millis| millis.parse().ok());
            facts.tombstones_stay = millis.map_or(TOMBSTONES_STAY, Duration::from_millis);
        }
        Ok(facts)
    }
}
