//! The thread that executes commit plans. [`CommitMode`](crate::CommitMode) selects one of two implementations.
//!
//! ```text
//!   core --plan--> offsets and metadata --> Committer: offsets only
//!                                       \-> Transactor: together with outputs and dead letters
//! ```
//!
//! Only one plan is in flight at a time, so these threads may block on the broker. Partition ownership is checked under
//! the group lock, when the request is passed to librdkafka. The member thread removes a partition from [`OwnedPartitions`]
//! before it unassigns the partition under the same lock.
//!
//! Both threads also send keep-alive commits (`keep_alive`), and verify that the broker stores metadata (`read_back`).

mod causal;
mod keep_alive;
mod plain;
mod read_back;
#[cfg(test)]
mod tests;
mod transactions;

use keyway_core::CommitAnswer;

pub(crate) use self::plain::Committer;
pub(crate) use self::read_back::ReadBack;
pub(crate) use self::transactions::{Transactor, TransactorState};
use crate::base::metrics;
use crate::base::runbook;
use crate::cluster::jobs::commits::KeepAliveJob;
use crate::kafka::{CommitCode, NotSent, TopicPartition};

/// A job of a commit thread.
#[derive(Debug)]
pub(crate) enum CommitWork<J> {
    Plan(J),
    KeepAlive(KeepAliveJob),
}

fn classify_not_sent(why: &NotSent) -> CommitAnswer {
    match why {
        NotSent::Guard | NotSent::NotAMember => CommitAnswer::Repeat,
        NotSent::AssignmentLost => CommitAnswer::MemberLost,
        NotSent::Closed => CommitAnswer::Superseded,
        NotSent::Refused(error) => {
            tracing::warn!(
                %error,
                runbook = runbook::COMMIT_OVERDUE,
                "librdkafka rejected a commit request: retrying with the next commit"
            );
            CommitAnswer::Repeat
        }
    }
}

fn classify_code(partition: &TopicPartition, code: &CommitCode) -> CommitAnswer {
    let Some(((answer, _), error)) = classify(code).zip(code.error_code()) else {
        return CommitAnswer::Stored;
    };
    tracing::debug!(%partition, %error, ?answer, "the coordinator rejected a commit");
    answer
}

/// Maps an error code to the core's commit result and its metric label; `None` on success.
fn classify(code: &CommitCode) -> Option<(CommitAnswer, &'static str)> {
    Some(match code {
        CommitCode::Success => return None,
        CommitCode::Retry(_) => (CommitAnswer::Repeat, "repeat"),
        CommitCode::Other(_) => (CommitAnswer::Repeat, "other"),
        CommitCode::Drop(_) => (CommitAnswer::Superseded, "superseded"),
        CommitCode::Lost(_) => (CommitAnswer::MemberLost, "member_lost"),
        CommitCode::TooLarge(_) => (CommitAnswer::TooLarge, "too_large"),
        CommitCode::Denied(..) => (CommitAnswer::Denied, "denied"),
    })
}

fn count_rejection(label: &'static str) {
    metrics::count_one(metrics::COMMIT_REFUSALS, label);
}
