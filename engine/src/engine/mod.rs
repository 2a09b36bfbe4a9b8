//! The handle of a running engine.

pub(crate) mod admin_api;
pub(crate) mod builder;
mod fetch_sample;
#[cfg(feature = "serde")]
pub(crate) mod for_command;
pub(crate) mod for_receipts;
pub(crate) mod for_stages;
#[cfg(all(feature = "signal", unix))]
pub(crate) mod signal;
mod start;
mod startup_log;
pub(crate) mod wait;

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use keyway_core::Timestamp;
use tokio::runtime::Handle;

use crate::api::context::RecordId;
use crate::api::errors::build::MAX_DURATION;
use crate::api::errors::stop::{CommitError, ExitResult, Report, StopReason};
use crate::api::hooks::{Receipt, Sender};
use crate::api::output::Output;
use crate::api::pruned_ranges::PrunedRanges;
use crate::base::clock::Clock;
use crate::base::metrics::Registry;
use crate::config::limits::Limits;
use crate::kafka::{ClientScope, TopicPartition};
use crate::member::{Inbound, InboxSender, PauseTarget};
use crate::status::health::Health;
use crate::status::http::{Answer, ErrorTexts};
use crate::status::intervention::{
    Action, BulkAction, Intervention, InterventionError, Reply, Request,
};
use crate::status::snapshot::{SharedStatus, Status};

/// A running engine.
///
/// Its methods never wait, except [`Engine::wait`], [`Engine::commit`], [`Engine::give_up`], [`Engine::answer_admin`] and those that retry or probe.
/// Dropping it asks the engine to stop within 10 s, and does not wait either.
///
/// So an engine must be kept in a variable:
///
/// ```compile_fail
/// # #![deny(unused_must_use)]
/// # fn run(keyway: keyway::Keyway) -> Result<(), keyway::StartError> {
/// keyway.start()?; // stops at once
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it stops the engine: keep it, and await `run_until_signal` or `finished`"]
pub struct Engine {
    pub(crate) inbox: InboxSender,
    clock: Clock,
    limits: Limits,
    shared_status: Arc<SharedStatus>,
    pruned_ranges: Arc<PrunedRanges>,
    end: Arc<ExitResult>,
    clients: Arc<ClientScope>,
    /// The user's runtime, if async handlers run on it.
    runtime: Option<Handle>,
}

/// Timeout of the graceful stop when an `Engine` is dropped, or gets `POST /stop`.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

impl Engine {
    /// Returns what the engine is doing: a snapshot, at most a quarter of a second old.
    pub fn status(&self) -> Arc<Status> {
        self.shared_status.status()
    }

    /// Returns whether the engine is alive and ready, for liveness and readiness probes. May be called from any thread
    /// at any time: it never blocks, and detects a stalled engine thread.
    pub fn health(&self) -> Health {
        self.shared_status.health(&self.status(), self.end.is_set())
    }

    /// Responds to an HTTP request for `/live`, `/ready`, `/metrics`, `/status` or the page at `/`, for use in any
    /// server. It is read-only and never blocks. `docs/monitoring.md` describes the responses. The status hides
    /// your handlers' errors, which can quote records: [`answer_admin`](Self::answer_admin) shows them to operators.
    ///
    /// ```no_run
    /// # fn serve(engine: &keyway::Engine) {
    /// let answer = engine.answer("GET", "/status?partition=orders-4");
    /// println!("{} {}\n{}", answer.status, answer.content_type, answer.body);
    /// # }
    /// ```
    #[doc(alias("respond", "http"))]
    pub fn answer(&self, method: &str, path_and_query: &str) -> Answer {
        self.read(method, path_and_query, ErrorTexts::Hidden)
    }

    fn read(&self, method: &str, target: &str, errors: ErrorTexts) -> Answer {
        self.shared_status
            .answer(method, target, self.end.is_set(), errors)
    }

