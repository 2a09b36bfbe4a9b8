//! The metadata request that precedes joining the group.
//!
//! The restorer first lists the existing topics and committed offsets, because [`StartAt`](crate::StartAt) applies only to
//! partitions that existed before this member started.

use std::time::Duration;

use keyway_core::Timestamp;

use crate::kafka::ClientError;

#[derive(Default)]
pub(crate) struct InitialMetadata {
    pub(super) is_requested: bool,
    /// Since when the request has been failing with transient errors, and the latest error.
    ongoing_failure: Option<(Timestamp, ClientError)>,
}

impl InitialMetadata {
    pub(super) fn on_response(&mut self, error: Option<&ClientError>, now: Timestamp) {
        let since = self.ongoing_failure.take().map_or(now, |(since, _)| since);
        let transient = error.filter(|error| error.is_transient());
        self.ongoing_failure = transient.map(|error| (since, error.clone()));
    }

    pub(crate) fn failing_for(&self, now: Timestamp) -> Option<Duration> {
        let (since, _) = self.ongoing_failure.as_ref()?;
        Some(now.since(*since))
    }

    pub(crate) fn last_error(&self) -> Option<&ClientError> {
        self.ongoing_failure.as_ref().map(|(_, error)| error)
    }
}
