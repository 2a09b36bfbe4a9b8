//! librdkafka's callbacks. Each queues its event and returns.
//!
//! They run inside `rd_kafka_consume_batch_queue`, in the middle of a batch whose first records are already out of the queue.
//! So events are not handled here: the source handles the records first, and the events after them.
//!
//! A callback that queues an event calls `rd_kafka_queue_yield`, so that a poll that has found no record returns
//! immediately instead of at its timeout. That function only ends a wait on an empty queue, whereas `rd_kafka_yield`
//! would drop the next record.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::panic::{self, AssertUnwindSafe};
use std::ptr;
use std::slice;
use std::sync::atomic::{AtomicBool, AtomicPtr, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka_sys::{
    self as sys, rd_kafka_conf_t, rd_kafka_queue_t, rd_kafka_resp_err_t, rd_kafka_t,
    rd_kafka_topic_partition_list_t,
};

use super::group::Protocol;
use super::{list, raw, verification};
use crate::kafka::advice::Advice;
use crate::kafka::bootstrap::Bootstrap;
use crate::kafka::coordinator_connection::CoordinatorConnection;
use crate::kafka::joins::Joins;
use crate::kafka::log::{self, Log};
use crate::kafka::responses::Responses;
use crate::kafka::scope::ClientScope;
use crate::kafka::secrets::Secrets;
use crate::kafka::tls::LoadedTls;

/// An event queued by a callback.
#[derive(Debug)]
pub(crate) enum CallbackEvent {
    /// The group assigned partitions. librdkafka delivers nothing until the assign call.
    Assign {
        partitions: Vec<(String, i32)>,
        protocol: Protocol,
    },
    /// The group revokes partitions, or has already reassigned them (`lost`).
    Revoke {
        partitions: Vec<(String, i32)>,
        protocol: Protocol,
        lost: bool,
    },
    /// A client-level error.
    Error { code: i32, text: String },
    /// The statistics as JSON.
    Statistics(Vec<u8>),
    /// The OAUTHBEARER token is missing or about to expire.
    TokenRefresh,
}

/// The data of a client's callbacks. librdkafka's opaque pointer points to it.
pub(super) struct Callbacks {
    pending_events: Mutex<Vec<CallbackEvent>>,
    pending: AtomicBool,
    queue: AtomicPtr<rd_kafka_queue_t>,
    /// Values to redact from librdkafka's messages.
    pub(super) secrets: Secrets,
    pub(super) log: Log,
    pub(super) advice: Advice,
    pub(super) responses: Responses,
    pub(super) joins: Joins,
    pub(super) coordinator: CoordinatorConnection,
    pub(super) bootstrap: Bootstrap,
    tls: Arc<LoadedTls>,
    /// Why the latest connection ended. If the broker closed it, as a TLS port does on plaintext, only the log says so.
    disconnected: Mutex<Option<String>>,
    throttles: Mutex<Vec<Throttled>>,
}

/// A response with a throttle time: the broker reads nothing more from this client for that long, to enforce a quota.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Throttled {
    pub(crate) broker: i32,
    pub(crate) time: Duration,
}

/// librdkafka's log facility for lost connections.
const CONNECTION_LOST: &str = "FAIL";

impl Callbacks {
    /// Creates the data for the callbacks of a client with these properties.
    pub(super) fn new(properties: &ClientConfig) -> Box<Self> {
        Box::new(Self {
            secrets: Secrets::of(properties),
            log: Log::default(),
            advice: Advice::of(properties),
            responses: Responses::new(properties),
            joins: Joins::default(),
            coordinator: CoordinatorConnection::new(),
            bootstrap: Bootstrap::new(properties, Instant::now()),
            tls: ClientScope::current().tls.register(properties),
            pending_events: Mutex::new(Vec::new()),
            disconnected: Mutex::new(None),
            throttles: Mutex::default(),
            pending: AtomicBool::new(false),
            queue: AtomicPtr::new(ptr::null_mut()),
        })
    }

    /// Sets the queue to wake: null before the client exists and after it was destroyed.
    pub(super) fn set_queue(&self, queue: *mut rd_kafka_queue_t) {
        self.queue.store(queue, Ordering::Release);
    }

    /// Takes the events since the last call.
    pub(super) fn take(&self) -> Vec<CallbackEvent> {
        if !self.pending.swap(false, Ordering::Acquire) {
            return Vec::new();
        }
        std::mem::take(
            &mut *self
                .pending_events
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        )
    }

