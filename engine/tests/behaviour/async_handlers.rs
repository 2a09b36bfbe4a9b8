//! The tests of ordering, retries and revokes again. Async handlers have another dispatcher than blocking ones.
#![allow(clippy::duplicate_mod)]

use super::{cluster, status_helpers};

const IS_ASYNC: bool = true;

#[path = "assignments.rs"]
mod assignments;
#[path = "failures.rs"]
mod failures;
#[path = "ordering.rs"]
mod ordering;
#[path = "reruns.rs"]
mod reruns;
#[path = "shutdown.rs"]
mod shutdown;
#[path = "transactions.rs"]
mod transactions;
#[path = "world.rs"]
mod world;
