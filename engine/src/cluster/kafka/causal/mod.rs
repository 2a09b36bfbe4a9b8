//! Broker requests of causal delivery.

pub(crate) mod changes;
pub(crate) mod delivered;
mod lost_shards;
pub(crate) mod reader;
mod rebuild;
