//! Decodes a commit's offset metadata outside the engine: its [`Rider`](crate::Rider) and its hole map.
//!
//! ```
//! use keyway::Rider;
//! use keyway::offsets::{DEFAULT_MAX_WINDOW, Offset};
//!
//! /// Returns the rider of a commit that a Kafka client has fetched.
//! fn rider_of(offset: i64, metadata: &str) -> Option<Rider> {
//!     Some(keyway::rider::read(Offset::new(offset)?, metadata.as_bytes(), DEFAULT_MAX_WINDOW).rider)
//! }
//! # assert_eq!(rider_of(7, ""), Some(Rider::None));
//! ```
//!
//! To write a rider, use [`Builder::rider`](crate::Builder::rider).

pub use keyway_rider::{Metadata, MetadataError, TextFormat, read};
