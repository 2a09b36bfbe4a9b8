//! `CreateTopics`, which goes to the controller.

use std::ptr::{self, NonNull};
use std::time::Duration;

use rdkafka_sys::{self as sys, rd_kafka_NewTopic_t, rd_kafka_admin_op_t};

use super::{Client, ErrorText, Failure, Options, Queue, array, raw, wait_for_result};

const ALREADY_EXISTS: i32 = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_TOPIC_ALREADY_EXISTS as i32;

/// The replication factor that stands for the brokers' default (KIP-464).
const DEFAULT_REPLICAS: i32 = -1;

struct NewTopic(NonNull<rd_kafka_NewTopic_t>);

impl NewTopic {
    fn new(name: &str, partitions: i32, settings: &[(&str, &str)]) -> Result<Self, Failure> {
        let (name, mut text) = (raw::c_string(name)?, ErrorText::new());
        // SAFETY: a C string, which is copied, and a buffer of the given size.
        let topic = unsafe {
            sys::rd_kafka_NewTopic_new(
                name.as_ptr(),
                partitions,
                DEFAULT_REPLICAS,
                text.as_mut_ptr(),
                text.capacity(),
            )
        };
        let topic = Self(
            NonNull::new(topic)
                .ok_or_else(|| Failure::invalid("a partition count that is out of range"))?,
        );
        for (name, value) in settings {
            let (name, value) = (raw::c_string(name)?, raw::c_string(value)?);
            // SAFETY: a live topic and C strings, which are copied; the code is a local one.
            Failure::check(unsafe {
                sys::rd_kafka_NewTopic_set_config(topic.0.as_ptr(), name.as_ptr(), value.as_ptr())
                    as i32
            })?;
        }
        Ok(topic)
    }
}

impl Drop for NewTopic {
    fn drop(&mut self) {
        // SAFETY: owned, destroyed once.
        unsafe { sys::rd_kafka_NewTopic_destroy(self.0.as_ptr()) };
    }
}

impl Client {
    /// Creates a topic. Returns false if it exists.
    pub(crate) fn create_topic(
        &self,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
        timeout: Duration,
    ) -> Result<bool, Failure> {
        let topic = NewTopic::new(name, partitions, settings)?;
        let options = Options::new(
            self,
            rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_CREATETOPICS,
            timeout,
        )?;
        let queue = Queue::new(self);
        // SAFETY: live client, array of one topic, options and queue; the topic and the options are copied.
        unsafe {
            sys::rd_kafka_CreateTopics(
                self.handle(),
                ptr::from_mut(&mut topic.0.as_ptr()),
                1,
                options.0.as_ptr(),
                queue.0.as_ptr(),
            );
        }
        let event = wait_for_result(&queue, timeout)?;
        // SAFETY: the result and all that it points to belong to the event, which lives to the end.
        let (code, text) = unsafe {
            let result = sys::rd_kafka_event_CreateTopics_result(event.0.as_ptr());
            let mut count = 0;
            let topics = if result.is_null() {
                ptr::null_mut()
            } else {
                sys::rd_kafka_CreateTopics_result_topics(result, &mut count)
            };
            let Some(&topic) = array(topics.cast_const(), count).first() else {
                return Err(Failure::of_code(
                    sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR__BAD_MSG as i32,
                ));
            };
            (
                raw::topic_result_code(topic),
                raw::owned(sys::rd_kafka_topic_result_error_string(topic)),
            )
        };
        match Failure::check(code) {
            Ok(()) => Ok(true),
            Err(_) if code == ALREADY_EXISTS => Ok(false),
            Err(failure) => Err(Failure {
                text: text.unwrap_or(failure.text),
                code,
            }),
        }
    }
}
