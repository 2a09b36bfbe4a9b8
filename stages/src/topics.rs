//! Validation against the cluster before a start: all topics exist, and each changelog matches its fold.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use keyway::__private::{Retention, max_emission_age};
use keyway::ClientConfig;
use keyway::group::{Group, GroupError, OpenTransactions};

use crate::application::Application;
use crate::error::{Fault, StageError};
use crate::stage::Stage;

/// The timeout of each request: as long as the engine waits for a commit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a missing topic may take to appear. The controller acknowledges a new topic before the brokers know it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The same for a topic that is known to exist. A busy broker applies the controller's metadata late.
const CREATION_TIMEOUT: Duration = Duration::from_secs(60);

/// The delay before the second metadata request for a missing topic. It doubles with each further request.
const FIRST_BACKOFF: Duration = Duration::from_millis(50);

/// Kafka's default `delete.retention.ms`, used if the topic's setting can't be read.
pub(crate) const DEFAULT_TOMBSTONE_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

/// The metadata of a changelog topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangelogMetadata {
    pub(crate) partitions: usize,
    /// The topic id, which distinguishes it from an earlier topic of the same name. Without one no checkpoint is
    /// trusted.
    pub(crate) id: Option<[u8; 16]>,
    pub(crate) tombstone_retention: Duration,
}

/// What the stages need to know of their topics, by the declared names.
#[derive(Debug, Default)]
pub(crate) struct TopicMetadata {
    pub(crate) changelogs: BTreeMap<&'static str, ChangelogMetadata>,
    /// The [`max_emission_age`] of each sink that has one.
    pub(crate) max_ages: BTreeMap<&'static str, i64>,
}

/// Opens an admin client for requests about topics.
pub(crate) fn open(application: &Application, client: &ClientConfig) -> Result<Group, StageError> {
    let mut client = client.clone();
    // The client looks up its group coordinator, so use a group id that the client is authorized for.
    if let Some(stage) = application.enabled_stages().next() {
        client.set("group.id", application.group(stage));
    }
    let transactions = OpenTransactions::LookPast;
    let group = match application.token_provider.clone() {
        Some(token_provider) => {
            Group::open_with_tokens(&client, REQUEST_TIMEOUT, transactions, move || {
                token_provider()
            })
        }
        None => Group::open(&client, REQUEST_TIMEOUT, transactions),
    };
    group.map_err(|error| StageError::new(&application.name, error))
}

/// Validates the topics of the stages that run.
pub(crate) fn check(application: &Application, group: &Group) -> Result<TopicMetadata, StageError> {
    let failed = |fault: Fault| StageError::new(&application.name, fault);
    let cluster = retry_missing(PROPAGATION_TIMEOUT, || Topics::fetch(application, group));
    let cluster = cluster.map_err(failed)?;
    let mut metadata = TopicMetadata::default();
    for stage in application.enabled_stages() {
        let failed = |fault| StageError::new(&application.group(stage), fault);
        cluster.check_merge(stage).map_err(failed)?;
        for (source, changelog, logic) in stage.folds() {
            if logic.has_wake_handler() {
                cluster.check_wakes(source).map_err(failed)?;
            }
            metadata.changelogs.insert(
                changelog,
                cluster.changelog(source, changelog).map_err(failed)?,
            );
        }
    }
    let sinks = application.enabled_stages().flat_map(|stage| &stage.sinks);
    for sink in BTreeSet::from_iter(sinks.copied()) {
        let topic = application.topic(sink);
        let max_age = max_emission_age(&cluster.settings(&topic));
        metadata.max_ages.extend(max_age.map(|age| (sink, age)));
    }
    Ok(metadata)
}

/// Returns the partition count of each topic that the client may describe.
pub(crate) fn partition_counts(group: &Group) -> Result<BTreeMap<Arc<str>, usize>, Fault> {
    let mut counts = BTreeMap::new();
    for partition in group.all_partitions()? {
        *counts.entry(partition.topic).or_default() += 1;
    }
    Ok(counts)
}

/// Waits until the brokers list topics that the controller has created.
pub(crate) fn await_created(group: &Group, created: &[String]) -> Result<(), Fault> {
    retry_missing(CREATION_TIMEOUT, || {
        let listed = partition_counts(group)?;
        let mut missing = created.to_vec();
        missing.retain(|name| !listed.contains_key(name.as_str()));
        if missing.is_empty() {
            Ok(())
        } else {
            Err(Fault::MissingTopics(missing))
        }
    })
}

/// Repeats `fetch` for up to `timeout` while it reports missing topics.
fn retry_missing<T>(
    timeout: Duration,
    mut fetch: impl FnMut() -> Result<T, Fault>,
) -> Result<T, Fault> {
    let (start, mut backoff) = (Instant::now(), FIRST_BACKOFF);
    loop {
        match (fetch(), timeout.checked_sub(start.elapsed())) {
            (Err(Fault::MissingTopics(_)), Some(remaining)) => {
                thread::sleep(backoff.min(remaining));
            }
            (result, _) => return result,
        }
        backoff *= 2;
    }
}

