//! The rider types: [`RiderBytes`] for writing and [`Rider`] for reading.

use thiserror::Error;

use crate::envelope::MAX_RIDER_BYTES;

/// A rider that can be written: 1 to [`MAX_RIDER_BYTES`] bytes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RiderBytes(Vec<u8>);

/// The error for bytes that are not a valid rider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum InvalidRider {
    /// There are no bytes. An empty rider in an envelope means that a rider was dropped.
    #[error("a rider needs at least one byte; for no rider return `None`")]
    Empty,
    /// There are more bytes than an envelope can hold.
    #[error("the rider has {bytes} bytes, and the maximum is {MAX_RIDER_BYTES}")]
    TooLong {
        /// The length in bytes.
        bytes: usize,
    },
}

impl RiderBytes {
    /// Returns a rider with these bytes.
    ///
    /// # Errors
    /// If there are none, or too many for an envelope.
    pub fn new(bytes: Vec<u8>) -> Result<Self, InvalidRider> {
        match bytes.len() {
            0 => Err(InvalidRider::Empty),
            len if len > MAX_RIDER_BYTES => Err(InvalidRider::TooLong { bytes: len }),
            _ => Ok(Self(bytes)),
        }
    }

    /// Returns the bytes.
    pub fn as_slice(&self) -> &[u8] {
        &self.0
    }
}

/// The rider in a commit: application bytes stored in the offset metadata.
#[doc(alias = "commit metadata")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Rider {
    /// There is no rider, since the writer had none.
    #[default]
    None,
    /// The writer had a rider, but could not write it.
    Dropped,
    /// The rider, which is never empty.
    Present(Vec<u8>),
    /// The offset metadata can't be decoded, or belongs to another log.
    Unreadable,
}

impl Rider {
    /// Returns the bytes of the rider, if there is one.
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Present(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns the name in the output of the `keyway` command.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Dropped => "dropped",
            Self::Present(_) => "present",
            Self::Unreadable => "unreadable",
        }
    }
}
