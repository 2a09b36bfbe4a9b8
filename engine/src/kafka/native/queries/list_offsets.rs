//! ListOffsets requests, which start on librdkafka's main thread.
//!
//! `rd_kafka_ListOffsets` (2.16.0) arms a timer and a metadata observer, and then looks up the leaders on the caller's
//! thread. If either fires meanwhile, the main thread frees the same operation. Called on the main thread, it has no such
//! race. No API runs code there, but a queue's event callback runs on the thread that enqueues:
//!
//! ```text
//!   caller:       push the request --> submit a trigger: an admin request with a timeout of zero
//!   main thread:  fail the trigger --> enqueue its result --> callback --> rd_kafka_ListOffsets
//! ```
//!
//! librdkafka's header forbids calls in that callback, since the thread may hold any lock. `rd_kafka_admin_worker` holds
//! only that of the trigger queue, which the call doesn't use. `docs/decisions/0005-facts-about-librdkafka.md` has the
//! alternatives.

use std::ffi::c_void;
use std::ptr;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use rdkafka_sys::{self as sys, rd_kafka_admin_op_t, rd_kafka_t};

use super::{Client, Failure, OffsetSpec, Options, Queue, array, raw, wait_for_result};
use crate::kafka::native::list::{self, Element, PartitionList};

/// The timeout of the wake-up request, whose response is ignored.
const WAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// The arguments of one call.
struct Request {
    partitions: PartitionList,
    options: Options,
    results: Arc<Queue>,
}

/// The requests that wait for the main thread. Drop it before its client is destroyed.
pub(in crate::kafka::native) struct OffsetRequests {
    /// The results of the triggers.
    triggers: Queue,
    sender: Sender<Request>,
    /// The callback's data.
    receiver: Arc<Receiver<Request>>,
}

impl OffsetRequests {
    fn new(client: &Client) -> Self {
        let (sender, receiver) = crossbeam_channel::unbounded();
        let requests = Self {
            triggers: Queue::new(client),
            sender,
            receiver: Arc::new(receiver),
        };
        let (queue, data) = (
            requests.triggers.0.as_ptr(),
            Arc::as_ptr(&requests.receiver),
        );
        // SAFETY: a live queue. `drop` removes the callback before it frees the data.
        unsafe {
            sys::rd_kafka_queue_cb_event_enable(queue, Some(on_trigger), data.cast_mut().cast());
        }
        requests
    }

    fn submit(&self, client: &Client, request: Request) -> Result<(), Failure> {
        let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECLUSTER;
        let expired = Options::new(client, operation, Duration::ZERO)?;
        expired.set_timeout_millis(0)?;
        // This can't fail, since `self` has the receiver.
        let _ = self.sender.send(request);
        // The callback runs only for an event in an empty queue.
        while self.triggers.next(Duration::ZERO).is_some() {}
        // SAFETY: live client, options and queue.
        unsafe {
            sys::rd_kafka_DescribeCluster(
                client.handle(),
                expired.0.as_ptr(),
                self.triggers.0.as_ptr(),
            );
        }
        Ok(())
    }
}

impl Drop for OffsetRequests {
    fn drop(&mut self) {
        // SAFETY: a live queue. The call takes the queue's lock, so it waits for a running callback.
        unsafe {
            sys::rd_kafka_queue_cb_event_enable(self.triggers.0.as_ptr(), None, ptr::null_mut());
        }
    }
}

unsafe extern "C" fn on_trigger(client: *mut rd_kafka_t, data: *mut c_void) {
    // SAFETY: librdkafka passes back the pointer of `OffsetRequests::new`.
    let requests = unsafe { &*data.cast::<Receiver<Request>>() };
    for request in requests.try_iter() {
        // SAFETY: a live client, on its main thread. The list and the options are copied, and a response to a destroyed
        // queue is dropped.
        unsafe {
            sys::rd_kafka_ListOffsets(
                client,
                request.partitions.as_ptr(),
                request.options.0.as_ptr(),
                request.results.0.as_ptr(),
            );
        }
    }
}

impl Client {
    /// Returns one offset of each partition's log. The list has [`OffsetSpec::as_offset`] in place of offsets.
    pub(crate) fn log_offsets<T>(
        &self,
        partitions: PartitionList,
        spec: OffsetSpec,
        timeout: Duration,
        mut read: impl FnMut(Element<'_>) -> T,
    ) -> Result<Vec<T>, Failure> {
        let timeout = timeout + self.any_broker.fetch_wait;
        let results = self.request_offsets(partitions, spec, timeout)?;
        let event = wait_for_result(&results, timeout)?;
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

    /// Makes librdkafka fetch these partitions now. `partitions` has [`OffsetSpec::as_offset`] in place of offsets.
    ///
    /// A broker thread sleeps for up to a second if it had nothing to fetch, and a resume or seek does not wake it
    /// (2.16.0, `rd_kafka_broker_consumer_serve`). A request does. This one is small, and its response is dropped.
    pub(crate) fn wake_fetchers(&self, partitions: PartitionList) -> Result<(), Failure> {
        self.request_offsets(partitions, OffsetSpec::Earliest, WAKE_TIMEOUT)
            .map(drop)
    }

    /// Submits a request without waiting. Returns the queue for its result.
    fn request_offsets(
        &self,
        partitions: PartitionList,
        spec: OffsetSpec,
        timeout: Duration,
    ) -> Result<Arc<Queue>, Failure> {
        let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTOFFSETS;
        let options = Options::new(self, operation, timeout)?;
        // The request's default is read_uncommitted, whatever the client's `isolation.level`.
        if spec == OffsetSpec::LastStable {
            let level = sys::rd_kafka_IsolationLevel_t::RD_KAFKA_ISOLATION_LEVEL_READ_COMMITTED;
            // SAFETY: live options; the caller owns the returned error.
            unsafe {
                raw::take_error(sys::rd_kafka_AdminOptions_set_isolation_level(
                    options.0.as_ptr(),
                    level,
                ))?;
            }
        }
        let results = Arc::new(Queue::new(self));
        let request = Request {
            partitions,
            options,
            results: Arc::clone(&results),
        };
        self.offset_requests()
            .get_or_insert_with(|| OffsetRequests::new(self))
            .submit(self, request)?;
        Ok(results)
    }
}
