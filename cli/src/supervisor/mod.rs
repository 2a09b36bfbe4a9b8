//! Starts the engine and supervises it: waits until it stops, and shuts it down on a signal, a fatal error or an exit
//! condition.

mod end;
mod idle;
pub(crate) mod signals;
mod unavailable;

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use keyway::{Builder, Engine, Keyway, Report, StartError, Status};

pub(crate) use self::end::UntilEnd;
use self::idle::UntilIdle;
use self::signals::{ShutdownOptions, Signal, force_exit};
use self::unavailable::{Availability, AvailabilityMonitor};
use crate::output::error::{CliError, FatalError};
use crate::output::progress::Progress;
use crate::output::stderr;

/// The drain timeout after the run has become idle. Little work remains by then.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The stop timeout when all work is done or no more progress is possible.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The min time for the final commit and leaving the group, even with a shorter --grace or after a second signal. Both
/// take milliseconds, and the engine gives up after 3 s if no broker responds.
const MIN_SHUTDOWN_TIME: Duration = Duration::from_secs(4);

/// The poll interval for signals, idleness and progress.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) fn build(builder: Builder) -> Result<Keyway, CliError> {
    builder
        .build()
        .map_err(|error| CliError::BadInput(error.to_string()))
}

pub(crate) fn start(builder: Builder) -> Result<Engine, CliError> {
    build(builder)?.start().map_err(start_error)
}

pub(crate) fn start_error(error: StartError) -> CliError {
    match error {
        StartError::Client(_) | StartError::ProducerProperty { .. } => {
            CliError::BadInput(error.to_string())
        }
        _ => CliError::Failed(error.to_string()),
    }
}

/// A running engine and the conditions for stopping it.
pub(crate) struct Supervisor<'e> {
    pub(crate) engine: &'e Engine,
    pub(crate) signals: &'e Receiver<Signal>,
    /// The options for a graceful shutdown.
    pub(crate) shutdown: ShutdownOptions,
    pub(crate) until_idle: Option<Duration>,
    pub(crate) until_end: Option<UntilEnd>,
    /// Returns true when the intended work is done, even if more records have arrived since.
    pub(crate) is_work_done: Box<dyn Fn(&Status) -> bool + 'e>,
    /// Errors that stop the run, such as a failed write to the event log or the record file.
    pub(crate) fatal_errors: Vec<FatalError>,
    /// The progress line.
    pub(crate) progress: Option<Progress>,
    /// Called on the first signal or at the end of `--until-end`, to speed up in-flight work.
    pub(crate) on_signal: Box<dyn Fn() + 'e>,
    /// Called before the third signal ends the process.
    pub(crate) before_exit: Box<dyn Fn() + 'e>,
}

/// How a run ended.
pub(crate) struct RunResult {
    /// The engine's report, or the error that stopped it.
    pub(crate) result: Result<Report, String>,
    /// The first reason for stopping.
    pub(crate) cause: StopCause,
    /// The fatal error, if any, such as a failed write to the event log or the record file.
    pub(crate) fatal_error: Option<String>,
    /// The time since the engine's start.
    pub(crate) elapsed: Duration,
    /// After a signal, the deadline by which the process must exit.
    pub(crate) deadline: Option<Instant>,
}

impl RunResult {
    /// Returns true if a handler may still be running. It is not waited for.
    pub(crate) fn left_running(&self) -> bool {
        match &self.result {
            Ok(report) => report.left_running > 0,
            Err(_) => true,
        }
    }
}

/// The reason why a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopCause {
    /// The engine stopped on its own: the requested records are complete, or it hit an error.
    Engine,
    /// The engine was idle for the `--until-idle` time.
    Idle,
    /// All intended work is done.
    Done,
    /// A broker, topic or ACL was unavailable for too long.
    Unavailable,
    /// A signal arrived.
    Signal,
    /// A fatal error was set, such as a failed write to the event log or the record file.
    FatalError,
}

