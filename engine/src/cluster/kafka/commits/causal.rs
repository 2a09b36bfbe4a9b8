//! Commits a causal plan. Its progress and its shards go into one request, since a partial commit could store an effect
//! without its cause.
//!
//! If the coordinator rejects that request as too large, it gets smaller step by step:
//! 1. Partitions whose offsets and shards are unchanged follow in requests of their own. An assignment rewrites them all.
//! 2. The others lose their topic lists, then the rest of what their descriptors say of causal delivery.
//! 3. They lose their hole maps and a supplier's riders, which causal delivery does not need. With a rider state they
//!    can't, and the commit fails.

use keyway_causal::sections_of;
use keyway_core::{CommitAnswer, CommitPlan, PartitionPlan};
use keyway_offsets::HoleMap;
use keyway_rider::MapFormat;

use super::plain::{Committer, IndexedOutcomes, RequestOffsets, classify_response, count_errors};
use crate::cluster::jobs::commits::CommitJob;
use crate::cluster::metadata::encoder::{EncodedMetadata, MapEncoding, Trim};
use crate::kafka;
use crate::kafka::ClientError;

impl Committer {
    /// Sends the partitions at the indexes `changed`. Replaces the metadata of those that have to be trimmed.
    pub(super) fn send_causal(
        &mut self,
        job: &CommitJob,
        encoded: &mut [EncodedMetadata],
        changed: &[usize],
    ) -> IndexedOutcomes {
        let mut rejection = match self.send_whole(job, encoded, changed) {
            Ok(outcomes) => return outcomes,
            Err(rejection) => rejection,
        };
        let (separate, atomic): (Vec<_>, Vec<_>) = changed.iter().partition(|at| {
            self.keeps_progress_and_shard(&job.plan.partitions[**at], &encoded[**at])
        });
        for trim in [
            Trim::Nothing,
            Trim::TopicLists,
            Trim::GatedTopics,
            Trim::MapsAndRiders,
        ] {
            if trim == Trim::MapsAndRiders && self.commit_builder.encoder.has_rider_state() {
                break;
            }
            if trim != Trim::Nothing {
                self.trim(job, encoded, &atomic, trim);
            }
            let offsets = RequestOffsets::of(job, encoded, &atomic).offsets;
            if self.group.request_bytes(&offsets) >= rejection.bytes {
                continue;
            }
            match self.send_whole(job, encoded, &atomic) {
                Ok(outcomes) => return self.send_remaining(job, encoded, &separate, outcomes),
                Err(smaller) => rejection = smaller,
            }
        }
        count_errors(&rejection.response);
        let error = ClientError::Transient {
            code: rejection.code,
            text: format!(
                "causal delivery commits {} partitions in one request, and the coordinator rejects its {} \
                 bytes: raise `max.message.bytes` of the topic __consumer_offsets, or start more members",
                atomic.len(),
                rejection.bytes,
            ),
        };
        let (outcomes, _) = classify_response(&rejection.response, 1);
        let answer = outcomes
            .first()
            .map_or(CommitAnswer::Repeat, |(answer, _)| *answer);
        changed
            .iter()
            .map(|at| (*at, (answer, Some(error.clone()))))
            .collect()
    }

    /// Sends these partitions in one request.
    fn send_whole(
        &self,
        job: &CommitJob,
        encoded: &[EncodedMetadata],
        indexes: &[usize],
    ) -> Result<IndexedOutcomes, Box<SizeRejection>> {
        if indexes.is_empty() {
            return Ok(Vec::new());
        }
        let parts = RequestOffsets::of(job, encoded, indexes);
        let response = self.request(&parts.assignments, &parts.offsets);
        let code = response.common_error();
        if let Some(code) = code.filter(|code| self.group.may_be_too_large(&parts.offsets, code)) {
            return Err(Box::new(SizeRejection {
                bytes: self.group.request_bytes(&parts.offsets),
                code: code.clone(),
                response,
            }));
        }
        count_errors(&response);
        let (outcomes, _) = classify_response(&response, indexes.len());
        Ok(indexes.iter().copied().zip(outcomes).collect())
    }

    /// Sends the partitions that need no atomic commit, if the others are stored: a new epoch in their descriptors says that the
    /// shards of removed topics were copied.
    fn send_remaining(
        &self,
        job: &CommitJob,
        encoded: &[EncodedMetadata],
        indexes: &[usize],
        mut outcomes: IndexedOutcomes,
    ) -> IndexedOutcomes {
        if outcomes
            .iter()
            .all(|(_, (answer, _))| *answer == CommitAnswer::Stored)
        {
            outcomes.extend(self.send_parts(job, encoded, indexes));
        } else {
            outcomes.extend(indexes.iter().map(|at| (*at, (CommitAnswer::Repeat, None))));
        }
        outcomes
    }

    fn keeps_progress_and_shard(&self, part: &PartitionPlan, encoded: &EncodedMetadata) -> bool {
        let stored = self.commit_builder.owned.rider(part.slot, part.epoch);
        part.rider_only
            && stored.is_some_and(|it| sections_of(&it).shard == sections_of(&encoded.rider).shard)
    }

    /// Encodes the partitions at these indexes again, with less.
    fn trim(
        &mut self,
        job: &CommitJob,
        encoded: &mut [EncodedMetadata],
        indexes: &[usize],
        trim: Trim,
    ) {
        let names = Vec::from_iter(indexes.iter().map(|at| job.names[*at].clone()));
        let mut plan = CommitPlan {
            partitions: indexes
                .iter()
                .map(|at| job.plan.partitions[*at].clone())
                .collect(),
            ..job.plan.clone()
        };
        let mut encoding = MapEncoding {
            trim,
            ..job.encoding.clone()
        };
        if trim == Trim::MapsAndRiders {
            for part in &mut plan.partitions {
                part.progress = HoleMap::caught_up(part.progress.committed()).into();
                part.ledger = None;
            }
            // The compact format only helps to bind a hole map to its offset. Without hole maps, Java's Base64 format takes
            // fewer bytes.
            plan.format = MapFormat::Java;
            encoding = MapEncoding {
                trim,
                ..MapEncoding::default()
            };
        }
        let trimmed = self.commit_builder.build_metadata(&plan, &names, &encoding);
        for (&at, mut trimmed) in indexes.iter().zip(trimmed.into_iter().flatten()) {
            let progress = &job.plan.partitions[at].progress;
            let has_map = !progress.map().is_caught_up() || !progress.key_offsets().is_empty();
            if trim == Trim::MapsAndRiders && has_map {
                trimmed.text.stripped = true;
                trimmed.is_trimmed = true;
            }
            encoded[at] = trimmed;
        }
    }
}

/// A request that the coordinator may have rejected for its size.
struct SizeRejection {
    bytes: usize,
    code: kafka::ErrorCode,
    response: kafka::CommitResponse,
}
