//! Broker requests of causal delivery.

pub(crate) mod reader;
mod rebuild;
