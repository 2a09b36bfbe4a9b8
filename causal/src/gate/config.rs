//! Settings for causal delivery.

use std::collections::BTreeSet;

/// A member's settings for causal delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CausalConfig {
    /// Which of its causes a record waits for.
    pub scope: Scope,
    /// The maximum size of a causes header in bytes, received or sent. The default, 256 KiB, is a quarter of the
    /// brokers' default maximum record size.
    pub causes_budget: usize,
    /// The maximum size in bytes of the causal state stored in each commit (a [`Shard`](crate::Shard)): the capacity of
    /// the offset metadata.
    pub shard_budget: usize,
    /// Keep sending even if part of the group's stored causal state (its frontier) may be lost. The headers of outgoing
    /// records may then omit causes.
    pub accept_lost_frontier: bool,
    /// Records with an undecodable header that may run anyway, by topic, partition and offset. They are treated as
    /// having no causes. After one of them, sending is blocked unless `accept_lost_frontier` is also set.
    pub undecodable_accepted: BTreeSet<(String, u32, i64)>,
}

/// Which of its causes a record waits for: by default all of its ancestors. The others stay in the frontier, so stamps are always complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// Only for those in partitions with its own number.
    pub is_copartitioned: bool,
}

/// The default of [`CausalConfig::causes_budget`].
const CAUSES_BUDGET: usize = 256 << 10;

/// The default of [`CausalConfig::shard_budget`]: what fits in the brokers' default offset metadata limit of 4,096
/// characters, minus the envelope.
const SHARD_BUDGET: usize = 3_069;

impl Default for CausalConfig {
    fn default() -> Self {
        Self {
            scope: Scope::default(),
            causes_budget: CAUSES_BUDGET,
            shard_budget: SHARD_BUDGET,
            accept_lost_frontier: false,
            undecodable_accepted: BTreeSet::new(),
        }
    }
}
