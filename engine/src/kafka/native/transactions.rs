//! librdkafka's transaction calls, and the consumer group metadata that transactional offsets need.

use std::ptr::NonNull;
use std::time::Duration;

use rdkafka_sys::{self as sys, rd_kafka_consumer_group_metadata_t, rd_kafka_error_t};

use super::client::Client;
use super::list::PartitionList;
use super::producer::NativeProducer;
use super::raw::{self, Failure};

/// The member id and generation at one moment. The coordinator checks a transaction's offsets against them.
pub(crate) struct GroupMetadata(NonNull<rd_kafka_consumer_group_metadata_t>);

// SAFETY: the object owns all that it points to, and is only read after it was made.
unsafe impl Send for GroupMetadata {}

impl Drop for GroupMetadata {
    fn drop(&mut self) {
        // SAFETY: owned, destroyed once.
        unsafe { sys::rd_kafka_consumer_group_metadata_destroy(self.0.as_ptr()) };
    }
}

/// The error of a step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StepFailure {
    pub(crate) failure: Failure,
    /// True if calling the same step again resumes it.
    pub(crate) is_retriable: bool,
}

impl Client {
    /// Returns the current member id and generation; `None` if librdkafka has no group.
    pub(crate) fn group_metadata(&self) -> Option<GroupMetadata> {
        // SAFETY: a live client; the object is ours.
        NonNull::new(unsafe { sys::rd_kafka_consumer_group_metadata(self.handle()) })
            .map(GroupMetadata)
    }
}

impl NativeProducer {
    /// Initializes the transactional id. The coordinator first ends any open transaction of an earlier producer with
    /// that id.
    pub(crate) fn init_transactions(&self, timeout: Duration) -> Result<(), StepFailure> {
        self.connect(timeout);
        // SAFETY: a live producer; the error is ours to free.
        unsafe {
            take_step_error(sys::rd_kafka_init_transactions(
                self.handle(),
                raw::millis(timeout),
            ))
        }
    }

    pub(crate) fn begin_transaction(&self) -> Result<(), StepFailure> {
        // SAFETY: a live producer; the returned error is ours to free.
        unsafe { take_step_error(sys::rd_kafka_begin_transaction(self.handle())) }
    }

    pub(crate) fn send_offsets(
        &self,
        offsets: &PartitionList,
        group: &GroupMetadata,
        timeout: Duration,
    ) -> Result<(), StepFailure> {
        // SAFETY: a live producer; the list and metadata live during the call, which copies them. The error is ours to
        // free.
        unsafe {
            take_step_error(sys::rd_kafka_send_offsets_to_transaction(
                self.handle(),
                offsets.as_ptr(),
                group.0.as_ptr(),
                raw::millis(timeout),
            ))
        }
    }

    pub(crate) fn commit_transaction(&self, timeout: Duration) -> Result<(), StepFailure> {
        // SAFETY: a live producer; the returned error is ours to free.
        unsafe {
            take_step_error(sys::rd_kafka_commit_transaction(
                self.handle(),
                raw::millis(timeout),
            ))
        }
    }

    pub(crate) fn abort_transaction(&self, timeout: Duration) -> Result<(), StepFailure> {
        // SAFETY: a live producer; the returned error is ours to free.
        unsafe {
            take_step_error(sys::rd_kafka_abort_transaction(
                self.handle(),
                raw::millis(timeout),
            ))
        }
    }
}

/// # Safety
/// As [`raw::take_error`].
unsafe fn take_step_error(error: *mut rd_kafka_error_t) -> Result<(), StepFailure> {
    if error.is_null() {
        return Ok(());
    }
    // SAFETY: not null, and alive until it is taken.
    let (is_retriable, outcome) = unsafe {
        let is_retriable = sys::rd_kafka_error_is_retriable(error) != 0;
        (is_retriable, raw::take_error(error))
    };
    outcome.map_err(|failure| StepFailure {
        failure,
        is_retriable,
    })
}
