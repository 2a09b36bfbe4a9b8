//! `DescribeConsumerGroups` and `ListConsumerGroupOffsets`, always addressed to a broker by its id.
//!
//! Without an id librdkafka (2.16.0, issue 4605) looks up the coordinator itself. If the request times out before that broker
//! is connected, the lookup lives on, and later uses the freed request (`rd_kafka_admin_coord_request`). Every admin request to
//! a coordinator has this bug, and one that names its broker never enters that code.

use std::ffi::CString;
use std::ptr;
use std::time::Duration;

use rdkafka_sys::{self as sys, rd_kafka_admin_op_t};

use super::acls::Rights;
use super::{Client, Event, Failure, Options, Queue, array, event_result, raw, wait_for_result};
use crate::kafka::TopicPartition;
use crate::kafka::native::list::{self, Element};

/// A group as its coordinator describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Description {
    /// librdkafka's name of the state, such as `Stable` or `Empty`; `Unknown` if it has none.
    pub(crate) state: String,
    /// The number of members. A crashed member counts until its session times out.
    pub(crate) members: usize,
    /// Each member with its partitions.
    pub(crate) assignments: Vec<MemberAssignment>,
    /// The assignor that a classic group has selected, which is empty unless it is stable. `None` under KIP-848.
    pub(crate) classic_assignor: Option<String>,
    /// This client's authorized operations on the group.
    pub(crate) rights: Rights,
}

/// A member of a group, and the partitions that it owns.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "MemberDescription")]
pub struct MemberAssignment {
    /// The member's `client.id`.
    pub client_id: String,
    /// The address from which it is connected to the coordinator.
    pub host: String,
    /// Its partitions. They may be missing while the group rebalances.
    pub partitions: Vec<TopicPartition>,
    /// The id that the group knows it by.
    pub(crate) member_id: String,
}

/// Requests to describe one group, each to another broker. librdkafka discards results that arrive after this is dropped.
pub(crate) struct DescribeRequests<'c> {
    client: &'c Client,
    group: CString,
    with_rights: bool,
    queue: Queue,
}

impl Client {
    /// Prepares requests for a group, without sending one. [`Description::rights`] is unknown unless `with_rights` is true.
    pub(crate) fn describe_requests(
        &self,
        group: &str,
        with_rights: bool,
    ) -> Result<DescribeRequests<'_>, Failure> {
        Ok(DescribeRequests {
            client: self,
            group: raw::c_string(group)?,
            with_rights,
            queue: Queue::new(self),
        })
    }

    /// Reads each of a group's committed offsets, or its error. `coordinator` is the broker to ask.
    pub(crate) fn group_offsets<T>(
        &self,
        group: &str,
        coordinator: i32,
        timeout: Duration,
        read: impl Fn(Element<'_>) -> T,
    ) -> Result<Vec<T>, Failure> {
        let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPOFFSETS;
        let options = Options::new(self, operation, timeout)?;
        options.set_broker(coordinator)?;
        let (group, queue) = (raw::c_string(group)?, Queue::new(self));
        // SAFETY: live client, C string, options and queue. A null list means all partitions. The request is copied, and
        // is destroyed once.
        unsafe {
            let mut request =
                sys::rd_kafka_ListConsumerGroupOffsets_new(group.as_ptr(), ptr::null());
            sys::rd_kafka_ListConsumerGroupOffsets(
                self.handle(),
                ptr::from_mut(&mut request),
                1,
                options.0.as_ptr(),
                queue.0.as_ptr(),
            );
            sys::rd_kafka_ListConsumerGroupOffsets_destroy(request);
        }
        let event = wait_for_result(&queue, timeout)?;
        let mut offsets = Vec::new();
        // SAFETY: the result and all that it points to belong to the event, which lives to the end.
        unsafe {
            let result = sys::rd_kafka_event_ListConsumerGroupOffsets_result(event.0.as_ptr());
            let mut count = 0;
            let groups = if result.is_null() {
                ptr::null_mut()
            } else {
                sys::rd_kafka_ListConsumerGroupOffsets_result_groups(result, &mut count)
            };
            for &group in array(groups.cast_const(), count) {
                raw::peek_error(sys::rd_kafka_group_result_error(group))?;
                let partitions = list::elements(sys::rd_kafka_group_result_partitions(group));
                let committed =
                    partitions.filter(|partition| partition.offset >= 0 || partition.code != 0);
                offsets.extend(committed.map(&read));
            }
        }
        Ok(offsets)
    }
}

