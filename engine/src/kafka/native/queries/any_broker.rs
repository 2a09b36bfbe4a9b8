//! Requests that any broker can serve, such as for topic ids and topic configs.
//!
//! librdkafka (2.16.0) sends them to the controller, and waits for that one broker until the timeout. KRaft brokers name a
//! random live broker as the controller in each response, so the client would connect to all of them in time. Instead, requests
//! stay with the first controller. One without a prompt response is repeated at a broker that has just responded, and later
//! ones go there.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use rdkafka_sys::{rd_kafka_admin_op_t, rd_kafka_controllerid, rd_kafka_metadata, rd_kafka_t};

use super::cross_check::CrossChecks;
use super::{Event, Failure, Options, Queue, event_result, read_metadata, wait_for_result};
use crate::kafka::native::group::read_topic_metadata;
use crate::kafka::native::raw;
use crate::kafka::scope::ClientScope;
use crate::kafka::unresponsive::UnresponsiveBrokers;

/// How long the first broker may take. Repeating a request costs a Metadata request.
const FIRST_BROKER_TIMEOUT: Duration = Duration::from_secs(1);

/// Chooses the broker for a client's requests.
#[derive(Debug, Default)]
pub(in crate::kafka::native) struct AnyBroker {
    /// The broker to use for as long as it responds.
    preferred: Mutex<Option<i32>>,
    /// True once `preferred` is a broker that has responded, and not just the controller.
    has_responder: AtomicBool,
    /// How long a request may wait behind a fetch on the same connection, which is added to each timeout.
    pub(in crate::kafka::native) fetch_wait: Duration,
    /// True for a group member, which must not list all topics: librdkafka may rejoin the group on the response. Other
    /// clients do list them, since a request for one topic makes librdkafka track it for good, and may create it.
    pub(in crate::kafka::native) is_member: bool,
    /// A topic that this client reads anyway, and so may request in place of all topics.
    pub(in crate::kafka::native) own_topic: OnceLock<Arc<str>>,
    pub(super) cross_checks: CrossChecks,
    pub(super) unresponsive: Arc<UnresponsiveBrokers>,
}

impl AnyBroker {
    pub(in crate::kafka::native) fn behind_fetches(fetch_wait: Duration) -> Self {
        Self {
            fetch_wait,
            unresponsive: Arc::clone(&ClientScope::current().unresponsive),
            ..Self::default()
        }
    }

    /// Calls `send` once or twice, and returns the first result that arrives on `queue`. `topic` is one of the request's.
    ///
    /// # Safety
    /// `client` is alive and `queue` its own.
    pub(super) unsafe fn request(
        &self,
        client: *mut rd_kafka_t,
        queue: &Queue,
        operation: rd_kafka_admin_op_t,
        topic: &str,
        timeout: Duration,
        mut send: impl FnMut(&Options) -> Result<(), Failure>,
    ) -> Result<Event, Failure> {
        let started = Instant::now();
        let remaining = || (timeout + 3 * self.fetch_wait).saturating_sub(started.elapsed());
        let mut send_to = |broker: Option<i32>| {
            // SAFETY: a live client, as the caller guarantees.
            let options = unsafe { Options::of(client, operation, remaining()) }?;
            broker.map_or(Ok(()), |broker| options.set_broker(broker))?;
            send(&options)
        };
        let first_timeout = FIRST_BROKER_TIMEOUT.min(timeout / 4) + self.fetch_wait;
        let preferred = *self.preferred();
        let first = preferred.or_else(|| {
            // SAFETY: a live client.
            unsafe { self.connect(client) };
            // SAFETY: a live client. The call waits only for the client's first metadata.
            let controller = unsafe { rd_kafka_controllerid(client, raw::millis(first_timeout)) };
            (controller >= 0).then(|| *self.preferred().get_or_insert(controller))
        });
        send_to(first)?;
        let mut wait = first_timeout.saturating_sub(started.elapsed());
        while !remaining().is_zero() {
            if let Some(event) = queue.next(wait) {
                return event_result(Some(event))
                    .inspect(|_| self.has_responder.store(true, Ordering::Relaxed));
            }
            // SAFETY: a live client, and a field of the metadata while that lives.
            let responder = unsafe {
                let read = |metadata: *const rd_kafka_metadata| (*metadata).orig_broker_id;
                if self.is_member {
                    read_topic_metadata(client, topic, remaining(), read)
                } else {
                    self.read_brokers(client, remaining(), read)
                }
            };
            // A bootstrap connection has no id. librdkafka closes it once it knows the brokers, so the next response has one.
            if let Some(broker) = responder.ok().filter(|broker| *broker >= 0) {
                self.prefer_responder(broker);
                send_to(Some(broker))?;
                break;
            }
            wait = first_timeout.min(remaining());
        }
        wait_for_result(queue, remaining())
    }

    /// Chooses a broker that responds before a request has waited for the controller, which may be unreachable and does not
    /// exist in the mock cluster. librdkafka tracks `topic` from then on.
    ///
    /// # Safety
    /// `client` is alive.
    pub(super) unsafe fn prefer_connected(&self, client: *mut rd_kafka_t, topic: &str) {
        if self.has_responder.load(Ordering::Relaxed) {
            return;
        }
        let timeout = FIRST_BROKER_TIMEOUT + self.fetch_wait;
        // SAFETY: a live client, and a field of the metadata while that lives.
        let responder = unsafe {
            read_topic_metadata(client, topic, timeout, |metadata| {
                (*metadata).orig_broker_id
            })
        };
        if let Ok(broker @ 0..) = responder {
            self.prefer_responder(broker);
        }
    }

    /// Makes a new client connect now. Without a request, librdkafka waits for its timer of one second. A member has
    /// connected to join.
    ///
    /// # Safety
    /// `client` is alive.
    unsafe fn connect(&self, client: *mut rd_kafka_t) {
        // SAFETY: a live client, as the caller guarantees.
        unsafe {
            if !self.is_member && rd_kafka_controllerid(client, 0) < 0 {
                // This fails at once.
                let _ = self.read_brokers(client, Duration::ZERO, |_| ());
            }
        }
    }

    fn prefer_responder(&self, broker: i32) {
        *self.preferred() = Some(broker);
        self.has_responder.store(true, Ordering::Relaxed);
    }

    /// Requests metadata for the sake of its brokers. It stays valid while `read` runs.
    ///
    /// # Safety
    /// `client` is alive.
    pub(super) unsafe fn read_brokers<T>(
        &self,
        client: *mut rd_kafka_t,
        timeout: Duration,
        read: impl FnOnce(*const rd_kafka_metadata) -> T,
    ) -> Result<T, Failure> {
        // SAFETY: a live client, as the caller guarantees.
        unsafe {
            match self.own_topic.get() {
                Some(topic) => read_topic_metadata(client, topic, timeout, read),
                None => read_metadata(client, timeout, read),
            }
        }
    }

    fn preferred(&self) -> MutexGuard<'_, Option<i32>> {
        self.preferred
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
