//! Connects the core's merge by timestamp to the cluster: its barriers, and the reports of long waits.

use std::sync::Arc;
use std::time::Duration;

use keyway_core::{MAX_MERGE_WAIT, MergePlace, Timestamp, UpstreamBarrier};
use keyway_offsets::Offset;

use super::Stages;
use crate::api::errors::stop::StopReason;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::jobs::barrier::{Barrier, BarrierOutcome, UpstreamWait};
use crate::kafka::TopicPartition;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::status::snapshot::{Trouble, TroubleKind};

/// How long a merge waits for a source without any progress before the status lists it. Most rebalances are shorter.
const REPORTED_WAIT: Duration = Duration::from_secs(10);

impl Stages {
    pub(crate) fn merge_place(&self, partition: &TopicPartition) -> Option<MergePlace> {
        self.sequencing.place_of(partition)
    }

    /// Begins or resumes the barrier of a merged topic, unless one is in flight. The core then repeats its request.
    pub(crate) fn begin_barrier(
        &mut self,
        cluster: &mut impl Cluster,
        cx: &Context,
        topic: usize,
        now: Timestamp,
    ) {
        let Some(index) = self.barriers.iter().position(|idle| idle.topic == topic) else {
            return;
        };
        let mut barrier = Box::new(self.barriers.swap_remove(index));
        let assigned = cx.slots.assigned().map(|(_, partition)| partition);
        let merged =
            assigned.filter(|partition| partition.topic == self.sequencing.merged_topics[topic]);
        if let Some(BarrierOutcome::Unfinished(wait)) = &barrier.outcome {
            self.upstream_waits.insert(topic, wait.clone());
        }
        barrier.begin(merged.cloned(), now);
        cluster.await_barrier(barrier);
    }

    pub(crate) fn on_barrier(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        barrier: Barrier,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        self.upstream_waits.remove(&barrier.topic);
        let ends = match &barrier.outcome {
            Some(BarrierOutcome::Passed(ends)) => &ends[..],
            Some(BarrierOutcome::Denied { group, error }) => {
                return Err(StopReason::UpstreamDenied {
                    topic: self.sequencing.merged_topics[barrier.topic].to_string(),
                    group: group.clone(),
                    error: Box::new(error.clone()),
                });
            }
            // The core requests the barrier again if records still wait for it.
            Some(BarrierOutcome::Unfinished(_)) | None => &[],
        };
        let began = barrier.began;
        let results = cx.slots.assigned().filter_map(|(slot, partition)| {
            let (_, end) = ends.iter().find(|(name, _)| name == partition)?;
            let end = Offset::new(*end)?;
            Some((slot, UpstreamBarrier { began, end }))
        });
        core.upstream_caught_up(&Vec::from_iter(results), now);
        self.barriers.push(barrier);
        Ok(())
    }

    /// Returns a problem for each source that a merge has long waited for.
    pub(crate) fn merge_troubles(
        &self,
        core: &EngineCore,
        cx: &Context,
        now: Timestamp,
    ) -> Vec<Trouble> {
        let trouble = |topic: &Arc<str>, since| Trouble {
            topic: Some(Arc::clone(topic)),
            ..Trouble::new(TroubleKind::WaitsForSource, now.since(since))
        };
        let upstream = self.upstream_waits.iter().map(|(topic, wait)| {
            trouble(&self.sequencing.merged_topics[*topic], wait.progress_at)
                .with_error(explain(wait))
        });
        let unfetched = core.awaited_merge_inputs().map(|(slot, since)| {
            let partition = cx.slots.partition(slot);
            Trouble {
                partitions: vec![partition.partition],
                ..trouble(&partition.topic, since)
            }
            .with_error(format_args!(
                "the next records of {partition} can't be fetched, or wait behind a failing key"
            ))
        });
        let all = upstream.chain(unfetched);
        all.filter(|trouble| trouble.lasting >= REPORTED_WAIT)
            .collect()
    }

    pub(crate) fn report_merge_timeout(&self, cx: &mut Context, place: MergePlace) {
        let topic = &self.sequencing.merged_topics[place.topic];
        let partition = TopicPartition::new(&**topic, place.partition);
        let text = format!(
            "{partition} has not been assigned to this member for {MAX_MERGE_WAIT:?}: the other sources continue, out of timestamp order"
        );
        tracing::warn!(%partition, runbook = runbook::STAGES, "{text}");
        cx.record_event("merge_timed_out", text);
    }
}

fn explain(wait: &UpstreamWait) -> String {
    let group = &wait.group;
    match (&wait.error, &wait.partition) {
        (Some(error), _) => {
            format!("the progress of the upstream stage `{group}` is unknown: {error}")
        }
        (None, Some(partition)) => {
            format!("the upstream stage `{group}` makes no progress in {partition}")
        }
        (None, None) => format!("the upstream stage `{group}` makes no progress"),
    }
}
