//! librdkafka's calls for cluster queries.
//!
//! Queries about logs and topics are admin requests: librdkafka sends one to each broker, and each partition has its
//! own result.
//!
//! An admin request to a coordinator must name its broker, or librdkafka can use freed memory (`describe.rs`).

pub(super) mod acls;
pub(super) mod any_broker;
mod create;
pub(super) mod cross_check;
pub(super) mod describe;
pub(super) mod list_offsets;

use std::collections::BTreeMap;
use std::ptr::{self, NonNull};
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use rdkafka_sys::{
    self as sys, rd_kafka_AdminOptions_t, rd_kafka_OffsetSpec_t, rd_kafka_TopicDescription_t,
    rd_kafka_admin_op_t, rd_kafka_t,
};

use self::acls::Rights;
use self::any_broker::AnyBroker;
use super::client::Client;
use super::group::{Event, Queue};
use super::list::PartitionList;
use super::producer::NativeProducer;
use super::raw::{self, ErrorText, Failure};

/// Which offset of a log to query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The log end offset, including records of open transactions.
    Latest,
    /// The last stable offset: the first of an open transaction, or else the log end offset.
    LastStable,
    /// The first record at or after a timestamp, in milliseconds since the Unix epoch.
    Time(i64),
}

impl OffsetSpec {
    /// Returns the value for the request, in place of an offset.
    pub(crate) fn as_offset(self) -> i64 {
        match self {
            Self::Earliest => rd_kafka_OffsetSpec_t::RD_KAFKA_OFFSET_SPEC_EARLIEST as i64,
            Self::Latest | Self::LastStable => {
                rd_kafka_OffsetSpec_t::RD_KAFKA_OFFSET_SPEC_LATEST as i64
            }
            Self::Time(millis) => millis,
        }
    }
}

/// What a broker knows about a topic.
pub(crate) struct NativeTopic {
    /// The two halves of its id.
    pub(crate) id: (i64, i64),
    pub(crate) partitions: usize,
    /// The id of each partition's leader, if it has one.
    pub(crate) leaders: BTreeMap<i32, i32>,
}

/// A topic's name and description.
type Described = (String, Result<NativeTopic, Failure>);

/// The options of one request.
struct Options(NonNull<rd_kafka_AdminOptions_t>);

// SAFETY: the options own all that they point to.
unsafe impl Send for Options {}

impl Options {
    fn new(
        client: &Client,
        operation: rd_kafka_admin_op_t,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        // SAFETY: a live client.
        unsafe { Self::of(client.handle(), operation, timeout) }
    }

    /// # Safety
    /// `client` is alive, and outlives the options.
    unsafe fn of(
        client: *mut rd_kafka_t,
        operation: rd_kafka_admin_op_t,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        // SAFETY: a live client, as the caller guarantees, and a known operation.
        let options = unsafe { sys::rd_kafka_AdminOptions_new(client, operation) };
        let options = Self(NonNull::new(options).expect("the operation is one of librdkafka's"));
        options.set_timeout_millis(raw::millis(timeout).clamp(1, 3_600_000))?;
        Ok(options)
    }

    fn set_timeout_millis(&self, millis: i32) -> Result<(), Failure> {
        let mut text = ErrorText::new();
        // SAFETY: live options and a buffer of the given size; the code is librdkafka's own.
        let code = unsafe {
            sys::rd_kafka_AdminOptions_set_request_timeout(
                self.0.as_ptr(),
                millis,
                text.as_mut_ptr(),
                text.capacity(),
            ) as i32
        };
        Failure::check(code).map_err(|failure| Failure {
            text: text.read(),
            ..failure
        })
    }

    /// Addresses the request to a broker. A negative id is an error, since -1 would leave the choice to librdkafka.
    fn set_broker(&self, broker: i32) -> Result<(), Failure> {
        if broker < 0 {
            return Err(Failure::invalid("a negative broker id"));
        }
        let (options, mut text) = (self.0.as_ptr(), ErrorText::new());
        let set = sys::rd_kafka_AdminOptions_set_broker;
        // SAFETY: live options and a buffer of the given size; the code is a local one.
        Failure::check(unsafe { set(options, broker, text.as_mut_ptr(), text.capacity()) as i32 })
    }

    fn include_rights(&self, rights: bool) -> Result<(), Failure> {
        let include = sys::rd_kafka_AdminOptions_set_include_authorized_operations;
        // SAFETY: live options. The error is ours to free.
        unsafe { raw::take_error(include(self.0.as_ptr(), rights.into())) }
    }
}

