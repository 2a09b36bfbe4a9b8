//! Logs rejected admin requests. Anyone who reaches the port can cause them, so the lines are rate limited.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::base::runbook;
use crate::status::http::Answer;

/// The max number of lines in each [`WINDOW`].
const MAX_LINES: u32 = 10;

const WINDOW: Duration = Duration::from_secs(60);

/// The actions that are logged by name. Any other part of a request may be a token in the wrong place.
const ACTIONS: [&str; 7] = [
    "give-up", "retry", "probe", "pause", "resume", "limits", "stop",
];

/// The start of the current window, and the rejections in it.
#[derive(Debug, Default)]
pub(super) struct RejectionLog(Mutex<Option<(Instant, u32)>>);

impl RejectionLog {
    pub(super) fn log(&self, target: &str, response: &Answer) {
        let mut window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let ended = window.take_if(|(start, _)| start.elapsed() >= WINDOW);
        let not_logged = ended
            .and_then(|(_, count)| count.checked_sub(MAX_LINES))
            .filter(|count| *count > 0);
        let (_, count) = window.get_or_insert_with(|| (Instant::now(), 0));
        *count = count.saturating_add(1);
        if *count > MAX_LINES {
            return;
        }
        let action = target.trim_start_matches('/').split(['/', '?']).next();
        let action = action.filter(|action| ACTIONS.contains(action));
        let action = action.unwrap_or("unknown");
        tracing::warn!(
            action,
            status = response.status,
            not_logged,
            runbook = runbook::SETTINGS,
            "an admin request was rejected"
        );
    }
}
