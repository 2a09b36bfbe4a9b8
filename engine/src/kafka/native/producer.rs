//! The native producer: messages in, delivery reports out, each with its message's sequence number.
//!
//! Its only callbacks are for the log, throttling, requests, responses and connection states. Everything else comes as events of its main queue, which one thread takes with
//! [`NativeProducer::next`]. The last owner destroys it, on that thread.

use std::ffi::{c_char, c_int, c_void};
use std::marker::PhantomData;
use std::ptr::{self, NonNull};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka_sys::{
    self as sys, rd_kafka_headers_t, rd_kafka_t, rd_kafka_type_t, rd_kafka_vtype_t as Vtype,
    rd_kafka_vu_t,
};

use super::callbacks::{self, Callbacks, Throttled};
use super::client::{self, MessageFailure};
use super::credentials;
use super::group::{Event, Queue, read_topic_metadata, set_token, set_token_failure};
use super::list::PartitionList;
use super::message::Report;
use super::raw::{self, ErrorText, Failure};
use super::topic_handles::TopicHandles;
use crate::kafka::config::diagnose;
use crate::kafka::{TopicPartition, log};

/// A librdkafka producer with its main queue.
pub(crate) struct NativeProducer {
    handle: NonNull<rd_kafka_t>,
    /// `None` only during the drop, which destroys the queue before the client.
    queue: Option<Queue>,
    /// The log callback's data, which must live as long as the handle.
    callbacks: Box<Callbacks>,
    topics: Mutex<TopicHandles>,
}

// SAFETY: librdkafka's handles and queues may be used from any thread.
unsafe impl Send for NativeProducer {}
// SAFETY: as for `Send`: librdkafka's handles and queues are thread-safe.
unsafe impl Sync for NativeProducer {}

/// A message for [`NativeProducer::produce`], which copies it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Outgoing<'m> {
    pub(crate) topic: &'m str,
    /// The partition; `None` to choose it by the key.
    pub(crate) partition: Option<i32>,
    pub(crate) key: Option<&'m [u8]>,
    pub(crate) value: Option<&'m [u8]>,
    /// The headers, in order. Names are bytes, since a received record may have a name that is not UTF-8.
    pub(crate) headers: &'m [RawHeader<'m>],
    /// The timestamp in milliseconds since the Unix epoch; `None` for the time of sending.
    pub(crate) timestamp: Option<i64>,
}

/// Messages for one partition that have neither headers nor a timestamp, so that librdkafka takes them in one call.
#[derive(Default)]
pub(crate) struct PlainMessages<'m> {
    messages: Vec<sys::rd_kafka_message_t>,
    bytes: PhantomData<&'m [u8]>,
}

impl<'m> PlainMessages<'m> {
    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    /// Adds a message whose delivery report will carry `number`.
    #[inline]
    pub(crate) fn push(&mut self, key: Option<&'m [u8]>, value: Option<&'m [u8]>, number: u64) {
        let ((key, key_len), (payload, len)) = (raw_parts(key), raw_parts(value));
        self.messages.push(sys::rd_kafka_message_t {
            err: sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR,
            rkt: ptr::null_mut(),
            partition: 0,
            payload,
            len,
            key,
            key_len,
            offset: 0,
            _private: ptr::without_provenance_mut(number as usize),
        });
    }
}

/// A header's name and value.
pub(crate) type RawHeader<'h> = (&'h [u8], Option<&'h [u8]>);

/// The messages that a purge removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PurgeScope {
    /// Those that wait to be sent or retried.
    Queued,
    /// Also those of requests in flight, which the broker may still write.
    All,
}

/// The delivery reports of one batch.
#[derive(Debug, Default)]
pub(crate) struct BatchReport {
    /// The sequence numbers of its messages, in order.
    pub(crate) numbers: Vec<u64>,
    /// The messages that were not written, by their index in `numbers`.
    pub(crate) failures: Vec<(usize, MessageFailure)>,
    /// One past its last offset, if it was written.
    pub(crate) end: Option<(TopicPartition, i64)>,
}

