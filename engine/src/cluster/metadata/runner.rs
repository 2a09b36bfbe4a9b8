//! Runs the application's rider callbacks on a separate thread, so that one that hangs can be abandoned at a deadline.

use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError};

use crate::api::rider::{RiderSettings, Riders};
use crate::base::panics::caught;

/// How often a long wait checks whether its result is still needed.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why a rider callback returned no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallError {
    /// The call panicked with this message.
    Panicked(String),
    /// The call timed out.
    TimedOut,
    /// The deadline had passed before the call.
    NotCalled,
    /// An earlier call has not returned.
    Busy,
}

type CallResult = Result<Option<Vec<u8>>, String>;
type Call = Box<dyn FnOnce() + Send>;

/// Runs the application's rider callbacks with a deadline.
pub(crate) struct RiderRunner(Mode);

enum Mode {
    Thread {
        calls: Sender<Call>,
        /// The channel for the result of a timed-out call, which may still arrive.
        late_result: Option<Receiver<CallResult>>,
    },
    /// On the caller's thread, for tests with a paused clock.
    Inline,
}

impl RiderRunner {
    /// Returns a runner for these settings, with a thread only if riders are enabled.
    pub(crate) fn for_riders(settings: &RiderSettings) -> std::io::Result<Self> {
        match settings.riders {
            Riders::None => Ok(Self::inline()),
            Riders::Supplier { .. } | Riders::State(_) => Self::start(),
        }
    }

    /// Starts the thread. It exits once the runner is dropped and its last call has returned, and is never joined.
    pub(crate) fn start() -> std::io::Result<Self> {
        let (calls, incoming) = crossbeam_channel::unbounded::<Call>();
        std::thread::Builder::new()
            .name("keyway-rider".to_owned())
            .spawn(move || {
                for call in incoming {
                    call();
                }
            })?;
        Ok(Self(Mode::Thread {
            calls,
            late_result: None,
        }))
    }

    /// Returns a runner without a thread.
    pub(crate) const fn inline() -> Self {
        Self(Mode::Inline)
    }

    /// Like [`call`](Self::call), but first waits for an earlier call, and gives up as soon as `is_needed` returns false.
    pub(crate) fn call_while<T: Send + 'static>(
        &self,
        deadline: Instant,
        is_needed: impl Fn() -> bool,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CallError> {
        let Mode::Thread { calls, .. } = &self.0 else {
            return caught(call).map_err(CallError::Panicked);
        };
        let result = submit(calls, call);
        loop {
            match result.recv_timeout(POLL_INTERVAL) {
                Ok(result) => return result.map_err(CallError::Panicked),
                Err(RecvTimeoutError::Timeout) if Instant::now() < deadline && is_needed() => {}
                Err(_) => return Err(CallError::TimedOut),
            }
        }
    }

    /// Runs `call`, and waits for its result until `deadline`.
    pub(crate) fn call(
        &mut self,
        deadline: Instant,
        call: impl FnOnce() -> Option<Vec<u8>> + Send + 'static,
    ) -> Result<Option<Vec<u8>>, CallError> {
        match &mut self.0 {
            Mode::Inline => caught(Box::new(call)).map_err(CallError::Panicked),
            Mode::Thread { calls, late_result } => {
                if let Some(result) = late_result {
                    if matches!(result.try_recv(), Err(TryRecvError::Empty)) {
                        return Err(CallError::Busy);
                    }
                    *late_result = None;
                }
                if Instant::now() >= deadline {
                    return Err(CallError::NotCalled);
                }
                let result = submit(calls, call);
                match result.recv_deadline(deadline) {
                    Ok(result) => result.map_err(CallError::Panicked),
                    Err(_) => {
                        *late_result = Some(result);
                        Err(CallError::TimedOut)
                    }
                }
            }
        }
    }
}

/// Queues a call for the thread, and returns the channel for its result or its panic.
fn submit<T: Send + 'static>(
    calls: &Sender<Call>,
    call: impl FnOnce() -> T + Send + 'static,
) -> Receiver<Result<T, String>> {
    let (reply, result) = crossbeam_channel::bounded(1);
    // The send can't fail, since the thread outlives its runner.
    let _ = calls.send(Box::new(move || {
        let _ = reply.send(caught(call));
    }));
    result
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn near_deadline() -> Instant {
        Instant::now() + Duration::from_millis(20)
    }

    fn far_deadline() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    #[test]
    fn hung_call_times_out_and_blocks_next() {
        let mut runner = RiderRunner::start().expect("a thread");
        let (release, gate) = crossbeam_channel::bounded::<()>(0);
        let hangs = move || {
            let _ = gate.recv();
            Some(vec![1])
        };
        assert_eq!(
            runner.call(near_deadline(), hangs),
            Err(CallError::TimedOut)
        );
        assert_eq!(
            runner.call(far_deadline(), || Some(vec![2])),
            Err(CallError::Busy)
        );
        drop(release);
        let result = loop {
            match runner.call(far_deadline(), || Some(vec![3])) {
                Err(CallError::Busy) => std::thread::yield_now(),
                result => break result,
            }
        };
        assert_eq!(result, Ok(Some(vec![3])), "the late result is discarded");
    }

    #[test]
    fn panic_is_reported_and_next_call_runs() {
        for mut runner in [
            RiderRunner::start().expect("a thread"),
            RiderRunner::inline(),
        ] {
            assert_eq!(
                runner.call(far_deadline(), || panic!("no rider today")),
                Err(CallError::Panicked("no rider today".to_owned()))
            );
            assert_eq!(runner.call(far_deadline(), || None), Ok(None));
        }
    }

    #[test]
    fn no_call_after_deadline() {
        let mut runner = RiderRunner::start().expect("a thread");
        let called = runner.call(Instant::now(), || panic!("called"));
        assert_eq!(called, Err(CallError::NotCalled));
    }
}
