//! The ticks or wakes of one partition on their way to the broker, sent again until it has them.

use keyway::Output;
use keyway::hooks::{Receipt, SendError, Sender};

/// The wait after a first failure, in milliseconds. It doubles up to the longest, since a missing right takes people.
const FIRST_WAIT: i64 = 500;
const LONGEST_WAIT: i64 = 30_000;

#[derive(Default)]
pub(super) struct Outbox {
    records: Vec<Output>,
    receipt: Option<Receipt>,
    wait: i64,
    not_before: i64,
}

impl Outbox {
    /// Sends what has failed, or else the records that are `due`. Returns when to call it again; `None` if it is empty.
    pub(super) fn send(
        &mut self,
        sender: &Sender,
        now: i64,
        due: impl FnOnce() -> Vec<Output>,
    ) -> Option<i64> {
        if let Some(receipt) = &self.receipt {
            match receipt.result() {
                None => return Some(now),
                Some(Ok(())) => *self = Self::default(),
                Some(Err(error)) => self.note_failure(&error, now),
            }
        }
        if now < self.not_before {
            return Some(self.not_before);
        }
        if self.records.is_empty() {
            self.records = due();
        }
        if self.records.is_empty() {
            return None;
        }
        self.receipt = Some(sender.send(self.records.clone()));
        Some(now)
    }

    fn note_failure(&mut self, error: &SendError, now: i64) {
        self.receipt = None;
        self.wait = (self.wait * 2).clamp(FIRST_WAIT, LONGEST_WAIT);
        self.not_before = now.saturating_add(self.wait);
        if !matches!(error, SendError::Ended | SendError::Full) {
            tracing::warn!(%error, again_in_ms = self.wait, "ticks or wakes were not sent: see that the stage may write to the topic");
        }
    }
}