struct Topics<'a> {
    application: &'a Application,
    group: &'a Group,
    partitions: BTreeMap<Arc<str>, usize>,
    /// False once a topic config request has timed out. Each further request would also wait for its whole timeout.
    can_read_settings: Cell<bool>,
}

impl<'a> Topics<'a> {
    /// Fetches the cluster's topics, which must include those of the stages that run.
    fn fetch(application: &'a Application, group: &'a Group) -> Result<Self, Fault> {
        let partitions = partition_counts(group)?;
        let topics = application.enabled_stages().flat_map(Stage::topics);
        let topics = topics.map(|topic| application.topic(topic));
        let missing = topics.filter(|topic| !partitions.contains_key(topic));
        let missing = BTreeSet::from_iter(missing.map(|topic| topic.to_string()));
        if !missing.is_empty() {
            return Err(Fault::MissingTopics(Vec::from_iter(missing)));
        }
        Ok(Self {
            application,
            group,
            partitions,
            can_read_settings: Cell::new(true),
        })
    }

    fn partitions(&self, declared: &str) -> usize {
        let found = self.partitions.get(&self.application.topic(declared));
        found.copied().unwrap_or_default()
    }

    /// Returns a topic's configs; none if they can't be read. A stage also runs without the `DescribeConfigs` ACL.
    fn settings(&self, topic: &str) -> HashMap<String, String> {
        let response = self
            .can_read_settings
            .get()
            .then(|| self.group.topic_settings(topic));
        if matches!(response, Some(Err(GroupError::NoAnswer { .. }))) {
            self.can_read_settings.set(false);
        }
        let settings = response.and_then(Result::ok).unwrap_or_default();
        if settings.is_empty() {
            tracing::info!(
                topic,
                "can't read this topic's settings, so they are not checked"
            );
        }
        settings
    }

    fn check_merge(&self, stage: &Stage) -> Result<(), Fault> {
        let counts = Vec::from_iter(
            stage
                .merged_sources()
                .map(|source| (self.application.topic(source), self.partitions(source))),
        );
        match counts.windows(2).find(|pair| pair[0].1 != pair[1].1) {
            Some([(one, has), (other, needs)]) => Err(Fault::Declaration(format!(
                "`{one}` has {has} partition(s) and `{other}` has {needs}, but `in_timestamp_order` needs equal counts: let a stage forward one of them to a topic that matches"
            ))),
            _ => Ok(()),
        }
    }

    fn check_wakes(&self, source: &str) -> Result<(), Fault> {
        let source = self.application.topic(source);
        match Retention::of(&self.settings(&source)).is_compacted {
            Some(true) => Err(Fault::Declaration(format!(
                "`{source}` is compacted, so a wake would delete the records of its key: let a stage copy them to a topic that is not, and fold that"
            ))),
            Some(false) | None => Ok(()),
        }
    }

    fn changelog(&self, source: &str, changelog: &str) -> Result<ChangelogMetadata, Fault> {
        let (has, needs) = (self.partitions(changelog), self.partitions(source));
        let changelog = self.application.topic(changelog).to_string();
        if has != needs {
            return Err(Fault::ChangelogPartitions {
                changelog,
                has,
                needs,
            });
        }
        let is_durable = self.application.stores.is_durable();
        let settings = if is_durable {
            // A timeout is an error here: assuming too long a retention could bring cleared keys back.
            self.group.topic_settings(&changelog)?
        } else {
            self.settings(&changelog)
        };
        // With `compact,delete`, retention deletes keys as well.
        let policy = settings.get("cleanup.policy");
        if policy.is_some_and(|policy| policy.trim() != "compact") {
            return Err(Fault::NotCompacted(changelog));
        }
        let mut metadata = ChangelogMetadata {
            partitions: has,
            id: None,
            tombstone_retention: Retention::of(&settings)
                .tombstone_time
                .unwrap_or(DEFAULT_TOMBSTONE_RETENTION),
        };
        // After a timeout of the settings, this request would time out too.
        if is_durable || self.can_read_settings.get() {
            metadata.id = self.group.topic_id(&changelog)?.map(|id| id.bytes());
        }
        Ok(metadata)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing() -> Result<(), Fault> {
        Err(Fault::MissingTopics(vec!["new".to_owned()]))
    }

    #[test]
    fn new_topic_may_appear_late() {
        let mut responses = [missing(), missing(), Ok(())].into_iter();
        let fetch = || responses.next().expect("no request follows a success");
        assert!(retry_missing(Duration::MAX, fetch).is_ok());
    }

    #[test]
    fn missing_topic_is_an_error_after_the_timeout() {
        let result = retry_missing(FIRST_BACKOFF, missing);
        assert!(matches!(result, Err(Fault::MissingTopics(_))));
    }
}
