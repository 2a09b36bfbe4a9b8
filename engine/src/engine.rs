//! The handle of a running engine, and how an engine starts.

use std::future::{Future, poll_fn};
use std::hash::{BuildHasher, RandomState};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use keyway_core::{Leases, Timestamp};
use tokio::runtime::Handle;

use crate::announce::announce;
use crate::answer::Answer;
use crate::build_error::FOR_EVER;
use crate::clock::Clock;
use crate::context::{RecordId, Shared};
use crate::handler::Handler;
use crate::health::Health;
use crate::intervention::{Intervention, InterventionError, Reply, Request, Wish};
use crate::jobs::writer::{ProducerKind, Producers};
use crate::kafka::cluster::{KafkaCluster, KafkaThreads};
use crate::kafka::{ClientError, Source, SourceConfig, TopicPartition, topic_refresh};
use crate::limits::Limits;
use crate::member::{Inbound, InboxSender, Member, Parts, Rhythm, Which, inbox};
use crate::metrics::inherited;
use crate::owned::Owned;
use crate::panics::caught;
use crate::settings::Settings;
use crate::start_error::StartError;
use crate::status::{Board, Status};
use crate::stop::{CommitError, End, Report, StopReason};
use crate::waiting;
use crate::workers::{ReportSender, Wake, WorkerPool, reports};

/// A running engine.
///
/// Its methods never wait, except [`Engine::wait`], [`Engine::commit`], [`Engine::give_up`] and [`Engine::retry_now`].
/// Dropping it asks the engine to stop within 10 s, and does not wait either.
#[derive(Debug)]
pub struct Engine {
    pub(crate) inbox: InboxSender,
    clock: Clock,
    limits: Limits,
    board: Arc<Board>,
    end: Arc<End>,
    /// The user's runtime, if async handlers run on it.
    runtime: Option<Handle>,
}

/// The longest time for the stop that follows a drop.
const DROP_WITHIN: Duration = Duration::from_secs(10);

/// The name of the member's thread.
const THREAD: &str = "keyway-poll";

impl Engine {
    pub(crate) fn start(settings: Settings) -> Result<Self, StartError> {
        let settings = settings.of_new_member();
        let (source, group, waker) = Source::open(&source_config(&settings))?;
        check_producer(&settings)?;
        announce(&settings);
        let wake = || {
            let waker = waker.clone();
            Arc::new(Wake::new(move || waker.wake()))
        };
        let (sender, inbox) = inbox(wake());
        let (report_sender, reports) = reports(wake());
        let leases = Arc::new(Leases::default());
        let shared = settings.shared(Arc::clone(&leases), Clock::new());
        let runtime = Handle::try_current().ok();
        let pools = start_pools(&settings, &shared, &report_sender, runtime.as_ref())?;
        let mut handlers = settings.routes.iter().map(|route| &route.handler);
        let is_async = handlers.any(|handler| matches!(handler, Handler::Async(_)));
        let of_handlers = runtime.clone().filter(|_| is_async);
        let owned = Arc::new(Owned::default());
        let cluster = KafkaThreads {
            settings: &settings,
            group,
            shared: Arc::clone(&shared),
            owned: Arc::clone(&owned),
            runtime,
            inbox: sender.clone(),
        };
        let cluster = cluster.start(source)?;
        let rhythm = topic_refresh(&settings.client.client).map(|interval| {
            let group = settings.client.client.get("group.id");
            Rhythm::new(group.unwrap_or_default(), interval)
        });
        let limits = settings.changeable({
            let sender = sender.clone();
            move |change| sender.send(Inbound::Limit(change))
        });
        let clock = shared.clock().clone();
        let parts = Parts {
            cluster,
            shared,
            leases,
            pools,
            reports,
            inbox,
            owned,
            observer: settings.observer.clone(),
            rhythm,
            seed: RandomState::new().hash_one(0_u8),
        };
        let member = Member::new(&settings, parts);
        let end = Arc::new(End::default());
        let engine = Self {
            inbox: sender,
            clock,
            limits,
            board: Arc::clone(&member.board),
            end: Arc::clone(&end),
            runtime: of_handlers,
        };
        spawn(member, end)?;
        Ok(engine)
    }

    /// Returns what the engine is doing: a snapshot, at most a quarter of a second old.
    pub fn status(&self) -> Arc<Status> {
        self.board.status()
    }

    /// Returns whether the engine is alive and ready, for the probes of a supervisor. May be called from any thread and
    /// at any time: it waits for nobody, and shows if the engine's own thread stands still.
    pub fn health(&self) -> Health {
        self.board.health(&self.status(), self.end.has_come())
    }

    /// Answers an HTTP request for `/live`, `/ready`, `/metrics`, `/status` or the page at `/`, for any server to send.
    /// Nothing that it answers changes the engine, and it waits for nobody. `docs/status.md` describes the answers.
    ///
    /// ```no_run
    /// # fn serve(engine: &keyway::Engine) {
    /// let answer = engine.answer("GET", "/status?partition=orders-4");
    /// println!("{} {}\n{}", answer.status, answer.content_type, answer.body);
    /// # }
    /// ```
    pub fn answer(&self, method: &str, path_and_query: &str) -> Answer {
        self.board
            .answer(method, path_and_query, self.end.has_come())
    }

