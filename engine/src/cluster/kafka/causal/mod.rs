//! Broker requests of causal delivery.

pub(crate) mod changes;
mod delivered;
pub(crate) mod reader;
mod rebuild;
