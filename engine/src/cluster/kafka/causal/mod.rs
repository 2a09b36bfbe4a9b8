//! Broker requests of causal delivery.

pub(crate) mod changes;
pub(crate) mod delivered;
pub(crate) mod reader;
mod rebuild;
