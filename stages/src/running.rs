//! Starts an application on a cluster, and provides the handle to its engines.

mod http;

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
use crate::fold::{QueryError, Restore};
use crate::partitioner::Partitioner;
use crate::source_watch;
use crate::state::State;
use crate::time::Clock;
use crate::topic::Codec;
use crate::topics;
use crate::wiring::Wiring;

/// How often due timers (ticks and wakes) and stopped engines are polled: short compared with a commit interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Application {
    /// Validates the topics and starts one engine per stage. Blocks for a few requests to the cluster, at most 10 s
    /// each; joining the groups and restoring state continue in the background.
    ///
    /// `client` holds librdkafka properties. Its `group.id` is replaced by each stage's, and a `transactional.id` gets
    /// the stage's name appended.
    ///
    /// # Errors
    /// If the declaration or a setting is invalid, the cluster does not respond, a topic is missing, or a changelog
    /// does not match its source.
    pub fn start(self, client: &ClientConfig) -> Result<Running, StageError> {
        self.check()?;
        let group = Arc::new(topics::open(&self, client)?);
        let metadata = topics::check(&self, &group)?;
        let cores = thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
        // Build all engines first, so that none starts if any is invalid.
        let mut built = Vec::new();
        for stage in self.enabled_stages() {
            let wiring = Wiring::new(&self, stage, &Clock::System, &metadata);
            let keyway = wiring.builder(&self, stage, client, cores)?.build();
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
            stages.push((wiring, Arc::new(engine)));
        }
        let no_thread = |error| StageError::new(&self.name, StartError::Threads(error));
        Ok(Running {
            timers: start_timers(&stages).map_err(no_thread)?,
            _source_watch: source_watch::start(&group, &stages).map_err(no_thread)?,
            stages,
            application: self,
        })
    }
}

/// Starts the thread for ticks and wakes, if there are any. It ends when the returned sender is used or dropped.
fn start_timers(stages: &[(Arc<Wiring>, Arc<Engine>)]) -> std::io::Result<mpsc::Sender<()>> {
    let (alive, dropped) = mpsc::channel();
    let timed = stages.iter().filter(|(wiring, _)| wiring.has_timers());
    let timed = Vec::from_iter(
        timed.map(|(wiring, engine)| (Arc::clone(wiring), engine.sender(), Arc::downgrade(engine))),
    );
    if !timed.is_empty() {
        let send = move || {
            while dropped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                for (wiring, sender, engine) in &timed {
                    let status = engine.upgrade().map(|engine| engine.status());
                    wiring.send_due_timers(sender, status.as_deref());
                }
            }
        };
        thread::Builder::new()
            .name("keyway-timers".to_owned())
            .spawn(send)?;
    }
    Ok(alive)
}

/// A running application. If a stage fails, the other stages keep running. Dropping this asks all stages to stop within
/// 10 s, and does not wait.
#[must_use = "dropping it stops the application"]
pub struct Running {
    stages: Vec<(Arc<Wiring>, Arc<Engine>)>,
    timers: mpsc::Sender<()>,
    _source_watch: mpsc::Sender<()>,
    application: Application,
}

impl Running {
    /// Returns each stage's name and engine, for its status, health, metrics and pauses.
    pub fn engines(&self) -> impl Iterator<Item = (&str, &Engine)> {
        self.stages
            .iter()
            .map(|(wiring, engine)| (&*wiring.stage, &**engine))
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

    /// Returns a key's committed state; `None` if it has none. `key` is in its encoded form, and `partitioner` is that of
    /// the producers of the fold's source. It reads the local store, and sends no request.
    ///
    /// A member that has lost the partition and not noticed yet returns an outdated state.
    ///
    /// # Errors
    /// If the key's partition is another member's or is being restored, or the state can't be read.
    #[doc(alias("interactive query", "store"))]
    pub fn state<C: Codec>(
        &self,
        state: &State<C>,
        key: impl AsRef<[u8]>,
        partitioner: Partitioner,
    ) -> Result<Option<C::Output>, QueryError> {
        let changelog = self.application.topic(state.name);
        let mut folds = self.stages.iter().flat_map(|(wiring, _)| wiring.folds());
        let fold = folds.find(|fold| fold.has_changelog(&changelog));
        fold.ok_or(QueryError::UnknownState(state.name))?
            .query(state, key.as_ref(), partitioner)
    }

    /// Returns the restore of each assigned partition of each fold, finished or not.
    pub fn restores(&self) -> Vec<Restore> {
        self.stages
            .iter()
            .flat_map(|(wiring, _)| wiring.restores())
            .collect()
    }

    /// Asks all stages to finish their in-flight records, commit and leave the group; see [`Engine::stop`]. Returns at
    /// once.
    pub fn stop(&self, within: Duration) {
        self.end_timers();
        self.engines().for_each(|(_, engine)| engine.stop(within));
    }

    /// Asks all stages to finish their buffered records, commit and leave the group; see [`Engine::drain`]. Returns at
    /// once.
    pub fn drain(&self, within: Duration) {
        self.end_timers();
        self.engines().for_each(|(_, engine)| engine.drain(within));
    }

    /// Stops sending timer records (ticks and wakes), since an engine's final commit waits for everything sent. Each
    /// partition's next owner takes its timers over.
    fn end_timers(&self) {
        // The send fails if there is no timer thread.
        let _ = self.timers.send(());
    }

    /// Returns the error of a failed stage, `Ok` if all stages have stopped on request, and otherwise `None`.
    pub fn ended(&self) -> Option<Result<(), StageError>> {
        let mut end = Some(Ok(()));
        for (wiring, engine) in &self.stages {
            match engine.ended() {
                Some(Err(reason)) => return Some(Err(wiring.stop_error(reason))),
                Some(Ok(_)) => {
                    if let Some(error) = wiring.repartitioned.get() {
                        return Some(Err(error.clone()));
                    }
                }
                None => end = None,
            }
        }
        end
    }

    /// Blocks until all stages have ended, or one has failed.
    ///
    /// # Errors
    /// The error of the failed stage. The others keep running.
    pub fn wait(&self) -> Result<(), StageError> {
        loop {
            match self.ended() {
                Some(end) => return end,
                None => thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// Waits until `signal` completes or a stage fails. Then stops all stages with
    /// the timeout `within`, and waits for them.
    ///
    /// # Errors
    /// The error of a stage that has failed.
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
            // `ended` reports the same error with the stage's name.
            let _ = end.await;
        }
        self.ended().unwrap_or(Ok(()))
    }

    /// Like [`run_until`](Self::run_until), for SIGTERM or Ctrl-C. Needs the default feature `signal`.
    ///
    /// # Errors
    /// The error of a stage that has failed.
    ///
    /// # Panics
    /// As [`keyway::shutdown_signal`].
    #[cfg(all(feature = "signal", unix))]
    pub async fn run_until_signal(&self, within: Duration) -> Result<(), StageError> {
        self.run_until(keyway::shutdown_signal(), within).await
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