    /// Gives up a record that fails or is on hold, so that its key goes on. It becomes a dead letter, whatever the retry
    /// policy and [`DeadLetters::at_most`](crate::DeadLetters::at_most) say. **Without a topic for dead letters it is
    /// skipped.** Blocks until the engine's thread has answered, for at most 3 s.
    ///
    /// # Errors
    /// If the record has not failed, is not the first of its key, or is not this member's.
    pub fn give_up(&self, record: &RecordId) -> Result<Intervention, InterventionError> {
        self.intervene(Wish::GiveUp, record)
    }

    /// Makes the next attempt at a record that fails due now. One that is on hold gets one more attempt. Pauses, rates
    /// and an open circuit still apply. Blocks until the engine's thread has answered, for at most 3 s.
    ///
    /// # Errors
    /// As [`Engine::give_up`].
    pub fn retry_now(&self, record: &RecordId) -> Result<Intervention, InterventionError> {
        self.intervene(Wish::Retry, record)
    }

    fn intervene(&self, wish: Wish, record: &RecordId) -> Reply {
        let (request, pending) = Request::new(wish, record, self.clock.now());
        self.inbox.send(Inbound::Intervene(request));
        pending.wait()
    }

    /// Asks the engine to fetch nothing more, finish buffered records, commit and leave the group, all `within` this
    /// time. Records that are not finished by then stay incomplete. A retry that is due later is not waited for. In the
    /// last tenth of the time, at most the last second, no record starts, so that running handlers can return. Returns
    /// at once; see [`Engine::wait`].
    pub fn drain(&self, within: Duration) {
        self.inbox.send(Inbound::Drain {
            deadline: self.within(within),
        });
    }

    /// Asks the engine to start nothing more, finish running records, commit and leave the group, all `within` this
    /// time. Handlers have nearly all of it: the last twentieth, at most half a second, is kept for the commit.
    /// Buffered records and retries that are due later are left to the group's next member. Ends a drain that is under
    /// way. Returns at once; see [`Engine::wait`].
    ///
    /// If no broker answers, the last commit and leaving the group are given up, at most 3 s after `within`.
    pub fn stop(&self, within: Duration) {
        self.inbox.send(Inbound::Stop {
            deadline: self.within(within),
        });
    }

    /// Pauses partitions: nothing of them is fetched and none of their records starts until they are resumed. Running
    /// records are finished, and commits go on. Partitions that are not assigned, or do not exist, are paused when they
    /// come to this member. A drain does not wait for paused partitions. Returns at once.
    pub fn pause(&self, partitions: &[TopicPartition]) {
        self.inbox
            .send(Inbound::Pause(Which::Some(partitions.to_vec())));
    }

    /// Resumes partitions, also if all were paused. Returns at once.
    pub fn resume(&self, partitions: &[TopicPartition]) {
        self.inbox
            .send(Inbound::Resume(Which::Some(partitions.to_vec())));
    }

    /// Pauses all partitions, including those that are assigned later; see [`Engine::pause`].
    pub fn pause_all(&self) {
        self.inbox.send(Inbound::Pause(Which::All));
    }

    /// Resumes all partitions.
    pub fn resume_all(&self) {
        self.inbox.send(Inbound::Resume(Which::All));
    }

    /// Returns a handle that changes rates and concurrency while the engine runs.
    pub fn limits(&self) -> Limits {
        self.limits.clone()
    }

    /// Commits now, and waits until everything that was complete at the call is committed. Blocks the thread: call it
    /// through `spawn_blocking` in async code.
    ///
    /// # Errors
    /// [`CommitError::TimedOut`] if that took longer than `within`, and [`CommitError::Ended`] if the engine has ended.
    pub fn commit(&self, within: Duration) -> Result<(), CommitError> {
        let (reply, answer) = crossbeam_channel::bounded(1);
        let deadline = self.within(within);
        if !self.inbox.send(Inbound::Commit { deadline, reply }) {
            return Err(CommitError::Ended);
        }
        // One second longer, so that the engine's own answer arrives first.
        match answer.recv_timeout(within.min(FOR_EVER) + Duration::from_secs(1)) {
            Ok(result) => result,
            Err(crossbeam_channel::RecvTimeoutError::Timeout) => Err(CommitError::TimedOut),
            Err(crossbeam_channel::RecvTimeoutError::Disconnected) => Err(CommitError::Ended),
        }
    }

    /// Waits until the engine has ended. Blocks the thread: use [`Engine::finished`] in async code. In a task of a
    /// tokio runtime with several threads another thread takes over the runtime's work.
    ///
    /// # Errors
    /// The reason, if the engine ended without being asked to. [`StopReason::RuntimeBlocked`] in async code on a
    /// runtime with one thread, if the async handlers need that thread: without [`Engine::stop`] the wait would never
    /// end.
    pub fn wait(&self) -> Result<Report, StopReason> {
        waiting::wait(&self.end, self.runtime.as_ref(), || self.status().stopping)
    }

