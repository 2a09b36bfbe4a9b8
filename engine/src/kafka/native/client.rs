//! The native consumer: created, polled, and destroyed when nothing uses it.

use std::ptr::{self, NonNull};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering, fence};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::config::NativeClientConfig;
use rdkafka_sys::{self as sys, rd_kafka_message_t, rd_kafka_queue_t, rd_kafka_t, rd_kafka_type_t};

use super::callbacks::{self, CallbackEvent, Callbacks};
use super::credentials;
use super::message::NativeRecord;
use super::queries::any_broker::AnyBroker;
use super::queries::list_offsets::OffsetRequests;
use super::raw::{self, ErrorText, Failure};
use super::verification;
use crate::kafka::advice::with_checksum_hint;
use crate::kafka::config::consumer_config;
use crate::kafka::config::diagnose;
use crate::kafka::joins::Joins;
use crate::kafka::log;
use crate::kafka::responses::ResponseTotals;

/// A librdkafka consumer with its consumer queue.
///
/// Records point to it without owning it, so that receiving one needs no second reference count. So the last `Arc` must
/// not be dropped while [`Client::live`] is above 0. The closer thread ensures that (`close.rs`).
pub(crate) struct Client {
    handle: NonNull<rd_kafka_t>,
    queue: NonNull<rd_kafka_queue_t>,
    close_queue: NonNull<rd_kafka_queue_t>,
    callbacks: Box<Callbacks>,
    pub(super) any_broker: AnyBroker,
    /// True with `group.instance.id`.
    pub(in crate::kafka) is_static: bool,
    /// `None` before the first request, and once the client is destroyed.
    offset_requests: Mutex<Option<OffsetRequests>>,
    closing: AtomicBool,
    destroyed: AtomicBool,
    /// The number of in-progress librdkafka calls from other threads.
    calls: AtomicUsize,
    live: CachePaddedCounter,
}

/// A counter with a cache line of its own: workers write it, while the member's thread reads the fields beside it.
#[repr(align(128))]
struct CachePaddedCounter(AtomicUsize);

// SAFETY: librdkafka's handles and queues may be used from any thread; the rest is atomic or locked.
unsafe impl Send for Client {}
// SAFETY: as for `Send`: librdkafka's handles and queues are thread-safe.
unsafe impl Sync for Client {}

/// A guard that lets a thread other than the member thread call librdkafka. The client is not destroyed while one
/// exists.
pub(crate) struct Call<'c>(&'c Client);

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Release);
    }
}

/// The reusable array of message pointers that each poll fills.
#[derive(Default)]
pub(crate) struct Batch(Vec<*mut rd_kafka_message_t>);

// SAFETY: the array is empty between polls.
unsafe impl Send for Batch {}

/// The error carried by a message: a partition or group error, or a producer's delivery failure.
#[derive(Debug)]
pub(crate) struct MessageFailure {
    /// The error code and message.
    pub(crate) failure: Failure,
    /// The topic, if the error is about one.
    pub(crate) topic: Option<String>,
    /// The partition; negative if there is none.
    pub(crate) partition: i32,
    /// The offset that the error is about; negative if there is none.
    pub(crate) offset: i64,
}

impl Client {
    /// Creates a consumer and takes its consumer queue, which delivers all records and events from then on.
    ///
    /// `fetch_wait` is how long a broker may hold one of its fetches, and with it later requests on that connection.
    pub(crate) fn open(
        config: &ClientConfig,
        token_refresh: bool,
        fetch_wait: Duration,
    ) -> Result<Self, Failure> {
        let config = &credentials::with_rotated(config);
        // librdkafka first validates all properties. Then the producer-only ones are removed.
        diagnose::native(config)?;
        let native = diagnose::native(&consumer_config(config))?;
        let callbacks = Callbacks::new(config);
        // SAFETY: the configuration is alive; the box goes into the client, which outlives the handle.
        unsafe {
            callbacks::install(native.ptr(), &callbacks, token_refresh);
            verification::install(&native);
        }
        let handle = create(rd_kafka_type_t::RD_KAFKA_CONSUMER, native, config)?;
        // SAFETY: a live consumer. These calls fail without a group, which `config.rs` and the null check below handle.
        let (redirected, queue, close_queue) = unsafe {
            sys::rd_kafka_set_log_level(
                handle.as_ptr(),
                log::native_level(config.log_level as i32),
            );
            (
                sys::rd_kafka_poll_set_consumer(handle.as_ptr()) as i32,
                sys::rd_kafka_queue_get_consumer(handle.as_ptr()),
                sys::rd_kafka_queue_new(handle.as_ptr()),
            )
        };
        let (Some(queue), Some(close_queue)) = (NonNull::new(queue), NonNull::new(close_queue))
        else {
            // SAFETY: the handle was created above and is not shared.
            unsafe {
                sys::rd_kafka_destroy_flags(
                    handle.as_ptr(),
                    sys::RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE,
                );
            }
            return Err(Failure::of_code(redirected));
        };
        callbacks.set_queue(queue.as_ptr());
        // SAFETY: the boxed callbacks outlive the handle, and `destroy` unregisters it first.
        unsafe { credentials::register(handle, &callbacks.secrets, config) };
        Ok(Self {
            handle,
            queue,
            close_queue,
            callbacks,
            any_broker: AnyBroker::behind_fetches(fetch_wait),
            is_static: config
                .get("group.instance.id")
                .is_some_and(|id| !id.is_empty()),
            offset_requests: Mutex::default(),
            closing: AtomicBool::new(false),
            destroyed: AtomicBool::new(false),
            calls: AtomicUsize::new(0),
            live: CachePaddedCounter(AtomicUsize::new(0)),
        })
    }