impl Drop for Options {
    fn drop(&mut self) {
        // SAFETY: owned, destroyed once.
        unsafe { sys::rd_kafka_AdminOptions_destroy(self.0.as_ptr()) };
    }
}

/// The time to wait beyond the timeout, so that librdkafka can report the timeout itself.
const TIMEOUT_GRACE: Duration = Duration::from_millis(500);

fn wait_for_result(queue: &Queue, timeout: Duration) -> Result<Event, Failure> {
    event_result(queue.next(timeout.saturating_add(TIMEOUT_GRACE)))
}

/// Returns the event, or its error. A missing event counts as a timeout.
fn event_result(event: Option<Event>) -> Result<Event, Failure> {
    let event = event.ok_or_else(|| {
        Failure::of_code(sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR__TIMED_OUT as i32)
    })?;
    // SAFETY: a live event; its error text belongs to it and is copied.
    let (code, text) = unsafe {
        (
            raw::event_error_code(event.0.as_ptr()),
            raw::owned(sys::rd_kafka_event_error_string(event.0.as_ptr())),
        )
    };
    Failure::check(code).map_err(|failure| Failure {
        text: text.unwrap_or(failure.text),
        code,
    })?;
    Ok(event)
}

impl Client {
    /// Reads the committed offsets of this client's group into the list.
    ///
    /// librdkafka waits for a coordinator, and retries until the timeout while an open transaction holds offsets of a partition.
    ///
    /// The admin request for a group's offsets is not used here, since it needs the coordinator's id (`describe.rs`).
    pub(crate) fn committed(
        &self,
        partitions: &mut PartitionList,
        timeout: Duration,
    ) -> Result<(), Failure> {
        partitions.preset_errors();
        // SAFETY: a live client and list, which is written before the call returns.
        Failure::check(unsafe {
            raw::committed(self.handle(), partitions.as_ptr(), raw::millis(timeout))
        })
    }

    /// Returns a partition's log start and end offsets, as of its last fetch; `None` before the first. The start is
    /// negative if the broker did not report it. Sends no request.
    pub(crate) fn fetched_log_range(&self, topic: &str, partition: i32) -> Option<(i64, i64)> {
        let topic = raw::c_string(topic).ok()?;
        let (mut start, mut end) = (-1, -1);
        // SAFETY: a live client, a C string, and two out-parameters, which are written when the code is 0.
        let code = unsafe {
            sys::rd_kafka_get_watermark_offsets(
                self.handle(),
                topic.as_ptr(),
                partition,
                &mut start,
                &mut end,
            ) as i32
        };
        (code == 0 && end >= 0).then_some((start, end))
    }

    /// Returns every topic visible to this client, with its partitions.
    pub(crate) fn topics(&self, timeout: Duration) -> Result<Vec<(String, Vec<i32>)>, Failure> {
        // SAFETY: arrays with the lengths in their count fields. Fields are read one by one, never through a reference
        // to a whole struct, since its error codes may be invalid enum values.
        self.read_metadata(timeout, |metadata| unsafe {
            let mut topics = Vec::new();
            for topic in 0..usize::try_from((*metadata).topic_cnt).unwrap_or(0) {
                let topic = (*metadata).topics.add(topic);
                let count = usize::try_from((*topic).partition_cnt).unwrap_or(0);
                let partitions = (0..count)
                    .map(|partition| (*(*topic).partitions.add(partition)).id)
                    .collect();
                topics.extend(raw::owned((*topic).topic).map(|name| (name, partitions)));
            }
            topics
        })
    }

    /// Lists the consumer groups that each broker coordinates. Fails if any broker does not respond, since its groups
    /// would be missing. librdkafka omits groups of other types, such as those of Kafka Connect.
    pub(crate) fn group_names(&self, timeout: Duration) -> Result<Vec<String>, Failure> {
        let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPS;
        let options = Options::new(self, operation, timeout)?;
        let queue = Queue::new(self);
        // SAFETY: live client, options and queue.
        unsafe {
            sys::rd_kafka_ListConsumerGroups(self.handle(), options.0.as_ptr(), queue.0.as_ptr());
        }
        let event = wait_for_result(&queue, timeout)?;
        // SAFETY: the result and all that it points to belong to the event, which lives to the end.
        unsafe {
            let result = sys::rd_kafka_event_ListConsumerGroups_result(event.0.as_ptr());
            if result.is_null() {
                let code = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR__BAD_MSG;
                return Err(Failure::of_code(code as i32));
            }
            let mut count = 0;
            let errors = sys::rd_kafka_ListConsumerGroups_result_errors(result, &mut count);
            for &error in array(errors.cast_const(), count) {
                raw::peek_error(error)?;
            }
            let groups = sys::rd_kafka_ListConsumerGroups_result_valid(result, &mut count);
            let name = |&group| raw::owned(sys::rd_kafka_ConsumerGroupListing_group_id(group));
            Ok(array(groups.cast_const(), count)
                .iter()
                .filter_map(name)
                .collect())
        }
    }

