//! Handles a broker that does not store offset metadata. The commit thread detects this by reading a commit back.

use keyway_core::Timestamp;

use crate::api::errors::stop::StopReason;
use crate::api::rider::Riders;
use crate::base::runbook;
use crate::config::resolved::Settings;
use crate::kafka::TopicPartition;
use crate::member::gate::EngineCore;

/// Whether the member depends on offset metadata, and whether the broker has dropped it.
#[derive(Debug)]
pub(super) struct MetadataLoss {
    /// The name of an enabled feature that gives wrong results without offset metadata. If `None`, the only effect is
    /// that completed records are processed again.
    needed_by: Option<&'static str>,
    detected_at: Option<Timestamp>,
}

impl MetadataLoss {
    pub(super) fn new(settings: &Settings) -> Self {
        let features = [
            (settings.commit.transactional, "exactly-once processing"),
            (settings.causal.is_some(), "causal delivery"),
            (!matches!(settings.riders.riders, Riders::None), "a rider"),
        ];
        let mut features = features.into_iter();
        Self {
            needed_by: features.find_map(|(is_on, name)| is_on.then_some(name)),
            detected_at: None,
        }
    }

    pub(super) fn detected_at(&self) -> Option<Timestamp> {
        self.detected_at
    }

    /// Logs the loss. If a feature depends on the metadata, blocks all further writes and returns an error.
    pub(super) fn on_detected(
        &mut self,
        core: &mut EngineCore,
        partition: TopicPartition,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        self.detected_at = Some(now);
        tracing::warn!(
            topic = &*partition.topic,
            %partition,
            runbook = runbook::METADATA_NOT_STORED,
            "the broker does not store commit metadata: after a restart or rebalance, all records above the committed offset are processed again"
        );
        let Some(needed_by) = self.needed_by else {
            return Ok(());
        };
        // The outputs of every further transaction would be duplicated after the next start.
        core.disable_writes();
        Err(StopReason::MetadataNotStored {
            partition,
            needed_by,
        })
    }
}
