//! The results that a test asserts on: attempts, commits, outputs and dead letters.

use super::TestEngine;
use crate::api::context::RecordId;
use crate::api::errors::stop::{Report, StopReason};
use crate::kafka::TopicPartition;
use crate::testing::journal::{Attempt, AttemptOutcome};
use crate::testing::letters::TestLetter;
use crate::testing::log::Commit;
use crate::testing::member::TestMember;
use crate::testing::outputs::TestOutput;

impl TestEngine {
    /// The engine's exit result; `None` while it runs. `Ok` after a stop, a drain or
    /// [`Builder::record_limit`](crate::Builder::record_limit), and `Err` for a reason such as
    /// [`Failure::stop`](crate::Failure::stop).
    pub fn ended(&self) -> Option<Result<Report, StopReason>> {
        self.exit_result.clone()
    }

    /// All attempts in the order in which they began, those before a crash or a restart included.
    pub fn attempts(&self) -> Vec<Attempt> {
        self.env.journal.attempts()
    }

    /// The outcomes of attempts in the order in which they ended, each with its record.
    pub fn outcomes(&self) -> Vec<(RecordId, AttemptOutcome)> {
        self.env.journal.ended()
    }

    /// The record offset of each attempt for this key, in the order in which the attempts started.
    pub fn order_of(&self, key: impl AsRef<[u8]>) -> Vec<i64> {
        self.env.journal.order_of(key.as_ref())
    }

    /// The last commit of a partition; `None` before the first one.
    pub fn committed(&self, topic: &str, partition: i32) -> Option<Commit> {
        let window = self.settings.limits.max_window;
        self.log
            .committed(&TopicPartition::new(topic, partition), window)
    }

    /// All outputs that were sent, in their order, those before a crash or a restart included.
    pub fn outputs(&self) -> &[TestOutput] {
        &self.log.outputs
    }

    /// All dead letters that were written, in their order, those before a crash or a restart included.
    pub fn dead_letters(&self) -> &[TestLetter] {
        &self.log.dead_letters
    }

    /// Returns true if a partition is assigned.
    pub fn is_assigned(&self, topic: &str, partition: i32) -> bool {
        self.assigned
            .contains(&TopicPartition::new(topic, partition))
    }

    /// The number of calls of async handlers that have not returned.
    pub fn running(&self) -> usize {
        self.member
            .as_ref()
            .map_or(self.counts_at_exit.1, TestMember::running)
    }

    /// The number of records that were received and are not complete.
    pub fn buffered(&self) -> usize {
        self.member
            .as_ref()
            .map_or(self.counts_at_exit.0, TestMember::buffered)
    }
}
