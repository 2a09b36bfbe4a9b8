//! librdkafka's consumer group and assignment calls.

use std::ffi::CStr;
use std::ptr::{self, NonNull};
use std::time::Duration;

use rdkafka_sys::{self as sys, rd_kafka_queue_t, rd_kafka_t};

use super::client::Client;
use super::list::{self, PartitionList};
use super::raw::{self, ErrorText, Failure};

/// The rebalance protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Revokes all partitions, then assigns them again.
    Eager,
    /// Changes only the partitions that move: `cooperative-sticky`, and the consumer protocol.
    Cooperative,
    /// None: the client is not in a group.
    None,
}

impl Protocol {
    /// # Safety
    /// `rk` is a live client.
    pub(super) unsafe fn of(rk: *mut rd_kafka_t) -> Self {
        // SAFETY: a live client; the result is null or a static string.
        let name = unsafe { sys::rd_kafka_rebalance_protocol(rk) };
        if name.is_null() {
            return Self::None;
        }
        // SAFETY: `name` was checked to be non-null.
        match unsafe { CStr::from_ptr(name) }.to_bytes() {
            b"COOPERATIVE" => Self::Cooperative,
            b"EAGER" => Self::Eager,
            _ => Self::None,
        }
    }
}

/// A commit submitted to librdkafka. Its response arrives on a dedicated queue, and is lost when this is dropped.
pub(crate) struct PendingCommit {
    queue: Queue,
}

/// A commit response: a code for the request, and one for each partition (topic, number, code).
pub(crate) struct CommitReply {
    pub(crate) code: i32,
    pub(crate) partitions: Vec<(String, i32, i32)>,
}

impl PendingCommit {
    /// Waits for the response; `None` on timeout.
    pub(crate) fn wait(&self, timeout: Duration) -> Option<CommitReply> {
        let event = self.queue.next(timeout)?;
        // SAFETY: an event that is alive; its list belongs to it and is copied.
        unsafe {
            let code = raw::event_error_code(event.0.as_ptr());
            let offsets = sys::rd_kafka_event_topic_partition_list(event.0.as_ptr());
            let partitions = list::elements(offsets)
                .map(|e| (e.topic.into_owned(), e.partition, e.code))
                .collect();
            Some(CommitReply { code, partitions })
        }
    }
}

