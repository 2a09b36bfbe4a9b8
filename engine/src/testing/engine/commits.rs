//! A test's hand on commits and transactions.

use super::TestEngine;
use crate::member::Inbound;

impl TestEngine {
    /// Runs handlers as [`run`](Self::run) does, and commits without waiting for the interval. The clock stands still, so a
    /// commit that was refused is repeated only by [`advance`](Self::advance).
    ///
    /// # Panics
    /// As [`run`](Self::run).
    #[track_caller]
    pub fn commit(&mut self) -> &mut Self {
        self.run();
        if let Some(member) = &self.member {
            let (deadline, (reply, _)) = (self.timestamp(), crossbeam_channel::bounded(1));
            member.tell(Inbound::Commit { deadline, reply });
        }
        self.run()
    }

    /// With `true`, keeps commits and transactions on their way to the broker, until called with `false`. A
    /// [`crash`](Self::crash) loses them.
    pub fn hold_commits(&mut self, hold: bool) -> &mut Self {
        self.log.holds_commits = hold;
        self
    }

    /// Aborts the next transactions, with no record to blame. The engine repeats each after 100 ms.
    pub fn abort_transactions(&mut self, count: u32) -> &mut Self {
        self.log.aborts = count;
        self
    }
}
