//! Topic metadata queries. They have their own thread, so that an unreachable broker does not delay a restore.
//!
//! A listing of all topics can make librdkafka rejoin its group, so listings and audits use a second client, which never
//! subscribes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use rdkafka::ClientConfig;

use super::idle::next_job;
use super::required_topics::TopicChecker;
use crate::admin::TokenSource;
use crate::api::subscription::{Subscription, nearest_topic};
use crate::base::replies::Replies;
use crate::cluster::Response;
use crate::cluster::jobs::topics::{
    AuditResult, EndOffsets, FoundTopics, GroupOwners, TopicIdsFetched, TopicQuery, TopicsListed,
};
use crate::cluster::retention::Retention;
use crate::kafka::{
    AdminClient, ClientError, Coordinator, GroupClient, OffsetSpec, TopicPartition,
    may_create_topics,
};

/// The request timeout. A healthy broker responds in milliseconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The request timeout when the subscription has patterns. The response may list many thousands of topics, and the
/// connection may not be open yet.
const PATTERN_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the second client stays open after its last use: long enough for the next audit of a gap in a small group.
const LISTER_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The max number of attempts to list all topics, only to suggest a name for a missing one.
const MAX_SUGGESTION_ATTEMPTS: u32 = 3;

/// The existing topics whose names resemble those of missing ones.
#[derive(Default)]
pub(crate) struct Suggestions {
    missing: Vec<Arc<str>>,
    /// `None` until a listing succeeds.
    similar: Option<Vec<String>>,
    attempts: u32,
}

/// The thread that fetches topic metadata.
pub(crate) struct TopicFetcher {
    pub(crate) group: GroupClient,
    pub(crate) responses: Replies<Response>,
    pub(crate) subscription: Arc<Subscription>,
    /// The application's client properties.
    pub(crate) config: ClientConfig,
    pub(crate) tokens: Option<TokenSource>,
    pub(crate) checker: TopicChecker,
    /// The client for listings and audits, and when it was last used.
    pub(crate) lister: Option<(AdminClient, Instant)>,
    pub(crate) coordinator: Coordinator,
    pub(crate) suggestions: Suggestions,
}

impl TopicFetcher {
    /// Runs the thread until the job sender is dropped.
    pub(crate) fn run(mut self, queries: &Receiver<TopicQuery>) {
        while let Some(query) = self.next_query(queries) {
            let response = match query {
                TopicQuery::Topics {
                    subscribed,
                    requested_at,
                } => Response::TopicsListed(TopicsListed {
                    requested_at,
                    found: self.topics(subscribed).ok(),
                }),
                TopicQuery::PartitionCount { is_awaited } => {
                    Response::PartitionsCounted(self.partition_count(is_awaited))
                }
                TopicQuery::LogEnds {
                    partitions,
                    with_stable,
                } => Response::LogEndsFetched(self.log_ends(&partitions, &with_stable)),
                TopicQuery::Audit {
                    subscribed,
                    round,
                    is_stalled,
                } => {
                    if let Some(topic) = subscribed.first().filter(|_| is_stalled) {
                        self.group.cross_check_metadata(topic);
                    }
                    let result = self.audit(&subscribed).unwrap_or_else(|error| {
                        if error.is_transient() {
                            AuditResult::Unsettled(error.to_string())
                        } else {
                            AuditResult::Failed(error.to_string())
                        }
                    });
                    Response::Audited(round, result)
                }
                TopicQuery::Required { topic, was_missing } => {
                    self.checker.start(topic, was_missing, &self.responses);
                    continue;
                }
                TopicQuery::Retention(topic) => {
                    let configs = self.group.topic_settings(&topic, self.timeout());
                    let retention = Retention::of(&configs.unwrap_or_default());
                    Response::RetentionFetched(topic, retention)
                }
                TopicQuery::Ids {
                    topics,
                    requested_at,
                } => {
                    let (ids, counts) = self
                        .group
                        .topic_ids_and_counts(&topics, self.timeout())
                        .ok()
                        .unzip();
                    Response::TopicIdsFetched(TopicIdsFetched {
                        requested_at,
                        ids,
                        partition_counts: counts.unwrap_or_default(),
                    })
                }
            };
            if !self.responses.send(response) {
                return;
            }
        }
    }