    /// Waits until the engine has ended, without blocking a thread.
    ///
    /// # Errors
    /// The reason, if the engine ended without being asked to.
    pub async fn finished(&self) -> Result<Report, StopReason> {
        self.end.finished().await
    }

    /// Runs until `signal` is ready, then [stops](Engine::stop) `within` this time and waits for the end. Returns earlier if
    /// the engine ends by itself. The signal's value is ignored, so `tokio::signal::ctrl_c()` is one.
    ///
    /// # Errors
    /// The reason, if the engine ended without being asked to.
    pub async fn run_until(
        &self,
        signal: impl Future,
        within: Duration,
    ) -> Result<Report, StopReason> {
        let (mut signal, mut end) = (pin!(signal), pin!(self.finished()));
        poll_fn(|context| match end.as_mut().poll(context) {
            Poll::Ready(_) => Poll::Ready(()),
            Poll::Pending => signal.as_mut().poll(context).map(|_| self.stop(within)),
        })
        .await;
        self.finished().await
    }

    /// Returns the moment after this time, on the engine's clock.
    fn within(&self, time: Duration) -> Timestamp {
        self.clock.now().after(time.min(FOR_EVER))
    }

    /// Returns how the engine ended, or `None` while it runs.
    pub fn ended(&self) -> Option<Result<Report, StopReason>> {
        self.end.get()
    }

    /// Ends the engine as a crash would: no last commit, no revoke, and the group notices only after its session
    /// timeout. For tests, and to show what a crash costs.
    pub fn abandon(&self) {
        self.inbox.send(Inbound::Abandon);
    }
}

/// Returns the configuration of the client that reads the records.
fn source_config(settings: &Settings) -> SourceConfig {
    let mut config = SourceConfig::new(settings.client.client.clone());
    config.token_refresh = settings.token_provider.is_some();
    if settings.subscription.has_patterns() {
        // librdkafka knows the names that match, and would create a topic again that was deleted.
        config.client.set("allow.auto.create.topics", "false");
    }
    config
}

/// Makes the clients of an engine without brokers, and drops them. librdkafka checks its properties only then.
#[cfg(feature = "serde")]
pub(crate) fn check_clients(settings: &Settings) -> Result<(), StartError> {
    let mut config = source_config(settings);
    config
        .client
        .remove("bootstrap.servers")
        .remove("metadata.broker.list");
    // It would say that it has no brokers.
    config
        .client
        .set("log_level", "0")
        .set_log_level(rdkafka::config::RDKafkaLogLevel::Emerg);
    drop(Source::open(&config)?);
    check_producer(settings)
}

/// Starts the workers of each route.
fn start_pools(
    settings: &Settings,
    shared: &Arc<Shared>,
    reports: &ReportSender,
    runtime: Option<&Handle>,
) -> Result<Vec<WorkerPool>, StartError> {
    let contexts = settings.contexts(shared, reports, settings.observer.as_ref());
    let pools = contexts.map(|(route, context)| {
        let handler = route.handler.clone();
        WorkerPool::start(handler, route.concurrency, context, runtime.cloned())
    });
    Ok(pools.collect::<Result<_, _>>()?)
}

/// Starts the member's thread.
fn spawn(member: Member<KafkaCluster>, end: Arc<End>) -> Result<(), StartError> {
    let body = move || {
        // The member is gone afterwards, so nobody can see it half done.
        let defect = |panic| Err(StopReason::Defect(format!("`{THREAD}`: {panic}")));
        end.set(caught(|| member.run()).unwrap_or_else(defect));
    };
    let thread = std::thread::Builder::new().name(THREAD.to_owned());
    let spawned = thread.spawn(inherited(body));
    spawned.map(drop).map_err(StartError::Threads)
}

/// Checks the configuration of the engine's producer at the start. Any handler may return outputs, and a property that
/// librdkafka refuses would fail each of them.
fn check_producer(settings: &Settings) -> Result<(), StartError> {
    let kind = match settings.transactional_id.clone() {
        Some(id) => ProducerKind::Transactional { id: id.name },
        None => ProducerKind::Plain,
    };
    let client = &settings.client.client;
    let Err(error) = Producers::check(&kind, client) else {
        return Ok(());
    };
    let reason = match &error {
        ClientError::Fatal { text, .. } => text.clone(),
        _ => return Err(error.into()),
    };
    // librdkafka puts properties between backticks, first the one that it refuses.
    let named: Vec<&str> = reason.split('`').skip(1).step_by(2).collect();
    let chosen = named.iter().find(|name| client.get(name).is_some());
    // The property may have been set under another name.
    let property = chosen.or(named.first()).map(|name| (*name).to_owned());
    Err(match property {
        Some(property) => StartError::ProducerProperty { property, reason },
        None => error.into(),
    })
}

impl Drop for Engine {
    fn drop(&mut self) {
        if self.end.get().is_none() {
            self.stop(DROP_WITHIN);
        }
    }
}
