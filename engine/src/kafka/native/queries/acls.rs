//! Queries for authorized operations and configs. None of them changes anything or creates a topic.

use std::collections::HashMap;
use std::ptr;
use std::slice;
use std::time::Duration;

use rdkafka_sys::rd_kafka_AclOperation_t::{
    self, RD_KAFKA_ACL_OPERATION_READ, RD_KAFKA_ACL_OPERATION_WRITE,
};
use rdkafka_sys::{self as sys, rd_kafka_ResourceType_t, rd_kafka_admin_op_t};

use super::{
    Client, Event, Failure, Options, Queue, TOPIC_DENIED, array, describe_topics, raw,
    wait_for_result,
};

const DESCRIBE_CONFIGS: rd_kafka_admin_op_t =
    rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS;

const NO_TOPIC: i32 = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART as i32;

/// The operations that ACLs authorize a client to perform on a topic or group (KIP-430). Each is `None` if the broker
/// does not report it, as before Kafka 2.3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias("ACL", "authorized operations"))]
pub struct Rights {
    /// Whether the client may consume the topic, or join the group and commit.
    pub read: Option<bool>,
    /// Whether the client may produce to the topic.
    pub write: Option<bool>,
}

impl Rights {
    const NONE: Self = Self {
        read: Some(false),
        write: Some(false),
    };

    /// # Safety
    /// `operations` is null or points to `count` values that live during the call.
    pub(super) unsafe fn of(operations: *const rd_kafka_AclOperation_t, count: usize) -> Self {
        if operations.is_null() || count == 0 {
            return Self::default();
        }
        // SAFETY: guaranteed by the caller. The operations are read as integers (see `raw.rs`), since a later
        // librdkafka may add more.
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
        // SAFETY: alive, as the caller guarantees; the error and the operations belong to it.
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

type TopicRights = Result<Rights, Failure>;

impl Client {
    /// Returns this client's authorized operations on a topic, or `None` if the topic does not exist.
    pub(crate) fn topic_rights(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<Option<Rights>, Failure> {
        match self.rights_of_topics(&[topic], timeout)?.pop() {
            Some((_, Err(failure))) if failure.code == NO_TOPIC => Ok(None),
            described => described.map(|(_, rights)| rights).transpose(),
        }
    }

    /// Returns this client's authorized operations on each of these distinct topics.
    pub(crate) fn rights_of_topics(
        &self,
        topics: &[&str],
        timeout: Duration,
    ) -> Result<Vec<(String, TopicRights)>, Failure> {
        let queue = Queue::new(self);
        let mut rights = Vec::new();
        // SAFETY: a live client and its queue; a description is read while it lives.
        unsafe {
            let read = |name, topic| rights.push((name, Rights::of_topic(topic)));
            describe_topics(
                self.handle(),
                &self.any_broker,
                &queue,
                topics,
                true,
                timeout,
                read,
            )?;
        }
        Ok(rights)
    }

    /// Returns a topic's configs by name; none if the broker does not show them to this client.
    pub(crate) fn topic_settings(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<HashMap<String, String>, Failure> {
        let queue = Queue::new(self);
        let kind = rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC;
        let send = |options: &Options| self.send_describe_configs(kind, topic, options, &queue);
        // SAFETY: a live client and its queue.
        let event = unsafe {
            self.any_broker.request(
                self.handle(),
                &queue,
                DESCRIBE_CONFIGS,
                topic,
                timeout,
                send,
            )
        }?;
        Ok(read_configs(&event))
    }

    /// Returns a broker's configs by name; none if it does not show them to this client.
    pub(crate) fn broker_settings(
        &self,
        broker: i32,
        timeout: Duration,
    ) -> Result<HashMap<String, String>, Failure> {
        let options = Options::new(self, DESCRIBE_CONFIGS, timeout)?;
        let queue = Queue::new(self);
        // librdkafka sends the request to the broker that the resource names.
        let kind = rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_BROKER;
        self.send_describe_configs(kind, &broker.to_string(), &options, &queue)?;
        let event = wait_for_result(&queue, timeout)?;
        Ok(read_configs(&event))
    }

    fn send_describe_configs(
        &self,
        kind: rd_kafka_ResourceType_t,
        name: &str,
        options: &Options,
        queue: &Queue,
    ) -> Result<(), Failure> {
        let name = raw::c_string(name)?;
        // SAFETY: live client, C string, options and queue. The resource is not null, is copied, and is destroyed once.
        unsafe {
            let mut resource = sys::rd_kafka_ConfigResource_new(kind, name.as_ptr());
            if resource.is_null() {
                return Err(Failure::invalid("a topic without a name"));
            }
            let (client, options, queue) = (self.handle(), options.0.as_ptr(), queue.0.as_ptr());
            sys::rd_kafka_DescribeConfigs(client, ptr::from_mut(&mut resource), 1, options, queue);
            sys::rd_kafka_ConfigResource_destroy(resource);
        }
        Ok(())
    }
}

/// Returns the configs of a response's first resource.
fn read_configs(event: &Event) -> HashMap<String, String> {
    // SAFETY: the result and all that it points to belong to the event, which lives to the end.
    unsafe {
        let result = sys::rd_kafka_event_DescribeConfigs_result(event.0.as_ptr());
        if result.is_null() {
            return HashMap::new();
        }
        let mut count = 0;
        let resources = sys::rd_kafka_DescribeConfigs_result_resources(result, &mut count);
        let Some(&resource) = array(resources.cast_const(), count).first() else {
            return HashMap::new();
        };
        // A resource with an error has no entries.
        let entries = sys::rd_kafka_ConfigResource_configs(resource, &mut count);
        let entries = array(entries.cast_const(), count)
            .iter()
            .filter_map(|&entry| {
                let name = raw::owned(sys::rd_kafka_ConfigEntry_name(entry))?;
                Some((name, raw::owned(sys::rd_kafka_ConfigEntry_value(entry))?))
            });
        entries.collect()
    }
}