    /// Returns the ids of the cluster's live brokers.
    pub(crate) fn broker_ids(&self, timeout: Duration) -> Result<Vec<i32>, Failure> {
        let timeout = timeout + self.any_broker.fetch_wait;
        // SAFETY: a live client, and its metadata while that lives.
        unsafe {
            let read = |metadata| broker_ids(metadata);
            self.any_broker.read_brokers(self.handle(), timeout, read)
        }
    }

    /// See [`AnyBroker::prefer_connected`].
    pub(crate) fn prefer_connected_broker(&self, topic: &str) {
        // SAFETY: a live client.
        unsafe { self.any_broker.prefer_connected(self.handle(), topic) };
    }

    /// Names a topic to request when only the brokers are needed, in place of all topics.
    pub(crate) fn set_own_topic(&self, topic: &Arc<str>) {
        let _ = self.any_broker.own_topic.set(Arc::clone(topic));
    }

    fn read_metadata<T>(
        &self,
        timeout: Duration,
        read: impl FnOnce(*const sys::rd_kafka_metadata) -> T,
    ) -> Result<T, Failure> {
        // SAFETY: a live client.
        unsafe { read_metadata(self.handle(), timeout + self.any_broker.fetch_wait, read) }
    }

    /// Describes each topic, or returns its error if it is missing or not authorized. Creates none.
    pub(crate) fn describe_topics(
        &self,
        topics: &[&str],
        timeout: Duration,
    ) -> Result<Vec<Described>, Failure> {
        let queue = Queue::new(self);
        let mut described = Vec::new();
        // SAFETY: a live client and its queue; a description is read while it lives.
        unsafe {
            let read = |name, topic| {
                let error = raw::peek_error(sys::rd_kafka_TopicDescription_error(topic));
                let topic = error.map(|()| {
                    let (id, mut partitions) = (sys::rd_kafka_TopicDescription_topic_id(topic), 0);
                    let infos = sys::rd_kafka_TopicDescription_partitions(topic, &mut partitions);
                    let leaders = array(infos.cast_const(), partitions)
                        .iter()
                        .map(|&info| (info, sys::rd_kafka_TopicPartitionInfo_leader(info)))
                        .filter(|(_, leader)| !leader.is_null())
                        .map(|(info, leader)| {
                            (
                                sys::rd_kafka_TopicPartitionInfo_partition(info),
                                sys::rd_kafka_Node_id(leader),
                            )
                        })
                        .filter(|(_, leader)| *leader >= 0)
                        .collect();
                    let id = (
                        sys::rd_kafka_Uuid_most_significant_bits(id),
                        sys::rd_kafka_Uuid_least_significant_bits(id),
                    );
                    NativeTopic {
                        id,
                        partitions,
                        leaders,
                    }
                });
                described.push((name, topic));
            };
            let (client, broker) = (self.handle(), &self.any_broker);
            describe_topics(client, broker, &queue, topics, false, timeout, read)?;
        }
        Ok(described)
    }
}

impl NativeProducer {
    /// Connects to a broker as soon as the first metadata names one, for a request that is never sent: it names no resource.
    ///
    /// librdkafka (2.16.0) closes its bootstrap connection then, and looks for the transaction coordinator only 500 ms
    /// later. Each rejected output would delay all others by that much.
    ///
    /// `DescribeCluster` won't do: librdkafka crashes on a null cluster id, which the protocol allows.
    pub(super) fn connect(&self, timeout: Duration) {
        let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS;
        // SAFETY: a live client, its options and queue, and an empty array. A result sent to a destroyed queue is dropped.
        unsafe {
            let queue = Queue::of(self.handle());
            if let Ok(options) = Options::of(self.handle(), operation, timeout) {
                let (options, queue) = (options.0.as_ptr(), queue.0.as_ptr());
                sys::rd_kafka_DescribeConfigs(
                    self.handle(),
                    std::ptr::null_mut(),
                    0,
                    options,
                    queue,
                );
            }
        }
    }

