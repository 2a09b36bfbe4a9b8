//! The native producer: messages in, delivery reports out, each with the number of its message.
//!
//! Its only callback is the one for the log. Everything else comes as events of its main queue, which one thread takes with
//! [`NativeProducer::next`]. The last owner destroys it, on that thread.

use std::ffi::{c_char, c_void};
use std::ptr::{self, NonNull};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka_sys::{
    self as sys, rd_kafka_headers_t, rd_kafka_t, rd_kafka_topic_t, rd_kafka_type_t,
    rd_kafka_vtype_t as Vtype, rd_kafka_vu_t,
};

use super::callbacks::{self, Callbacks};
use super::client::{self, MessageFailure};
use super::group::{Event, Queue, set_token, set_token_failure};
use super::message::Report;
use super::raw::{self, ErrorText, Failure};
use crate::kafka::{TopicPartition, log, refusals};

/// A producer of librdkafka with its main queue.
pub(crate) struct NativeProducer {
    handle: NonNull<rd_kafka_t>,
    /// `None` only during the drop, which destroys the queue before the client.
    queue: Option<Queue>,
    /// The log callback's data, which must live as long as the handle.
    callbacks: Box<Callbacks>,
}

// SAFETY: librdkafka's handles and queues may be used from any thread.
unsafe impl Send for NativeProducer {}
// SAFETY: as above.
unsafe impl Sync for NativeProducer {}

/// A message for [`NativeProducer::produce`], which copies it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outgoing<'m> {
    pub(crate) topic: &'m str,
    /// The partition; `None` to choose it by the key.
    pub(crate) partition: Option<i32>,
    pub(crate) key: Option<&'m [u8]>,
    pub(crate) value: Option<&'m [u8]>,
    /// The headers, in order. Names are bytes, since a received record may have a name that is not UTF-8.
    pub(crate) headers: &'m [RawHeader<'m>],
    /// The timestamp in milliseconds since 1970; `None` for the time of sending.
    pub(crate) timestamp: Option<i64>,
}

/// A header's name and value.
pub(crate) type RawHeader<'h> = (&'h [u8], Option<&'h [u8]>);

/// An event of a producer.
#[derive(Debug)]
pub(crate) enum Said {
    /// The delivery report of the message with this number.
    Delivered {
        number: u64,
        result: Result<(), MessageFailure>,
    },
    /// One past the last offset of a batch that was written.
    WrittenTo(TopicPartition, i64),
    /// An error of the whole client.
    Error(Failure),
    /// The statistics as JSON.
    Statistics(Vec<u8>),
    /// The OAUTHBEARER token is missing or about to end.
    TokenRefresh,
}

