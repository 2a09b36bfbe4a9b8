#![doc = include_str!("../README.md")]

mod commit_text;
mod complete;
pub mod descriptor;
mod envelope;
pub mod ledger;
mod map_format;
mod metadata;
pub mod pruned;
mod rider;
mod scrub;
mod sections;
mod state;
// check: soak
pub mod varint;

pub use commit_text::{
    CommitMap, CommitText, Offer, Rung, guaranteed_bytes, most_bytes, rider_chars,
};
pub use complete::{NotCompleted, WithComplete, with_complete_for};
pub use envelope::{EnvelopeFault, MAX_RIDER_BYTES};
pub use map_format::MapFormat;
pub use metadata::{BadMetadata, Metadata, MetadataError, TextFormat, bound_of, read};
pub use rider::{InvalidRider, Rider, RiderBytes};
pub use scrub::without_rider;
pub use sections::Sections;
pub use state::{CellState, StateCell, StateFault, StateSnapshot, Update};