    fn next_query(&mut self, queries: &Receiver<TopicQuery>) -> Option<TopicQuery> {
        let query = self.lister.as_ref().and_then(|(client, used_at)| {
            next_job(
                client,
                queries,
                LISTER_IDLE_TIMEOUT.checked_sub(used_at.elapsed())?,
            )
        });
        query.or_else(|| {
            self.lister = None;
            queries.recv().ok()
        })
    }

    fn timeout(&self) -> Duration {
        self.group.extend_timeout(REQUEST_TIMEOUT)
    }

    fn lister(&mut self) -> Result<GroupClient, ClientError> {
        self.second_client().map(AdminClient::group)
    }

    fn second_client(&mut self) -> Result<&AdminClient, ClientError> {
        let client = match self.lister.take() {
            Some((client, _)) => client,
            None => {
                let tokens = self.tokens.clone().map(TokenSource::into_requester);
                let mut client = AdminClient::with_tokens(&self.config, false, tokens)
                    .map_err(|error| ClientError::unsupported(&error.to_string()))??;
                client.share_coordinator(&self.coordinator);
                client.avoid_full_listings(self.subscription.names());
                client
            }
        };
        client.poll_events();
        Ok(&self.lister.insert((client, Instant::now())).0)
    }

    /// Leaves out the partitions for which a requested offset is missing.
    fn log_ends(
        &self,
        partitions: &[TopicPartition],
        with_stable: &BTreeSet<TopicPartition>,
    ) -> Vec<(TopicPartition, EndOffsets)> {
        let ends = self.offsets(partitions, OffsetSpec::Latest);
        let reachable = with_stable.iter().filter(|it| ends.contains_key(it));
        let stable = self.offsets(&Vec::from_iter(reachable.cloned()), OffsetSpec::LastStable);
        let complete = |(partition, high_watermark)| {
            let last_stable = if with_stable.contains(&partition) {
                Some(*stable.get(&partition)?)
            } else {
                None
            };
            Some((
                partition,
                EndOffsets {
                    high_watermark,
                    last_stable,
                },
            ))
        };
        ends.into_iter().filter_map(complete).collect()
    }

    fn offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> BTreeMap<TopicPartition, i64> {
        let request = |partitions: &[_]| self.group.log_positions(partitions, spec, self.timeout());
        // librdkafka sends nothing until it knows every leader, so one partition without a leader fails the whole request.
        let ends = request(partitions).or_else(|error| {
            let led = self.group.with_leaders(partitions, self.timeout())?;
            if led.len() < partitions.len() {
                request(&led)
            } else {
                Err(error)
            }
        });
        let ends = ends.unwrap_or_default().into_iter();
        ends.filter_map(|(partition, end)| Some((partition, end.ok()?.0)))
            .collect()
    }

    fn audit(&mut self, subscribed: &[Arc<str>]) -> Result<AuditResult, ClientError> {
        let (own_id, generation) = self
            .group
            .membership()
            .map(|member| (member.id, member.generation))
            .unzip();
        let timeout = self.timeout();
        let client = self.second_client()?;
        // This request comes first, so that a new client is connected before it tries the cached coordinator.
        let partitions = match subscribed {
            [] => Ok(Vec::new()),
            topics => client.group().partitions_of(topics, timeout),
        };
        let group = client.describe(timeout)?;
        let mut members = group.assignments;
        members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
        let rank = members
            .iter()
            .position(|member| Some(&member.member_id) == own_id.as_ref());
        let Some(rank) = rank.filter(|_| group.state == "Stable") else {
            let why = format!("the group is {}, or does not list this member", group.state);
            return Ok(AuditResult::Unsettled(why));
        };
        let mut unowned = BTreeSet::from_iter(partitions?);
        let assigned = &members[rank].partitions;
        let is_spare = !unowned.is_empty() && assigned.is_empty();
        let own = assigned
            .iter()
            .filter(|partition| unowned.contains(*partition))
            .cloned()
            .collect();
        for partition in members.iter().flat_map(|member| &member.partitions) {
            unowned.remove(partition);
        }
        Ok(AuditResult::Stable(GroupOwners {
            unowned,
            own,
            rank: rank as u32,
            members: members.len() as u32,
            is_spare,
            generation: generation.unwrap_or_default(),
        }))
    }

