//! Tests the examples, with a file for each: their builders in an engine without a broker, and the whole example as a
//! person runs it.

#![allow(clippy::unwrap_used)]

mod docs;
mod enrichment;
mod forum;
mod stages_forum;
mod stages_shop;
mod webhooks;
