//! `exec:CMD`: child processes handle the records. Each reads a record as one line and responds with one line.
//!
//! There is one *slot* per concurrent call. A call takes the slot that `balancer` chooses, and with it the slot's child:
//!
//! ```text
//!   call --> slot { child, failures } --line--> sh -c CMD --line--> response --> slot is free again
//!                     '-- failed: killed; the next call waits for the backoff, then spawns another
//! ```
//!
//! A child may write extra lines, and a late line looks like the response for the next record. So a child that has
//! written unsolicited output gets no more records, and a response must have the offset of its record.
//! Extra lines are still read, since they may contradict a response that has taken effect: see `audit`.
//!
//! If a call is cancelled, its slot is dropped and the child is killed.

mod audit;
mod balancer;
mod child;
mod line;
mod slot;

use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::process::Stdio;
use std::slice;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use keyway::{BatchOutcome, Failure, Outcome, Reason, Record};
use tokio::sync::watch;

use super::batch::Batch;
use super::exhaustion::Exhaustion;
use super::record_map::RecordId;
use super::request::Requests;
use super::{Concurrency, External, OnSuccess, Settings, json, tombstones};
use crate::login::secret_variables;
use crate::output::error::FatalError;
use crate::output::stderr::Relay;
use balancer::{Balancer, Throttle};
use child::{ChildError, ChildProcess, NoResponse, ProcessGroup};
use line::{Effect, RequestId};
use slot::WorkerSlot;

/// How long children have to exit after their stdin is closed, before they are killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How often idle children are checked for extra output. Each check costs one system call per child.
const AUDIT_INTERVAL: Duration = Duration::from_millis(250);

/// The pool of child processes.
#[derive(Debug)]
pub(crate) struct ChildPool {
    command: String,
    timeout: Duration,
    on_success: OnSuccess,
    requests: Requests,
    /// True if requests and responses are JSON arrays.
    is_batch: bool,
    /// True if invalid responses are quoted in errors.
    quote_responses: bool,
    /// Worker slots that no call is using. Those with a running child are at the back, with the most recently used
    /// last.
    free_slots: Mutex<VecDeque<WorkerSlot>>,
    /// Locked after `free_slots`.
    balancer: Mutex<Balancer>,
    /// Children beyond a lowered concurrency, whose stdin is closed, with the time at which they are killed.
    exiting: Mutex<Vec<(ChildProcess, Instant)>>,
    live: Mutex<LiveChildren>,
    concurrency: Arc<Concurrency>,
    /// True once any child has given a valid response, which proves that the command works.
    has_responded: AtomicBool,
    /// Set at shutdown to cut restart backoffs short, since shutdown waits for in-flight calls.
    shutting_down: watch::Sender<bool>,
    /// The first contradiction between two responses. It stops the run.
    contradiction: FatalError,
    audited_at: Mutex<Instant>,
}

/// All running children, including those whose calls were cancelled.
#[derive(Debug, Default)]
struct LiveChildren {
    groups: Vec<Weak<ProcessGroup>>,
    /// True after shutdown: no more children are spawned.
    closed: bool,
    /// Started with the first child.
    stderr: Option<Relay>,
}

impl LiveChildren {
    fn start(&mut self, command: &str) -> io::Result<ChildProcess> {
        let stderr = match &mut self.stderr {
            Some(relay) => relay.stdio()?,
            // Children keep a terminal, for their colours and prompts.
            None if io::stderr().is_terminal() => Stdio::inherit(),
            relay @ None => relay.insert(Relay::start()?).stdio()?,
        };
        let process = ChildProcess::start(command, stderr)?;
        self.groups.retain(|group| group.strong_count() > 0);
        self.groups.push(Arc::downgrade(&process.group));
        Ok(process)
    }
}

impl ChildPool {
    pub(super) fn new(command: &str, settings: &Settings<'_>) -> Self {
        let requests = Requests::new(settings);
        let withheld = secret_variables::names();
        if !withheld.is_empty() {
            tracing::info!(
                "exec: children don't get the variables {withheld:?}, which may hold Keyway's secrets"
            );
        }
        Self {
            command: command.to_owned(),
            timeout: settings.handler_timeout,
            on_success: OnSuccess::new(settings),
            quote_responses: settings.quote_responses,
            requests,
            is_batch: settings.batch.is_some(),
            free_slots: Mutex::default(),
            balancer: Mutex::default(),
            exiting: Mutex::default(),
            live: Mutex::default(),
            concurrency: Arc::clone(settings.concurrency),
            has_responded: AtomicBool::new(false),
            shutting_down: watch::Sender::default(),
            contradiction: FatalError::default(),
            audited_at: Mutex::new(Instant::now()),
        }
    }

