// The README links to files, which rustdoc lacks. The first definition of a link counts, so the book's pages win if
// they are built, and otherwise the targets after them.
#![cfg_attr(
    feature = "book",
    doc = "[start]: book::start",
    doc = "[index]: book",
    doc = "[riders]: book::riders",
    doc = "[causal]: book::causal",
    doc = "[stuck]: book::key_isolation"
)]
//! [start]: #the-manual
//! [index]: #the-manual
//! [riders]: Builder::rider
//! [causal]: Causal
//! [stuck]: Builder::defer_keys
//!
#![doc = include_str!("../README.md")]
//!
//! # The API by task
//!
//! | to | use |
//! |---|---|
//! | configure and start a consumer | [`Keyway::connect`], [`Builder`], [`StartAt`] |
//! | write a handler | [`Builder::async_handler`], [`Builder::handler`], [`Record`], [`Outcome`], [`Failure`] |
//! | deserialize keys and values | [`decode`] |
//! | handle records in batches | [`Builder::async_batch_handler`], [`BatchOutcome`] |
//! | pull records from a stream | [`RecordStream`], [`Ack`], [`Flush`] |
//! | choose what stays in order | [`Ordering`], [`Builder::order_by`] |
//! | give a topic its own handler and settings | [`Route`] |
//! | retry with backoff, then write to a dead-letter topic | [`Retry`], [`DeadLetters`] |
//! | pause during an outage, with a circuit breaker | [`Circuit`] |
//! | limit the rate or the concurrency | [`Rate`], [`Adaptive`], [`Limits`] |
//! | isolate tenants from each other | [`Tenants`] |
//! | produce records, at least once or exactly once | [`Output`], [`CommitMode`] |
//! | store your own bytes with each commit | [`Builder::rider_state`], [`Builder::rider`], [`Record::rider`] |
//! | order records across topics | [`Causal`] |
//! | pause, resume or shut down gracefully | [`Engine`], [`Report`] |
//! | monitor a consumer | [`Health`], [`Status`], [`Observer`], [`Tracing`], [`metrics`] |
//! | retry or give up a stuck record over HTTP | [`Engine::answer_admin`], [`AdminApi`] |
//! | read or reset a group's offsets | [`group::Group`] |
//! | test without a broker | [`testing`] |
#![cfg_attr(
    not(feature = "book"),
    doc = "
# The manual

The feature `book` adds the manual to these pages, with Getting started as `keyway::book::start`. In your own crate, run:

```sh
cargo add keyway --features book
cargo doc --package keyway --no-deps --open
```

In a clone of Keyway, read `docs/`, or run `mdbook build --open` for a book with search."
)]
// The in-memory cluster and the inline workers are used only by `TestEngine`.
#![cfg_attr(not(feature = "test-kit"), allow(dead_code, unused_imports))]

// The book's code needs other crates, so `examples/src/book.rs` tests it.
#[cfg(all(feature = "book", doc, not(doctest)))]
include!(concat!(env!("OUT_DIR"), "/book.rs"));

mod admin;
mod api;
mod base;
pub mod causality;
mod cluster;
mod config;
mod engine;
pub mod group;
mod kafka;
mod member;
pub mod offsets;
pub mod rider;
mod status;
pub mod testing;
mod workers;

pub use api::{dead_letters, decode, hooks, trace};
pub use base::metrics;

/// What the workspace's other crates need beyond the public API. Not under semver.
#[doc(hidden)]
pub mod __private {
    pub use crate::admin::{
        all_groups, auto_create_topic, available_log_ranges, describe_group, group_rights,
        topic_rights, topics_matching, transaction_log_error,
    };
    pub use crate::engine::admin_api::{
        AdminHooks, AdminRequest, Hosts, Token, admin_api, answer_admin, host_name, set_limits,
    };
    #[cfg(feature = "serde")]
    pub use crate::engine::for_command::*;
    pub use crate::engine::for_receipts::*;
    pub use crate::engine::for_stages::*;
    pub use crate::kafka::{Rights, certificates};
    #[cfg(feature = "test-kit")]
    pub use crate::testing::engine::cluster::admin as test_kit;
}

pub use http;
pub use keyway_causal::TopicId;
pub use keyway_core::{Adaptive, Exhausted, LimitReason, Ordering};
pub use keyway_offsets::KeySelector;
pub use keyway_rider::{BadMetadata, MapFormat, Rider, Update};
pub use rdkafka;
pub use rdkafka::ClientConfig;

pub use admin::fetch_topic_id;
pub use api::causal_status::{CausalStatus, Cause, HeldHead};
pub use api::context::{Fence, RecordId};
pub use api::dead_letters::DeadLetters;
pub use api::errors::build::BuildError;
pub use api::errors::stop::{CommitError, Report, StopReason};
pub use api::failure::{Failure, FailureAction};
pub use api::hooks::versions::Versions;
pub use api::observer::Observer;
pub use api::origin::RecordOrigin;
pub use api::outcome::{BatchOutcome, Outcome, Reason};
#[cfg(feature = "json")]
pub use api::output::NotJson;
pub use api::output::{IntoTopic, Output};
pub use api::record::{Header, Record, UnreadableHeaders};
#[cfg(feature = "serde")]
pub use api::rider::serde_state::{OldState, RiderError, SerdeState};
pub use api::rider::{Assigned, IntoRiderState, RiderContext, RiderReason, RiderState};
pub use api::stream::{Ack, Flush, RecordStream};
pub use api::trace::Tracing;
pub use cluster::start_error::StartError;
pub use config::causal::Causal;
pub use config::circuit_breaker::{Circuit, CircuitStatus};
pub use config::limits::{LimitError, Limits, Rate};
pub use config::resolved::{CommitMode, MapsWithoutEpoch, StartAt};
pub use config::retry::Retry;
pub use config::route::Route;
pub use config::tenants::Tenants;
pub use engine::Engine;
pub use engine::admin_api::{AdminApi, AdminApiError};
#[cfg(feature = "serde")]
pub use engine::builder::settings::Settings;
pub use engine::builder::{Builder, Keyway};
#[cfg(all(feature = "signal", unix))]
pub use engine::signal::shutdown_signal;
pub use kafka::{
    ClientError, ConfigError, DeniedWhat, ErrorCode, OauthToken, TopicPartition, partition_of,
};
pub use status::health::{Health, NotReady, Stuck};
pub use status::http::Answer;
pub use status::intervention::{Intervention, InterventionError};
pub use status::snapshot::{
    DeferredStatus, PartitionStatus, RouteStatus, Status, Trouble, TroubleKind, Window,
};
