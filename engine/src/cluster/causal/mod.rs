//! What a causal group's commits say about changes of its topics. Every cluster supplies only the queries.

pub(crate) mod changes;
pub(crate) mod delivered;
mod lost_shards;
