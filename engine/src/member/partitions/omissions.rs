//! Reports what this member's commits had to leave out, where their next reader can't tell why.

use std::time::Duration;

use keyway_core::Timestamp;

use super::Partitions;
use crate::cluster::metadata::encoder::Omission;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::status::snapshot::{Trouble, TroubleKind};

const REQUEST_TOO_LARGE: &str = "a causal commit was too large for one request, and was stored without its hole maps and \
    riders: raise `max.message.bytes` of the topic __consumer_offsets, or start more members";

const NO_MARKER: &str = "a commit had no space for the rider state, nor for the marker of its loss. If the partition moves \
    before a later commit has stored the state, its next owner starts with `Rider::None`";

/// The min interval between two warnings of one kind.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

impl Partitions {
    /// Logs the omissions of the commit that has just been stored, and lists them in the status.
    pub(crate) fn report_omissions(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        now: Timestamp,
    ) {
        for (omission, partition, offset) in cx.owned.take_omissions() {
            // Without new progress, the next commit can be split into several requests.
            if let (Omission::MapAndRider, Some((slot, _))) =
                (omission, cx.slots.assignment(&partition))
            {
                core.rewrite_rider(slot);
            }
            let trouble = match omission {
                Omission::MapAndRider => Trouble::new(TroubleKind::CommitTooLarge, Duration::ZERO)
                    .with_error(REQUEST_TOO_LARGE),
                Omission::UnmarkedState => {
                    Trouble::new(TroubleKind::RiderStateLost, Duration::ZERO)
                        .at(&partition, offset)
                        .with_error(NO_MARKER)
                }
            };
            let warned_at = self.omissions_warned_at.get(&omission);
            if warned_at.is_none_or(|at| now.since(*at) >= WARN_INTERVAL) {
                self.omissions_warned_at.insert(omission, now);
                let (runbook, error) = (
                    trouble.kind.runbook(),
                    trouble.error.as_deref().unwrap_or_default(),
                );
                tracing::warn!(topic = &*partition.topic, %partition, offset, runbook, "{error}");
            }
            cx.record_incident(trouble);
        }
    }
}
