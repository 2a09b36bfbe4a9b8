//! Safe types around librdkafka, with every `unsafe` block of the project.
//!
//! The files beside this folder make the decisions; these files only call librdkafka. The calls are sound because of these
//! rules:
//!
//! - **One owner.** A [`Client`] owns the native handle. The closer thread destroys it once, when no record uses it and no call
//!   is inside it ([`Client::quiet`]).
//! - **Counted users.** A [`NativeRecord`] is counted from the moment when it is received until its message is destroyed. A
//!   call from another thread needs a [`Call`], and there is none after closing began.
//! - **Shared producers.** An `Arc` counts the owners of a [`NativeProducer`], and nothing points into it.
//! - **Callbacks store and return.** They run inside a poll. They hold no lock while librdkafka's code runs, and call none of
//!   its functions except `rd_kafka_queue_yield` (see `callbacks.rs`).
//! - **Codes are numbers.** A broker may send an error number that the bindings' enum does not have. As that enum it would be
//!   undefined behaviour, so `raw.rs` reads integers.
//!
//! The workspace denies `unsafe_code`, and this folder is the exception.
#![allow(unsafe_code)]

mod callbacks;
mod client;
#[cfg(any(feature = "ssl", feature = "ssl-vendored"))]
mod exit;
mod group;
mod list;
mod message;
mod mock;
mod partitioner;
mod producer;
mod properties;
mod queries;
mod raw;
mod transactions;

pub(crate) use callbacks::Stashed;
pub(crate) use client::{Batch, Call, Client, MessageFailure};
pub(crate) use group::{CommitReply, HandOver, Protocol};
pub(crate) use list::{Element, PartitionList};
#[cfg(test)]
pub(crate) use message::HeaderSource;
pub(crate) use message::NativeRecord;
pub(crate) use mock::MockCluster;
pub use partitioner::partition_of;
pub(crate) use producer::{NativeProducer, Outgoing, RawHeader, Said};
pub(crate) use properties::property_names;
pub use queries::rights::Rights;
pub(crate) use queries::{Description, OffsetSpec};
pub(crate) use raw::{Failure, name_of};
pub(crate) use transactions::{GroupMetadata, StepFailure};