    /// Returns one response for `/metrics` with the series of several engines. Each needs a
    /// [`metric_label`](crate::Builder::metric_label) of its own.
    pub fn combined_metrics<'e>(engines: impl IntoIterator<Item = &'e Self>) -> Answer {
        let registries = engines
            .into_iter()
            .map(|engine| &*engine.shared_status.metrics);
        Answer::metrics(Registry::combined_text(registries))
    }

    /// Gives up on a record that is failing or on hold, to unblock its key. It becomes a dead letter, regardless of the
    /// retry policy and [`DeadLetters::at_most`](crate::DeadLetters::at_most). **Without a dead-letter topic it is
    /// skipped.** Blocks until the engine's thread has responded, for at most 3 s.
    ///
    /// # Errors
    /// If the record has not failed, is not the first of its key, or is not this member's.
    #[doc(alias = "skip")]
    pub fn give_up(&self, record: &RecordId) -> Result<Intervention, InterventionError> {
        self.intervene(Action::GiveUp, record)
    }

    /// Retries a failing record now, without waiting for its backoff. A record that is on hold gets one more attempt.
    /// Pauses, rate limits and an open circuit breaker still apply. Blocks until the engine's thread has responded, for
    /// at most 3 s.
    ///
    /// # Errors
    /// As [`Engine::give_up`].
    pub fn retry_now(&self, record: &RecordId) -> Result<Intervention, InterventionError> {
        self.intervene(Action::Retry, record)
    }

    fn intervene(&self, action: Action, record: &RecordId) -> Reply {
        let (request, pending) = Request::new((action, record.clone()), self.clock.now());
        self.inbox.send(Inbound::Intervene(request));
        pending.wait()
    }

    /// Retries every record that is failing or on hold, like [`Engine::retry_now`]. Returns their number.
    ///
    /// # Errors
    /// If the engine is stopping, or does not respond within 3 s.
    pub fn retry_all(&self) -> Result<usize, InterventionError> {
        self.intervene_in_bulk(BulkAction::RetryAll)
    }

    /// Makes each open circuit breaker probe now, instead of at its next scheduled time. Returns their number.
    ///
    /// # Errors
    /// As [`Engine::retry_all`].
    #[doc(alias = "half_open")]
    pub fn probe_now(&self) -> Result<usize, InterventionError> {
        self.intervene_in_bulk(BulkAction::Probe)
    }

    fn intervene_in_bulk(&self, action: BulkAction) -> Reply<usize> {
        let (request, pending) = Request::new(action, self.clock.now());
        self.inbox.send(Inbound::InterveneInBulk(request));
        pending.wait()
    }

    /// Drains the engine: it stops fetching, finishes buffered records, commits and leaves the group, all `within` this
    /// time. Records that are not finished by then stay incomplete. A retry that is due later is not waited for. In the
    /// last tenth of the time, at most the last second, no record starts, so that running handlers can return. Returns
    /// at once; see [`Engine::wait`].
    pub fn drain(&self, within: Duration) {
        self.inbox.send(Inbound::Drain {
            deadline: self.deadline_after(within),
        });
    }

    /// Starts a graceful shutdown: the engine starts nothing more, finishes running records, commits and leaves the
    /// group, all `within` this time. Handlers have nearly all of it: the last twentieth, at most half a second, is
    /// kept for the commit. Buffered records and retries that are due later are left to the group's next member. Cuts a
    /// running drain short. Returns at once; see [`Engine::wait`].
    ///
    /// Calls that are still running then are abandoned. The engine ends on time, but its partitions move only when those calls have
    /// ended, or a session timeout later. If the process exits first, they move when its session expires. That wait does not apply
    /// to a static member, or to a call that was already older than [`revoke_wait`](crate::Builder::revoke_wait).
    ///
    /// If no broker responds, the final commit and leaving the group are abandoned, at most 3 s after `within`.
    #[doc(alias("shutdown", "graceful_shutdown"))]
    pub fn stop(&self, within: Duration) {
        self.inbox.send(Inbound::Stop {
            deadline: self.deadline_after(within),
        });
    }

    /// Pauses partitions: they are not fetched and none of their records starts until they are resumed. Running records
    /// finish, and commits continue. Partitions that are not assigned, or do not exist, are paused once they are
    /// assigned to this member. A drain does not wait for paused partitions. Returns at once.
    pub fn pause(&self, partitions: &[TopicPartition]) {
        self.inbox
            .send(Inbound::Pause(PauseTarget::Some(partitions.to_vec())));
    }

    /// Resumes partitions, even after [`Engine::pause_all`]. Returns at once.
    pub fn resume(&self, partitions: &[TopicPartition]) {
        self.inbox
            .send(Inbound::Resume(PauseTarget::Some(partitions.to_vec())));
    }

    /// Pauses all partitions, including those that are assigned later; see [`Engine::pause`].
    pub fn pause_all(&self) {
        self.inbox.send(Inbound::Pause(PauseTarget::All));
    }

    /// Resumes all partitions.
    pub fn resume_all(&self) {
        self.inbox.send(Inbound::Resume(PauseTarget::All));
    }

    /// Returns a handle that changes rates and concurrency while the engine runs.
    pub fn limits(&self) -> Limits {
        self.limits.clone()
    }

    /// Commits now, and waits until everything that was complete at the call is committed. Blocks the thread: call it
    /// through `spawn_blocking` in async code.
    ///
    /// # Errors
    /// [`CommitError::TimedOut`] if that took longer than `within`, and [`CommitError::Ended`] if the engine has ended.
    pub fn commit(&self, within: Duration) -> Result<(), CommitError> {
        let (reply, response) = crossbeam_channel::bounded(1);
        let deadline = self.deadline_after(within);
        if !self.inbox.send(Inbound::Commit { deadline, reply }) {
            return Err(CommitError::Ended);
        }
        // Wait one second longer, so that the engine's own timeout response arrives first.
        match response.recv_timeout(within.min(MAX_DURATION) + Duration::from_secs(1)) {
            Ok(result) => result,
            Err(crossbeam_channel::RecvTimeoutError::Timeout) => Err(CommitError::TimedOut),
            Err(crossbeam_channel::RecvTimeoutError::Disconnected) => Err(CommitError::Ended),
        }
    }

    /// Waits until the engine has ended. Blocks the thread: use [`Engine::finished`] in async code. In a task of a
    /// tokio runtime with several threads another thread takes over the runtime's work.
    ///
    /// The end includes closing the Kafka clients, for at most 2 s and within the timeout of the stop. A record that the
    /// application still holds keeps its client open, and is not waited for.
    ///
    /// # Errors
    /// The reason, if the engine ended without being asked to. [`StopReason::RuntimeBlocked`] in async code on a
    /// runtime with one thread, if the async handlers need that thread: without [`Engine::stop`] the wait would never
    /// end.
    pub fn wait(&self) -> Result<Report, StopReason> {
        wait::wait(&self.end, self.runtime.as_ref(), || self.status().stopping)
    }

    /// Waits until the engine has ended, without blocking a thread.
    ///
    /// # Errors
    /// The reason, if the engine ended without being asked to.
    pub async fn finished(&self) -> Result<Report, StopReason> {
        self.end.finished().await
    }

    /// Runs until `signal` is ready, then [stops](Engine::stop) `within` this time and waits for the end. Returns
    /// earlier if the engine ends by itself. The signal's value is ignored. For SIGTERM and Ctrl-C, use
    /// `run_until_signal`.
    ///
    /// # Errors
    /// The reason, if the engine ended without being asked to.
    pub async fn run_until(
        &self,
        signal: impl Future,
        within: Duration,
    ) -> Result<Report, StopReason> {
        let (mut signal, mut end) = (pin!(signal), pin!(self.finished()));
        poll_fn(|context| match end.as_mut().poll(context) {
            Poll::Ready(_) => Poll::Ready(()),
            Poll::Pending => signal.as_mut().poll(context).map(|_| self.stop(within)),
        })
        .await;
        self.finished().await
    }

    /// Returns the deadline `time` from now, on the engine's clock.
    fn deadline_after(&self, time: Duration) -> Timestamp {
        self.clock.now().after(time.min(MAX_DURATION))
    }

    /// Returns how the engine ended, or `None` while it runs.
    pub fn ended(&self) -> Option<Result<Report, StopReason>> {
        self.end.get()
    }

    /// Ends the engine as a crash would: no last commit, no revoke, and the group notices only after its session
    /// timeout. For tests, and to show what a crash costs.
    pub fn abandon(&self) {
        self.inbox.send(Inbound::Abandon);
    }

    /// Sends outputs that belong to no input record, such as the ticks of a timer. Returns at once.
    ///
    /// They are written in order and outside of transactions, to any topic, even one that the engine reads. With causal
    /// delivery their causes are everything that this member has seen. A stop or a drain waits for them within its
    /// timeout.
    ///
    /// ```no_run
    /// # fn tick(engine: &keyway::Engine) -> Result<(), keyway::hooks::SendError> {
    /// let receipt = engine.send([keyway::Output::to("ticks").value("noon")]);
    /// receipt.wait(std::time::Duration::from_secs(10))
    /// # }
    /// ```
    pub fn send(&self, outputs: impl IntoIterator<Item = Output>) -> Receipt {
        self.sender().send(outputs)
    }

    /// Returns a handle for [`send`](Self::send) that other threads can own.
    pub fn sender(&self) -> Sender {
        self.inbox.output_sender()
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        if self.end.get().is_none() {
            self.stop(STOP_TIMEOUT);
        }
    }
}
