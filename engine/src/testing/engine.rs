//! The engine over a log in memory: the world that a test makes, its clock, and the results.

// One by one, since the documentation lists the methods of `TestEngine` in this order.
mod world;

mod time;

mod commits;

mod results;

mod operator;

mod cluster;

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::runtime::Runtime;

pub use self::cluster::TestCluster;
use super::log::Log;
use super::member::{Surroundings, TestMember};
use crate::hooks::Sender;
use crate::kafka::TopicPartition;
use crate::settings::Settings;
use crate::status::Board;
use crate::stop::{Report, StopReason};

/// The engine over a log in memory, with a clock that stands still until the test moves it.
///
/// Make it from the [`Builder`](crate::Builder) that production uses; settings for brokers are checked and have no effect. Then a test has three
/// steps:
///
/// | step | methods |
/// |---|---|
/// | make the world | [`feed`](Self::feed), [`revoke`](Self::revoke), [`crash`](Self::crash), [`refuse_outputs`](Self::refuse_outputs), .. |
/// | let handlers run | [`run`](Self::run) at this moment; [`advance`](Self::advance) through retries, commits and timers |
/// | look at the results | [`attempts`](Self::attempts), [`order_of`](Self::order_of), [`committed`](Self::committed), [`outputs`](Self::outputs), [`status`](Self::status), .. |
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
/// Handlers of every kind run on the test's thread, one step at a time, and in the same order in every run. An async handler runs
/// up to where it waits. Its `tokio` timers follow the test's clock, in milliseconds. Other things that it waits for, such as
/// sockets and `spawn_blocking`, are waited for by [`settle`](Self::settle) alone.
///
/// The engine has a tokio runtime of its own, so use it in a plain `#[test]`, not in a `#[tokio::test]`.
pub struct TestEngine {
    // The first field, so that handlers' futures are dropped before their runtime.
    member: Option<TestMember>,
    /// The board of the latest member, which outlasts it.
    board: Arc<Board>,
    /// The sender of the latest member.
    sender: Sender,
    settings: Settings,
    log: Log,
    around: Surroundings,
    runtime: Arc<Runtime>,
    began: tokio::time::Instant,
    /// The partitions of the member, with which the next one begins after a crash.
    assigned: BTreeSet<TopicPartition>,
    end: Option<Result<Report, StopReason>>,
    /// The records that were not complete at the end, and the calls that had not returned.
    left: (usize, usize),
}

impl std::fmt::Debug for TestEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TestEngine")
            .field("now", &self.now())
            .field("assigned", &self.assigned)
            .field("end", &self.end)
            .finish_non_exhaustive()
    }
}

impl Drop for TestEngine {
    fn drop(&mut self) {
        // Handlers that still wait are dropped. The observer should not be told of that as a failure.
        self.die();
    }
}