    /// Marks the client as one that will subscribe.
    pub(crate) fn into_member(mut self) -> Self {
        self.any_broker.is_member = true;
        self
    }

    pub(super) fn handle(&self) -> *mut rd_kafka_t {
        debug_assert!(
            !self.destroyed.load(Ordering::Relaxed),
            "the client was used after it was destroyed"
        );
        self.handle.as_ptr()
    }

    pub(super) fn offset_requests(&self) -> MutexGuard<'_, Option<OffsetRequests>> {
        self.offset_requests
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn close_queue(&self) -> *mut rd_kafka_queue_t {
        self.close_queue.as_ptr()
    }

    /// Receives up to `max` messages. Waits up to `timeout` for the first, then takes any others already queued. Errors
    /// among them go to `failures`.
    ///
    /// Returns the bytes of the records' keys and values, as librdkafka's `rxbytes` counts them.
    ///
    /// This takes two librdkafka calls, because one call returns only when its array is full or it times out.
    pub(crate) fn receive(
        &self,
        batch: &mut Batch,
        max: usize,
        timeout: Duration,
        records: &mut Vec<NativeRecord>,
        failures: &mut Vec<MessageFailure>,
    ) -> u64 {
        // SAFETY: this client, which is not destroyed while it is polled.
        unsafe { self.callbacks.rebootstrap_if_due(self.handle.as_ptr()) };
        let max = max.max(1);
        batch.0.clear();
        batch.0.reserve(max);
        let array = batch.0.as_mut_ptr();
        // SAFETY: the array has capacity for `max` pointers, and each call writes at most the given count from the
        // given position. Callbacks run in here; they only queue events.
        let received = unsafe {
            let first = message_count(sys::rd_kafka_consume_batch_queue(
                self.queue.as_ptr(),
                raw::millis(timeout),
                array,
                1,
            ));
            if first == 1 && max > 1 {
                1 + message_count(sys::rd_kafka_consume_batch_queue(
                    self.queue.as_ptr(),
                    0,
                    array.add(1),
                    max - 1,
                ))
            } else {
                first
            }
        };
        records.reserve(received);
        self.live.0.fetch_add(received, Ordering::Relaxed);
        let mut bytes = 0;
        for index in 0..received {
            // SAFETY: the first `received` pointers were written and are owned messages, each taken
            // once and counted above.
            let record =
                unsafe { NativeRecord::from_raw(NonNull::new_unchecked(*array.add(index)), self) };
            match record.failure() {
                None => {
                    bytes += record.payload_bytes() as u64;
                    records.push(record);
                }
                Some(mut found) => {
                    let Failure { code, text } = found.failure;
                    let text = self.callbacks.advice.with_session_hint(code, text);
                    let text = with_checksum_hint(code, text);
                    found.failure = Failure { code, text };
                    failures.push(found);
                }
            }
        }
        bytes
    }

    /// Returns the number of messages that librdkafka has fetched and not delivered yet.
    pub(crate) fn queued(&self) -> usize {
        // SAFETY: the queue lives as long as the client.
        unsafe { sys::rd_kafka_queue_length(self.queue.as_ptr()) }
    }

    pub(crate) fn response_totals(&self) -> ResponseTotals {
        self.callbacks.responses.totals()
    }

    pub(in crate::kafka) fn joins(&self) -> &Joins {
        &self.callbacks.joins
    }

    /// Takes the events that callbacks have queued since the last call.
    pub(crate) fn take_events(&self) -> Vec<CallbackEvent> {
        self.callbacks.take()
    }

    /// Returns whether the brokers that this client has connected to fence transactions by group generation; `None` if that is
    /// unknown, as for a client that does not log their API versions. Sends no request.
    pub(crate) fn supports_fencing(&self) -> Option<bool> {
        self.callbacks.log.api_versions.supports_fencing()
    }

    /// Takes the reason why the latest connection ended. Available only at log level INFO or more verbose.
    pub(crate) fn take_disconnected(&self) -> Option<String> {
        self.callbacks.take_disconnected()
    }

