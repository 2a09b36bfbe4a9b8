//! Builds the offsets and metadata of a commit plan, and records what was stored.

use std::sync::Arc;

use keyway_core::{CommitPlan, PartitionPlan};

use super::metadata::encoder::{EncodedMetadata, MapEncoding, MetadataEncoder};
use super::owned::OwnedPartitions;
use crate::api::observer::Observer;
use crate::base::panics::guarded;
use crate::kafka::{CommitOffset, TopicPartition};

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
        if encoded.is_trimmed {
            self.owned.record_omission(offset);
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
            offset: part.progress.committed().get(),
            leader_epoch: part.leader_epoch,
            metadata: &self.text.text,
        }
    }
}
