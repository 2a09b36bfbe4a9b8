//! The engine over an in-memory log: test setup, the test clock, and results.

// These modules are deliberately unsorted: rustdoc lists the methods of `TestEngine` in this order.
#[cfg(test)]
mod acceleration_tests;
#[cfg(test)]
mod progress_tests;
mod world;

mod time;

mod commits;

mod results;

mod operator;

pub(crate) mod cluster;

#[cfg(test)]
mod foreign_commit_tests;
#[cfg(test)]
mod rebalance_tests;
#[cfg(test)]
mod stale_assignment_tests;
#[cfg(test)]
mod wait_tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::runtime::Runtime;

pub use self::cluster::TestCluster;
use super::log::Log;
use super::member::{TestEnv, TestMember};
use crate::api::errors::stop::{Report, StopReason};
use crate::config::resolved::Settings;
use crate::kafka::TopicPartition;
use crate::member::InboxSender;
use crate::status::snapshot::SharedStatus;

/// The engine over an in-memory log, with a clock that only the test advances.
///
/// Create it from the [`Builder`](crate::Builder) that production uses; broker settings are validated and have no
/// effect. A test then has three steps:
///
/// | step | methods |
/// |---|---|
/// | set up | [`feed`](Self::feed), [`revoke`](Self::revoke), [`crash`](Self::crash), [`refuse_outputs`](Self::refuse_outputs), .. |
/// | let handlers run | [`run`](Self::run) at this moment; [`advance`](Self::advance) through retries, commits and timers |
/// | check the results | [`attempts`](Self::attempts), [`order_of`](Self::order_of), [`committed`](Self::committed), [`outputs`](Self::outputs), [`status`](Self::status), .. |
///
/// Nothing happens by itself. A partition is assigned when its first record is fed.
///
/// ```
/// use std::time::Duration;
/// use keyway::testing::TestEngine;
/// use keyway::{ClientConfig, Keyway, Record};
///
/// let mut engine = TestEngine::new(
///     Keyway::builder(ClientConfig::new()).group("g").topics(["orders"]).handler(|record: &Record| {
///         match record.attempt() {
///             1 => Err("the first attempt fails"),
///             _ => Ok(()),
///         }
///     }),
/// )?;
/// engine.feed("orders", 0, "ann", "book").run();
/// assert_eq!(engine.attempts().len(), 1, "the retry is due in a second");
/// engine.advance(Duration::from_secs(2));
/// assert_eq!(engine.attempts().len(), 2);
/// # Ok::<(), keyway::BuildError>(())
/// ```
///
/// Handlers of every kind run on the test's thread, one step at a time, and in the same order in every run. An async
/// handler runs until it is pending. Its `tokio` timers follow the test's clock, with millisecond resolution. Only
/// [`settle`](Self::settle) waits for real I/O, such as sockets and `spawn_blocking`.
///
/// The engine has a tokio runtime of its own, so use it in a plain `#[test]`, not in a `#[tokio::test]`.
pub struct TestEngine {
    // Must be the first field, so that handlers' futures are dropped before their runtime.
    member: Option<TestMember>,
    /// The status of the latest member. It stays readable after the member has exited.
    shared_status: Arc<SharedStatus>,
    /// The inbox of the latest member.
    inbox: InboxSender,
    settings: Settings,
    log: Log,
    env: TestEnv,
    runtime: Arc<Runtime>,
    started_at: tokio::time::Instant,
    /// The member's partitions, which its successor gets after a crash.
    assigned: BTreeSet<TopicPartition>,
    exit_result: Option<Result<Report, StopReason>>,
    /// At exit, the number of incomplete records and of calls that had not returned.
    counts_at_exit: (usize, usize),
}

impl std::fmt::Debug for TestEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TestEngine")
            .field("now", &self.now())
            .field("assigned", &self.assigned)
            .field("end", &self.exit_result)
            .finish_non_exhaustive()
    }
}

impl Drop for TestEngine {
    fn drop(&mut self) {
        // Pending handlers are about to be dropped, which the observer should not see as failures.
        self.mute_outcomes();
    }
}