    /// Returns the error that is set when a child contradicts one of its responses.
    pub(crate) fn fatal_error(&self) -> FatalError {
        Arc::clone(&self.contradiction)
    }

    /// Checks the idle children for extra output if the interval has elapsed, since their next record may never come.
    pub(crate) fn audit_if_due(&self) {
        let mut audited_at = lock(&self.audited_at);
        if audited_at.elapsed() >= AUDIT_INTERVAL {
            *audited_at = Instant::now();
            self.for_each_idle_child(|child| self.report_contradiction(child.audit_extra_output()));
            self.stop_extra_children();
        }
    }

    /// Shuts down idle children beyond a lowered concurrency. They hold what the brokers' connections, the status server
    /// and the other children need.
    fn stop_extra_children(&self) {
        let (mut free_slots, mut exiting) = (lock(&self.free_slots), lock(&self.exiting));
        let now = Instant::now();
        exiting.retain_mut(|(child, deadline)| {
            let is_over = child.group.has_exited() || now >= *deadline;
            self.report_contradiction(child.audit_extra_output());
            !is_over
        });
        let Some(limit) = self.concurrency.lowered() else {
            return;
        };
        let kept = limit.saturating_sub(self.concurrency.calls());
        let idle = free_slots
            .iter_mut()
            .rev()
            .filter(|slot| slot.child.is_some());
        for mut child in idle.skip(kept).filter_map(|slot| slot.child.take()) {
            child.close_stdin();
            exiting.push((child, now + SHUTDOWN_TIMEOUT));
        }
    }

    fn for_each_idle_child(&self, action: impl FnMut(&mut ChildProcess)) {
        let (mut free_slots, mut exiting) = (lock(&self.free_slots), lock(&self.exiting));
        let children = free_slots.iter_mut().filter_map(|slot| slot.child.as_mut());
        let exiting = exiting.iter_mut().map(|(child, _)| child);
        children.chain(exiting).for_each(action);
    }

    /// Stops the run the first time that a child contradicts its own response. Later contradictions are logged, since
    /// each identifies another record.
    fn report_contradiction(&self, audited: Result<(), String>) {
        if let Some(Err(error)) = audited.err().map(|error| self.contradiction.set(error)) {
            tracing::error!(runbook = crate::output::log::SETTINGS, "{error}");
        }
    }

    /// Closes a child's stdin, and audits its remaining output until it exits or is killed after the timeout. After an unexpected
    /// line, its real response to the last record may still arrive.
    async fn retire_child(&self, mut child: ChildProcess) {
        child.close_stdin();
        let deadline = Instant::now() + self.timeout;
        while child.audit.has_accepted() {
            let is_over =
                child.group.has_exited() || child.is_flooding() || Instant::now() >= deadline;
            self.report_contradiction(child.audit_extra_output());
            if is_over || *self.shutting_down.borrow() {
                return;
            }
            tokio::time::sleep(SHUTDOWN_POLL_INTERVAL).await;
        }
    }

    /// Stops the engine once a child has contradicted its own response. Otherwise its replacement would wrongly
    /// complete more records.
    fn check_contradiction(&self) -> Result<(), CallFailure> {
        match self.contradiction.get() {
            Some(_) => Err(CallFailure::Stop(
                "a child has responded twice about one record".to_owned(),
            )),
            None => Ok(()),
        }
    }

    /// Cuts all restart backoffs short.
    pub(crate) fn cancel_backoffs(&self) {
        self.shutting_down.send_replace(true);
    }

    async fn wait_for_backoff(&self, until: Instant) {
        let mut shutting_down = self.shutting_down.subscribe();
        let shutdown = shutting_down.wait_for(|shutting_down| *shutting_down);
        // The backoff ends at its deadline or at shutdown.
        let _ = tokio::time::timeout_at(until.into(), shutdown).await;
    }

    /// Sends one line to a child, and returns the outcomes of its records.
    async fn call(
        &self,
        records: &[&Record],
        mut request: Vec<u8>,
    ) -> Result<Vec<Outcome>, CallFailure> {
        request.push(b'\n');
        let _call = self.concurrency.enter();
        let ids = Vec::from_iter(records.iter().copied().map(RecordId::of));
        let mut slot = self.take_slot(&ids);
        let result = slot.send_request(self, records, &request).await;
        if let Some(throttle) = self.record_result(&mut slot, &ids, &result) {
            self.throttle(&slot, throttle).await;
        }
        let mut free_slots = lock(&self.free_slots);
        match slot.child {
            Some(_) => free_slots.push_back(slot),
            // Worker slots without a child go to the front, so that no call waits for a restart backoff while
            // another child is free.
            None => free_slots.push_front(slot),
        }
        result.map_err(|failure| self.check_contradiction().err().unwrap_or(failure))
    }

