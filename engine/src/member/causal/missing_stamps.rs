//! Reports a reader whose senders write no stamps. It waits for nothing, and would look well.

use keyway_causal::CausalGate;
use keyway_core::Timestamp;

use crate::base::runbook;
use crate::base::setting_names::Advice;
use crate::status::snapshot::{Trouble, TroubleKind};

const REMEDY: &str = "set `stamp_outputs` in the services that write effects to them";

pub(super) struct MissingStamps {
    /// False if the user has said which topics have stamps.
    is_reported: bool,
    /// What is wrong, and since when.
    error: Option<(String, Timestamp)>,
}

impl MissingStamps {
    pub(super) fn new(is_reported: bool) -> Self {
        Self {
            is_reported,
            error: None,
        }
    }

    pub(super) fn check(&mut self, gate: &CausalGate, now: Timestamp) {
        let since = self.error.take().map(|(_, since)| since);
        if !self.is_reported || !gate.lacks_stamps() {
            if since.is_some() {
                tracing::info!("a record with a stamp has arrived");
            }
            return;
        }
        let mut topics = Vec::from_iter(gate.unstamped().map(|(topic, _)| topic));
        topics.sort_unstable();
        let error = format!(
            "no record of {} has had a stamp, so effects can start before their causes: {}",
            topics.join(", "),
            Advice(REMEDY)
        );
        if since.is_none() {
            tracing::warn!(runbook = runbook::NO_STAMPS, "{error}");
        }
        self.error = Some((error, since.unwrap_or(now)));
    }

    pub(super) fn trouble(&self, now: Timestamp) -> Option<Trouble> {
        let (error, since) = self.error.as_ref()?;
        Some(Trouble::new(TroubleKind::NoStamps, now.since(*since)).with_error(error))
    }
}
