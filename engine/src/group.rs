//! Administers a consumer group without joining it: reads its commits and state, and rewrites the commits of a stopped
//! group.
//!
//! ```no_run
//! use std::time::Duration;
//! use keyway::group::{Group, Liveness, OpenTransactions};
//!
//! # fn main() -> Result<(), keyway::group::GroupError> {
//! let mut client = keyway::ClientConfig::new();
//! client.set("bootstrap.servers", "localhost:9092").set("group.id", "orders");
//! let group = Group::open(&client, Duration::from_secs(10), OpenTransactions::LookPast)?;
//! if group.state()?.liveness() == Liveness::Stopped {
//!     for (partition, commit) in group.commits()? {
//!         println!("{partition}: {:?}", commit.map(|commit| commit.offset));
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! [`Group::rewrite`] checks that the group has no members, at the start and before each request. If a member joins in
//! between, the coordinator protects its commits: Apache Kafka rejects a non-member's commit as soon as the group
//! has members, under either protocol.

pub use crate::admin::{
    Commit, Group, GroupState, Liveness, LogEnd, NotRewritten, OpenTransactions, PerPartition,
    Rewrite, Sender, Transaction,
};
pub use crate::api::errors::group::GroupError;
pub use crate::kafka::MemberAssignment;