impl Client {
    /// Subscribes to topics. Names that start with `^` are patterns.
    pub(crate) fn subscribe<'t>(
        &self,
        topics: impl ExactSizeIterator<Item = &'t str>,
    ) -> Result<(), Failure> {
        let list = PartitionList::of(topics.map(|topic| (topic, -1)))?;
        // SAFETY: a live client and list; the list is copied.
        Failure::check(unsafe { sys::rd_kafka_subscribe(self.handle(), list.as_ptr()) as i32 })
    }

    /// Ends the subscription: the client releases all partitions and leaves the group.
    pub(crate) fn unsubscribe(&self) -> Result<(), Failure> {
        // SAFETY: a live client.
        Failure::check(unsafe { sys::rd_kafka_unsubscribe(self.handle()) as i32 })
    }

    /// Returns true if the client has accepted any partition. Waits for librdkafka's main thread.
    pub(crate) fn has_partitions(&self) -> bool {
        let mut list = ptr::null_mut();
        // SAFETY: a live client; the list is ours to free, after its length was read.
        unsafe {
            sys::rd_kafka_assignment(self.handle(), &mut list);
            if list.is_null() {
                return false;
            }
            let count = (*list).cnt;
            sys::rd_kafka_topic_partition_list_destroy(list);
            count > 0
        }
    }

    /// Returns the current rebalance protocol.
    pub(crate) fn protocol(&self) -> Protocol {
        // SAFETY: a live client.
        unsafe { Protocol::of(self.handle()) }
    }

    /// Replaces the assignment; `None` removes all partitions.
    pub(crate) fn assign_all(&self, partitions: Option<&PartitionList>) -> Result<(), Failure> {
        let list = partitions.map_or(ptr::null_mut(), PartitionList::as_ptr);
        // SAFETY: a live client; the list is null or alive, and copied.
        Failure::check(unsafe { sys::rd_kafka_assign(self.handle(), list) as i32 })
    }

    /// Adds partitions to the assignment.
    pub(crate) fn incremental_assign(&self, partitions: &PartitionList) -> Result<(), Failure> {
        // SAFETY: a live client and list, which is copied; the error is ours to free.
        unsafe {
            raw::take_error(sys::rd_kafka_incremental_assign(
                self.handle(),
                partitions.as_ptr(),
            ))
        }
    }

    /// Removes partitions from the assignment.
    pub(crate) fn incremental_unassign(&self, partitions: &PartitionList) -> Result<(), Failure> {
        // SAFETY: as in `incremental_assign`.
        unsafe {
            raw::take_error(sys::rd_kafka_incremental_unassign(
                self.handle(),
                partitions.as_ptr(),
            ))
        }
    }

    /// Pauses partitions, and discards their records that were fetched and not delivered.
    pub(crate) fn pause(&self, partitions: &PartitionList) -> Result<(), Failure> {
        // SAFETY: a live client and list; the list's error fields are written.
        Failure::check(unsafe {
            sys::rd_kafka_pause_partitions(self.handle(), partitions.as_ptr()) as i32
        })
    }

    /// Resumes partitions.
    pub(crate) fn resume(&self, partitions: &PartitionList) -> Result<(), Failure> {
        // SAFETY: as in `pause`.
        Failure::check(unsafe {
            sys::rd_kafka_resume_partitions(self.handle(), partitions.as_ptr()) as i32
        })
    }

    /// Moves the positions of partitions. Records from the old positions are not delivered afterwards. The result for each
    /// partition is its error in the list.
    pub(crate) fn seek(
        &self,
        partitions: &PartitionList,
        timeout: Duration,
    ) -> Result<(), Failure> {
        // SAFETY: as in `pause`; the error is ours to free.
        unsafe {
            raw::take_error(sys::rd_kafka_seek_partitions(
                self.handle(),
                partitions.as_ptr(),
                raw::millis(timeout),
            ))
        }
    }

    /// Fills in each partition's position: one past the last record or transaction marker that a poll has taken, or a
    /// negative number before the first.
    pub(crate) fn positions(&self, partitions: &mut PartitionList) {
        // SAFETY: a live client, and a list that nobody else uses. The call is local and can't fail.
        unsafe { sys::rd_kafka_position(self.handle(), partitions.as_ptr()) };
    }

    /// Requests the number of a topic's partitions; see [`partition_count`].
    pub(crate) fn partition_count(&self, topic: &str, timeout: Duration) -> Result<i32, Failure> {
        // SAFETY: a live client.
        unsafe { partition_count(self.handle(), topic, timeout) }
    }

    /// Returns true if the group has given the partitions to others, or may have.
    pub(crate) fn assignment_lost(&self) -> bool {
        // SAFETY: a live client.
        unsafe { sys::rd_kafka_assignment_lost(self.handle()) != 0 }
    }

    /// Returns the member id and the generation that a commit would have now.
    pub(crate) fn membership(&self) -> Option<(String, i32)> {
        // SAFETY: a live client; the object is ours to free, after its string was copied.
        unsafe {
            let metadata = sys::rd_kafka_consumer_group_metadata(self.handle());
            if metadata.is_null() {
                return None;
            }
            let generation = sys::rd_kafka_consumer_group_metadata_generation_id(metadata);
            let member = raw::owned(sys::rd_kafka_consumer_group_metadata_member_id(metadata));
            sys::rd_kafka_consumer_group_metadata_destroy(metadata);
            Some((member.unwrap_or_default(), generation))
        }
    }

    /// Returns the cluster's id from the metadata that the client already has.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        // SAFETY: a live client; the string is ours to free, after it was copied.
        unsafe {
            let id = sys::rd_kafka_clusterid(self.handle(), 0);
            let copy = raw::owned(id);
            sys::rd_kafka_mem_free(self.handle(), id.cast());
            copy
        }
    }

    /// Submits a commit to librdkafka's thread.
    pub(crate) fn submit_commit(&self, offsets: &PartitionList) -> Result<PendingCommit, Failure> {
        let queue = Queue::new(self);
        // SAFETY: a live client, list (copied) and queue; without a callback the response is an event.
        let code = unsafe {
            sys::rd_kafka_commit_queue(
                self.handle(),
                offsets.as_ptr(),
                queue.0.as_ptr(),
                None,
                ptr::null_mut(),
            ) as i32
        };
        Failure::check(code)?;
        Ok(PendingCommit { queue })
    }

    /// Begins to close the consumer. Rebalance events still arrive on the consumer queue, and need a response until
    /// [`Client::is_closed`].
    pub(crate) fn begin_close(&self) -> Result<(), Failure> {
        // SAFETY: a live client and a queue of its own; the error is ours to free.
        unsafe {
            raw::take_error(sys::rd_kafka_consumer_close_queue(
                self.handle(),
                self.close_queue(),
            ))
        }
    }

    /// Returns true if the consumer is closed: it has left the group, or was not in one.
    pub(crate) fn is_closed(&self) -> bool {
        // SAFETY: a live client.
        unsafe { sys::rd_kafka_consumer_closed(self.handle()) != 0 }
    }

    /// Returns the client's fatal error, if it has one.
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

