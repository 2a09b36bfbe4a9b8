#![doc = include_str!("../README.md")]

// check: soak
mod bitmap;
mod codec;
mod error;
mod hole_map;
mod limits;
mod offset;
mod picture;
mod progress;
mod selector;
pub mod text;
mod tracker;

pub use codec::{
    Bound, Decoded, Encoded, Encoding, Partition, Payload, decode_payload, encode, encode_compact,
    encode_payload, encode_progress, plain_text_len,
};
pub use error::{
    DecodeError, InvalidMap, InvalidRatio, NotCanonical, TextFault, TrailingData, ZstdFault,
};
pub use hole_map::HoleMap;
pub use limits::{DEFAULT_CAP_CHARS, DEFAULT_MAX_WINDOW, Limits, ThresholdRatio};
pub use offset::{Offset, OffsetRange};
pub use picture::picture;
pub use progress::{KeyOffset, Progress};
pub use selector::KeySelector;
pub use tracker::{Received, Tracker};
