//! Questions to the cluster.
//!
//! Those about logs and topics are admin requests: librdkafka sends one to each broker, and each partition has its own answer.

mod groups;
pub(super) mod rights;

use std::ptr::{self, NonNull};
use std::slice;
use std::time::Duration;

use rdkafka_sys::{
    self as sys, rd_kafka_AdminOptions_t, rd_kafka_OffsetSpec_t, rd_kafka_TopicDescription_t,
    rd_kafka_admin_op_t, rd_kafka_t,
};

use self::rights::Rights;
use super::client::Client;
use super::group::{Event, Queue};
use super::list::{self, Element, PartitionList};
use super::producer::NativeProducer;
use super::raw::{self, ErrorText, Failure};

/// The offset of a log to ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OffsetSpec {
    /// The first offset that the log still has.
    Earliest,
    /// One past the last offset, records of open transactions included.
    Latest,
    /// The first record at or after a time, in milliseconds since 1970.
    Time(i64),
}

impl OffsetSpec {
    /// Returns the value for the request, in place of an offset.
    pub(crate) fn as_offset(self) -> i64 {
        match self {
            Self::Earliest => rd_kafka_OffsetSpec_t::RD_KAFKA_OFFSET_SPEC_EARLIEST as i64,
            Self::Latest => rd_kafka_OffsetSpec_t::RD_KAFKA_OFFSET_SPEC_LATEST as i64,
            Self::Time(millis) => millis,
        }
    }
}

/// A group as its coordinator describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Description {
    /// librdkafka's name of the state, such as `Stable` or `Empty`; `Unknown` if it has none.
    pub(crate) state: String,
    /// The number of members. One that crashed counts until its session ends.
    pub(crate) members: usize,
}

/// A topic's name, and the two halves of its id.
pub(crate) type Identity = (String, Result<(i64, i64), Failure>);

/// The options of one request.
struct Options(NonNull<rd_kafka_AdminOptions_t>);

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
        // SAFETY: a live client, as the caller vouches, and a known operation.
        let options = unsafe { sys::rd_kafka_AdminOptions_new(client, operation) };
        let options = Self(NonNull::new(options).expect("the operation is one of librdkafka's"));
        let mut text = ErrorText::new();
        // SAFETY: live options and a buffer of the size that is given; the code is a local one.
        let code = unsafe {
            sys::rd_kafka_AdminOptions_set_request_timeout(
                options.0.as_ptr(),
                raw::millis(timeout).clamp(1, 3_600_000),
                text.as_mut_ptr(),
                text.capacity(),
            ) as i32
        };
        Failure::check(code).map_err(|failure| Failure {
            text: text.read(),
            ..failure
        })?;
        Ok(options)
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
const GRACE: Duration = Duration::from_millis(500);

