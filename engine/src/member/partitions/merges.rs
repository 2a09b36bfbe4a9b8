//! Tells the core which partitions are merged by timestamp, and reports those that a merge has stopped waiting for.

use keyway_core::{MAX_MERGE_WAIT, PartitionSlot};

use super::Partitions;
use crate::base::runbook;
use crate::kafka::TopicPartition;
use crate::member::context::Context;
use crate::member::gate::EngineCore;

impl Partitions {
    /// Adds a newly assigned partition to its merge, if its topic has one.
    pub(super) fn join_merge(
        &self,
        core: &mut EngineCore,
        slot: PartitionSlot,
        partition: &TopicPartition,
    ) {
        if let Some(place) = self.sequencing.place_of(partition) {
            core.join_merge(slot, place);
        }
    }

    pub(crate) fn report_merge_timeouts(&self, core: &mut EngineCore, cx: &mut Context) {
        for place in core.take_merge_timeouts() {
            let topic = &self.sequencing.merged_topics[place.topic];
            let partition = TopicPartition::new(&**topic, place.partition);
            let text = format!(
                "{partition} has delivered nothing for {MAX_MERGE_WAIT:?}: the other sources continue, out of timestamp order"
            );
            tracing::warn!(%partition, runbook = runbook::STAGES, "{text}");
            cx.record_event("merge_timed_out", text);
        }
    }
}