impl NativeProducer {
    /// Creates a producer, without waiting for a broker.
    pub(crate) fn open(config: &ClientConfig, token_refresh: bool) -> Result<Self, Failure> {
        let native = refusals::native(config)?;
        let callbacks = Callbacks::new(config);
        let mut events =
            sys::RD_KAFKA_EVENT_DR | sys::RD_KAFKA_EVENT_ERROR | sys::RD_KAFKA_EVENT_STATS;
        if token_refresh {
            events |= sys::RD_KAFKA_EVENT_OAUTHBEARER_TOKEN_REFRESH;
        }
        // SAFETY: a live configuration; the box goes into the producer, which outlives the handle.
        unsafe {
            callbacks::install_log(native.ptr(), &callbacks);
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
        Ok(Self {
            handle,
            queue: queue.map(Queue),
            callbacks,
        })
    }

    pub(super) fn handle(&self) -> *mut rd_kafka_t {
        self.handle.as_ptr()
    }

    /// Gives a message to librdkafka, which copies it. Its delivery report comes under `number`, unless this fails.
    pub(crate) fn produce(&self, message: &Outgoing<'_>, number: u64) -> Result<(), Failure> {
        let topic = raw::c_string(message.topic)?;
        let headers = Headers::of(message.headers)?;
        let (key, key_size) = parts(message.key);
        let (value, value_size) = parts(message.value);
        let mem = |vtype, start, size| {
            let mut part = part(vtype);
            part.u.mem = sys::rd_kafka_vu_s__bindgen_ty_1__bindgen_ty_1 { ptr: start, size };
            part
        };
        let mut arguments = vec![
            mem(Vtype::RD_KAFKA_VTYPE_KEY, key, key_size),
            mem(Vtype::RD_KAFKA_VTYPE_VALUE, value, value_size),
        ];
        let mut of_topic = part(Vtype::RD_KAFKA_VTYPE_TOPIC);
        of_topic.u.cstr = topic.as_ptr();
        let mut flags = part(Vtype::RD_KAFKA_VTYPE_MSGFLAGS);
        flags.u.i = sys::RD_KAFKA_MSG_F_COPY;
        let mut opaque = part(Vtype::RD_KAFKA_VTYPE_OPAQUE);
        opaque.u.ptr = ptr::without_provenance_mut(number as usize);
        let mut with_headers = part(Vtype::RD_KAFKA_VTYPE_HEADERS);
        with_headers.u.headers = headers.0;
        arguments.extend([of_topic, flags, opaque, with_headers]);
        if let Some(number) = message.partition {
            let mut partition = part(Vtype::RD_KAFKA_VTYPE_PARTITION);
            partition.u.i32_ = number;
            arguments.push(partition);
        }
        if let Some(millis) = message.timestamp {
            let mut timestamp = part(Vtype::RD_KAFKA_VTYPE_TIMESTAMP);
            timestamp.u.i64_ = millis;
            arguments.push(timestamp);
        }
        // SAFETY: a live producer and as many arguments as are said, each with the field of its kind; key, value
        // and topic live during the call, which copies them. librdkafka takes the headers over when it succeeds.
        unsafe {
            raw::take_error(sys::rd_kafka_produceva(
                self.handle(),
                arguments.as_ptr(),
                arguments.len(),
            ))?;
        }
        headers.given_away();
        Ok(())
    }

    /// Waits at most `timeout` for an event, and appends all that come together. Returns false if there was none. Only one
    /// thread may call this.
    pub(crate) fn next(&self, timeout: Duration, into: &mut Vec<Said>) -> bool {
        let Some(event) = self.queue.as_ref().and_then(|queue| queue.next(timeout)) else {
            return false;
        };
        // SAFETY: a live event.
        match unsafe { sys::rd_kafka_event_type(event.0.as_ptr()) } {
            sys::RD_KAFKA_EVENT_DR => reports(&event, into),
            sys::RD_KAFKA_EVENT_ERROR => {
                // SAFETY: a live event, whose text is copied.
                let (code, text) = unsafe {
                    (
                        raw::event_error_code(event.0.as_ptr()),
                        raw::owned(sys::rd_kafka_event_error_string(event.0.as_ptr())),
                    )
                };
                into.push(Said::Error(Failure {
                    code,
                    text: self.callbacks.secrets.hide(text.unwrap_or_default()),
                }));
            }
            sys::RD_KAFKA_EVENT_STATS => {
                // SAFETY: a live event, whose text is copied.
                let json = unsafe { raw::owned(sys::rd_kafka_event_stats(event.0.as_ptr())) };
                into.push(Said::Statistics(json.unwrap_or_default().into_bytes()));
            }
            sys::RD_KAFKA_EVENT_OAUTHBEARER_TOKEN_REFRESH => into.push(Said::TokenRefresh),
            _ => {}
        }
        true
    }

    /// Fails the messages that wait to be sent. Their delivery reports follow.
    pub(crate) fn discard_queued(&self) {
        let flags = sys::RD_KAFKA_PURGE_F_QUEUE | sys::RD_KAFKA_PURGE_F_NON_BLOCKING;
        // SAFETY: a live producer, for which these flags can't be refused.
        unsafe { sys::rd_kafka_purge(self.handle(), flags) };
    }

    /// Asks the cluster for a topic. If it was missing and exists now, librdkafka knows it afterwards.
    pub(crate) fn look_for(&self, topic: &str, timeout: Duration) -> Result<(), Failure> {
        let topic = Topic::of(self, topic)?;
        let mut metadata = ptr::null();
        // SAFETY: a live producer and topic, and a place for the answer, which is written when the code is 0 and
        // ours to free then. librdkafka takes for itself what it says of the topic.
        unsafe {
            Failure::check(raw::metadata(
                self.handle(),
                0,
                topic.0.as_ptr(),
                &mut metadata,
                raw::millis(timeout),
            ))?;
            sys::rd_kafka_metadata_destroy(metadata);
        }
        Ok(())
    }

    /// Returns the producer's fatal error, if it has one. It sends nothing more then.
    pub(crate) fn fatal(&self) -> Option<Failure> {
        let mut text = ErrorText::new();
        // SAFETY: a live client and a buffer of the size that is given; fatal codes are from librdkafka's own list.
        let code = unsafe {
            sys::rd_kafka_fatal_error(self.handle(), text.as_mut_ptr(), text.capacity()) as i32
        };
        (code != 0).then(|| Failure {
            code,
            text: text.read(),
        })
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

    /// Tells librdkafka that there is no token. It asks again later.
    pub(crate) fn set_token_failure(&self, reason: &str) -> Result<(), Failure> {
        // SAFETY: a live client.
        unsafe { set_token_failure(self.handle(), reason) }
    }
}

impl Drop for NativeProducer {
    /// Discards messages that were not sent, and blocks until librdkafka has ended its threads.
    fn drop(&mut self) {
        self.queue = None;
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

/// Appends the delivery reports of an event. Written messages of one event are one batch, in order.
fn reports(event: &Event, into: &mut Vec<Said>) {
    let mut last = None;
    loop {
        // SAFETY: a live event; its messages live as long, and there are no more after null.
        let message = unsafe { sys::rd_kafka_event_message_next(event.0.as_ptr()) };
        let Some(message) = NonNull::new(message.cast_mut()) else {
            break;
        };
        // SAFETY: one of the event's messages, and the event outlives the report.
        let report = unsafe { Report::of(message) };
        into.push(Said::Delivered {
            number: report.number(),
            result: report.failure().map_or(Ok(()), Err),
        });
        last = Some(report);
    }
    let written = last.filter(|last| last.failure().is_none());
    if let Some((Some(topic), partition, offset @ 0..)) = written.map(|last| last.place()) {
        into.push(Said::WrittenTo(
            TopicPartition::new(topic, partition),
            offset + 1,
        ));
    }
}

/// Returns a zeroed argument of this kind.
fn part(vtype: Vtype) -> rd_kafka_vu_t {
    rd_kafka_vu_t {
        vtype,
        u: sys::rd_kafka_vu_s__bindgen_ty_1 { _pad: [0; 64] },
    }
}

/// Returns pointer and length. The pointer is null for `None`, which differs from empty bytes.
fn parts(bytes: Option<&[u8]>) -> (*mut c_void, usize) {
    bytes.map_or((ptr::null_mut(), 0), |bytes| {
        (bytes.as_ptr().cast_mut().cast(), bytes.len())
    })
}

/// A list of headers, owned until librdkafka takes it over.
struct Headers(*mut rd_kafka_headers_t);

impl Headers {
    fn of(headers: &[RawHeader<'_>]) -> Result<Self, Failure> {
        // SAFETY: makes an empty list.
        let list = Self(unsafe { sys::rd_kafka_headers_new(headers.len()) });
        for (name, value) in headers {
            let (value, size) = parts(*value);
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

    fn given_away(mut self) {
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

/// librdkafka's handle for a topic.
struct Topic(NonNull<rd_kafka_topic_t>);

impl Topic {
    fn of(producer: &NativeProducer, name: &str) -> Result<Self, Failure> {
        let name = raw::c_string(name)?;
        // SAFETY: a live producer and a C string that is copied.
        let topic =
            unsafe { sys::rd_kafka_topic_new(producer.handle(), name.as_ptr(), ptr::null_mut()) };
        NonNull::new(topic)
            .map(Self)
            .ok_or_else(|| Failure::invalid("librdkafka does not take the topic's name"))
    }
}

impl Drop for Topic {
    fn drop(&mut self) {
        // SAFETY: owned, destroyed once, before its producer.
        unsafe { sys::rd_kafka_topic_destroy(self.0.as_ptr()) };
    }
}
