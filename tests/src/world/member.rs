//! An in-process engine that is a member of a [`World`]'s consumer group.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use keyway::{Builder, ClientConfig, Engine, Keyway, Report, Status, StopReason};

use super::log::{Log, MemberObserver};
use super::members::Members;
use super::{HandlerBehaviour, WAIT_TIMEOUT, World};
use crate::protocol::{Protocol, SESSION_TIMEOUT};
use crate::{cluster, count, wait};

/// The default session timeout, so long that a stalled machine doesn't get a member evicted.
const LONG_SESSION_MILLIS: &str = "30000";

/// The session timeout for tests that wait for a session to expire.
const SHORT_SESSION_MILLIS: &str = "6000";

/// The heartbeat interval of a consumer-protocol group with a static member. A slower response can stop that member: see
/// `docs/brokers.md`.
const STATIC_HEARTBEAT_MILLIS: &str = "3000";

/// The timeout of a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

type BuilderChange = Box<dyn FnOnce(Builder) -> Builder>;

/// A member before it starts. It runs 16 records concurrently on threads, commits every 50 ms, starts at the earliest
/// offset, and retries a failed attempt after 100 ms.
#[must_use]
pub struct MemberBuilder {
    name: String,
    client: ClientConfig,
    /// The client that changes the group's configuration, unaffected by the member's credentials or proxy.
    admin: ClientConfig,
    /// The session timeout in milliseconds, if the test has chosen one.
    session_millis: Option<String>,
    members: Arc<Members>,
    group: String,
    topics: Vec<String>,
    log: Arc<Log>,
    handling: Arc<HandlerBehaviour>,
    changes: Vec<BuilderChange>,
}

impl MemberBuilder {
    pub(super) fn new(world: &World<'_>, name: &str) -> Self {
        let mut client = world.client();
        client
            .set(SESSION_TIMEOUT, LONG_SESSION_MILLIS)
            .set("heartbeat.interval.ms", "300")
            .set("topic.metadata.refresh.interval.ms", "1000");
        MemberBuilder {
            name: name.to_owned(),
            client,
            admin: world.client(),
            session_millis: None,
            members: Arc::clone(&world.members),
            group: world.group.clone(),
            topics: vec![world.topic.clone()],
            log: Arc::clone(&world.log),
            handling: Arc::clone(&world.handling),
            changes: Vec::new(),
        }
    }

    /// Sets a property of librdkafka.
    pub fn property(mut self, name: &str, value: &str) -> Self {
        if name == SESSION_TIMEOUT {
            self.session_millis = Some(value.to_owned());
        }
        self.client.set(name, value);
        self
    }

    /// Shortens the session timeout from 30 s to 6 s. Use it for a member whose session the test waits out: one that is
    /// killed, cut off, or static and not replaced. Under the consumer protocol it applies to the whole group.
    pub fn short_session(self) -> Self {
        self.property(SESSION_TIMEOUT, SHORT_SESSION_MILLIS)
    }

    /// Sets the protocol of the group.
    pub fn protocol(mut self, protocol: Protocol) -> Self {
        protocol.set(&mut self.client);
        self
    }

    /// Sets the topics to consume instead of the world's.
    pub fn topics(mut self, topics: &[&str]) -> Self {
        self.topics = topics.iter().map(|&topic| topic.to_owned()).collect();
        self
    }

    /// Changes the engine's builder.
    pub fn with(mut self, change: impl FnOnce(Builder) -> Builder + 'static) -> Self {
        self.changes.push(Box::new(change));
        self
    }

    /// Runs the world's handler as an async one, with up to this many records at once.
    pub fn asynchronous(self, records: u32) -> Self {
        let handling = Arc::clone(&self.handling);
        self.with(move |builder| {
            builder
                .async_handler(move |record| Arc::clone(&handling).handle_async(record))
                .concurrency(records)
        })
    }

    /// Under the consumer protocol the session timeout is a setting of the group. The first member sets it, and later
    /// members change it only if the test chose a timeout for them.
    fn apply_default_protocol(&mut self) {
        Protocol::apply_default(&mut self.client);
        if !Protocol::is_consumer(&self.client) {
            return;
        }
        self.client.remove(SESSION_TIMEOUT);
        let is_static = self.client.get("group.instance.id").is_some();
        if self.members.mark_session_timeout_set() || self.session_millis.is_some() || is_static {
            let millis = self.session_millis.as_deref();
            let millis = millis.unwrap_or(LONG_SESSION_MILLIS).parse();
            let timeout = Duration::from_millis(millis.expect("milliseconds"));
            let heartbeat = self.members.has_static(is_static);
            let heartbeat = heartbeat.then_some(STATIC_HEARTBEAT_MILLIS);
            cluster::set_group_timeouts(&self.admin, &self.group, timeout, heartbeat);
        }
    }