    /// Ends the wait of the current poll, or of the next one that finds no record. Does nothing after closing began.
    pub(crate) fn wake(&self) {
        if let Some(_call) = self.enter() {
            // SAFETY: the call keeps the queue alive.
            unsafe { sys::rd_kafka_queue_yield(self.queue.as_ptr()) };
        }
    }

    /// Returns a guard for a call from a thread other than the member thread; `None` once closing has begun.
    pub(crate) fn enter(&self) -> Option<Call<'_>> {
        // `SeqCst` pairs with `is_unused`: either this thread sees `closing`, or `is_unused` sees the incremented call
        // count.
        self.calls.fetch_add(1, Ordering::SeqCst);
        let call = Call(self);
        if self.closing.load(Ordering::SeqCst) {
            return None;
        }
        // A client that only makes requests is never polled.
        // SAFETY: the call keeps the client alive.
        unsafe { self.callbacks.rebootstrap_if_due(self.handle.as_ptr()) };
        Some(call)
    }

    /// Records that the client is closing, and needs no further brokers.
    pub(crate) fn stop_rebootstrap(&self) {
        self.callbacks.bootstrap.on_close();
    }

    /// Rejects all further calls.
    pub(crate) fn reject_calls(&self) {
        self.closing.store(true, Ordering::SeqCst);
    }

    /// Counts the records that were received and not yet destroyed.
    pub(crate) fn live(&self) -> usize {
        self.live.0.load(Ordering::Acquire)
    }

    /// Returns true if calls are rejected, none is in progress, and no record exists. Never becomes false again.
    pub(crate) fn is_unused(&self) -> bool {
        let is_unused = self.closing.load(Ordering::SeqCst)
            && self.calls.load(Ordering::SeqCst) == 0
            && self.live.0.load(Ordering::SeqCst) == 0;
        // Acquire: the last use of each record and call happens before the client is destroyed.
        fence(Ordering::Acquire);
        is_unused
    }

    /// Records that a record's message was destroyed. The caller must not touch the client afterwards, since the closer
    /// thread may destroy it immediately.
    ///
    /// # Safety
    /// `client` points to the client that counted the record, and the record's last use is over.
    pub(super) unsafe fn release_record(client: *const Self) {
        // SAFETY: while the count is above 0 the client is not freed (`close.rs`). Release: what the
        // record's owner did happens before the closer sees 0.
        unsafe { (*client).live.0.fetch_sub(1, Ordering::Release) };
    }

    /// Destroys the native client without leaving the group. Blocks until librdkafka has shut down. Does nothing unless
    /// the client is [unused](Client::is_unused), or if called again.
    pub(crate) fn destroy(&self) {
        if !self.is_unused() || self.destroyed.swap(true, Ordering::SeqCst) {
            return;
        }
        credentials::unregister(self.handle);
        *self.offset_requests() = None;
        self.callbacks.set_queue(ptr::null_mut());
        // SAFETY: no record lives and no call is in progress or can begin; the source, which polls without a call
        // guard, is dropped before calls are rejected (`close.rs`). Queues go first, and the flag above ensures that
        // this runs once.
        unsafe {
            sys::rd_kafka_queue_destroy(self.close_queue.as_ptr());
            sys::rd_kafka_queue_destroy(self.queue.as_ptr());
            sys::rd_kafka_destroy_flags(
                self.handle.as_ptr(),
                sys::RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE,
            );
        }
    }
}

/// librdkafka 2.16.0. A program that links it dynamically can meet an older one at run time, and some of those skip a
/// record after a pause.
const MIN_VERSION: i32 = 0x0210_0000;

/// Creates a client from a configuration, which librdkafka owns on success. `properties` are the configuration's
/// properties.
pub(super) fn create(
    kind: rd_kafka_type_t,
    native: NativeClientConfig,
    properties: &ClientConfig,
) -> Result<NonNull<rd_kafka_t>, Failure> {
    let (version, name) = rdkafka::util::get_rdkafka_version();
    if version < MIN_VERSION {
        return Err(Failure::invalid(format!(
            "librdkafka {name} is too old: install 2.16 or later, or build without `dynamic-linking`"
        )));
    }
    #[cfg(any(feature = "ssl", feature = "ssl-vendored"))]
    super::exit::disable_atexit_cleanup();
    let mut text = ErrorText::new();
    // SAFETY: a live configuration and a buffer of the given size.
    let handle =
        unsafe { sys::rd_kafka_new(kind, native.ptr(), text.as_mut_ptr(), text.capacity()) };
    let handle =
        NonNull::new(handle).ok_or_else(|| diagnose::client_error(properties, text.read()))?;
    std::mem::forget(native);
    Ok(handle)
}

fn message_count(received: isize) -> usize {
    usize::try_from(received).unwrap_or(0)
}
