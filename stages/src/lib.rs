#![doc = include_str!("../README.md")]
#![cfg_attr(not(feature = "test-kit"), allow(dead_code, unused_imports))]

mod application;
mod assignor;
pub mod changelog;
mod error;
mod fold;
#[cfg(feature = "test-kit")]
mod harness;
mod logic;
mod message;
mod partitioner;
mod required_topics;
mod running;
mod source_watch;
mod stage;
mod state;
mod step;
pub mod store;
mod time;
mod topic;
mod topics;
mod upstream;
mod wiring;

pub use keyway;
pub use keyway::decode::{Bytes, Decode, Encode, Json, OrNull, Utf8, json};
pub use keyway::{Causal, ClientConfig, Reason};

pub use application::Application;
pub use error::{Fault, StageError};
pub use fold::{QueryError, Restore};
#[cfg(feature = "test-kit")]
pub use harness::Harness;
pub use message::{Message, Tick, Wake};
pub use partitioner::Partitioner;
pub use required_topics::RequiredTopic;
pub use running::Running;
pub use stage::Stage;
pub use state::State;
pub use step::{IntoEmissions, IntoStep, Step};
#[cfg(feature = "fjall")]
pub use store::Fjall;
pub use store::Memory;
pub use time::WAKE_HEADER;
pub use topic::{Codec, Emission, Topic};

/// Ignores lock poisoning. The application's logic never runs under a lock.
fn ignore_poison<G>(lock: std::sync::LockResult<G>) -> G {
    lock.unwrap_or_else(std::sync::PoisonError::into_inner)
}