/// Requests the metadata of one topic, which also refreshes the client's cache. Returns the number of its partitions: 0 if it
/// is missing or not authorized. With `allow.auto.create.topics`, the request may create the topic.
///
/// # Safety
/// `handle` is a live client.
pub(super) unsafe fn partition_count(
    handle: *mut rd_kafka_t,
    topic: &str,
    timeout: Duration,
) -> Result<i32, Failure> {
    // SAFETY: a live client. Only counts are read, since the response's errors may be numbers that their type does not
    // list.
    unsafe {
        read_topic_metadata(handle, topic, timeout, |metadata| {
            match (*metadata).topic_cnt {
                1.. => (*(*metadata).topics).partition_cnt,
                _ => 0,
            }
        })
    }
}

/// Requests the metadata of one topic from any broker. It stays valid while `read` runs.
///
/// # Safety
/// `handle` is a live client.
pub(super) unsafe fn read_topic_metadata<T>(
    handle: *mut rd_kafka_t,
    topic: &str,
    timeout: Duration,
    read: impl FnOnce(*const sys::rd_kafka_metadata) -> T,
) -> Result<T, Failure> {
    let name = raw::c_string(topic)?;
    let mut metadata = ptr::null();
    // SAFETY: a live client and a C string that is copied. The topic is ours to destroy, and so is the response, which is
    // written when the code is 0.
    unsafe {
        let topic = sys::rd_kafka_topic_new(handle, name.as_ptr(), ptr::null_mut());
        if topic.is_null() {
            return Err(Failure::invalid("librdkafka rejects the topic's name"));
        }
        let code = raw::metadata(handle, 0, topic, &mut metadata, raw::millis(timeout));
        sys::rd_kafka_topic_destroy(topic);
        Failure::check(code)?;
        let found = read(metadata);
        sys::rd_kafka_metadata_destroy(metadata);
        Ok(found)
    }
}

