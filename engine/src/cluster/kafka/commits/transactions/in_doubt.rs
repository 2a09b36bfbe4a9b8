//! Resolves in-doubt transactions, whose commit has an unknown outcome.

use crossbeam_channel::RecvTimeoutError;
use keyway_core::{CommitAnswer, CommitPlan};

use super::attempt::TransactionPartition;
use super::{Jobs, POLL_INTERVAL, Transactor};
use crate::kafka::{ClientError, TopicPartition};

impl Transactor {
    /// Determines whether an in-doubt transaction was committed.
    ///
    /// A new producer initializes the transactional id, which commits or aborts the transaction. Then the group's
    /// committed offsets are compared with the plan. This repeats until the outcome is known or no longer needed; until
    /// then nothing may be written again for these partitions.
    pub(super) fn resolve_in_doubt(
        &mut self,
        plan: &CommitPlan,
        parts: &[TransactionPartition<'_>],
        jobs: &Jobs,
    ) -> Vec<CommitAnswer> {
        let superseded = || vec![CommitAnswer::Superseded; parts.len()];
        let names: Vec<TopicPartition> = parts.iter().map(|part| part.offset.tp.clone()).collect();
        self.discard_producer();
        loop {
            let owned = &self.commit_builder.owned;
            let mut planned = parts.iter().map(|part| &plan.partitions[part.index]);
            if !planned.any(|part| owned.owns_all(std::iter::once(part))) {
                // None of the partitions is still owned. Their next owners learn the outcome from the committed
                // offsets.
                return superseded();
            }
            if let Some(results) = self.compare_committed(&names, parts) {
                return results;
            }
            self.record_failure(plan, parts, self.state.failure.clone());
            match jobs.recv_timeout(POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) | Ok(_) => return superseded(),
            }
        }
    }

    /// Compares the committed offsets with the plan; `None` if they are not known yet.
    fn compare_committed(
        &mut self,
        names: &[TopicPartition],
        parts: &[TransactionPartition<'_>],
    ) -> Option<Vec<CommitAnswer>> {
        if let Err(error) = self.ensure_initialized() {
            self.warn(&error);
            return None;
        }
        let unknown = |error: &ClientError| {
            tracing::debug!(%error, "could not fetch the group's committed offsets: retrying");
        };
        let committed = match self.group.committed(names, self.timeout) {
            Ok(committed) => committed,
            Err(ClientError::Closed) => return Some(vec![CommitAnswer::Superseded; parts.len()]),
            Err(error) => {
                unknown(&error);
                self.state.failure = Some(error);
                return None;
            }
        };
        let committed = committed.into_iter().map(|(_, committed)| committed);
        let committed: Result<Vec<_>, _> = committed.collect();
        let committed = committed.inspect_err(unknown).ok()?;
        let results = parts.iter().zip(committed).map(|(part, stored)| {
            let is_plan = stored.offset == Some(part.offset.offset)
                && stored.metadata == part.offset.metadata.as_bytes();
            if is_plan {
                CommitAnswer::Stored
            } else {
                CommitAnswer::Repeat
            }
        });
        let results: Vec<_> = results.collect();
        if results.contains(&CommitAnswer::Stored) {
            tracing::info!("the in-doubt transaction was committed");
        } else {
            tracing::info!("the in-doubt transaction was not committed: retrying it");
        }
        Some(results)
    }
}
