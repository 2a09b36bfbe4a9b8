//! The signals that stop a run, and the options for a graceful shutdown.
//!
//! | signal | sent by | requests |
//! |---|---|---|
//! | SIGTERM | orchestrators, kill(1) | a graceful shutdown |
//! | SIGINT | ^C | a graceful shutdown |
//! | SIGHUP | a terminal that is closed | a graceful shutdown, unless ignored by nohup(1). With `--file`: a reload |
//! | SIGQUIT | ^\ | an immediate exit |
//!
//! Each needs a handler, since PID 1 of a container ignores signals that have none.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};
use std::{process, thread};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGXFSZ};
use signal_hook::iterator::Signals;

use crate::output::stderr;
use crate::parse;

/// Identical signals within this time count as one. timeout(1) sends one to the command and another to its process
/// group; nobody types that fast.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// Max number of unhandled signals in the queue: the next one exits the process.
const MAX_PENDING_SIGNALS: usize = 2;

/// The max time that the supervisor takes to poll for signals.
const MAX_POLL_DELAY: Duration = Duration::from_millis(200);

/// The exit code after a forced exit.
const FORCED_EXIT_CODE: i32 = 1;

/// The default of `--grace`. It is longer than most handler calls, and 5 s shorter than Kubernetes' termination grace
/// period.
const DEFAULT_GRACE: Duration = Duration::from_secs(25);

/// The action that a signal requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// A graceful shutdown.
    Shutdown,
    /// A graceful shutdown requested over HTTP. It never escalates a shutdown in progress, since clients retry
    /// requests.
    Stop,
    /// An immediate exit.
    Quit,
}

// Not a doc comment: clap would use it as the command's help.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct ShutdownOptions {
    /// Timeout for the graceful shutdown after a signal, including the final commit and leaving the group. Shortly
    /// before it expires, in-flight handlers are abandoned; another member reprocesses their records once this one's
    /// session has expired. Keep it below the time after which the process is killed: 10s with "docker stop", 30s in Kubernetes
    #[arg(long, value_name = "DURATION", default_value = "25s", value_parser = parse::duration)]
    pub(crate) grace: Duration,

    /// After a signal, also finish the buffered records, as far as --grace allows. Retries that are due later are left
    /// to the next member
    #[arg(long)]
    pub(crate) drain: bool,
}

impl Default for ShutdownOptions {
    fn default() -> Self {
        Self {
            grace: DEFAULT_GRACE,
            drain: false,
        }
    }
}

/// Installs the signal handlers. Returns a channel of the requested actions.
pub(crate) fn listen() -> io::Result<Receiver<Signal>> {
    Ok(listen_to(true)?.1)
}

/// Installs the signal handlers, for SIGHUP only if `hangup` is set. Also returns a sender, for HTTP requests that act
/// as signals.
pub(crate) fn listen_to(hangup: bool) -> io::Result<(SyncSender<Signal>, Receiver<Signal>)> {
    // From here on a signal no longer kills the process, so a stalled stderr must not keep it from reacting.
    stderr::detach()?;
    // A write beyond `ulimit -f` then fails as on a full disk, instead of killing the process.
    signal_hook::flag::register(SIGXFSZ, Arc::default())?;
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGQUIT])?;
    if hangup && !is_hangup_ignored() {
        signals.add_signal(SIGHUP)?;
    }
    let (sender, receiver) = sync_channel(MAX_PENDING_SIGNALS);
    let ends = (sender.clone(), receiver);
    thread::Builder::new()
        .name("keyway-signals".to_owned())
        .spawn(move || {
            let mut debouncer = Debouncer::default();
            for signal in signals.forever() {
                let Some(action) = debouncer.accept(signal, Instant::now()) else {
                    continue;
                };
                if !forward(&sender, action) {
                    return;
                }
            }
        })?;
    Ok(ends)
}

/// Forwards a signal to the supervisor. Returns false if the receiver is gone. During startup, while a file is read or
/// the mock broker is filled, nothing polls the channel. There is nothing to shut down gracefully then, so the third
/// signal exits the process from here.
fn forward(sender: &SyncSender<Signal>, action: Signal) -> bool {
    let result = match sender.try_send(action) {
        Err(TrySendError::Full(action)) => {
            thread::sleep(MAX_POLL_DELAY);
            sender.try_send(action)
        }
        result => result,
    };
    match result {
        Ok(()) => true,
        Err(TrySendError::Disconnected(_)) => false,
        Err(TrySendError::Full(_)) => force_exit(),
    }
}

/// Ends the process, with only a moment for the last log lines.
pub(super) fn force_exit() -> ! {
    stderr::set_exit_deadline(Instant::now());
    stderr::flush();
    process::exit(FORCED_EXIT_CODE)
}

/// Debounces signals by remembering the latest one and its time.
#[derive(Debug, Default)]
struct Debouncer(Option<(i32, Instant)>);

impl Debouncer {
    /// Returns the action that a signal requests, or `None` if it duplicates the latest one.
    fn accept(&mut self, signal: i32, now: Instant) -> Option<Signal> {
        let latest = self.0.replace((signal, now));
        let is_same = |(latest, at)| latest == signal && now.duration_since(at) < DEBOUNCE;
        match signal {
            _ if latest.is_some_and(is_same) => None,
            SIGQUIT => Some(Signal::Quit),
            _ => Some(Signal::Shutdown),
        }
    }
}

/// Returns true if SIGHUP is ignored, as under nohup(1). If that can't be determined, returns true, so that SIGHUP
/// keeps its inherited behaviour.
fn is_hangup_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    match ignored_signal_mask(&status) {
        Some(mask) => mask >> (SIGHUP - 1) & 1 == 1,
        None => !dies_of_hangup(""),
    }
}

/// Returns true if SIGHUP kills a shell that has first run `setup`. A child inherits an ignored signal, so this works without /proc.
fn dies_of_hangup(setup: &str) -> bool {
    let mut shell = Command::new("/bin/sh");
    let status = shell.args(["-c", &format!("{setup}kill -HUP $$")]).status();
    status.is_ok_and(|status| status.signal() == Some(SIGHUP))
}

/// Returns the set of ignored signals in the `status` file of proc(5).
fn ignored_signal_mask(status: &str) -> Option<u64> {
    let mut lines = status.lines();
    let mask = lines.find_map(|line| line.strip_prefix("SigIgn:"))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_signals_are_debounced() {
        let (mut debouncer, begin) = (Debouncer::default(), Instant::now());
        let mut accept =
            |signal, millis| debouncer.accept(signal, begin + Duration::from_millis(millis));
        assert_eq!(accept(SIGTERM, 0), Some(Signal::Shutdown));
        assert_eq!(accept(SIGTERM, 1), None);
        assert_eq!(accept(SIGINT, 2), Some(Signal::Shutdown));
        assert_eq!(accept(SIGINT, 200), Some(Signal::Shutdown));
        assert_eq!(accept(SIGQUIT, 201), Some(Signal::Quit));
    }

    #[test]
    fn child_shows_whether_hangup_is_ignored() {
        assert!(!dies_of_hangup("trap '' HUP; "));
        assert_eq!(dies_of_hangup(""), !is_hangup_ignored());
    }

    #[test]
    fn parses_ignored_signal_mask() {
        let status = "Name:\tkeyway\nSigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\n";
        assert_eq!(ignored_signal_mask(status), Some(0x1001));
        assert_eq!(ignored_signal_mask(""), None);
    }
}