    /// Returns those of these topics that exist, each with whether this client is authorized to write to it. Brokers
    /// before 2.3 do not report that, which counts as authorized.
    pub(crate) fn write_permissions(
        &self,
        topics: &[&str],
        timeout: Duration,
    ) -> Result<Vec<(String, bool)>, Failure> {
        // SAFETY: a live client.
        let queue = unsafe { Queue::of(self.handle()) };
        let mut rights = Vec::new();
        // SAFETY: a live client and its queue; a description is read while it lives.
        unsafe {
            describe_topics(
                self.handle(),
                &AnyBroker::default(),
                &queue,
                topics,
                true,
                timeout,
                |name, topic| {
                    if let Ok(Rights { write, .. }) = Rights::of_topic(topic) {
                        rights.push((name, write.unwrap_or(true)));
                    }
                },
            )?;
        }
        Ok(rights)
    }
}

const TOPIC_DENIED: i32 =
    sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED as i32;

/// Requests the cluster metadata, which stays valid while `read` runs. The request covers all topics: otherwise
/// librdkafka (2.16.0) lets the broker auto-create the topics in its cache.
///
/// # Safety
/// `client` is alive.
unsafe fn read_metadata<T>(
    client: *mut rd_kafka_t,
    timeout: Duration,
    read: impl FnOnce(*const sys::rd_kafka_metadata) -> T,
) -> Result<T, Failure> {
    let (mut metadata, timeout) = (ptr::null(), raw::millis(timeout));
    // SAFETY: a live client and an out-parameter for the response, which is written when the code is 0.
    Failure::check(unsafe { raw::metadata(client, 1, ptr::null_mut(), &mut metadata, timeout) })?;
    let found = read(metadata);
    // SAFETY: the response is ours, and is destroyed once.
    unsafe { sys::rd_kafka_metadata_destroy(metadata) };
    Ok(found)
}

/// Describes topics, and passes each description to `read`. With `rights`, descriptions include the authorized
/// operations.
///
/// # Safety
/// `client` is alive and `queue` its own.
unsafe fn describe_topics(
    client: *mut rd_kafka_t,
    broker: &AnyBroker,
    queue: &Queue,
    topics: &[&str],
    rights: bool,
    timeout: Duration,
    mut read: impl FnMut(String, *const rd_kafka_TopicDescription_t),
) -> Result<(), Failure> {
    let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;
    // SAFETY: a live client and its queue, as the caller guarantees.
    let event = unsafe {
        let first = topics.first().copied().unwrap_or_default();
        broker.request(client, queue, operation, first, timeout, |options| {
            options.include_rights(rights)?;
            send_describe_topics(client, topics, options, queue)
        })
    }?;
    // SAFETY: the result and all that it points to belong to the event, which lives to the end.
    unsafe {
        let result = sys::rd_kafka_event_DescribeTopics_result(event.0.as_ptr());
        if result.is_null() {
            return Ok(());
        }
        let mut count = 0;
        let topics = sys::rd_kafka_DescribeTopics_result_topics(result, &mut count);
        for &topic in array(topics.cast_const(), count) {
            if let Some(name) = raw::owned(sys::rd_kafka_TopicDescription_name(topic)) {
                read(name, topic);
            }
        }
    }
    Ok(())
}

/// # Safety
/// `client` is alive, and `options` and `queue` are its own.
unsafe fn send_describe_topics(
    client: *mut rd_kafka_t,
    topics: &[&str],
    options: &Options,
    queue: &Queue,
) -> Result<(), Failure> {
    let names = topics.iter().map(|topic| raw::c_string(topic));
    let names = names.collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<_> = names.iter().map(|name| name.as_ptr()).collect();
    // SAFETY: an array of C strings, which are copied. So is the collection, which is destroyed once.
    unsafe {
        let collection =
            sys::rd_kafka_TopicCollection_of_topic_names(pointers.as_mut_ptr(), pointers.len());
        sys::rd_kafka_DescribeTopics(client, collection, options.0.as_ptr(), queue.0.as_ptr());
        sys::rd_kafka_TopicCollection_destroy(collection);
    }
    Ok(())
}

/// # Safety
/// `metadata` is alive.
unsafe fn broker_ids(metadata: *const sys::rd_kafka_metadata) -> Vec<i32> {
    // SAFETY: an array with the length in its count field.
    unsafe {
        let count = usize::try_from((*metadata).broker_cnt).unwrap_or(0);
        let id = |broker| (*(*metadata).brokers.add(broker)).id;
        (0..count).map(id).collect()
    }
}

/// Returns a librdkafka array as a slice; an empty one for null.
///
/// # Safety
/// `start` is null or points to `count` values that live during `'a`.
unsafe fn array<'a, T>(start: *const *const T, count: usize) -> &'a [*const T] {
    if start.is_null() || count == 0 {
        return &[];
    }
    // SAFETY: guaranteed by the caller.
    unsafe { slice::from_raw_parts(start, count) }
}