impl Supervisor<'_> {
    /// Waits until the engine has ended or --grace is over. Runs on the main thread.
    pub(crate) fn run_to_end(mut self) -> RunResult {
        let started = Instant::now();
        let (mut cause, mut unavailable) = (None, None);
        let (mut signals, mut exit_deadline) = (0, None);
        let stall_timeout = self
            .until_end
            .as_ref()
            .map(|end| end.stall_timeout.unwrap_or_default());
        let mut availability = AvailabilityMonitor::new(self.until_idle.or(stall_timeout));
        let mut until_idle = self.until_idle.map(UntilIdle::new);
        loop {
            reap_orphans();
            let counts = |signal: &Signal| *signal != Signal::Stop || signals == 0;
            if let Some(signal) = self.poll_signal().filter(counts) {
                signals += 1;
                cause = cause.or(Some(StopCause::Signal));
                let deadline = self.handle_signal(signal, signals);
                stderr::set_exit_deadline(deadline);
                exit_deadline = Some(deadline);
            }
            let ended = self.engine.ended();
            let is_past_deadline =
                exit_deadline.is_some_and(|exit_deadline| Instant::now() >= exit_deadline);
            if ended.is_some() || is_past_deadline {
                if let Some(progress) = self.progress.take() {
                    progress.clear();
                }
                let result = ended.map(|result| result.map_err(|reason| reason.to_string()));
                let timeout_error = || {
                    Err("shutdown timed out: a broker or coordinator has not responded".to_owned())
                };
                return RunResult {
                    result: match unavailable {
                        Some(reason) => Err(reason),
                        None => result.unwrap_or_else(timeout_error),
                    },
                    cause: cause.unwrap_or(StopCause::Engine),
                    fatal_error: self
                        .fatal_errors
                        .iter()
                        .find_map(|fatal_error| fatal_error.get().cloned()),
                    elapsed: started.elapsed(),
                    deadline: exit_deadline,
                };
            }
            if cause.is_none() {
                (cause, unavailable) =
                    self.stop_if_finished(&mut availability, until_idle.as_mut());
            }
            if let Some(progress) = &mut self.progress {
                progress.show(&self.engine.status());
            }
        }
    }

    /// Waits up to one tick for a signal.
    fn poll_signal(&self) -> Option<Signal> {
        match self.signals.recv_timeout(POLL_INTERVAL) {
            Ok(signal) => Some(signal),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                // The signal thread never exits. If it did, this keeps the loop ticking.
                std::thread::sleep(POLL_INTERVAL);
                None
            }
        }
    }

    /// Handles a signal; `signals` is the number received so far. Returns the deadline for exiting, whether or not the
    /// engine has stopped.
    fn handle_signal(&self, signal: Signal, signals: u32) -> Instant {
        let ShutdownOptions { grace, drain } = self.shutdown;
        let timeout = match (signal, signals) {
            (Signal::Shutdown | Signal::Stop, 1) => {
                (self.on_signal)();
                let finish = if drain {
                    "buffered records"
                } else {
                    "in-flight records"
                };
                tracing::info!(
                    "signalled: finishing {finish}, within {grace:?}; a second signal abandons them"
                );
                if drain {
                    self.engine.drain(grace);
                } else {
                    self.engine.stop(grace);
                }
                grace
            }
            (Signal::Shutdown, 2) => {
                tracing::info!(
                    "signalled again: abandoning in-flight records; a third signal ends the process"
                );
                self.engine.stop(Duration::ZERO);
                Duration::ZERO
            }
            _ => {
                (self.before_exit)();
                force_exit()
            }
        };
        Instant::now() + timeout.max(MIN_SHUTDOWN_TIME)
    }

    /// Stops the engine if an exit condition is met. Returns the cause, and a message if the cause is that something is
    /// unavailable.
    fn stop_if_finished(
        &mut self,
        availability: &mut AvailabilityMonitor,
        until_idle: Option<&mut UntilIdle>,
    ) -> (Option<StopCause>, Option<String>) {
        if self
            .fatal_errors
            .iter()
            .any(|fatal_error| fatal_error.get().is_some())
        {
            self.engine.stop(STOP_TIMEOUT);
            return (Some(StopCause::FatalError), None);
        }
        let status = self.engine.status();
        if (self.is_work_done)(&status) {
            self.engine.stop(STOP_TIMEOUT);
            return (Some(StopCause::Done), None);
        }
        let check = availability.check(&status, Instant::now());
        if let Availability::TimedOut(reason) = check {
            self.engine.stop(STOP_TIMEOUT);
            return (Some(StopCause::Unavailable), Some(reason));
        }
        // Newer records may be in flight, so they get the time of a graceful shutdown.
        match self
            .until_end
            .as_mut()
            .map(|end| end.poll(&status, Instant::now()))
        {
            None | Some(Ok(false)) => {}
            Some(Ok(true)) => {
                (self.on_signal)();
                self.engine.stop(self.shutdown.grace);
                return (Some(StopCause::Done), None);
            }
            Some(Err(reason)) => {
                self.engine.stop(self.shutdown.grace);
                return (Some(StopCause::Unavailable), Some(reason));
            }
        }
        let Some(until_idle) = until_idle else {
            return (None, None);
        };
        if let Some(reason) = until_idle.check_stall(&status, Instant::now()) {
            self.engine.stop(STOP_TIMEOUT);
            return (Some(StopCause::Unavailable), Some(reason));
        }
        // If a broker or a topic is missing, the run is not idle: records may exist that can't be read.
        if check == Availability::Available && until_idle.is_reached(&status) {
            idle::warn_of_open_transactions(&status);
            self.engine.drain(DRAIN_TIMEOUT);
            return (Some(StopCause::Idle), None);
        }
        (None, None)
    }
}

/// Reaps, without blocking, the exited processes that `keyway` inherits as PID 1 of a container.
///
/// When an `exec:` child is killed, its own children become ours, and stay zombies until we wait for them. A plain
/// `wait` could also take the exit status of a handler's child. Linux keeps the two apart: it gives orphans to the main
/// thread, while the handler's children belong to the runtime's threads that spawned them.
///
/// Call this on the main thread only.
#[cfg(target_os = "linux")]
fn reap_orphans() {
    use rustix::process::{WaitOptions, wait};

    /// `__WNOTHREAD` of wait(2): not the children of other threads.
    const THIS_THREAD_ONLY: WaitOptions = WaitOptions::from_bits_retain(0x2000_0000);

    while let Ok(Some(_)) = wait(WaitOptions::NOHANG | THIS_THREAD_ONLY) {}
}

/// On other systems `keyway` does not run as PID 1.
#[cfg(not(target_os = "linux"))]
fn reap_orphans() {}
