//! A worker slot, which sends a request to its child, and restarts that with a backoff after a failure.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use keyway::{Outcome, Record};

use super::child::{ChildProcess, NoResponse};
use super::{CallFailure, ChildPool};

/// The initial backoff before a failed child is replaced. It doubles each time the replacement fails before giving a
/// valid response.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct WorkerSlot {
    pub(super) child: Option<ChildProcess>,
    /// The number of child failures since the last valid response.
    failures: u32,
    not_before: Option<Instant>,
}

impl WorkerSlot {
    /// Returns the outcome of each record.
    pub(super) async fn send_request(
        &mut self,
        children: &ChildPool,
        records: &[&Record],
        request: &[u8],
    ) -> Result<Vec<Outcome>, CallFailure> {
        self.drop_if_unsolicited(children).await;
        loop {
            children.check_contradiction()?;
            let is_new = self.child.is_none();
            let waits = self.not_before.is_some();
            let child = self.child(children).await?;
            // During the backoff the lease may have expired, or the partition gone to another member.
            if waits
                && !*children.shutting_down.borrow()
                && records.iter().any(|record| record.cancelled())
            {
                let reason = "cancelled while the child was being replaced";
                return Err(CallFailure::Unavailable(reason.into()));
            }
            let exchange =
                tokio::time::timeout(children.timeout, child.send_request(request)).await;
            let result = match exchange {
                Ok(Ok(response)) => {
                    let outcome = children.outcomes(&response, records, child);
                    if let Some(child) = self.child.take_if(|_| outcome.is_err()) {
                        children.retire_child(child).await;
                    }
                    outcome
                }
                // The child had exited before it read the request. Only a reused child can have done that.
                Ok(Err(NoResponse { unread: true, .. })) if !is_new => {
                    children.report_contradiction(child.audit_extra_output());
                    self.child = None;
                    continue;
                }
                Ok(Err(failure)) => {
                    let failure = children.classify(failure, &child.group).await;
                    return Err(self.discard_child(failure));
                }
                Err(_) => Err(CallFailure::Failed(children.timeout_error(child))),
            };
            return match result {
                Ok(outcome) => {
                    self.failures = 0;
                    // Relaxed: the flag guards no other memory.
                    children.has_responded.store(true, Ordering::Relaxed);
                    Ok(outcome)
                }
                // After an invalid line the child may write another one, which could not be trusted, so it is replaced.
                Err(failure) => Err(self.discard_child(failure)),
            };
        }
    }

    /// Returns this worker slot's child process, spawning one if necessary.
    async fn child(&mut self, children: &ChildPool) -> Result<&mut ChildProcess, CallFailure> {
        let child = match self.child.take() {
            Some(child) => child,
            None => {
                if let Some(not_before) = self.not_before.take() {
                    children.wait_for_backoff(not_before).await;
                }
                children
                    .start()
                    .map_err(|failure| self.discard_child(failure))?
            }
        };
        Ok(self.child.insert(child))
    }

    /// Drops the child if it has written unsolicited output.
    async fn drop_if_unsolicited(&mut self, children: &ChildPool) {
        if let Some(child) = self.child.take_if(|child| child.has_extra_output()) {
            tracing::warn!(
                runbook = crate::output::log::SETTINGS,
                "exec: a child wrote more than one line for a record and is replaced: its next line would be \
                 mistaken for the response to the next record"
            );
            children.retire_child(child).await;
            self.fail();
        }
    }

    /// Kills the child. The restart backoff applies unless the cause is the host, for which the record backs off.
    fn discard_child(&mut self, failure: CallFailure) -> CallFailure {
        match failure {
            CallFailure::Unavailable(_) => self.child = None,
            CallFailure::Failed(_) | CallFailure::Stop(_) => self.fail(),
        }
        failure
    }

    /// Kills the child and starts the restart backoff.
    fn fail(&mut self) {
        self.child = None;
        let backoff = INITIAL_BACKOFF.saturating_mul(1 << self.failures.min(16));
        self.failures = self.failures.saturating_add(1);
        self.not_before = Some(Instant::now() + backoff.min(MAX_BACKOFF));
    }
}
