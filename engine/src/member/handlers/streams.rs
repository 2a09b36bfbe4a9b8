//! Routes whose records the application reads as a stream.

use keyway_core::Timestamp;

use super::Handlers;
use crate::api::failure::FailureAction;
use crate::api::stream::{DroppedBy, FailedFlush};
use crate::base::error_text::logged_error;
use crate::base::log_limit::{LineKind, log};
use crate::base::runbook;
use crate::member::context::Context;
use crate::member::gate::EngineCore;

impl Handlers {
    pub(crate) fn has_streams(&self) -> bool {
        !self.streams.is_empty()
    }

    pub(crate) fn stream_dropped_by(&self) -> Option<DroppedBy> {
        self.streams.iter().find_map(|(_, it)| it.dropped_by())
    }

    pub(crate) fn close_streams(&mut self) {
        self.streams.clear();
    }

    pub(crate) fn request_flush_of_streams(&mut self, is_requested: bool) {
        for (_, stream) in &mut self.streams {
            stream.request_flush(is_requested);
        }
    }

    /// Removes the unread records of revoked partitions from the streams.
    pub(crate) fn withdraw_cancelled_from_streams(&self) {
        for (_, stream) in &self.streams {
            stream.withdraw_cancelled();
        }
    }

    /// Reports the flushes that have failed, and ends the pauses after them that are over.
    pub(crate) fn poll_failed_flushes(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        now: Timestamp,
    ) {
        for (route, stream) in &mut self.streams {
            for FailedFlush { failure, rows, .. } in stream.poll_pause(now) {
                let topic = cx.slots.topic_of_route(*route).unwrap_or_default();
                let error = logged_error(failure.reason().as_str());
                if matches!(failure.action(), FailureAction::Overloaded(_)) {
                    core.flush_rejected();
                    tracing::debug!(topic, rows, error, "a flush was rejected as overloaded");
                } else {
                    let limiter = cx.shared.log_limiter();
                    log!(
                        limiter.should_log(LineKind::Failed, topic, &error, now),
                        warn,
                        topic,
                        rows,
                        error,
                        runbook = runbook::A_KEY_FAILS,
                        "a flush has failed: its rows run again in smaller flushes"
                    );
                }
            }
        }
    }

    /// Returns when the streams' pauses end.
    pub(crate) fn stream_deadlines(&self) -> impl Iterator<Item = Timestamp> {
        self.streams.iter().filter_map(|(_, it)| it.paused_until())
    }
}