    /// Gives a client its bootstrap servers again, if it has long been without a broker.
    ///
    /// # Safety
    /// `client` is alive, and has these callbacks.
    pub(super) unsafe fn rebootstrap_if_due(&self, client: *mut rd_kafka_t) {
        if let Some(servers) = self.bootstrap.take_due(Instant::now) {
            tracing::debug!("no broker is connected: adding the bootstrap servers again");
            // SAFETY: a live client, and a C string that is copied.
            unsafe { sys::rd_kafka_brokers_add(client, servers.as_ptr()) };
        }
    }

    /// Takes the reason why the latest connection ended, if the client's log level is high enough to have it.
    pub(super) fn take_disconnected(&self) -> Option<String> {
        let mut reason = self
            .disconnected
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        reason.take()
    }

    /// Takes the throttled responses since the last call; see [`install_producer`].
    pub(super) fn take_throttles(&self) -> Vec<Throttled> {
        std::mem::take(
            &mut *self
                .throttles
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        )
    }

    fn record_disconnect(&self, line: &str) {
        // The reason follows the thread name in the log line.
        let reason = line.split_once("]: ").map_or(line, |(_, reason)| reason);
        let mut latest = self
            .disconnected
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *latest = Some(reason.to_owned());
    }

    fn store(&self, event: CallbackEvent) {
        self.pending_events
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(event);
        self.pending.store(true, Ordering::Release);
        let queue = self.queue.load(Ordering::Acquire);
        if !queue.is_null() {
            // SAFETY: the queue lives until the client is destroyed, and callbacks run only before;
            // librdkafka holds no lock of the queue while it runs a callback.
            unsafe { sys::rd_kafka_queue_yield(queue) };
        }
    }
}

/// Sets the callbacks in a configuration.
///
/// # Safety
/// `conf` is a live configuration, and `callbacks` outlives the client that is made of it.
pub(super) unsafe fn install(
    conf: *mut rd_kafka_conf_t,
    callbacks: &Callbacks,
    token_refresh: bool,
) {
    // SAFETY: the configuration is the caller's; the functions have the required signatures.
    unsafe {
        install_log(conf, callbacks);
        sys::rd_kafka_conf_set_rebalance_cb(conf, Some(on_rebalance));
        sys::rd_kafka_conf_set_error_cb(conf, Some(on_error));
        sys::rd_kafka_conf_set_stats_cb(conf, Some(on_statistics));
        sys::rd_kafka_conf_set_throttle_cb(conf, Some(on_consumer_throttle));
        // At low log levels only an interceptor can report which brokers were reached.
        sys::rd_kafka_conf_interceptor_add_on_new(
            conf,
            INTERCEPTOR.as_ptr(),
            Some(on_new),
            ptr::from_ref(callbacks).cast_mut().cast(),
        );
        if token_refresh {
            sys::rd_kafka_conf_set_oauthbearer_token_refresh_cb(conf, Some(on_token_refresh));
        }
    }
}

/// The name of the interceptor, which librdkafka needs.
const INTERCEPTOR: &CStr = c"keyway";

unsafe extern "C" fn on_new(
    rk: *mut rd_kafka_t,
    _conf: *const rd_kafka_conf_t,
    opaque: *mut c_void,
    _text: *mut c_char,
    _capacity: usize,
) -> rd_kafka_resp_err_t {
    // SAFETY: the client being created, with the pointer from `install` or `install_producer`.
    unsafe {
        // This fails only for a second interceptor of the same name.
        sys::rd_kafka_interceptor_add_on_response_received(
            rk,
            INTERCEPTOR.as_ptr(),
            Some(on_response),
            opaque,
        );
        sys::rd_kafka_interceptor_add_on_request_sent(
            rk,
            INTERCEPTOR.as_ptr(),
            Some(on_request),
            opaque,
        );
        sys::rd_kafka_interceptor_add_on_broker_state_change(
            rk,
            INTERCEPTOR.as_ptr(),
            Some(on_broker_state),
            opaque,
        )
    }
}