/// An event of a producer.
#[derive(Debug)]
pub(crate) enum ProducerEvent {
    Batch(BatchReport),
    /// A client-level error.
    Error(Failure),
    /// The OAUTHBEARER token is missing or about to expire.
    TokenRefresh,
}

impl NativeProducer {
    /// Creates a producer, without waiting for a broker.
    pub(crate) fn open(config: &ClientConfig, token_refresh: bool) -> Result<Self, Failure> {
        let config = &credentials::with_rotated(config);
        let native = diagnose::native(config)?;
        let callbacks = Callbacks::new(config);
        let mut events = sys::RD_KAFKA_EVENT_DR | sys::RD_KAFKA_EVENT_ERROR;
        if token_refresh {
            events |= sys::RD_KAFKA_EVENT_OAUTHBEARER_TOKEN_REFRESH;
        }
        // SAFETY: a live configuration; the box goes into the producer, which outlives the handle.
        unsafe {
            callbacks::install_producer(native.ptr(), &callbacks);
            super::verification::install(&native);
            sys::rd_kafka_conf_set_events(native.ptr(), events);
        }
        let handle = client::create(rd_kafka_type_t::RD_KAFKA_PRODUCER, native, config)?;
        // SAFETY: a live producer, which always has a main queue.
        let queue = unsafe {
            sys::rd_kafka_set_log_level(
                handle.as_ptr(),
                log::native_level(config.log_level as i32),
            );
            NonNull::new(sys::rd_kafka_queue_get_main(handle.as_ptr()))
        };
        // SAFETY: the boxed callbacks outlive the handle, and `drop` unregisters it first.
        unsafe { credentials::register(handle, &callbacks.secrets, config) };
        Ok(Self {
            handle,
            queue: queue.map(Queue),
            callbacks,
            topics: Mutex::default(),
        })
    }

    pub(super) fn handle(&self) -> *mut rd_kafka_t {
        self.handle.as_ptr()
    }

    /// Sets the property `partitioner` for one topic. It has no effect once the producer has used the topic.
    pub(crate) fn set_partitioner(&self, topic: &str, partitioner: &str) -> Result<(), Failure> {
        let (name, value) = (raw::c_string(topic)?, raw::c_string(partitioner)?);
        let mut text = ErrorText::new();
        // SAFETY: a live producer, C strings that are copied, and a buffer of the given size. The configuration is ours to
        // destroy until `configure`, which takes it even if it fails.
        unsafe {
            let config = sys::rd_kafka_default_topic_conf_dup(self.handle());
            let result = sys::rd_kafka_topic_conf_set(
                config,
                c"partitioner".as_ptr(),
                value.as_ptr(),
                text.as_mut_ptr(),
                text.capacity(),
            );
            if result != sys::rd_kafka_conf_res_t::RD_KAFKA_CONF_OK {
                sys::rd_kafka_topic_conf_destroy(config);
                return Err(Failure::invalid(text.read()));
            }
            self.topics().configure(self.handle(), &name, config)
        }
    }

