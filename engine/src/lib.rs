// The first definition of a link counts, so these win over the README's.
#![cfg_attr(feature = "book", doc = "[start]: book::start\n[index]: book\n\n")]
#![doc = include_str!("../README.md")]
// The cluster in memory and the workers without threads serve only `TestEngine`.
#![cfg_attr(keyway_no_test_kit, allow(dead_code, unused_imports))]

// The book's code needs other crates, so `examples/src/book.rs` tests it.
#[cfg(all(feature = "book", doc, not(doctest)))]
include!(concat!(env!("OUT_DIR"), "/book.rs"));

mod announce;
mod answer;
mod as_text;
mod budget;
mod build_error;
mod builder;
mod causal;
mod circuit;
mod clock;
mod cluster;

mod context;
pub mod dead_letters;
pub mod decode;
mod engine;
mod failure;
mod floods;
#[cfg(feature = "serde")]
#[doc(hidden)]
pub mod for_command;
pub mod group;
mod handler;
mod health;
pub mod hooks;
mod intervention;
mod jobs;
mod kafka;
mod limits;
mod member;
pub mod metrics;
mod nearest;
mod observer;
mod outcome;
mod output;
mod owned;
mod panics;

mod record;
mod replies;
mod retry;
mod riders;
mod route;
mod runbook;
mod settings;
mod start_error;
mod status;
mod stop;
mod stream;
mod subscription;
pub mod testing;
pub mod trace;
#[cfg(feature = "serde")]
mod units;
mod versions;
mod waiting;
mod workers;

pub use keyway_causal as causality;
pub use keyway_core::{Exhausted, Ordering};
pub use keyway_offsets as offsets;
pub use keyway_rider as rider;
pub use keyway_rider::{BadMetadata, Rider, RiderState, Update};
pub use rdkafka;
pub use rdkafka::ClientConfig;

pub use answer::Answer;
pub use build_error::BuildError;
#[cfg(feature = "serde")]
pub use builder::settings::Settings;
pub use builder::{Builder, Keyway};
pub use causal::{Causal, CausalStatus, Cause, HeldHead};
pub use circuit::{Circuit, CircuitStatus};
pub use context::{Fence, RecordId};
pub use dead_letters::DeadLetters;
pub use engine::Engine;
pub use failure::Failure;
pub use health::{Health, NotReady, Stuck};
pub use intervention::{Intervention, InterventionError};
pub use kafka::{
    ClientError, ConfigError, DeniedWhat, ErrorCode, OauthToken, TopicPartition, partition_of,
};
pub use limits::{LimitError, Limits, Rate};
pub use observer::Observer;
pub use outcome::{BatchOutcome, Outcome, Reason};
#[cfg(feature = "json")]
pub use output::NotJson;
pub use output::Output;
pub use record::{Header, Record, UnreadableHeaders};
pub use retry::Retry;
pub use riders::{Assigned, RiderContext, RiderReason};
pub use route::Route;
pub use settings::{CommitMode, MapsWithoutEpoch, StartAt};
pub use start_error::StartError;
pub use status::{PartitionStatus, RouteStatus, Status, Trouble, TroubleKind, Window};
pub use stop::{CommitError, Report, StopReason};
pub use stream::{Ack, RecordStream};
pub use trace::Tracing;
pub use versions::Versions;