    fn partition_count(&mut self, is_awaited: bool) -> Option<usize> {
        let timeout = if is_awaited {
            self.group.extend_timeout(PATTERN_REQUEST_TIMEOUT)
        } else {
            self.timeout()
        };
        let client = if self.subscription.has_patterns() {
            self.lister().ok()?
        } else {
            self.group.clone()
        };
        let partitions = subscribed_partitions(&client, &self.subscription, timeout);
        Some(partitions.ok()?.len())
    }

    fn topics(&mut self, subscribed: Vec<Arc<str>>) -> Result<FoundTopics, ClientError> {
        if !self.subscription.has_patterns() {
            return self.named_topics();
        }
        let timeout = self.group.extend_timeout(PATTERN_REQUEST_TIMEOUT);
        let topics = self.lister()?.topics(timeout)?;
        let read = topics.iter().filter(|topic| self.subscription.reads(topic));
        let wanted = Vec::from_iter(read.map(|topic| Arc::from(&**topic)).chain(subscribed));
        Ok(FoundTopics {
            partition_counts: self.group.partition_counts(&wanted, timeout)?,
            matched: self.subscription.matches(&topics),
            topics,
        })
    }

    fn named_topics(&mut self) -> Result<FoundTopics, ClientError> {
        let mut names = self.subscription.names().to_vec();
        let partition_counts = self.group.partition_counts(&names, self.timeout())?;
        let mut topics = Vec::from_iter(partition_counts.keys().cloned());
        names.retain(|name| !partition_counts.contains_key(&**name));
        if may_create_topics(&self.config) {
            for missing in &names {
                self.group.auto_create(missing, self.timeout())?;
            }
        }
        if !names.is_empty() {
            topics.extend(self.similar_topics(names));
        }
        Ok(FoundTopics {
            topics,
            partition_counts,
            matched: Vec::new(),
        })
    }

    /// Returns the topics that may have been meant. The cluster is listed once for the same missing topics.
    fn similar_topics(&mut self, missing: Vec<Arc<str>>) -> Vec<String> {
        if self.suggestions.missing != missing {
            self.suggestions = Suggestions {
                missing,
                ..Suggestions::default()
            };
        }
        if self.suggestions.similar.is_none() && self.suggestions.attempts < MAX_SUGGESTION_ATTEMPTS
        {
            self.suggestions.attempts += 1;
            if let Ok(listed) = self
                .lister()
                .and_then(|lister| lister.topics(self.timeout()))
            {
                let similar = self
                    .suggestions
                    .missing
                    .iter()
                    .filter_map(|name| nearest_topic(name, &listed));
                self.suggestions.similar = Some(similar.map(str::to_owned).collect());
            }
        }
        self.suggestions.similar.clone().unwrap_or_default()
    }
}

/// Returns the partitions of the subscribed topics, sorted. Only a pattern needs a listing of all topics.
pub(super) fn subscribed_partitions(
    group: &GroupClient,
    subscription: &Subscription,
    timeout: Duration,
) -> Result<Vec<TopicPartition>, ClientError> {
    if !subscription.has_patterns() {
        return group.partitions_of(subscription.names(), timeout);
    }
    let all = group.partitions(timeout)?;
    let topics = all.chunk_by(|one, other| one.topic == other.topic);
    let subscribed = topics.filter(|topic| subscription.reads(&topic[0].topic));
    Ok(subscribed.flatten().cloned().collect())
}
