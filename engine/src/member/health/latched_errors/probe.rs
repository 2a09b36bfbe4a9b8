//! Retries a failed operation when nothing else would reveal that it works again.

use std::time::Duration;

use keyway_core::Timestamp;

use super::LatchedErrors;
use super::scope::Scope;
use crate::api::subscription::{Pattern, Subscription};
use crate::cluster::Cluster;
use crate::kafka::TopicPartition;
use crate::member::context::warn_on_error;
use crate::member::gate::EngineCore;
use crate::member::slots::Slots;

/// The interval between probes while all brokers are down. It is short, so that an operator sees the recovery promptly.
const BROKER_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between probes for any other error. ACLs are granted by hand, and one of the requests lists all topics
/// of the cluster.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The retries that show whether latched errors have cleared.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Probe {
    /// Request the topic list from any broker.
    pub(super) list_topics: bool,
    /// Fetch these partitions again, so that they report their end once more.
    pub(super) refetch: Vec<TopicPartition>,
    /// Resume these partitions before fetching them again.
    pub(super) resume: Vec<TopicPartition>,
    /// Commit, even if no offset has changed.
    pub(super) commit: bool,
}

impl Probe {
    /// Returns true if the caller has to request the cluster's topic list.
    pub(crate) fn lists_topics(&self) -> bool {
        self.list_topics
    }

    /// Retries the fetches and the commit.
    pub(crate) fn run(
        mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        slots: &Slots,
        now: Timestamp,
    ) {
        if !self.resume.is_empty() {
            // A partition that is also paused for another reason is retried when that pause ends.
            for part in core.status().partitions {
                if part.paused || part.paused_by_user {
                    let paused = slots.partition(part.slot);
                    self.resume.retain(|partition| partition != paused);
                }
            }
            warn_on_error(cluster.resume(&self.resume));
        }
        if !self.refetch.is_empty() {
            warn_on_error(cluster.refetch(&self.refetch));
        }
        if self.commit {
            core.force_commit(now);
        }
    }
}

impl LatchedErrors {
    /// Returns true if a probe would list the cluster in vain. With a pattern, each topic refresh lists all topics. A named topic
    /// needs that once, for a suggestion, and afterwards the requests for topic ids show when it appears.
    pub(crate) fn is_listing_redundant(&self, subscription: &Subscription, now: Timestamp) -> bool {
        subscription.has_patterns()
            && self.errors.iter().all(|known| match &known.scope {
                Scope::Topic(topic) if subscription.is_named(topic) => {
                    now.since(known.since) >= 2 * PROBE_INTERVAL
                }
                Scope::Topic(topic) => Pattern::is_pattern(topic),
                Scope::Brokers => false,
                Scope::Partition(_) | Scope::Group => true,
            })
    }

    /// Returns the probe that is due, if any. `is_assigned` returns true for partitions that are assigned to this member.
    pub(crate) fn probe(
        &mut self,
        is_assigned: impl Fn(&TopicPartition) -> bool,
        now: Timestamp,
    ) -> Option<Probe> {
        let latched = |wanted: &Scope| self.errors.iter().any(|known| known.scope == *wanted);
        let brokers_down = latched(&Scope::Brokers);
        let wait = if brokers_down {
            BROKER_PROBE_INTERVAL
        } else {
            PROBE_INTERVAL
        };
        if self.errors.is_empty() || now.since(self.probed_at) < wait {
            return None;
        }
        let mut probe = Probe {
            list_topics: brokers_down,
            ..Probe::default()
        };
        // While all brokers are down, no other probe can succeed.
        if !brokers_down {
            probe.commit = latched(&Scope::Group);
            for known in &self.errors {
                match &known.scope {
                    Scope::Partition(partition) if is_assigned(partition) => {
                        if known.unreadable().is_some() {
                            probe.resume.push(partition.clone());
                        }
                        probe.refetch.push(partition.clone());
                    }
                    // Subscription patterns need no probe: their topics are refreshed periodically anyway.
                    Scope::Topic(topic) => probe.list_topics |= !Pattern::is_pattern(topic),
                    _ => {}
                }
            }
        }
        self.probed_at = now;
        Some(probe)
    }
}
