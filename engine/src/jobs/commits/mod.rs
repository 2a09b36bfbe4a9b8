//! The thread that carries out commit plans: one of two, as [`CommitMode`](crate::CommitMode) says.
//!
//! ```text
//!   core --plan--> Composer: offsets and texts --> Committer: offsets alone
//!                                              \-> Transactor: together with outputs and dead letters
//! ```
//!
//! There is one plan at a time, so these threads may wait for the broker. Whether this member still owns the partitions is
//! checked under the group lock, when librdkafka takes the request. The member's thread removes a partition from [`Owned`]
//! before it gives the partition back under the same lock.

mod plain;
mod transactions;

use std::sync::Arc;

use keyway_core::{CommitAnswer, CommitPlan, PartitionPlan};

pub(crate) use self::plain::{CommitJob, Committer};
pub(crate) use self::transactions::{
    Refusal, Speed, Transacted, TransactionJob, TransactionalId, Transactor, TransactorState,
    in_writing_order, letter_of, refuse,
};
use crate::kafka::{CommitCode, CommitOffset, NotSent, TopicPartition};
use crate::metrics;
use crate::observer::Observer;
use crate::owned::Owned;
use crate::panics::guarded;
use crate::riders::{Made, Texts};
use crate::runbook;

/// Turns a plan into the offsets and texts to send.
pub(crate) struct Composer {
    pub(crate) owned: Arc<Owned>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) texts: Texts,
}

impl Composer {
    /// Makes the text of each partition of `plan`.
    pub(crate) fn compose(&mut self, plan: &CommitPlan, names: &[TopicPartition]) -> Vec<Made> {
        let owned = &self.owned;
        self.texts
            .make(plan, names, |slot, epoch| owned.rider(slot, epoch))
    }

    /// Notes that a partition's commit was stored, and tells the observer.
    pub(crate) fn note_stored(
        &self,
        plan: &CommitPlan,
        part: &PartitionPlan,
        made: &Made,
        offset: &CommitOffset<'_>,
    ) {
        self.owned.note_stored(part, &made.rider);
        made.note_stored(&plan.limits);
        if let Some(observer) = &self.observer {
            guarded(|| observer.committed(&offset.tp, offset.offset, offset.metadata));
        }
    }
}

impl Made {
    pub(crate) fn offset<'m>(
        &'m self,
        part: &PartitionPlan,
        name: &TopicPartition,
    ) -> CommitOffset<'m> {
        CommitOffset {
            tp: name.clone(),
            offset: part.map.base().get(),
            leader_epoch: part.leader_epoch,
            metadata: &self.text.text,
        }
    }
}

fn judge_not_sent(why: &NotSent) -> CommitAnswer {
    match why {
        NotSent::Guard | NotSent::NotAMember => CommitAnswer::Repeat,
        NotSent::AssignmentLost => CommitAnswer::MemberLost,
        NotSent::Closed => CommitAnswer::Superseded,
        NotSent::Refused(error) => {
            tracing::warn!(
                %error,
                runbook = runbook::COMMIT_OVERDUE,
                "librdkafka refused to send a commit: trying again with the next plan"
            );
            CommitAnswer::Repeat
        }
    }
}

fn judge_code(partition: &TopicPartition, code: &CommitCode) -> CommitAnswer {
    let (answer, name, error) = match code {
        CommitCode::Success => return CommitAnswer::Stored,
        CommitCode::Retry(error) => (CommitAnswer::Repeat, "repeat", error),
        CommitCode::Other(error) => (CommitAnswer::Repeat, "other", error),
        CommitCode::Drop(error) => (CommitAnswer::Superseded, "superseded", error),
        CommitCode::Lost(error) => (CommitAnswer::MemberLost, "member_lost", error),
        CommitCode::TooLarge(error) => (CommitAnswer::TooLarge, "too_large", error),
        CommitCode::Denied(_, error) => (CommitAnswer::Denied, "denied", error),
    };
    tracing::debug!(%partition, %error, ?answer, "the coordinator refused a commit");
    refused(name);
    answer
}

fn refused(answer: &'static str) {
    metrics::count_one(metrics::COMMIT_REFUSALS, answer);
}
