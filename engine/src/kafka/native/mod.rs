//! Safe wrappers around librdkafka, containing every `unsafe` block of the project.
//!
//! Policy lives in the parent module; this module only calls librdkafka. The calls are sound because of these rules:
//!
//! - **One owner.** A [`Client`] owns the native handle. The closer thread destroys it once, when no record uses it and
//!   no call is in progress ([`Client::is_unused`]).
//! - **Counted users.** A [`NativeRecord`] is counted from the moment when it is received until its message is destroyed. A
//!   call from another thread needs a [`Call`], and there is none after closing began.
//! - **Shared producers.** An `Arc` counts the owners of a [`NativeProducer`], and nothing points into it.
//! - **Unregistered first.** A client with a password is listed in `credentials.rs`, and leaves that list before it is
//!   destroyed.
//! - **Callbacks queue and return.** They run inside a poll. They hold no lock while librdkafka's code runs, and call
//!   none of its functions except `rd_kafka_queue_yield` (see `callbacks.rs`). The one in `queries/list_offsets.rs`
//!   is the exception.
//! - **Codes are integers.** A broker may send an error code that the bindings' enum lacks. Reading it as that enum
//!   would be undefined behaviour, so `raw.rs` reads integers.
//!
//! The workspace denies `unsafe_code`, and this folder is the exception.
#![allow(unsafe_code)]

mod callbacks;
mod client;
mod credentials;
#[cfg(any(feature = "ssl", feature = "ssl-vendored"))]
mod exit;
mod group;
mod list;
mod message;
mod mock;
mod partitioner;
pub(super) mod prefetch;
mod producer;
mod properties;
mod queries;
mod raw;
mod topic_handles;
mod transactions;
mod verification;

pub(crate) use callbacks::CallbackEvent;
pub(crate) use client::{Batch, Call, Client, MessageFailure};
#[cfg(feature = "serde")]
pub(crate) use credentials::rotate_credentials;
#[cfg(any(feature = "ssl", feature = "ssl-vendored"))]
pub(super) use exit::free_thread_state;
pub(crate) use group::{CommitReply, PendingCommit, Protocol};
pub(crate) use list::{Element, PartitionList};
#[cfg(test)]
pub(crate) use message::HeaderSource;
pub(crate) use message::NativeRecord;
pub(crate) use mock::MockCluster;
pub(crate) use partitioner::Partitioner;
pub use partitioner::{crc32_partition_of, partition_of};
pub(crate) use producer::{
    BatchReport, NativeProducer, Outgoing, PlainMessages, ProducerEvent, PurgeScope, RawHeader,
};
pub(crate) use properties::property_names;
pub use queries::acls::Rights;
pub(crate) use queries::cross_check::CROSS_CHECK_INTERVAL;
pub(crate) use queries::describe::Description;
pub use queries::describe::MemberAssignment;
pub(crate) use queries::{NativeTopic, OffsetSpec};
pub(crate) use raw::{Failure, name_of};
pub(crate) use transactions::{GroupMetadata, StepFailure};

/// Without OpenSSL a thread has no such state.
#[cfg(not(any(feature = "ssl", feature = "ssl-vendored")))]
pub(super) fn free_thread_state() {}
