//! Shared code of the examples: a cluster to run against, an event journal, a webhook server, and a polling helper.

#[cfg(doctest)]
mod book;
mod cluster;
mod journal;
mod receiver;
mod wait;

// For the examples and tests. As dev-dependencies they could change the features of other crates, and cause a second build.
use {axum as _, keyway_stages as _, pulldown_cmark as _};

pub use cluster::{Cluster, TIMESTAMP_STEP};
pub use journal::{Crash, Journal, Member, Progress, Total};
pub use receiver::{Delivery, Receiver, Reply};
pub use wait::until;