/// Sets the OAUTHBEARER token of a consumer or producer.
///
/// # Safety
/// `handle` is a live client.
pub(super) unsafe fn set_token(
    handle: *mut rd_kafka_t,
    token: &str,
    principal: &str,
    lifetime_ms: i64,
    extensions: &[(String, String)],
) -> Result<(), Failure> {
    let (token, principal) = (raw::c_string(token)?, raw::c_string(principal)?);
    let pairs = extensions
        .iter()
        .flat_map(|(name, value)| [name, value])
        .map(|part| raw::c_string(part))
        .collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<_> = pairs.iter().map(|part| part.as_ptr()).collect();
    // librdkafka counts in microseconds.
    let lifetime_ms = lifetime_ms.clamp(0, i64::MAX / 1_000);
    let mut text = ErrorText::new();
    // SAFETY: a live client, C strings and an array of them that live during the call (copied), and a buffer of the
    // given size.
    let code = unsafe {
        sys::rd_kafka_oauthbearer_set_token(
            handle,
            token.as_ptr(),
            lifetime_ms,
            principal.as_ptr(),
            pointers.as_mut_ptr(),
            pointers.len(),
            text.as_mut_ptr(),
            text.capacity(),
        ) as i32
    };
    Failure::check(code).map_err(|failure| Failure {
        text: match text.read() {
            // librdkafka's message quotes the token.
            text if code == INVALID_ARG && !text.starts_with(EXPIRED_TOKEN_PREFIX) => {
                BAD_TOKEN.to_owned()
            }
            text => text,
        },
        ..failure
    })
}

const INVALID_ARG: i32 = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR__INVALID_ARG as i32;

/// The prefix of librdkafka's message about an expired token, which contains only two timestamps.
const EXPIRED_TOKEN_PREFIX: &str = "Must supply an unexpired token";

const BAD_TOKEN: &str = "the token or an extension contains invalid characters (RFC 7628, 3.1), or an extension is named `auth` or has \
     no name";

/// Reports to a consumer or producer that no token is available.
///
/// # Safety
/// `handle` is a live client.
pub(super) unsafe fn set_token_failure(
    handle: *mut rd_kafka_t,
    reason: &str,
) -> Result<(), Failure> {
    let reason = raw::c_string(reason)?;
    // SAFETY: a live client and a C string that is copied.
    Failure::check(unsafe {
        sys::rd_kafka_oauthbearer_set_token_failure(handle, reason.as_ptr()) as i32
    })
}

/// A librdkafka queue, released on drop.
pub(super) struct Queue(pub(super) NonNull<rd_kafka_queue_t>);

// SAFETY: librdkafka's queues may be used from any thread.
unsafe impl Send for Queue {}
// SAFETY: as for `Send`: each queue has a lock.
unsafe impl Sync for Queue {}

/// A librdkafka event, freed on drop.
pub(super) struct Event(pub(super) NonNull<sys::rd_kafka_event_t>);

impl Queue {
    pub(super) fn new(client: &Client) -> Self {
        // SAFETY: a live client.
        unsafe { Self::of(client.handle()) }
    }

    /// # Safety
    /// `client` is alive, and outlives the queue.
    pub(super) unsafe fn of(client: *mut rd_kafka_t) -> Self {
        // SAFETY: a live client; librdkafka aborts rather than return null without memory.
        let queue = unsafe { sys::rd_kafka_queue_new(client) };
        Self(NonNull::new(queue).expect("librdkafka's allocator never returns null"))
    }

    pub(super) fn next(&self, timeout: Duration) -> Option<Event> {
        // SAFETY: a live queue; the event is ours to free.
        NonNull::new(unsafe { sys::rd_kafka_queue_poll(self.0.as_ptr(), raw::millis(timeout)) })
            .map(Event)
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        // SAFETY: owned, destroyed once; librdkafka drops any response that arrives later.
        unsafe { sys::rd_kafka_queue_destroy(self.0.as_ptr()) };
    }
}

impl Drop for Event {
    fn drop(&mut self) {
        // SAFETY: owned, destroyed once.
        unsafe { sys::rd_kafka_event_destroy(self.0.as_ptr()) };
    }
}
