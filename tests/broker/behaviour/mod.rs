//! Runs the tests of `engine/tests/behaviour` against a real broker, to show that the in-memory cluster behaves like
//! one.
//!
//! Those tests reach their cluster only through the module `cluster`. In `engine/` it is the in-memory cluster. Here it
//! is a group and topics per test on the shared broker. A test that only works in memory is marked
//! `#[cfg(not(on_broker))]`, with the reason.
#![allow(
    dead_code,
    unused_imports,
    reason = "the shared files also contain helpers for the in-memory tests"
)]

mod cluster;
mod engine;
mod journal;

#[path = "../../../engine/tests/behaviour/assignments.rs"]
mod assignments;
#[path = "../../../engine/tests/behaviour/causal.rs"]
mod causal;
#[path = "../../../engine/tests/behaviour/circuits.rs"]
mod circuits;
#[path = "../../../engine/tests/behaviour/dead_letters.rs"]
mod dead_letters;
#[path = "../../../engine/tests/behaviour/failures.rs"]
mod failures;
#[path = "../../../engine/tests/behaviour/outputs.rs"]
mod outputs;
#[path = "../../../engine/tests/behaviour/riders.rs"]
mod riders;
#[path = "../../../engine/tests/behaviour/running.rs"]
mod running;
#[path = "../../../engine/tests/behaviour/shutdown.rs"]
mod shutdown;
#[path = "../../../engine/tests/behaviour/transactions.rs"]
mod transactions;
#[path = "../../../engine/tests/behaviour/world.rs"]
mod world;

/// See [`world::EitherHandler`].
const IS_ASYNC: bool = false;