    /// Builds the engine without starting it.
    pub fn build(mut self) -> Keyway {
        self.apply_default_protocol();
        let handling = Arc::clone(&self.handling);
        let observer = MemberObserver {
            log: Arc::clone(&self.log),
            member: self.name.clone(),
        };
        let builder = Keyway::builder(self.client)
            .group(&self.group)
            .topics(self.topics)
            .commit_interval(Duration::from_millis(50))
            .retry_delay(Duration::from_millis(100))
            .observer(observer)
            .handler(move |record| handling.handle(record));
        let builder = self
            .changes
            .into_iter()
            .fold(builder, |builder, change| change(builder));
        builder
            .build()
            .unwrap_or_else(|error| panic!("{}: {error}", self.name))
    }

    /// Starts the member and returns at once.
    pub fn start(self) -> Member {
        let (name, log) = (self.name.clone(), Arc::clone(&self.log));
        let (members, first_event) = (Arc::clone(&self.members), log.seen().events().len());
        let engine = self
            .build()
            .start()
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        let engine = Arc::new(engine);
        members.add(&name, &engine, first_event);
        Member { name, log, engine }
    }
}

/// A running member. It is stopped when dropped, like every engine.
pub struct Member {
    name: String,
    log: Arc<Log>,
    engine: Arc<Engine>,
}

impl Deref for Member {
    type Target = Engine;

    fn deref(&self) -> &Engine {
        &self.engine
    }
}

impl Member {
    /// Returns the member's name in the log.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Waits until `condition` accepts the status.
    #[track_caller]
    pub fn until(&self, what: &str, condition: impl Fn(&Status) -> bool) {
        let met = wait::try_until(WAIT_TIMEOUT, || {
            condition(&self.engine.status()).then_some(())
        });
        if met.is_none() {
            let (status, ended) = (self.engine.status(), self.engine.ended());
            panic!(
                "{}: timed out after {WAIT_TIMEOUT:?} waiting for {what}\n{status:#?}\n{ended:?}",
                self.name
            );
        }
    }

    /// Waits until this member alone has completed this many records.
    #[track_caller]
    pub fn until_completed(&self, records: usize) {
        self.until(&format!("{records} records completed"), |status| {
            count::at_least(status.completed, records)
        });
    }

    /// Waits until the member owns partitions and all are restored.
    #[track_caller]
    pub fn until_assigned(&self, partitions: usize) {
        self.until(&format!("{partitions} partitions"), |status| {
            count::exactly(status.partitions.len(), partitions) && status.restoring.is_empty()
        });
    }

    /// Stops the member gracefully: it finishes in-flight records, commits everything and leaves the group.
    ///
    /// # Panics
    /// If the shutdown times out, or leaves a handler running.
    #[track_caller]
    pub fn end(self) -> Report {
        self.engine.stop(STOP_TIMEOUT);
        let report = self.join();
        assert_eq!(
            (report.left_running, report.all_committed),
            (0, true),
            "{report:?}"
        );
        report
    }

    /// Waits for the member to stop.
    ///
    /// # Panics
    /// If the member doesn't stop gracefully.
    #[track_caller]
    pub fn join(self) -> Report {
        let name = self.name.clone();
        self.wait_for_end()
            .unwrap_or_else(|reason| panic!("{name} ended: {reason}"))
    }

    /// Waits for the member to fail, and returns the reason.
    #[track_caller]
    pub fn join_failed(self) -> StopReason {
        let name = self.name.clone();
        match self.wait_for_end() {
            Ok(report) => panic!("{name} stopped gracefully instead of failing: {report:?}"),
            Err(reason) => reason,
        }
    }

    /// Waits for the member to stop, gracefully or not.
    #[track_caller]
    pub fn wait_for_end(&self) -> Result<Report, StopReason> {
        wait::until_ended(&self.engine, WAIT_TIMEOUT)
    }

    /// Ends the member as a crash would. The group notices after the session timeout: see
    /// [`MemberBuilder::short_session`].
    #[track_caller]
    pub fn kill(self) {
        self.log.kill(&self.name);
        self.engine.abandon();
        let end = self.wait_for_end();
        self.log.mark_exited(&self.name);
        assert_eq!(end, Err(StopReason::Abandoned));
    }
}
