//! An application on a cluster: its start, and the handle of its engines.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use keyway::{ClientConfig, Engine, StartError};

use crate::application::Application;
use crate::error::StageError;
use crate::fold::Restore;
use crate::time::Clock;
use crate::topics;
use crate::wiring::Wiring;

/// The time between two looks for ticks and wakes that are due, and for engines that have ended: small beside a commit
/// interval.
const LOOK_EVERY: Duration = Duration::from_millis(20);

impl Application {
    /// Checks the topics and starts one engine for each stage. Blocks for a few questions to the cluster, at most 10 s each;
    /// joining and restoring go on in the background.
    ///
    /// `client` has the properties of librdkafka. Its `group.id` is replaced by each stage's, and a `transactional.id` gets
    /// the stage's name appended.
    ///
    /// # Errors
    /// When the declaration or a setting is wrong, the cluster does not answer, a topic is missing, or a changelog does not
    /// suit its source.
    pub fn start(self, client: &ClientConfig) -> Result<Running, StageError> {
        self.check()?;
        let facts = topics::check(&self, client)?;
        let cores = thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
        // All are checked before the first one starts.
        let mut built = Vec::new();
        for stage in self.chosen() {
            let wiring = Wiring::new(&self, stage, &Clock::System, |changelog| facts[changelog]);
            let keyway = wiring.builder(&self, stage, client, cores).build();
            built.push((
                keyway.map_err(|error| StageError::new(&wiring.group, error))?,
                wiring,
            ));
        }
        let mut stages = Vec::new();
        for (keyway, wiring) in built {
            let engine = keyway
                .start()
                .map_err(|error| StageError::new(&wiring.group, error))?;
            stages.push((wiring, engine));
        }
        let timers = start_timers(&stages)
            .map_err(|error| StageError::new(&self.name, StartError::Threads(error)))?;
        Ok(Running { stages, timers })
    }
}

/// Starts the thread for ticks and wakes, if there are any. It ends when the returned sender is used or dropped.
fn start_timers(stages: &[(Arc<Wiring>, Engine)]) -> std::io::Result<mpsc::Sender<()>> {
    let (alive, dropped) = mpsc::channel();
    let timed = stages.iter().filter(|(wiring, _)| wiring.has_timers());
    let timed = Vec::from_iter(timed.map(|(wiring, engine)| (Arc::clone(wiring), engine.sender())));
    if !timed.is_empty() {
        let send = move || {
            while dropped.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
                for (wiring, sender) in &timed {
                    wiring.send_due(sender);
                }
            }
        };
        thread::Builder::new()
            .name("keyway-timers".to_owned())
            .spawn(send)?;
    }
    Ok(alive)
}

/// A running application. A stage that fails stops alone. Dropping this asks all stages to stop within 10 s, and does not wait.
#[must_use = "dropping it stops the application"]
pub struct Running {
    stages: Vec<(Arc<Wiring>, Engine)>,
    timers: mpsc::Sender<()>,
}

impl Running {
    /// Returns each stage's name and engine, for its status, health, metrics and pauses.
    pub fn engines(&self) -> impl Iterator<Item = (&str, &Engine)> {
        self.stages
            .iter()
            .map(|(wiring, engine)| (&*wiring.stage, engine))
    }

    /// Returns a stage's engine; `None` if no such stage was started.
    pub fn engine(&self, stage: &str) -> Option<&Engine> {
        self.engines()
            .find_map(|(name, engine)| (name == stage).then_some(engine))
    }

    /// Returns true if every stage has joined its group, has restored its state, and is healthy.
    pub fn is_ready(&self) -> bool {
        self.engines().all(|(_, engine)| engine.health().is_ready())
            && self.restores().iter().all(|restore| restore.is_done)
    }

    /// Returns the restore of each assigned partition of each fold, finished or not.
    pub fn restores(&self) -> Vec<Restore> {
        self.stages
            .iter()
            .flat_map(|(wiring, _)| wiring.restores())
            .collect()
    }

    /// Asks all stages to finish what runs, commit and leave; see [`Engine::stop`]. Returns at once.
    pub fn stop(&self, within: Duration) {
        self.end_timers();
        self.engines().for_each(|(_, engine)| engine.stop(within));
    }

    /// Asks all stages to finish what they have buffered, commit and leave; see [`Engine::drain`]. Returns at once.
    pub fn drain(&self, within: Duration) {
        self.end_timers();
        self.engines().for_each(|(_, engine)| engine.drain(within));
    }

    /// Leaves further ticks and wakes to the next owner, since an engine's last commit waits for what was sent.
    fn end_timers(&self) {
        // Without a receiver there are none.
        let _ = self.timers.send(());
    }

    /// Returns the error of a stage that has failed, `Ok` if all have ended as they were asked to, and else `None`.
    pub fn ended(&self) -> Option<Result<(), StageError>> {
        let mut end = Some(Ok(()));
        for (wiring, engine) in &self.stages {
            match engine.ended() {
                Some(Err(reason)) => return Some(Err(wiring.explain(reason))),
                Some(Ok(_)) => {}
                None => end = None,
            }
        }
        end
    }

    /// Blocks until all stages have ended, or one has failed.
    ///
    /// # Errors
    /// With the error of that stage. The others still run.
    pub fn wait(&self) -> Result<(), StageError> {
        loop {
            match self.ended() {
                Some(end) => return end,
                None => thread::sleep(LOOK_EVERY),
            }
        }
    }

    /// Waits until `signal` comes, such as `tokio::signal::ctrl_c()`, or a stage fails. Then stops all stages `within` this
    /// time, and waits for their end.
    ///
    /// # Errors
    /// With the error of a stage that has failed.
    pub async fn run_until(&self, signal: impl Future, within: Duration) -> Result<(), StageError> {
        let mut signal = pin!(signal);
        let mut ends = Vec::from_iter(
            self.engines()
                .map(|(_, engine)| Box::pin(engine.finished())),
        );
        poll_fn(|context| {
            ends.retain_mut(|end| end.as_mut().poll(context).is_pending());
            match self.ended() {
                Some(_) => Poll::Ready(()),
                None => signal.as_mut().poll(context).map(drop),
            }
        })
        .await;
        self.stop(within);
        for end in ends {
            // `ended` tells it with the stage's name.
            let _ = end.await;
        }
        self.ended().unwrap_or(Ok(()))
    }
}

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stages = Vec::from_iter(self.engines().map(|(name, _)| name));
        f.debug_struct("Running")
            .field("stages", &stages)
            .finish_non_exhaustive()
    }
}
