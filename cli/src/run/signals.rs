//! The signals that end a run, and the options for the end.
//!
//! | signal | sent by | asks for |
//! |---|---|---|
//! | SIGTERM | orchestrators, kill(1) | the end |
//! | SIGINT | ^C | the end |
//! | SIGHUP | a terminal that is closed | the end, unless nohup(1) had it ignored. With `--file` it is for `tuning.rs` |
//! | SIGQUIT | ^\ | the end of the process, at once |
//!
//! Each has a handler, since the first process of a container is not ended by a signal without one.

use std::io;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};
use std::{process, thread};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::units;

/// Two signals of one kind within this time count as one. timeout(1) sends one to the command and another to its
/// process group; nobody types as fast.
const TWICE: Duration = Duration::from_millis(100);

/// The signals that may go unnoticed: the next one ends the process.
const UNHEARD: usize = 2;

/// The longest time between two looks at the signals.
const LOOKED_AT_WITHIN: Duration = Duration::from_millis(200);

/// The exit code of a process that is ended at once.
pub(super) const ENDED_AT_ONCE: i32 = 1;

/// The default of `--grace`. It is longer than most calls of a handler, and 5 s shorter than the time that Kubernetes
/// gives a container.
const GRACE: Duration = Duration::from_secs(25);

/// The request that a signal makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// An end in good order.
    End,
    /// The same, asked for over HTTP. It never hurries an end that has begun, since clients repeat requests.
    Stop,
    /// The end of the process.
    Quit,
}

// No doc comment: clap would take it for the command's.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Ending {
    /// Longest time for the end after a signal, with the last commit and leaving the group. Shortly before it is over,
    /// running handlers are given up; their records run again in another member. Keep it below the time after which the
    /// process is killed: 10s with "docker stop", 30s in Kubernetes
    #[arg(long, value_name = "DURATION", default_value = "25s", value_parser = units::duration)]
    pub(super) grace: Duration,

    /// After a signal, also finish the records that are waiting, as far as --grace allows. Retries that are due later
    /// are left to the next member
    #[arg(long)]
    pub(super) drain: bool,
}

impl Default for Ending {
    fn default() -> Self {
        Self {
            grace: GRACE,
            drain: false,
        }
    }
}

/// Begins to receive signals. Returns what each one asks for.
pub(crate) fn listen() -> io::Result<Receiver<Signal>> {
    Ok(listen_to(true)?.1)
}

/// Begins to receive signals, SIGHUP only with `hangup`. Returns a sender too, for requests that count as signals.
pub(super) fn listen_to(hangup: bool) -> io::Result<(SyncSender<Signal>, Receiver<Signal>)> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGQUIT])?;
    if hangup && !is_hangup_ignored() {
        signals.add_signal(SIGHUP)?;
    }
    let (sender, receiver) = sync_channel(UNHEARD);
    let ends = (sender.clone(), receiver);
    thread::Builder::new()
        .name("keyway-signals".to_owned())
        .spawn(move || {
            let mut heard = Heard::default();
            for signal in signals.forever() {
                let Some(wish) = heard.hear(signal, Instant::now()) else {
                    continue;
                };
                if !tell(&sender, wish) {
                    return;
                }
            }
        })?;
    Ok(ends)
}

/// Passes on what a signal asks for. Returns false if nobody will want to know any more. Before the run begins, while a
/// file is read or a broker filled, nobody looks at signals. There is nothing to end in good order then, and the third
/// signal ends the process from here.
fn tell(sender: &SyncSender<Signal>, wish: Signal) -> bool {
    let told = match sender.try_send(wish) {
        Err(TrySendError::Full(wish)) => {
            thread::sleep(LOOKED_AT_WITHIN);
            sender.try_send(wish)
        }
        told => told,
    };
    match told {
        Ok(()) => true,
        Err(TrySendError::Disconnected(_)) => false,
        Err(TrySendError::Full(_)) => process::exit(ENDED_AT_ONCE),
    }
}

/// The latest signal.
#[derive(Debug, Default)]
struct Heard(Option<(i32, Instant)>);

impl Heard {
    /// Returns what a signal asks for, or nothing if it is the latest one again.
    fn hear(&mut self, signal: i32, now: Instant) -> Option<Signal> {
        let latest = self.0.replace((signal, now));
        let is_same = |(latest, at)| latest == signal && now.duration_since(at) < TWICE;
        match signal {
            _ if latest.is_some_and(is_same) => None,
            SIGQUIT => Some(Signal::Quit),
            _ => Some(Signal::End),
        }
    }
}

/// Returns true if this process is meant to outlive its terminal, as with nohup(1). If the system can't tell, it is
/// taken as true: SIGHUP then does what it does to any process.
fn is_hangup_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    ignored(&status).is_none_or(|mask| mask >> (SIGHUP - 1) & 1 == 1)
}

/// Returns the set of ignored signals in the `status` file of proc(5).
fn ignored(status: &str) -> Option<u64> {
    let mut lines = status.lines();
    let mask = lines.find_map(|line| line.strip_prefix("SigIgn:"))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_that_comes_twice_at_once_is_one() {
        let (mut heard, begin) = (Heard::default(), Instant::now());
        let mut hear = |signal, millis| heard.hear(signal, begin + Duration::from_millis(millis));
        assert_eq!(hear(SIGTERM, 0), Some(Signal::End));
        assert_eq!(hear(SIGTERM, 1), None);
        assert_eq!(hear(SIGINT, 2), Some(Signal::End));
        assert_eq!(hear(SIGINT, 200), Some(Signal::End));
        assert_eq!(hear(SIGQUIT, 201), Some(Signal::Quit));
    }

    #[test]
    fn the_system_says_which_signals_are_ignored() {
        let status = "Name:\tkeyway\nSigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\n";
        assert_eq!(ignored(status), Some(0x1001));
        assert_eq!(ignored(""), None);
    }
}
