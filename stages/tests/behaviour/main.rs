//! The behaviour of stages, on the harness. The workspace's `tests/broker` and `tests/faults` run them on a cluster.

#![allow(clippy::unwrap_used)]

mod changelog;
mod declarations;
// check: soak
mod deploys;
// check: soak
mod model;
mod order;
mod outages;
mod rollback;
mod semantics;
mod stores;
mod time;
mod upstream;
mod words;
