//! The span of the commit that is under way, and those of the outputs in its transaction.

use keyway_core::{Carried, CommitAnswer, CommitFinished, CommitPlan, Staged};

use super::Member;
use crate::cluster::Cluster;
use crate::record::Message;

impl<C: Cluster> Member<C> {
    pub(super) fn begin_commit_span(&mut self, plan: &CommitPlan) {
        let tracer = self.shared.tracer();
        self.state.commit_span = tracer.map(|tracer| tracer.commit(plan.partitions.len()));
    }

    /// Ends the spans of a commit and of the outputs that it stored. Those of an aborted transaction wait for the next one.
    pub(super) fn end_commit_span(
        &mut self,
        finished: &CommitFinished,
        staged: &[Vec<Staged<Message>>],
    ) {
        let Some(span) = self.state.commit_span.take() else {
            return;
        };
        span.end_commit(finished);
        let parts = finished.partitions.iter().zip(staged);
        let stored = parts.filter(|(part, _)| part.answer == CommitAnswer::Stored);
        for staged in stored.flat_map(|(_, staged)| staged) {
            if let Carried::Outputs(message) = &staged.carried {
                message.end_sends(None, &self.shared);
            }
        }
    }
}
