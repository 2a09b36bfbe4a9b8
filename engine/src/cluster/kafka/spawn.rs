//! Spawns the background threads that block on brokers, and reports their panics to the member.

use std::thread;

use crossbeam_channel::{Receiver, Sender};

use crate::base::panics::caught;
use crate::base::replies::Replies;
use crate::cluster::Defect;
use crate::cluster::start_error::StartError;
use crate::kafka::client_thread;

/// Spawns the thread `name`, which takes jobs from the returned sender and exits when that is dropped. A panic is
/// reported through `panics`.
///
/// # Errors
/// [`StartError::Threads`] when the operating system can't create a thread.
pub(crate) fn start<J: Send + 'static>(
    name: &'static str,
    panics: Replies<Defect>,
    run: impl FnOnce(&Receiver<J>) + Send + 'static,
) -> Result<Sender<J>, StartError> {
    // The channel is unbounded but stays short: the member sends a new request only after a response, and there are at
    // most as many outputs and dead letters as buffered records.
    let (sender, jobs) = crossbeam_channel::unbounded();
    let body = move || {
        if let Err(panic) = caught(|| run(&jobs)) {
            panics.send(Defect {
                thread: name,
                panic,
            });
        }
    };
    thread::Builder::new()
        .name(name.to_owned())
        .spawn(client_thread(body))
        .map_err(StartError::Threads)?;
    Ok(sender)
}

type Body<J> = Box<dyn FnOnce(&Receiver<J>) + Send>;

/// A thread that starts with its first job. A failure to start it is reported like a panic.
pub(super) struct LazyThread<J> {
    name: &'static str,
    panics: Replies<Defect>,
    unstarted: Option<Body<J>>,
    jobs: Option<Sender<J>>,
}

impl<J: Send + 'static> LazyThread<J> {
    pub(super) fn new(
        name: &'static str,
        panics: Replies<Defect>,
        run: impl FnOnce(&Receiver<J>) + Send + 'static,
    ) -> Self {
        Self {
            name,
            panics,
            unstarted: Some(Box::new(run)),
            jobs: None,
        }
    }

    pub(super) fn send(&mut self, job: J) {
        if let Some(run) = self.unstarted.take() {
            match start(self.name, self.panics.clone(), run) {
                Ok(jobs) => self.jobs = Some(jobs),
                Err(error) => {
                    let (thread, panic) = (self.name, error.to_string());
                    self.panics.send(Defect { thread, panic });
                }
            }
        }
        if let Some(jobs) = &self.jobs {
            let _ = jobs.send(job);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: an uncaught panic would never be reported, and this test would hang.
    #[test]
    fn panic_is_reported() {
        let (sender, panics) = crossbeam_channel::unbounded();
        let panics_to = Replies::new(move |defect| sender.send(defect).is_ok());
        let jobs = start("keyway-test", panics_to, |jobs: &Receiver<u8>| {
            assert_eq!(jobs.recv(), Ok(1), "odd");
        });
        let jobs = jobs.expect("a thread");
        jobs.send(2).expect("the thread is running");
        let defect = panics.recv().expect("a panic report");
        assert_eq!(defect.thread, "keyway-test");
        assert!(defect.panic.contains("odd"), "{defect:?}");
    }

    #[test]
    fn thread_exits_when_sender_is_dropped() {
        let (sender, panics) = crossbeam_channel::unbounded::<Defect>();
        let panics_to = Replies::new(move |defect| sender.send(defect).is_ok());
        let run = |jobs: &Receiver<u8>| jobs.iter().for_each(drop);
        drop(start("keyway-test", panics_to, run).expect("a thread"));
        assert!(
            panics.recv().is_err(),
            "the thread has exited and dropped its reply channel"
        );
    }
}