/// Records a request that was sent, on the broker's thread.
unsafe extern "C" fn on_request(
    _rk: *mut rd_kafka_t,
    _socket: c_int,
    _broker_name: *const c_char,
    broker: i32,
    api_key: i16,
    _api_version: i16,
    _correlation_id: i32,
    _bytes: usize,
    opaque: *mut c_void,
) -> rd_kafka_resp_err_t {
    // SAFETY: the pointer of `install` or `install_producer`.
    let callbacks = unsafe { &*opaque.cast::<Callbacks>() };
    callbacks.joins.on_request(api_key);
    callbacks.coordinator.on_request(broker, api_key);
    rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR
}

/// Counts a response, on the broker's thread. A request that failed without one has a negative round trip.
unsafe extern "C" fn on_response(
    _rk: *mut rd_kafka_t,
    _socket: c_int,
    _broker_name: *const c_char,
    broker: i32,
    api_key: i16,
    _api_version: i16,
    _correlation_id: i32,
    bytes: usize,
    round_trip_micros: i64,
    // One of librdkafka's own codes. Those of the broker are inside the response.
    _error: rd_kafka_resp_err_t,
    opaque: *mut c_void,
) -> rd_kafka_resp_err_t {
    if let Ok(micros) = u64::try_from(round_trip_micros) {
        // SAFETY: the pointer of `install` or `install_producer`.
        let callbacks = unsafe { &*opaque.cast::<Callbacks>() };
        callbacks.joins.on_response(api_key);
        let round_trip = Duration::from_micros(micros);
        callbacks
            .responses
            .record(broker, api_key, bytes as u64, round_trip);
    }
    rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR
}

/// Records a connection's new state. Runs on the broker's thread under the broker's lock, so it must not call
/// librdkafka.
unsafe extern "C" fn on_broker_state(
    _rk: *mut rd_kafka_t,
    broker: i32,
    protocol: *const c_char,
    host: *const c_char,
    port: c_int,
    state: *const c_char,
    opaque: *mut c_void,
) -> rd_kafka_resp_err_t {
    // The string belongs to librdkafka's broker object, so its address identifies that.
    let object = host.addr();
    // SAFETY: the pointer of `install` or `install_producer`, and C strings that live during the call.
    let (callbacks, protocol, host, state) = unsafe {
        (
            &*opaque.cast::<Callbacks>(),
            raw::owned(protocol),
            raw::owned(host),
            raw::owned(state),
        )
    };
    if let (Some(protocol), Some(state)) = (&protocol, &state) {
        callbacks.tls.on_broker_state(protocol, state);
        callbacks.coordinator.on_broker_state(broker, state);
        callbacks
            .bootstrap
            .on_broker_state(object, state == "UP", Instant::now());
    }
    // Bootstrap addresses have no broker id until the cluster reports one.
    if let (0.., Some(host), Some("UP")) = (broker, host, state.as_deref()) {
        callbacks.advice.record_reached(&host, port);
    }
    rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR
}

/// Sets only the log callback.
///
/// # Safety
/// As for [`install`].
pub(super) unsafe fn install_log(conf: *mut rd_kafka_conf_t, callbacks: &Callbacks) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        sys::rd_kafka_conf_set_opaque(conf, ptr::from_ref(callbacks).cast_mut().cast());
        sys::rd_kafka_conf_set_log_cb(conf, Some(on_log));
    }
}

/// Sets a producer's callbacks. That for throttling runs inside a poll of the main queue: librdkafka has no event for it.
///
/// # Safety
/// As for [`install`].
pub(super) unsafe fn install_producer(conf: *mut rd_kafka_conf_t, callbacks: &Callbacks) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        install_log(conf, callbacks);
        sys::rd_kafka_conf_set_throttle_cb(conf, Some(on_throttle));
        sys::rd_kafka_conf_interceptor_add_on_new(
            conf,
            INTERCEPTOR.as_ptr(),
            Some(on_new),
            ptr::from_ref(callbacks).cast_mut().cast(),
        );
    }
}

unsafe extern "C" fn on_throttle(
    _rk: *mut rd_kafka_t,
    _broker_name: *const c_char,
    broker: i32,
    millis: c_int,
    opaque: *mut c_void,
) {
    // SAFETY: librdkafka passes back the pointer of `install_log`.
    let callbacks = unsafe { &*opaque.cast::<Callbacks>() };
    // A throttle time of 0 reports the end of throttling.
    if millis > 0 {
        let time = Duration::from_millis(millis.unsigned_abs().into());
        let mut throttles = callbacks
            .throttles
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        throttles.push(Throttled { broker, time });
    }
}