fn answer(queue: &Queue, timeout: Duration) -> Result<Event, Failure> {
    let event = queue.next(timeout.saturating_add(GRACE)).ok_or_else(|| {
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
    /// librdkafka waits for a coordinator, and repeats the question twice while an open transaction has offsets of a partition.
    ///
    /// The admin request for a group's offsets is not used here. After it has timed out, librdkafka 2.12.1 uses freed memory,
    /// and aborts the process when the client is destroyed.
    pub(crate) fn committed(
        &self,
        partitions: &mut PartitionList,
        timeout: Duration,
    ) -> Result<(), Failure> {
        partitions.mark_unanswered();
        // SAFETY: a live client and list, which is written before the call returns.
        Failure::check(unsafe {
            raw::committed(self.handle(), partitions.as_ptr(), raw::millis(timeout))
        })
    }

    /// Returns one past the last offset of a partition's log, as of its last fetch; `None` before the first. Sends no request.
    pub(crate) fn fetched_log_end(&self, topic: &str, partition: i32) -> Option<i64> {
        let topic = raw::c_string(topic).ok()?;
        let (mut start, mut end) = (-1, -1);
        // SAFETY: a live client, a C string, and two places, which are written when the code is 0.
        let code = unsafe {
            sys::rd_kafka_get_watermark_offsets(
                self.handle(),
                topic.as_ptr(),
                partition,
                &mut start,
                &mut end,
            ) as i32
        };
        (code == 0 && end >= 0).then_some(end)
    }

    /// Returns every topic that this client may see, with its partitions.
    pub(crate) fn topics(&self, timeout: Duration) -> Result<Vec<(String, Vec<i32>)>, Failure> {
        let mut metadata = ptr::null();
        // SAFETY: a live client and a place for the answer, which is written when the code is 0.
        Failure::check(unsafe {
            raw::metadata(
                self.handle(),
                1,
                ptr::null_mut(),
                &mut metadata,
                raw::millis(timeout),
            )
        })?;
        let mut topics = Vec::new();
        // SAFETY: an answer that is ours: arrays of the lengths that stand beside them. Fields are read one by one,
        // without a reference to a whole, since the errors in there may be numbers that their type does not list.
        unsafe {
            for topic in 0..usize::try_from((*metadata).topic_cnt).unwrap_or(0) {
                let topic = (*metadata).topics.add(topic);
                let count = usize::try_from((*topic).partition_cnt).unwrap_or(0);
                let partitions = (0..count)
                    .map(|partition| (*(*topic).partitions.add(partition)).id)
                    .collect();
                topics.extend(raw::owned((*topic).topic).map(|name| (name, partitions)));
            }
            sys::rd_kafka_metadata_destroy(metadata);
        }
        Ok(topics)
    }

    /// Returns the id of each of these topics, as its two halves, or an error if the topic does not exist or may not be seen.
    pub(crate) fn topic_ids(
        &self,
        topics: &[&str],
        timeout: Duration,
    ) -> Result<Vec<Identity>, Failure> {
        let queue = Queue::new(self);
        let mut ids = Vec::new();
        // SAFETY: a live client and its queue; a description is read while it lives.
        unsafe {
            describe_topics(
                self.handle(),
                &queue,
                topics,
                false,
                timeout,
                |name, topic| {
                    let error = raw::peek_error(sys::rd_kafka_TopicDescription_error(topic));
                    let id = error.map(|()| {
                        let id = sys::rd_kafka_TopicDescription_topic_id(topic);
                        (
                            sys::rd_kafka_Uuid_most_significant_bits(id),
                            sys::rd_kafka_Uuid_least_significant_bits(id),
                        )
                    });
                    ids.push((name, id));
                },
            )?;
        }
        Ok(ids)
    }

    /// Asks the coordinator to describe a group. librdkafka first asks for a group of the consumer protocol, and then for one
    /// of the classic protocol.
    pub(crate) fn describe_group(
        &self,
        group: &str,
        timeout: Duration,
    ) -> Result<Description, Failure> {
        // SAFETY: the description is read while it lives.
        self.read_group(group, false, timeout, |group| unsafe {
            Description {
                state: raw::owned(raw::group_state_name(raw::group_state(group)))
                    .unwrap_or_else(|| "Unknown".to_owned()),
                members: sys::rd_kafka_ConsumerGroupDescription_member_count(group),
            }
        })
    }

    /// Asks for a group, and reads its description. With `rights`, it includes the operations that this client may use.
    fn read_group<T>(
        &self,
        group: &str,
        rights: bool,
        timeout: Duration,
        read: impl FnOnce(*const sys::rd_kafka_ConsumerGroupDescription_t) -> T,
    ) -> Result<T, Failure> {
        let group = raw::c_string(group)?;
        let options = Options::new(
            self,
            rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONSUMERGROUPS,
            timeout,
        )?;
        let queue = Queue::new(self);
        options.include_rights(rights)?;
        let mut groups = [group.as_ptr()];
        // SAFETY: live client, array of one C string, options and queue; the string is copied.
        unsafe {
            sys::rd_kafka_DescribeConsumerGroups(
                self.handle(),
                groups.as_mut_ptr(),
                groups.len(),
                options.0.as_ptr(),
                queue.0.as_ptr(),
            );
        }
        let event = answer(&queue, timeout)?;
        // SAFETY: the result and all that it points to belong to the event, which lives to the end.
        unsafe {
            let result = sys::rd_kafka_event_DescribeConsumerGroups_result(event.0.as_ptr());
            let mut count = 0;
            let groups = if result.is_null() {
                ptr::null_mut()
            } else {
                sys::rd_kafka_DescribeConsumerGroups_result_groups(result, &mut count)
            };
            let Some(&group) = array(groups.cast_const(), count).first() else {
                return Err(Failure::of_code(
                    sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR__BAD_MSG as i32,
                ));
            };
            raw::peek_error(sys::rd_kafka_ConsumerGroupDescription_error(group))?;
            Ok(read(group))
        }
    }

    /// Returns one offset of each partition's log. The list has [`OffsetSpec::as_offset`] in place of offsets.
    pub(crate) fn log_offsets<T>(
        &self,
        partitions: &PartitionList,
        timeout: Duration,
        mut read: impl FnMut(Element<'_>) -> T,
    ) -> Result<Vec<T>, Failure> {
        let options = Options::new(
            self,
            rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTOFFSETS,
            timeout,
        )?;
        let queue = Queue::new(self);
        // SAFETY: live client, list, options and queue; the list is copied. The isolation level is
        // left at its default, read_uncommitted.
        unsafe {
            sys::rd_kafka_ListOffsets(
                self.handle(),
                partitions.as_ptr(),
                options.0.as_ptr(),
                queue.0.as_ptr(),
            );
        }
        let event = answer(&queue, timeout)?;
        let mut offsets = Vec::new();
        // SAFETY: the result and all that it points to belong to the event, which lives to the end.
        unsafe {
            let result = sys::rd_kafka_event_ListOffsets_result(event.0.as_ptr());
            if !result.is_null() {
                let mut count = 0;
                let infos = sys::rd_kafka_ListOffsets_result_infos(result, &mut count);
                for &info in array(infos.cast_const(), count) {
                    let partition = sys::rd_kafka_ListOffsetsResultInfo_topic_partition(info);
                    offsets.push(read(list::element(partition)));
                }
            }
        }
        Ok(offsets)
    }
}

/// The time for which librdkafka tries to ask a question whose answer nobody needs.
const UNHEARD: Duration = Duration::from_secs(1);

impl Client {
    /// Makes librdkafka fetch these partitions now. `partitions` has [`OffsetSpec::as_offset`] in place of offsets.
    ///
    /// The thread of a broker sleeps for up to a second if there was nothing to fetch, and a partition that is resumed or sought does
    /// not wake it (2.16.0, `rd_kafka_broker_consumer_serve`). A request does. This one is small, and its answer is dropped.
    pub(crate) fn wake_fetchers(&self, partitions: &PartitionList) -> Result<(), Failure> {
        let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTOFFSETS;
        let options = Options::new(self, operation, UNHEARD)?;
        let queue = Queue::new(self);
        // SAFETY: live client, list, options and queue; the list is copied. An answer to a queue that is gone is dropped.
        unsafe {
            sys::rd_kafka_ListOffsets(
                self.handle(),
                partitions.as_ptr(),
                options.0.as_ptr(),
                queue.0.as_ptr(),
            );
        }
        Ok(())
    }
}

impl NativeProducer {
    /// Returns those of these topics that exist, each with true if this client may write to it. Brokers before 2.3 do not tell,
    /// which counts as true.
    pub(crate) fn rights_to_write(
        &self,
        topics: &[&str],
        timeout: Duration,
    ) -> Result<Vec<(String, bool)>, Failure> {
        // SAFETY: a live client; librdkafka aborts rather than return null without memory.
        let queue = NonNull::new(unsafe { sys::rd_kafka_queue_new(self.handle()) });
        let Some(queue) = queue.map(Queue) else {
            return Ok(Vec::new());
        };
        let mut rights = Vec::new();
        // SAFETY: a live client and its queue; a description is read while it lives.
        unsafe {
            describe_topics(
                self.handle(),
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

/// Asks for topics, and reads the description of each. With `rights`, it includes the operations that this client may use.
///
/// # Safety
/// `client` is alive and `queue` its own.
unsafe fn describe_topics(
    client: *mut rd_kafka_t,
    queue: &Queue,
    topics: &[&str],
    rights: bool,
    timeout: Duration,
    mut read: impl FnMut(String, *const rd_kafka_TopicDescription_t),
) -> Result<(), Failure> {
    let names = topics.iter().map(|topic| raw::c_string(topic));
    let names = names.collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<_> = names.iter().map(|name| name.as_ptr()).collect();
    let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;
    // SAFETY: live client, options and array of C strings; the strings are copied, and so is the collection, which is
    // destroyed once.
    unsafe {
        let options = Options::of(client, operation, timeout)?;
        options.include_rights(rights)?;
        let collection =
            sys::rd_kafka_TopicCollection_of_topic_names(pointers.as_mut_ptr(), pointers.len());
        sys::rd_kafka_DescribeTopics(client, collection, options.0.as_ptr(), queue.0.as_ptr());
        sys::rd_kafka_TopicCollection_destroy(collection);
    }
    let event = answer(queue, timeout)?;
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

/// Returns an array of librdkafka as a slice; an empty one for null.
///
/// # Safety
/// `start` is null or points to `count` values that live during `'a`.
unsafe fn array<'a, T>(start: *const *const T, count: usize) -> &'a [*const T] {
    if start.is_null() || count == 0 {
        return &[];
    }
    // SAFETY: as the caller vouches.
    unsafe { slice::from_raw_parts(start, count) }
}