    fn take_slot(&self, records: &[RecordId]) -> WorkerSlot {
        let mut free_slots = lock(&self.free_slots);
        let (slots, now) = (free_slots.iter().enumerate().rev(), Instant::now());
        let idle = slots.filter_map(|(index, slot)| Some((index, &slot.child.as_ref()?.health)));
        let balancer = lock(&self.balancer);
        let slot = match balancer.choose(idle, records, now) {
            Some(index) => free_slots.remove(index),
            None => free_slots.pop_back(),
        };
        let mut slot = slot.unwrap_or_default();
        if let Some(child) = &mut slot.child {
            balancer.begin_call(&mut child.health, records, now);
        }
        slot
    }

    /// Reports a call to the balancer.
    fn record_result(
        &self,
        slot: &mut WorkerSlot,
        records: &[RecordId],
        result: &Result<Vec<Outcome>, CallFailure>,
    ) -> Option<Throttle> {
        let mut balancer = lock(&self.balancer);
        let (Some(child), Ok(outcomes)) = (&mut slot.child, result) else {
            balancer.record_without_streak(records);
            return None;
        };
        balancer.record(&mut child.health, records, outcomes, Instant::now())
    }

    async fn throttle(&self, slot: &WorkerSlot, throttle: Throttle) {
        let child = slot.child.as_ref().filter(|_| throttle.is_first);
        if let Some(pid) = child.and_then(|child| child.group.pid()) {
            tracing::warn!(
                runbook = crate::output::log::SETTINGS,
                "exec: a child keeps failing while others succeed, and is throttled until it succeeds. \
                 If it does not recover, end it with `kill -- -{}`, and another is started",
                pid.as_raw_nonzero()
            );
        }
        self.wait_for_backoff(throttle.until).await;
    }

    /// Reads a child's response, which takes effect only if all of it is valid.
    fn outcomes(
        &self,
        response: &[u8],
        records: &[&Record],
        child: &mut ChildProcess,
    ) -> Result<Vec<Outcome>, CallFailure> {
        let ids = Vec::from_iter(records.iter().copied().map(RequestId::from));
        match self.parse(response, &ids) {
            Ok(outcomes) => {
                child
                    .audit
                    .accept(ids.into_iter().zip(outcomes.iter().map(Effect::from)));
                let forward = |(outcome, record)| match outcome {
                    Outcome::Done => self.on_success.of(record),
                    outcome => outcome,
                };
                Ok(outcomes
                    .into_iter()
                    .zip(records.iter().copied())
                    .map(forward)
                    .collect())
            }
            Err(reason) => {
                child.audit.reject(&ids);
                self.report_contradiction(child.audit.check(response));
                let error = if self.quote_responses {
                    format!("{}: {reason}", line::quote_start(response))
                } else {
                    format!("a response of {} bytes: {reason}", response.len())
                };
                // A command that has never worked would fail every record.
                Err(if self.has_responded_once() {
                    error.into()
                } else {
                    CallFailure::Stop(format!(
                        "{error}. No child has worked in this run: fix its responses, or pass this record with `keyway group complete`"
                    ))
                })
            }
        }
    }

