//! Questions about what this client may do. None of them changes anything, or creates a topic.

use std::ptr;
use std::slice;
use std::time::Duration;

use rdkafka_sys::rd_kafka_AclOperation_t::{
    self, RD_KAFKA_ACL_OPERATION_READ, RD_KAFKA_ACL_OPERATION_WRITE,
};
use rdkafka_sys::{self as sys, rd_kafka_ResourceType_t, rd_kafka_admin_op_t};

use super::{Client, Failure, Options, Queue, TOPIC_DENIED, answer, array, describe_topics, raw};

const NO_TOPIC: i32 = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART as i32;

/// The rights of a client to a topic or a group (KIP-430). Each is `None` if the broker does not tell, as before Kafka 2.3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rights {
    /// The right to consume the topic, or to join the group and commit.
    pub read: Option<bool>,
    /// The right to produce to the topic.
    pub write: Option<bool>,
}

impl Rights {
    const NONE: Self = Self {
        read: Some(false),
        write: Some(false),
    };

    /// # Safety
    /// `operations` is null or points to `count` values that live during the call.
    unsafe fn of(operations: *const rd_kafka_AclOperation_t, count: usize) -> Self {
        if operations.is_null() || count == 0 {
            return Self::default();
        }
        // SAFETY: as the caller vouches. They are read as the integers that they are (see `raw.rs`): a later librdkafka may
        // know more of them.
        let operations = unsafe { slice::from_raw_parts(operations.cast::<i32>(), count) };
        Self {
            read: Some(operations.contains(&(RD_KAFKA_ACL_OPERATION_READ as i32))),
            write: Some(operations.contains(&(RD_KAFKA_ACL_OPERATION_WRITE as i32))),
        }
    }

    /// # Safety
    /// `topic` points to a description that lives during the call.
    pub(super) unsafe fn of_topic(
        topic: *const sys::rd_kafka_TopicDescription_t,
    ) -> Result<Self, Failure> {
        let mut count = 0;
        // SAFETY: alive, as the caller vouches; the error and the operations belong to it.
        unsafe {
            let operations =
                sys::rd_kafka_TopicDescription_authorized_operations(topic, &mut count);
            match raw::peek_error(sys::rd_kafka_TopicDescription_error(topic)) {
                Ok(()) => Ok(Self::of(operations, count)),
                Err(failure) if failure.code == TOPIC_DENIED => Ok(Self::NONE),
                Err(failure) => Err(failure),
            }
        }
    }
}

impl Client {
    /// Returns the rights to a topic, or `None` if it does not exist.
    pub(crate) fn topic_rights(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<Option<Rights>, Failure> {
        let queue = Queue::new(self);
        let mut rights = None;
        // SAFETY: a live client and its queue; a description is read while it lives.
        unsafe {
            let read = |_, topic| rights = Some(Rights::of_topic(topic));
            describe_topics(self.handle(), &queue, &[topic], true, timeout, read)?;
        }
        match rights {
            Some(Err(failure)) if failure.code == NO_TOPIC => Ok(None),
            rights => rights.transpose(),
        }
    }

    /// Returns the rights to a group.
    pub(crate) fn group_rights(&self, group: &str, timeout: Duration) -> Result<Rights, Failure> {
        let mut count = 0;
        // SAFETY: the description is read while it lives.
        self.read_group(group, true, timeout, |group| unsafe {
            let operations =
                sys::rd_kafka_ConsumerGroupDescription_authorized_operations(group, &mut count);
            Rights::of(operations, count)
        })
    }

    /// Returns a setting of a topic, or `None` if the broker does not show it to this client.
    pub(crate) fn topic_setting(
        &self,
        topic: &str,
        name: &str,
        timeout: Duration,
    ) -> Result<Option<String>, Failure> {
        let topic = raw::c_string(topic)?;
        let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS;
        let options = Options::new(self, operation, timeout)?;
        let queue = Queue::new(self);
        // SAFETY: live client, C string, options and queue. The resource is not null, is copied, and is destroyed once.
        unsafe {
            let kind = rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC;
            let mut resource = sys::rd_kafka_ConfigResource_new(kind, topic.as_ptr());
            if resource.is_null() {
                return Err(Failure::invalid("a topic without a name"));
            }
            let (options, queue) = (options.0.as_ptr(), queue.0.as_ptr());
            sys::rd_kafka_DescribeConfigs(
                self.handle(),
                ptr::from_mut(&mut resource),
                1,
                options,
                queue,
            );
            sys::rd_kafka_ConfigResource_destroy(resource);
        }
        let event = answer(&queue, timeout)?;
        // SAFETY: the result and all that it points to belong to the event, which lives to the end.
        unsafe {
            let result = sys::rd_kafka_event_DescribeConfigs_result(event.0.as_ptr());
            if result.is_null() {
                return Ok(None);
            }
            let mut count = 0;
            let resources = sys::rd_kafka_DescribeConfigs_result_resources(result, &mut count);
            let Some(&resource) = array(resources.cast_const(), count).first() else {
                return Ok(None);
            };
            // A resource with an error has no entries.
            let entries = sys::rd_kafka_ConfigResource_configs(resource, &mut count);
            let mut entries = array(entries.cast_const(), count).iter().copied();
            let entry = entries.find(|&entry| {
                raw::owned(sys::rd_kafka_ConfigEntry_name(entry)).as_deref() == Some(name)
            });
            Ok(entry.and_then(|entry| raw::owned(sys::rd_kafka_ConfigEntry_value(entry))))
        }
    }
}