    fn topics(&self) -> MutexGuard<'_, TopicHandles> {
        self.topics.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes a message to librdkafka, which copies it. Its delivery report carries `number`, unless this call fails.
    pub(crate) fn produce(&self, message: &Outgoing<'_>, number: u64) -> Result<(), Failure> {
        let mut topics = self.topics();
        // SAFETY: this producer, which drops the cache first.
        let topic = unsafe { topics.get(self.handle(), message.topic) }?;
        let headers = Headers::of(message.headers)?;
        let (key, key_size) = raw_parts(message.key);
        let (value, value_size) = raw_parts(message.value);
        let mem = |vtype, start, size| {
            let mut part = part(vtype);
            part.u.mem = sys::rd_kafka_vu_s__bindgen_ty_1__bindgen_ty_1 { ptr: start, size };
            part
        };
        let mut of_topic = part(Vtype::RD_KAFKA_VTYPE_RKT);
        of_topic.u.rkt = topic;
        let mut flags = part(Vtype::RD_KAFKA_VTYPE_MSGFLAGS);
        flags.u.i = sys::RD_KAFKA_MSG_F_COPY;
        let mut opaque = part(Vtype::RD_KAFKA_VTYPE_OPAQUE);
        opaque.u.ptr = ptr::without_provenance_mut(number as usize);
        let mut with_headers = part(Vtype::RD_KAFKA_VTYPE_HEADERS);
        with_headers.u.headers = headers.0;
        // For librdkafka, partition -1 and timestamp 0 are the same as none.
        let mut partition = part(Vtype::RD_KAFKA_VTYPE_PARTITION);
        partition.u.i32_ = message.partition.unwrap_or(-1);
        let mut timestamp = part(Vtype::RD_KAFKA_VTYPE_TIMESTAMP);
        timestamp.u.i64_ = message.timestamp.unwrap_or(0);
        let key = mem(Vtype::RD_KAFKA_VTYPE_KEY, key, key_size);
        let value = mem(Vtype::RD_KAFKA_VTYPE_VALUE, value, value_size);
        let arguments = [
            key,
            value,
            of_topic,
            flags,
            opaque,
            with_headers,
            partition,
            timestamp,
        ];
        // SAFETY: a live producer and the stated number of arguments, each with the union field of its kind set; key,
        // value and topic live during the call, which copies them. On success librdkafka takes ownership of the
        // headers.
        unsafe {
            raw::take_error(sys::rd_kafka_produceva(
                self.handle(),
                arguments.as_ptr(),
                arguments.len(),
            ))
            .inspect_err(|_| topics.clear())?;
        }
        headers.release();
        Ok(())
    }

    /// Like [`Self::produce`] for each message, which it removes. Returns those that librdkafka has rejected, by their numbers.
    pub(crate) fn produce_plain(
        &self,
        topic: &str,
        partition: i32,
        plain: &mut PlainMessages<'_>,
    ) -> Vec<(u64, Failure)> {
        let (mut topics, messages) = (self.topics(), &mut plain.messages);
        // SAFETY: this producer, which drops the cache first. The messages' bytes are borrowed, and the call copies them.
        let accepted = unsafe {
            topics.get(self.handle(), topic).map(|topic| {
                let (start, count) = (messages.as_mut_ptr(), messages.len() as c_int);
                sys::rd_kafka_produce_batch(
                    topic,
                    partition,
                    sys::RD_KAFKA_MSG_F_COPY,
                    start,
                    count,
                )
            })
        };
        let mut rejected = Vec::new();
        if accepted != Ok(messages.len() as c_int) {
            topics.clear();
            for message in messages.iter() {
                // SAFETY: an initialized field, read as an integer since it may hold a broker's code.
                let code = unsafe { (&raw const message.err).cast::<c_int>().read() };
                let failure = accepted.clone().and_then(|_| Failure::check(code)).err();
                rejected.extend(failure.map(|failure| (message._private.addr() as u64, failure)));
            }
        }
        messages.clear();
        rejected
    }

    /// Runs `enqueue` while these partitions are paused. librdkafka (2.16.0) takes a partition's messages and checks for a pause
    /// under one lock, so it then finds them all at once. `enqueue` is told whether each partition was paused.
    pub(crate) fn while_paused<T>(
        &self,
        partitions: &[(&str, i32)],
        enqueue: impl FnOnce(bool) -> T,
    ) -> T {
        if partitions.is_empty() {
            return enqueue(true);
        }
        let Ok(list) = PartitionList::of(partitions.iter().copied()) else {
            return enqueue(false);
        };
        // SAFETY: a live producer and list.
        unsafe { sys::rd_kafka_pause_partitions(self.handle(), list.as_ptr()) };
        let result = enqueue(list.iter().all(|element| element.code == 0));
        // SAFETY: as above. A resume wakes no broker's thread, but a flush does, and without a timeout it does nothing else.
        unsafe {
            sys::rd_kafka_resume_partitions(self.handle(), list.as_ptr());
            sys::rd_kafka_flush(self.handle(), 0);
        }
        for &(topic, partition) in partitions {
            self.drain_fetch_queue(topic, partition);
        }
        result
    }

