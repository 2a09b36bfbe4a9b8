//! Threads that wait for a broker, so that the thread of the [`Member`](crate::member::Member) never does.
//!
//! Each takes its jobs from a channel and answers through the member's inbox.
//!
//! - `restore`: where an assigned partition starts
//! - `look`: which topics there are
//! - `commits`: offsets, alone or in a transaction
//! - `writer`: outputs and dead letters
//! - `sends`: outputs without a record
//! - `prepare`: the application's work before a partition's first record
//! - `tokens`: tokens for OAUTHBEARER
//!
//! The questions of causal delivery are in `causal/reader.rs`.

pub(crate) mod commits;
pub(crate) mod look;
pub(crate) mod prepare;
pub(crate) mod restore;
pub(crate) mod sends;
pub(crate) mod tokens;
pub(crate) mod writer;

use std::thread;

use crossbeam_channel::{Receiver, Sender};

use crate::metrics::inherited;
use crate::panics::caught;
use crate::replies::Replies;
use crate::start_error::StartError;

/// The panic of a thread that waits for brokers. Its jobs get no answer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Defect {
    pub(crate) thread: &'static str,
    pub(crate) panic: String,
}

/// Starts the thread `name`, which takes jobs from the returned sender and ends when that is dropped. If it panics before, it
/// says so through `defects`.
///
/// # Errors
/// [`StartError::Threads`] when the operating system gives no thread.
pub(crate) fn start<J: Send + 'static>(
    name: &'static str,
    defects: Replies<Defect>,
    run: impl FnOnce(&Receiver<J>) + Send + 'static,
) -> Result<Sender<J>, StartError> {
    // Unbounded, and never long: the member asks again only after an answer, and of outputs and dead letters there are at most
    // as many as records in its buffers.
    let (sender, jobs) = crossbeam_channel::unbounded();
    let body = move || {
        if let Err(panic) = caught(|| run(&jobs)) {
            defects.send(Defect {
                thread: name,
                panic,
            });
        }
    };
    thread::Builder::new()
        .name(name.to_owned())
        .spawn(inherited(body))
        .map_err(StartError::Threads)?;
    Ok(sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hangs if the panic is not caught: nobody is told of it.
    #[test]
    fn a_thread_that_panics_says_so() {
        let (sender, defects) = crossbeam_channel::unbounded();
        let defects_to = Replies::new(move |defect| sender.send(defect).is_ok());
        let jobs = start("keyway-test", defects_to, |jobs: &Receiver<u8>| {
            assert_eq!(jobs.recv(), Ok(1), "odd");
        });
        let jobs = jobs.expect("a thread");
        jobs.send(2).expect("it listens");
        let defect = defects.recv().expect("a defect");
        assert_eq!(defect.thread, "keyway-test");
        assert!(defect.panic.contains("odd"), "{defect:?}");
    }

    #[test]
    fn a_thread_ends_in_silence_with_its_sender() {
        let (sender, defects) = crossbeam_channel::unbounded::<Defect>();
        let defects_to = Replies::new(move |defect| sender.send(defect).is_ok());
        let run = |jobs: &Receiver<u8>| jobs.iter().for_each(drop);
        drop(start("keyway-test", defects_to, run).expect("a thread"));
        assert!(
            defects.recv().is_err(),
            "the thread is gone, and so is its way back"
        );
    }
}
