//! Tests the examples, with a file for each: their builders on the test engine, and the whole example end to end.

#![allow(clippy::unwrap_used)]

#[path = "../../tests/src/count.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with other test programs")]
mod count;
mod docs;
mod enrichment;
mod forum;
mod stages_forum;
mod stages_shop;
mod webhooks;
