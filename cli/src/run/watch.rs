//! Waits until the engine has ended, and asks it to end when an option or a signal says so.

use std::process;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use keyway::{Engine, Report, Status};

use super::events::Fault;
use super::lacks::{Lacks, Look};
use super::progress::Progress;
use super::signals::{ENDED_AT_ONCE, Ending, Signal};

/// The limit for a drain after the run has become idle. Little is left by then.
const DRAIN_WITHIN: Duration = Duration::from_secs(30);

/// The limit for a stop when everything is done, or nothing more can be.
const STOP_WITHIN: Duration = Duration::from_secs(5);

/// The time for the last commit and for leaving the group, even with a shorter --grace or after a second signal. They
/// take milliseconds, and the engine gives up after 3 s if no broker answers.
const LAST_WORDS: Duration = Duration::from_secs(4);

/// The time between two looks at signals, idleness and progress.
const TICK: Duration = Duration::from_millis(20);

/// The things to watch.
pub(crate) struct Watch<'e> {
    pub(crate) engine: &'e Engine,
    pub(crate) signals: &'e Receiver<Signal>,
    /// The options for the end after a signal.
    pub(crate) ending: Ending,
    pub(crate) until_idle: Option<Duration>,
    /// Returns true if everything that there was to do is done, even if more has come since.
    pub(crate) until: Box<dyn Fn(&Status) -> bool + 'e>,
    /// The faults of the event log and the file of records.
    pub(crate) faults: Vec<Fault>,
    /// The progress line.
    pub(crate) progress: Option<Progress>,
    /// Called at the first signal, to hurry what is under way.
    pub(crate) at_signal: Box<dyn Fn() + 'e>,
    /// Called before the third signal ends the process.
    pub(crate) before_exit: Box<dyn Fn() + 'e>,
}

/// The end of a run.
pub(crate) struct End {
    /// The engine's report, or the reason why it had to stop.
    pub(crate) result: Result<Report, String>,
    /// The first reason for the end.
    pub(crate) cause: Cause,
    /// Set if the event log or the file of records could not be written.
    pub(crate) fault: Option<String>,
    /// The time since the engine's start.
    pub(crate) elapsed: Duration,
    /// The time at which the process has to be gone, after a signal.
    pub(crate) deadline: Option<Instant>,
}

impl End {
    /// Returns true if a handler had not returned. Then nobody waits for it.
    pub(super) fn left_running(&self) -> bool {
        match &self.result {
            Ok(report) => report.left_running > 0,
            Err(_) => true,
        }
    }
}

/// The reason why a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The engine ended by itself. The records that were asked for are complete, or it had to stop.
    Engine,
    /// Nothing was left to do for a while.
    Idle,
    /// Everything was done that there was to do.
    Done,
    /// Something that the run needs was missing for too long.
    Lack,
    /// A signal.
    Signal,
    /// The event log or the file of records can't be written.
    Fault,
}

impl Watch<'_> {
    /// Waits until the engine has ended or --grace is over.
    pub(crate) fn until_end(mut self) -> End {
        let begun = Instant::now();
        let (mut cause, mut lack) = (None, None);
        let (mut signals, mut cut_at) = (0, None);
        let mut lacks = Lacks::new(self.until_idle);
        loop {
            let counts = |signal: &Signal| *signal != Signal::Stop || signals == 0;
            if let Some(signal) = self.signalled().filter(counts) {
                signals += 1;
                cause = cause.or(Some(Cause::Signal));
                cut_at = Some(self.obey(signal, signals));
            }
            let ended = self.engine.ended();
            let is_late = cut_at.is_some_and(|cut_at| Instant::now() >= cut_at);
            if ended.is_some() || is_late {
                if let Some(progress) = self.progress.take() {
                    progress.clear();
                }
                let result = ended.map(|result| result.map_err(|reason| reason.to_string()));
                let late =
                    || Err("stopping took longer than allowed: no broker has answered".to_owned());
                return End {
                    result: match lack {
                        Some(reason) => Err(reason),
                        None => result.unwrap_or_else(late),
                    },
                    cause: cause.unwrap_or(Cause::Engine),
                    fault: self.faults.iter().find_map(|fault| fault.get().cloned()),
                    elapsed: begun.elapsed(),
                    deadline: cut_at,
                };
            }
            if cause.is_none() {
                (cause, lack) = self.ask_for_the_end(&mut lacks);
            }
            if let Some(progress) = &mut self.progress {
                progress.show(&self.engine.status());
            }
        }
    }

    /// Waits a tick for a signal.
    fn signalled(&self) -> Option<Signal> {
        match self.signals.recv_timeout(TICK) {
            Ok(signal) => Some(signal),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                // The thread that receives signals never ends. If it did, ticks would still go on.
                std::thread::sleep(TICK);
                None
            }
        }
    }

    /// Acts on a signal, which is number `signals` of this run. Returns when the process ends, whether or not the
    /// engine has ended.
    fn obey(&self, signal: Signal, signals: u32) -> Instant {
        let Ending { grace, drain } = self.ending;
        let within = match (signal, signals) {
            (Signal::End | Signal::Stop, 1) => {
                (self.at_signal)();
                let finish = match drain {
                    true => "what is buffered",
                    false => "what runs",
                };
                tracing::info!(
                    "signalled: finishing {finish}, within {grace:?}; a second signal ends that"
                );
                match drain {
                    true => self.engine.drain(grace),
                    false => self.engine.stop(grace),
                }
                grace
            }
            (Signal::End, 2) => {
                tracing::info!(
                    "signalled again: giving up what runs; a third signal ends the process"
                );
                self.engine.stop(Duration::ZERO);
                Duration::ZERO
            }
            _ => {
                (self.before_exit)();
                process::exit(ENDED_AT_ONCE)
            }
        };
        Instant::now() + within.max(LAST_WORDS)
    }

    /// Asks the engine to end if the run is over. Returns the cause. If the run ends because something is missing, also
    /// returns a text that names it.
    fn ask_for_the_end(&self, lacks: &mut Lacks) -> (Option<Cause>, Option<String>) {
        if self.faults.iter().any(|fault| fault.get().is_some()) {
            self.engine.stop(STOP_WITHIN);
            return (Some(Cause::Fault), None);
        }
        let status = self.engine.status();
        if (self.until)(&status) {
            self.engine.stop(STOP_WITHIN);
            return (Some(Cause::Done), None);
        }
        let look = lacks.look(&status, Instant::now());
        if let Look::GivenUp(reason) = look {
            self.engine.stop(STOP_WITHIN);
            return (Some(Cause::Lack), Some(reason));
        }
        let is_idle = |enough| status.idle_for.is_some_and(|idle| idle >= enough);
        // If a broker or a topic is missing, the run is not idle: records may exist that can't be read.
        if look == Look::Fine && self.until_idle.is_some_and(is_idle) {
            self.engine.drain(DRAIN_WITHIN);
            return (Some(Cause::Idle), None);
        }
        (None, None)
    }
}
