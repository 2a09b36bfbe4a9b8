//! Connects the core's merge by timestamp to the cluster: its barriers, and the waits that time out.

use keyway_core::Timestamp;
use keyway_core::internal::{MAX_MERGE_WAIT, MergePlace, UpstreamBarrier};
use keyway_offsets::Offset;

use super::Stages;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::jobs::barrier::Barrier;
use crate::kafka::TopicPartition;
use crate::member::context::Context;
use crate::member::gate::EngineCore;

impl Stages {
    pub(crate) fn merge_place(&self, partition: &TopicPartition) -> Option<MergePlace> {
        self.sequencing.place_of(partition)
    }

    /// Begins a barrier for a merged topic, unless one is in flight. The core then repeats its request.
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
        barrier.begin(merged.cloned(), now);
        cluster.await_barrier(barrier);
    }

    pub(crate) fn on_barrier(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        mut barrier: Barrier,
        now: Timestamp,
    ) {
        let topic = &self.sequencing.merged_topics[barrier.topic];
        for (group, error) in barrier.timeouts.drain(..) {
            let cause = error.map_or_else(String::new, |error| format!(" ({error})"));
            let text = format!(
                "{group} has made no progress for {MAX_MERGE_WAIT:?}{cause}: the other sources continue without waiting for {topic}, out of timestamp order"
            );
            tracing::warn!(
                topic = &**topic,
                upstream = group,
                runbook = runbook::STAGES,
                "{text}"
            );
            cx.record_event("merge_timed_out", text);
        }
        let began = barrier.began;
        let results = cx.slots.assigned().filter_map(|(slot, partition)| {
            let (_, end) = barrier.ends.iter().find(|(name, _)| name == partition)?;
            Some((
                slot,
                UpstreamBarrier {
                    began,
                    end: Offset::new(*end)?,
                },
            ))
        });
        core.upstream_caught_up(&Vec::from_iter(results), now);
        self.barriers.push(barrier);
    }

    pub(crate) fn report_merge_timeout(&self, cx: &mut Context, place: MergePlace) {
        let topic = &self.sequencing.merged_topics[place.topic];
        let partition = TopicPartition::new(&**topic, place.partition);
        let text = format!(
            "{partition} has delivered nothing for {MAX_MERGE_WAIT:?}: the other sources continue, out of timestamp order"
        );
        tracing::warn!(%partition, runbook = runbook::STAGES, "{text}");
        cx.record_event("merge_timed_out", text);
    }
}
