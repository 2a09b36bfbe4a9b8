//! Shared parts of the examples: a cluster to run against, a journal of what happens, a server to post to, and waiting.

#[cfg(doctest)]
mod book;
mod cluster;
mod journal;
mod receiver;
mod wait;
mod windows;

pub use cluster::{APART, Cluster};
pub use journal::{Crash, Journal, Member, SoFar, Total};
pub use receiver::{Answer, Delivery, Receiver};
pub use wait::until;
pub use windows::{Seen, Window, Windows};