unsafe extern "C" fn on_consumer_throttle(
    _rk: *mut rd_kafka_t,
    _broker_name: *const c_char,
    _broker: i32,
    millis: c_int,
    opaque: *mut c_void,
) {
    // SAFETY: librdkafka passes back the pointer of `install`.
    let callbacks = unsafe { &*opaque.cast::<Callbacks>() };
    callbacks
        .responses
        .record_throttle(Duration::from_millis(millis.try_into().unwrap_or(0)));
}

unsafe extern "C" fn on_rebalance(
    rk: *mut rd_kafka_t,
    code: rd_kafka_resp_err_t,
    partitions: *mut rd_kafka_topic_partition_list_t,
    opaque: *mut c_void,
) {
    // SAFETY: librdkafka passes back the pointer of `install`, a live client, and a list that lives
    // during the call.
    let (callbacks, partitions, protocol, lost) = unsafe {
        (
            &*opaque.cast::<Callbacks>(),
            list::elements(partitions)
                .map(|e| (e.topic.into_owned(), e.partition))
                .collect::<Vec<_>>(),
            Protocol::of(rk),
            sys::rd_kafka_assignment_lost(rk) != 0,
        )
    };
    callbacks.store(match code {
        rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS => CallbackEvent::Assign {
            partitions,
            protocol,
        },
        _ => CallbackEvent::Revoke {
            partitions,
            protocol,
            lost,
        },
    });
}

unsafe extern "C" fn on_error(
    rk: *mut rd_kafka_t,
    code: c_int,
    reason: *const c_char,
    opaque: *mut c_void,
) {
    // SAFETY: as in `on_rebalance`; `reason` is a C string.
    let (callbacks, mut text) = unsafe {
        (
            &*opaque.cast::<Callbacks>(),
            raw::owned(reason).unwrap_or_default(),
        )
    };
    if code == rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR__FATAL as i32 {
        // SAFETY: a live client.
        text = unsafe { raw::fatal_error(rk) }.map_or(text, |cause| cause.text);
    }
    let text = callbacks.advice.with_listener_hint(code, text);
    let text = callbacks.advice.with_name_hint(text);
    let text = callbacks.secrets.redact(text);
    callbacks.store(CallbackEvent::Error { code, text });
}

unsafe extern "C" fn on_statistics(
    _rk: *mut rd_kafka_t,
    json: *mut c_char,
    length: usize,
    opaque: *mut c_void,
) -> c_int {
    // SAFETY: as in `on_rebalance`; `json` has `length` bytes, which librdkafka frees afterwards
    // because 0 is returned.
    let (callbacks, json) = unsafe {
        (
            &*opaque.cast::<Callbacks>(),
            slice::from_raw_parts(json.cast::<u8>(), length).to_vec(),
        )
    };
    callbacks.store(CallbackEvent::Statistics(json));
    0
}

unsafe extern "C" fn on_token_refresh(
    _rk: *mut rd_kafka_t,
    _config: *const c_char,
    opaque: *mut c_void,
) {
    // SAFETY: as in `on_rebalance`.
    unsafe { &*opaque.cast::<Callbacks>() }.store(CallbackEvent::TokenRefresh);
}

unsafe extern "C" fn on_log(
    rk: *const rd_kafka_t,
    level: c_int,
    facility: *const c_char,
    text: *const c_char,
) {
    // SAFETY: two C strings that live during the call, and a client with the pointer from `install_log`; the client is
    // null for lines logged before it exists.
    let (facility, text, callbacks) = unsafe {
        let opaque = if rk.is_null() {
            ptr::null_mut()
        } else {
            sys::rd_kafka_opaque(rk)
        };
        (
            raw::owned(facility),
            raw::owned(text).unwrap_or_default(),
            opaque.cast::<Callbacks>().as_ref(),
        )
    };
    // The application's tracing subscriber runs here, on any librdkafka thread; its panic must not unwind into C.
    let _ = panic::catch_unwind(AssertUnwindSafe(|| {
        let facility = facility.unwrap_or_default();
        match callbacks {
            _ if facility == verification::LOG_FACILITY => {}
            Some(callbacks) => {
                let text = callbacks.advice.with_name_hint(text);
                let text = callbacks.secrets.redact(text);
                if facility == CONNECTION_LOST {
                    callbacks.record_disconnect(&text);
                }
                callbacks.log.handle(level, &facility, &text);
            }
            None => log::emit(level, &facility, &text),
        }
    }));
}