    /// Each pause and resume adds a barrier to the partition's fetch queue, which nothing serves in a producer. Those would
    /// leak, and each insertion would scan them all.
    fn drain_fetch_queue(&self, topic: &str, partition: i32) {
        let mut topics = self.topics();
        // SAFETY: this producer, which drops the cache first. The call discards barriers. What it returns is an error about a
        // deleted partition, and ours to destroy.
        unsafe {
            let Ok(topic) = topics.get(self.handle(), topic) else {
                return;
            };
            while let Some(error) = NonNull::new(sys::rd_kafka_consume(topic, partition, 0)) {
                sys::rd_kafka_message_destroy(error.as_ptr());
            }
        }
    }

    /// Waits up to `timeout` for an event, and appends everything in it. Returns false if there was none. Only one
    /// thread may call this.
    pub(crate) fn next(&self, timeout: Duration, into: &mut Vec<ProducerEvent>) -> bool {
        // SAFETY: this producer.
        unsafe { self.callbacks.rebootstrap_if_due(self.handle()) };
        let Some(event) = self.queue.as_ref().and_then(|queue| queue.next(timeout)) else {
            return false;
        };
        // SAFETY: a live event.
        match unsafe { sys::rd_kafka_event_type(event.0.as_ptr()) } {
            sys::RD_KAFKA_EVENT_DR => {
                let batch = batch_report(&event);
                if !batch.failures.is_empty() {
                    self.topics().clear();
                }
                into.push(ProducerEvent::Batch(batch));
            }
            sys::RD_KAFKA_EVENT_ERROR => {
                // SAFETY: a live event, whose text is copied.
                let (code, text) = unsafe {
                    (
                        raw::event_error_code(event.0.as_ptr()),
                        raw::owned(sys::rd_kafka_event_error_string(event.0.as_ptr())),
                    )
                };
                let text = self
                    .callbacks
                    .advice
                    .with_name_hint(text.unwrap_or_default());
                into.push(ProducerEvent::Error(Failure {
                    code,
                    text: self.callbacks.secrets.redact(text),
                }));
            }
            sys::RD_KAFKA_EVENT_OAUTHBEARER_TOKEN_REFRESH => into.push(ProducerEvent::TokenRefresh),
            _ => {}
        }
        true
    }

    /// Ends the current wait of [`next`](Self::next), or else its next one.
    pub(crate) fn wake(&self) {
        if let Some(queue) = &self.queue {
            // SAFETY: a live queue.
            unsafe { sys::rd_kafka_queue_yield(queue.0.as_ptr()) };
        }
    }

    /// Takes the throttled responses that [`next`](Self::next) has come across.
    pub(crate) fn take_throttles(&self) -> Vec<Throttled> {
        self.callbacks.take_throttles()
    }

    pub(crate) fn has_lost_coordinator(&self) -> bool {
        self.callbacks.coordinator.is_lost()
    }

    pub(crate) fn offsets_retries(&self) -> u64 {
        self.callbacks.coordinator.retries()
    }

    pub(crate) fn min_round_trip(&self) -> Option<Duration> {
        self.callbacks.responses.min_round_trip()
    }

    /// Purges messages. Their delivery reports follow as failures.
    pub(crate) fn purge(&self, scope: PurgeScope) {
        let in_flight = match scope {
            PurgeScope::Queued => 0,
            PurgeScope::All => sys::RD_KAFKA_PURGE_F_INFLIGHT,
        };
        let flags = sys::RD_KAFKA_PURGE_F_QUEUE | in_flight | sys::RD_KAFKA_PURGE_F_NON_BLOCKING;
        // SAFETY: a live producer, for which these flags are always valid.
        unsafe { sys::rd_kafka_purge(self.handle(), flags) };
    }