    fn parse(&self, response: &[u8], ids: &[RequestId]) -> Result<Vec<Outcome>, String> {
        let responses = if self.is_batch {
            line::split_batch(response).filter(|responses| responses.len() == ids.len()).ok_or_else(|| {
                                format!(r#"expected a JSON array with one response for each of the {} records, like [{{"offset":6,"outcome":"done"}},{{"offset":7,"outcome":"retry"}}]"#, ids.len())
                            })?
        } else {
            vec![response]
        };
        let parse = |(response, id)| line::outcome(response, id, self.on_success.output.as_ref());
        responses.into_iter().zip(ids).map(parse).collect()
    }

    /// Attributes a missing response to the record, the host or the command.
    async fn classify(&self, failure: NoResponse, child: &ProcessGroup) -> CallFailure {
        let exit = match failure.error {
            ChildError::Other(reason) => return reason.into(),
            ChildError::Exhausted(cause, error) => {
                return CallFailure::Unavailable(self.concurrency.exhausted(cause, error));
            }
            ChildError::Closed => child.exit().await,
        };
        let Some(exit) = exit else {
            return "the child closed its stdin or stdout".to_owned().into();
        };
        let message = format!("the child exited before it responded, with {exit}");
        if exit.is_command_not_runnable() && !self.has_responded_once() {
            return CallFailure::Stop(message);
        }
        // At the process limit, the shell may start and then fail to fork.
        let exhausted = failure
            .unread
            .then(|| self.concurrency.exhausted_if_evident(&message));
        exhausted
            .flatten()
            .map_or(message.into(), CallFailure::Unavailable)
    }

    fn has_responded_once(&self) -> bool {
        self.has_responded.load(Ordering::Relaxed)
    }

    /// Returns the error for an attempt that timed out.
    fn timeout_error(&self, child: &ChildProcess) -> Reason {
        let hint = if !child.audit.has_accepted() && child.has_unread_input() {
            "; the child is slow to start, and has not read its first record: raise the timeout, or lower --concurrency \
             so that fewer children start at once"
        } else if !self.has_responded_once() {
            // Most programs buffer several kilobytes when stdout is a pipe. Some read their input before they are ready.
            "; is the child slow to start? Does it flush each line at once, as with jq --unbuffered, python3 -u or sed -u?"
        } else {
            ""
        };
        super::timeout_error(self.timeout, hint)
    }

    fn start(&self) -> Result<ChildProcess, CallFailure> {
        let mut live = lock(&self.live);
        if live.closed {
            return Err(CallFailure::Unavailable("shutting down".into()));
        }
        live.start(&self.command).map_err(|error| {
            let message = format!("the child can't be started: {error}");
            match Exhaustion::of(&error) {
                Some(cause) => CallFailure::Unavailable(self.concurrency.exhausted(cause, message)),
                None => message.into(),
            }
        })
    }

    /// Shuts the children down: closes their stdin, and kills those that don't exit in time.
    pub(crate) fn end(&self) {
        let mut exiting = self.close();
        self.for_each_idle_child(ChildProcess::close_stdin);
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        while !exiting.is_empty() && Instant::now() < deadline {
            exiting.retain(|group| !group.has_exited());
            self.for_each_idle_child(|child| self.report_contradiction(child.audit_extra_output()));
            std::thread::sleep(SHUTDOWN_POLL_INTERVAL);
        }
        lock(&self.free_slots).clear();
        lock(&self.exiting).clear();
        kill(&exiting);
    }

    /// Kills the children.
    pub(crate) fn kill(&self) {
        kill(&self.close());
    }

    /// Waits for the last log lines of the children, after they have ended.
    pub(crate) fn finish_stderr(&self) {
        let relay = lock(&self.live).stderr.take();
        relay.into_iter().for_each(Relay::finish);
    }

    /// Prevents new children, and returns those that exist.
    fn close(&self) -> Vec<Arc<ProcessGroup>> {
        let mut live = lock(&self.live);
        live.closed = true;
        live.groups.iter().filter_map(Weak::upgrade).collect()
    }
}

impl External for ChildPool {
    async fn handle(&self, record: &Record) -> Outcome {
        let build = || async { Ok(((), json::of(record, &self.requests).await?)) };
        let ((), request, _reserved) = match self.requests.prepare(build).await {
            Ok(prepared) => prepared,
            Err(outcome) => return outcome,
        };
        let outcome = match self.call(&[record], request).await {
            Ok(mut outcomes) => outcomes
                .pop()
                .unwrap_or_else(|| Outcome::Failed(line::RETRY_REQUESTED.into())),
            Err(failure) => failure.into(),
        };
        tombstones::explain(slice::from_ref(record), outcome)
    }

    async fn handle_batch(&self, records: &[Record]) -> BatchOutcome {
        let build = || Batch::of(records, &self.requests);
        let (batch, request, _reserved) = match self.requests.prepare(build).await {
            Ok(prepared) => prepared,
            Err(outcome) => return outcome,
        };
        let explain = |(&record, outcome)| tombstones::explain(slice::from_ref(record), outcome);
        let outcome = match self.call(&batch.records, request).await {
            Ok(outcomes) => {
                BatchOutcome::Each(batch.records.iter().zip(outcomes).map(explain).collect())
            }
            Err(failure) => tombstones::explain(records, failure.into()).into(),
        };
        batch.finish(outcome)
    }
}

/// Why a call got no valid response.
enum CallFailure {
    Failed(Reason),
    /// The cause is not the record or the child, so no attempt is used.
    Unavailable(Reason),
    Stop(String),
}

impl From<String> for CallFailure {
    fn from(reason: String) -> Self {
        Self::Failed(reason.into())
    }
}

impl From<CallFailure> for Outcome {
    fn from(failure: CallFailure) -> Self {
        match failure {
            CallFailure::Failed(reason) => Outcome::Failed(reason.context("exec").into()),
            CallFailure::Unavailable(reason) => {
                Outcome::Failed(Failure::unavailable(reason.context("exec")))
            }
            CallFailure::Stop(reason) => Outcome::Failed(Failure::stop(format!("exec: {reason}"))),
        }
    }
}

/// Kills each process group, even if other references to it exist.
fn kill(groups: &[Arc<ProcessGroup>]) {
    for group in groups {
        group.kill();
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
