//! The hole map: which records at or above a partition's committed offset are complete.
//!
//! Hooks and the test kit give you a [`HoleMap`], and [`rider::read`](crate::rider::read) decodes the one in a commit.
//! [`picture`] draws it as a line of text. With deferred keys, a [`Progress`] has the map and the offsets of those keys.

pub use keyway_offsets::{
    DEFAULT_MAX_WINDOW, DecodeError, Decoded, Encoding, HoleMap, InvalidMap, KeyOffset, Offset,
    OffsetRange, Partition, Progress, picture,
};
