//! The status of causal delivery.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_causal::LineageFallbacks;

use crate::kafka::{ClientError, TopicPartition};

/// A snapshot of causal delivery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CausalStatus {
    /// Records that wait for their causes.
    pub held: usize,
    /// The lowest-offset waiting record of each partition, with the causes that block it.
    pub heads: Vec<HeldHead>,
    /// The longest current wait of a held record, updated four times a second.
    pub longest_hold: Option<Duration>,
    /// Records that have been held since the engine started.
    pub held_total: u64,
    /// True while a backlog advances with other members' commits. The member then polls those more often and, with the
    /// default commit interval, commits early: up to 200 times a second each.
    pub accelerated: bool,
    /// Number of partitions in the group's causal frontier. The causal header of every output lists them all.
    pub frontier_channels: usize,
    /// Size in bytes of the causal header (the stamp) that outputs carry.
    pub stamp_bytes: usize,
    /// Maximum size of the causal header in bytes: [`Causal::causes_budget`](crate::Causal::causes_budget).
    pub causes_budget: usize,
    /// Size in bytes of the largest shard: the part of the causal frontier that one partition's offset metadata stores.
    pub shard_bytes: usize,
    /// Maximum size in bytes of the part of the causal frontier that one partition's offset metadata stores.
    pub shard_budget: usize,
    /// Number of causal headers created since the engine started.
    pub stamps: u64,
    /// Why sends are rejected; `None` while sending is allowed.
    pub sends_refused: Option<String>,
    /// Records re-read so far while a lost causal frontier is rebuilt. No partition starts until the rebuild ends.
    pub rebuilding: Option<u64>,
    /// Number of times that the remaining partitions were restored again because a partition was removed without its
    /// final commit.
    pub demotions: u64,
    /// The records that have waited for their whole stamp instead of their ancestors since the engine started, by reason.
    pub lineage_fallbacks: LineageFallbacks,
    /// The number of records that have arrived without a stamp since the engine started, by topic.
    pub unstamped: BTreeMap<String, u64>,
    /// True if records wait for whole stamps that name their own topic.
    pub(crate) has_endless_chain: bool,
    /// The error of the latest request about the group, if it failed.
    pub failure: Option<ClientError>,
}

/// A record that waits for its causes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "blocked_record")]
pub struct HeldHead {
    /// The record's partition.
    pub partition: TopicPartition,
    /// The record's offset.
    pub offset: i64,
    /// How long the record has been observed waiting.
    pub waits_for: Duration,
    /// The causes that are not yet known to be complete; empty if the record's causal header is undecodable.
    pub blockers: Vec<Cause>,
    /// The number of the partition's records that the gate holds, this one included.
    pub(crate) held_in_partition: usize,
}

/// A cause of a waiting record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cause {
    /// The partition that contains the cause.
    pub partition: TopicPartition,
    /// The offset up to which all records of that partition must be complete or, if `is_exact`, the one record that must.
    pub needed: i64,
    /// True if the record waits for the single record at `needed`, an ancestor in its lineage.
    pub is_exact: bool,
    /// The offset up to which all records of that partition are known to be complete; -1 for none.
    pub settled: i64,
    /// The owner of the cause's partition: `local` (this member), `foreign` (another member, whose commits count), or
    /// `unseen` (nothing is committed, or there is no such partition).
    pub whose: &'static str,
}
