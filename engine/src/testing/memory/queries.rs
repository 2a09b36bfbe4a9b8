//! Responds to a member's queries about topics, its group and causes.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyway_causal::GroupPartition;
use keyway_offsets::Offset;

use super::MemoryCluster;
use crate::api::errors::group::GroupError;
use crate::api::hooks::LogReader;
use crate::cluster::causal::changes::{GroupQueries, SCAN_WINDOW, topic_changes};
use crate::cluster::jobs::causal::{
    CausalQuery, CausalResponse, GroupSnapshot, foreign_map, name_of,
};
use crate::cluster::jobs::topics::{
    AuditResult, EndOffsets, FoundTopics, GroupOwners, TopicFinding, TopicIdsFetched, TopicQuery,
    TopicsListed,
};
use crate::cluster::retention::Retention;
use crate::cluster::{Cluster, Response};
use crate::kafka::{ClientError, TopicId, TopicPartition};

impl MemoryCluster {
    pub(super) fn respond_to_topic_query(&mut self, query: TopicQuery) {
        let response = match query {
            TopicQuery::LogEnds {
                partitions,
                with_stable,
            } => {
                let end = |partition: &TopicPartition| {
                    let end = self.log.end_offset(partition);
                    let stable = self.log.faults.last_stable(partition, end);
                    let offsets = EndOffsets {
                        high_watermark: end.get(),
                        last_stable: with_stable.contains(partition).then_some(stable.get()),
                    };
                    (partition.clone(), offsets)
                };
                let answered = partitions
                    .iter()
                    .filter(|it| self.log.faults.answers_probe(it));
                Response::LogEndsFetched(answered.map(end).collect())
            }
            // A partition that the test has revoked belongs to another member.
            TopicQuery::Audit { round, .. } => {
                let unowned = self.log.faults.unowned.clone();
                Response::Audited(
                    round,
                    AuditResult::Stable(GroupOwners {
                        unowned,
                        own: Default::default(),
                        rank: 0,
                        members: 1,
                        is_spare: false,
                        generation: self.log.generation,
                    }),
                )
            }
            TopicQuery::Required { topic, .. } => Response::TopicChecked(topic, TopicFinding::Fine),
            TopicQuery::Retention(topic) => {
                let retention = Retention {
                    is_compacted: Some(false),
                    ..Retention::UNKNOWN
                };
                Response::RetentionFetched(topic, retention)
            }
            TopicQuery::PartitionCount { .. } => {
                let topics = self
                    .log
                    .topics()
                    .into_iter()
                    .filter(|topic| self.subscription.reads(topic));
                Response::PartitionsCounted(Some(
                    topics
                        .map(|topic| self.log.records.partitions(&topic) as usize)
                        .sum(),
                ))
            }
            TopicQuery::Topics { requested_at, .. } => {
                let topics = self.log.topics();
                let matched = self.subscription.matches(&topics);
                Response::TopicsListed(TopicsListed {
                    requested_at,
                    found: Some(FoundTopics {
                        topics,
                        partition_counts: BTreeMap::new(),
                        matched,
                    }),
                })
            }
            TopicQuery::Ids {
                topics,
                requested_at,
            } => {
                let id =
                    |topic: &Arc<str>| (topic.to_string(), Ok(Some(self.log.records.id(topic))));
                Response::TopicIdsFetched(TopicIdsFetched {
                    requested_at,
                    partition_counts: BTreeMap::new(),
                    ids: Some(topics.iter().map(id).collect()),
                })
            }
        };
        self.reply(response);
    }

    pub(super) fn respond_to_causal_query(&mut self, query: CausalQuery) {
        let response = match query {
            CausalQuery::Group(query) => {
                let known = query.topics.iter().filter(|_| !self.omits_topics).cloned();
                let topics = known.map(|topic| {
                    let partitions = self.log.records.reported_partitions(&topic);
                    let id = self.log.records.id(&topic);
                    (topic, id, partitions)
                });
                let committed = self
                    .log
                    .commits()
                    .map(|(name, committed, rider)| GroupPartition {
                        topic: name.topic.to_string(),
                        partition: u32::try_from(name.partition).unwrap_or(0),
                        committed,
                        rider,
                    });
                let group_snapshot = GroupSnapshot {
                    topics: topics.collect(),
                    partitions: committed.collect(),
                    confirmed: query.restored.clone(),
                    ..GroupSnapshot::default()
                };
                let map_of = |part: &GroupPartition| {
                    Some(self.log.committed(&name_of(part), self.max_window)?.map)
                };
                let changes = topic_changes(&query, &group_snapshot, map_of, self);
                CausalResponse::Group {
                    id: query.id,
                    group_snapshot: changes.map(|changes| GroupSnapshot {
                        changes,
                        ..group_snapshot
                    }),
                }
            }
            CausalQuery::Committed {
                channels, reading, ..
            } => {
                self.log.poll_count += 1;
                let (mut offsets, mut maps) = (Vec::new(), Vec::new());
                for (channel, name) in channels {
                    let commit = self.log.committed(&name, self.max_window);
                    let offset = commit.as_ref().and_then(|it| Offset::new(it.offset));
                    offsets.push((channel, offset));
                    let commit = offset.zip(commit.as_ref().map(|it| it.metadata.as_bytes()));
                    let map =
                        commit.and_then(|it| foreign_map(channel, &name, it, self.max_window));
                    maps.extend(map.map(|map| (channel, map)));
                }
                CausalResponse::Committed {
                    offsets,
                    maps,
                    reading,
                    failure: None,
                }
            }
        };
        self.reply(Response::Causal(response));
    }
}

impl GroupQueries for MemoryCluster {
    fn member_ids(&self) -> Result<Vec<String>, ClientError> {
        Ok(self.log.member_ids().collect())
    }

    fn topic_ids(&self) -> Result<Vec<TopicId>, ClientError> {
        Ok(self
            .log
            .topics()
            .iter()
            .map(|topic| self.log.records.id(topic))
            .collect())
    }

    fn open_logs(&self) -> Result<Box<dyn LogReader>, GroupError> {
        self.preparers(Vec::new()).open()
    }

    fn scan_window(&self) -> i64 {
        self.log.scan_window.unwrap_or(SCAN_WINDOW)
    }

    fn report_progress(&self, _: u64) -> bool {
        true
    }
}
