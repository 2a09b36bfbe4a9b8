//! Reports what this member's commits had to leave out, where their next reader can't tell why.

use std::time::Duration;

use keyway_core::Timestamp;

use super::Partitions;
use crate::base::runbook;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::status::snapshot::{Trouble, TroubleKind};

const REQUEST_TOO_LARGE: &str = "a causal commit was too large for one request, and was stored without its hole maps and \
    riders: raise `max.message.bytes` of the topic __consumer_offsets, or start more members";

/// The min interval between two warnings.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

impl Partitions {
    /// Logs the omissions of the commit that has just been stored, and lists them in the status.
    pub(crate) fn report_omissions(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        now: Timestamp,
    ) {
        for (partition, offset) in cx.owned.take_omissions() {
            // Without new progress, the next commit can be split into several requests.
            if let Some((slot, _)) = cx.slots.assignment(&partition) {
                core.rewrite_rider(slot);
            }
            if self
                .omissions_warned_at
                .is_none_or(|at| now.since(at) >= WARN_INTERVAL)
            {
                self.omissions_warned_at = Some(now);
                let runbook = runbook::COMMIT_TOO_LARGE;
                tracing::warn!(topic = &*partition.topic, %partition, offset, runbook, "{REQUEST_TOO_LARGE}");
            }
            let trouble = Trouble::new(TroubleKind::CommitTooLarge, Duration::ZERO);
            cx.record_incident(trouble.with_error(REQUEST_TOO_LARGE));
        }
    }
}