impl DescribeRequests<'_> {
    /// Sends the request to a broker. librdkafka tries the consumer protocol's request first, and then the classic one.
    pub(crate) fn send(&self, broker: i32, timeout: Duration) -> Result<(), Failure> {
        let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONSUMERGROUPS;
        let options = Options::new(self.client, operation, timeout)?;
        options.include_rights(self.with_rights)?;
        options.set_broker(broker)?;
        let tag = ptr::without_provenance_mut(broker as usize);
        // SAFETY: live options. The opaque value comes back with the result, and is never dereferenced.
        unsafe { sys::rd_kafka_AdminOptions_set_opaque(options.0.as_ptr(), tag) };
        let mut groups = [self.group.as_ptr()];
        // SAFETY: live client, array of one C string, options and queue; the string and the options are copied.
        unsafe {
            sys::rd_kafka_DescribeConsumerGroups(
                self.client.handle(),
                groups.as_mut_ptr(),
                groups.len(),
                options.0.as_ptr(),
                self.queue.0.as_ptr(),
            );
        }
        Ok(())
    }

    /// Returns the next result with its broker; `None` after `wait`.
    pub(crate) fn next(&self, wait: Duration) -> Option<(i32, Result<Description, Failure>)> {
        let event = self.queue.next(wait)?;
        // SAFETY: a live event.
        let broker = unsafe { sys::rd_kafka_event_opaque(event.0.as_ptr()) }.addr() as i32;
        Some((
            broker,
            event_result(Some(event)).and_then(|event| read(&event)),
        ))
    }
}

fn read(event: &Event) -> Result<Description, Failure> {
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
            let code = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR__BAD_MSG;
            return Err(Failure::of_code(code as i32));
        };
        raw::peek_error(sys::rd_kafka_ConsumerGroupDescription_error(group))?;
        let operations =
            sys::rd_kafka_ConsumerGroupDescription_authorized_operations(group, &mut count);
        let members = sys::rd_kafka_ConsumerGroupDescription_member_count(group);
        let member =
            |index| read_member(sys::rd_kafka_ConsumerGroupDescription_member(group, index));
        let is_classic = raw::group_type(group)
            != sys::rd_kafka_consumer_group_type_t::RD_KAFKA_CONSUMER_GROUP_TYPE_CONSUMER as i32;
        let assignor = raw::owned(sys::rd_kafka_ConsumerGroupDescription_partition_assignor(
            group,
        ));
        Ok(Description {
            state: raw::owned(raw::group_state_name(raw::group_state(group)))
                .unwrap_or_else(|| "Unknown".to_owned()),
            members,
            assignments: (0..members).map(member).collect(),
            classic_assignor: assignor.filter(|_| is_classic),
            rights: Rights::of(operations, count),
        })
    }
}

/// # Safety
/// `member` points to a description that lives during the call.
unsafe fn read_member(member: *const sys::rd_kafka_MemberDescription_t) -> MemberAssignment {
    // SAFETY: alive, as the caller guarantees; its strings and its assignment belong to it, and are copied.
    unsafe {
        let assignment = sys::rd_kafka_MemberDescription_assignment(member);
        let partitions = if assignment.is_null() {
            ptr::null()
        } else {
            sys::rd_kafka_MemberAssignment_partitions(assignment)
        };
        let host = raw::owned(sys::rd_kafka_MemberDescription_host(member)).unwrap_or_default();
        MemberAssignment {
            client_id: raw::owned(sys::rd_kafka_MemberDescription_client_id(member))
                .unwrap_or_default(),
            member_id: raw::owned(sys::rd_kafka_MemberDescription_consumer_id(member))
                .unwrap_or_default(),
            // Brokers send Java's form of an address without a name: `/10.0.0.7`.
            host: host.trim_start_matches('/').to_owned(),
            partitions: list::elements(partitions)
                .map(|element| TopicPartition::new(&*element.topic, element.partition))
                .collect(),
        }
    }
}
