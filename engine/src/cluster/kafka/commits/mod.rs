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

use std::sync::Arc;

use keyway_core::{CommitAnswer, CommitPlan, PartitionPlan};

pub(crate) use self::keep_alive::{KeepAliveJob, Resend};
pub(crate) use self::plain::{CommitJob, Committer};
pub(crate) use self::read_back::ReadBack;
pub(crate) use self::transactions::{
    RejectedRecord, Transacted, TransactionJob, Transactor, TransactorState, dead_letter_record,
    in_writing_order, reject_staged,
};
use crate::api::observer::Observer;
use crate::base::metrics;
use crate::base::panics::guarded;
use crate::base::runbook;
use crate::cluster::metadata::encoder::{EncodedMetadata, MapEncoding, MetadataEncoder};
use crate::cluster::owned::OwnedPartitions;
use crate::kafka::{CommitCode, CommitOffset, NotSent, TopicPartition};

/// A job of a commit thread.
#[derive(Debug)]
pub(crate) enum CommitWork<J> {
    Plan(J),
    KeepAlive(KeepAliveJob),
}

/// Turns a commit plan into the offsets and metadata to commit.
pub(crate) struct CommitBuilder {
    pub(crate) owned: Arc<OwnedPartitions>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) encoder: MetadataEncoder,
}

impl CommitBuilder {
    /// Builds the offset metadata for each partition of `plan`. Returns `None` if the plan must not be committed.
    pub(crate) fn build_metadata(
        &mut self,
        plan: &CommitPlan,
        names: &[TopicPartition],
        encoding: &MapEncoding,
    ) -> Option<Vec<EncodedMetadata>> {
        let owned = &self.owned;
        let encoded = self.encoder.encode(plan, names, encoding, owned)?;
        for (part, encoded) in plan.partitions.iter().zip(&encoded) {
            if !encoded.is_unchanged {
                owned.record_sent(part, &encoded.text.text);
            }
        }
        Some(encoded)
    }

    /// Records that a partition's commit was stored, and notifies the observer.
    pub(crate) fn record_stored(
        &self,
        plan: &CommitPlan,
        part: &PartitionPlan,
        encoded: &EncodedMetadata,
        offset: &CommitOffset<'_>,
    ) {
        self.owned.record_stored(part, &encoded.rider, offset);
        if let Some(omission) = encoded.omission {
            self.owned.record_omission(omission, offset);
        }
        encoded.record_stored(&offset.tp, &plan.limits);
        if let Some(observer) = &self.observer {
            guarded(|| observer.committed(&offset.tp, offset.offset, offset.metadata));
        }
    }
}

impl EncodedMetadata {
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