    /// Refreshes a topic's metadata, also for librdkafka itself. Returns the id of each partition's leader; none if the
    /// topic is missing.
    pub(crate) fn refresh_topic(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<Vec<Option<i32>>, Failure> {
        // SAFETY: a live producer, and arrays of the stated lengths. No reference to an entry is made, since its error may be a
        // number that its type does not list.
        unsafe {
            read_topic_metadata(self.handle(), topic, timeout, |metadata| {
                let topic = (*metadata).topics;
                let count = if (*metadata).topic_cnt > 0 {
                    (*topic).partition_cnt as usize
                } else {
                    0
                };
                let mut leaders = vec![None; count];
                for partition in (0..count).map(|index| (*topic).partitions.add(index)) {
                    if let Some(leader) = leaders.get_mut((*partition).id as usize) {
                        *leader = Some((*partition).leader).filter(|id| *id >= 0);
                    }
                }
                leaders
            })
        }
    }

    /// Returns the producer's fatal error, if it has one. It sends nothing more then.
    pub(crate) fn fatal(&self) -> Option<Failure> {
        // SAFETY: a live client.
        unsafe { raw::fatal_error(self.handle()) }
    }

    /// Sets the OAUTHBEARER token.
    pub(crate) fn set_token(
        &self,
        token: &str,
        principal: &str,
        lifetime_ms: i64,
        extensions: &[(String, String)],
    ) -> Result<(), Failure> {
        // SAFETY: a live client.
        unsafe { set_token(self.handle(), token, principal, lifetime_ms, extensions) }
    }

    /// Reports to librdkafka that no token is available. It requests one again later.
    pub(crate) fn set_token_failure(&self, reason: &str) -> Result<(), Failure> {
        // SAFETY: a live client.
        unsafe { set_token_failure(self.handle(), reason) }
    }
}

impl Drop for NativeProducer {
    /// Discards messages that were not sent, and blocks until librdkafka has ended its threads.
    fn drop(&mut self) {
        credentials::unregister(self.handle);
        self.queue = None;
        *self.topics() = TopicHandles::default();
        // SAFETY: owned, destroyed once; its queue is gone. Purged messages have no reader any more.
        unsafe {
            sys::rd_kafka_purge(
                self.handle(),
                sys::RD_KAFKA_PURGE_F_QUEUE
                    | sys::RD_KAFKA_PURGE_F_INFLIGHT
                    | sys::RD_KAFKA_PURGE_F_NON_BLOCKING,
            );
            sys::rd_kafka_destroy(self.handle());
        }
    }
}

/// Reads the delivery reports of an event. Written messages of one event are one batch, in order.
fn batch_report(event: &Event) -> BatchReport {
    let mut batch = BatchReport::default();
    let mut last = None;
    loop {
        // SAFETY: a live event; its messages live as long, and there are no more after null.
        let message = unsafe { sys::rd_kafka_event_message_next(event.0.as_ptr()) };
        let Some(message) = NonNull::new(message.cast_mut()) else {
            break;
        };
        // SAFETY: one of the event's messages, and the event outlives the report.
        let report = unsafe { Report::of(message) };
        if let Some(failure) = report.failure() {
            batch.failures.push((batch.numbers.len(), failure));
        }
        batch.numbers.push(report.number());
        last = Some(report);
    }
    let written = last.filter(|last| last.failure().is_none());
    if let Some((Some(topic), partition, offset @ 0..)) = written.map(|last| last.location()) {
        batch.end = Some((TopicPartition::new(topic, partition), offset + 1));
    }
    batch
}

/// Returns a zeroed argument of this kind.
fn part(vtype: Vtype) -> rd_kafka_vu_t {
    rd_kafka_vu_t {
        vtype,
        u: sys::rd_kafka_vu_s__bindgen_ty_1 { _pad: [0; 64] },
    }
}

/// Returns pointer and length. The pointer is null for `None`, which differs from empty bytes.
fn raw_parts(bytes: Option<&[u8]>) -> (*mut c_void, usize) {
    bytes.map_or((ptr::null_mut(), 0), |bytes| {
        (bytes.as_ptr().cast_mut().cast(), bytes.len())
    })
}

/// A header list, owned until librdkafka takes ownership; null for no headers.
struct Headers(*mut rd_kafka_headers_t);

impl Headers {
    fn of(headers: &[RawHeader<'_>]) -> Result<Self, Failure> {
        if headers.is_empty() {
            return Ok(Self(ptr::null_mut()));
        }
        // SAFETY: the call only allocates an empty header list.
        let list = Self(unsafe { sys::rd_kafka_headers_new(headers.len()) });
        for (name, value) in headers {
            let (value, size) = raw_parts(*value);
            // SAFETY: a live list, and bytes of the given lengths that are copied.
            Failure::check(unsafe {
                sys::rd_kafka_header_add(
                    list.0,
                    name.as_ptr().cast::<c_char>(),
                    name.len() as isize,
                    value,
                    size as isize,
                ) as i32
            })?;
        }
        Ok(list)
    }

    fn release(mut self) {
        self.0 = ptr::null_mut();
    }
}

impl Drop for Headers {
    fn drop(&mut self) {
        if !self.0.is_null() {
            // SAFETY: owned, destroyed once.
            unsafe { sys::rd_kafka_headers_destroy(self.0) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::group::partition_count;
    use super::*;
    use crate::kafka::tests::{TOPIC, WAIT_TIMEOUT, broker};

    #[allow(clashing_extern_declarations)]
    unsafe extern "C" {
        fn rd_kafka_test_fatal_error(
            client: *mut rd_kafka_t,
            code: c_int,
            text: *const c_char,
        ) -> c_int;
        fn fmemopen(buffer: *mut u8, size: usize, mode: *const c_char) -> *mut c_void;
        fn fclose(file: *mut c_void) -> c_int;
    }

    /// Returns the highest reference count of the producer's topics, partitions and brokers.
    fn max_references(producer: &NativeProducer) -> Option<u32> {
        let mut dump = vec![0; 1 << 16];
        // SAFETY: a live client, and a stream that is closed before its buffer is read.
        unsafe {
            let file = fmemopen(dump.as_mut_ptr(), dump.len(), c"w".as_ptr());
            assert!(!file.is_null());
            sys::rd_kafka_dump(file.cast(), producer.handle());
            fclose(file);
        }
        let dump = String::from_utf8_lossy(&dump);
        let counts = dump.split("refcnt ").skip(1);
        counts
            .filter_map(|rest| rest.split_whitespace().next()?.parse().ok())
            .max()
    }

    /// Each barrier has a reference to its partition.
    #[test]
    fn pauses_leave_no_barriers() {
        let broker = broker(1);
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", broker.bootstrap());
        let producer = NativeProducer::open(&config, false).expect("a producer");
        // SAFETY: a live client, which drops the cache first.
        unsafe {
            assert!(producer.topics().get(producer.handle(), TOPIC).is_ok());
            assert_eq!(
                partition_count(producer.handle(), TOPIC, WAIT_TIMEOUT),
                Ok(1)
            );
        }
        for _ in 0..500 {
            assert!(producer.while_paused(&[(TOPIC, 0)], |is_paused| is_paused));
        }
        let references = max_references(&producer).expect("a dump");
        assert!(references < 50, "{references}");
    }

    #[test]
    fn fatal_error_may_have_an_unknown_code() {
        let producer = NativeProducer::open(&ClientConfig::new(), false).expect("a producer");
        assert_eq!(producer.fatal(), None);
        // SAFETY: a live client and a C string.
        unsafe { rd_kafka_test_fatal_error(producer.handle(), 30_000, c"new error".as_ptr()) };
        assert_eq!(producer.fatal().map(|failure| failure.code), Some(30_000));
    }
}
