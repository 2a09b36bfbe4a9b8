//! Codecs for typed keys and values.
//!
//! A codec ([`Decode`]) turns bytes into a value; [`value`] and [`typed`] put codecs in front of a handler:
//!
//! ```
//! use keyway::{Outcome, Record, Route, decode};
//!
//! let route = Route::handler(decode::value(decode::Utf8, |record: &Record, order: String| {
//!     println!("{}: {order}", record.id());
//! }));
//! ```
//!
//! A record that can't be decoded is not retried, since it would fail again. It fails as with [`Failure::give_up`](crate::Failure::give_up),
//! with the codec's error. The route's [`Retry`](crate::Retry) decides what follows:
//!
//! | [`Retry::then`](crate::Retry::then) | the record |
//! |---|---|
//! | [`Exhausted::Hold`](crate::Exhausted::Hold) (default) | is on hold: its key waits for an operator, and nothing is lost |
//! | [`Exhausted::DeadLetter`](crate::Exhausted::DeadLetter) | goes to the dead-letter topic |
//! | [`Exhausted::Skip`](crate::Exhausted::Skip) | is skipped |
//! | [`Exhausted::Stop`](crate::Exhausted::Stop) | stops the engine |
//!
//! A codec that depends on a service returns [`Reason::unavailable`] while that is down. The record then waits, and
//! uses no attempt.
//!
//! Handlers can call codecs themselves, with the same effect: use
//! [`Record::value_as`], [`Record::key_as`] and, with the feature `json`, `Record::json`.
//!
//! The error is written to the log, passed to the [`Observer`](crate::Observer) and stored in the dead letter, so the
//! codecs of this module never quote the record. Yours should do the same: the errors of `serde_json`, for example,
//! contain the offending value.
//!
//! Any function of bytes that returns a `Result` is a codec:
//!
//! ```
//! # use keyway::{Record, Route, decode};
//! let number = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes);
//! let route = Route::handler(decode::typed(decode::Utf8, number, |_: &Record, user: String, total: u64| {
//!     println!("{user}: {total}");
//! }));
//! ```

mod codecs;
mod encode;
mod handlers;
mod record;

use std::fmt;

pub use self::codecs::{Bytes, OrNull, Utf8};
#[cfg(feature = "json")]
pub use self::codecs::{Json, json};
pub use self::encode::Encode;
pub use self::handlers::{Decoded, typed, typed_async, value, value_async};
pub use self::record::Undecodable;
use crate::api::outcome::Reason;
use crate::api::record::Record;

/// A deserializer for the bytes of a key or a value. Every `Fn(&[u8]) -> Result<T, E>` is one.
#[doc(alias = "Deserializer")]
pub trait Decode: Send + Sync + 'static {
    /// The decoded type.
    type Output;

    /// Decodes a key or a value.
    ///
    /// # Errors
    /// When the bytes are not a valid encoding of the type.
    fn decode(&self, bytes: &[u8]) -> Result<Self::Output, Reason>;

    /// Decodes the bytes of a record's key or value. Override it if the codec needs more of the record, such as a header.
    ///
    /// # Errors
    /// As [`decode`](Self::decode), which it calls by default.
    fn decode_in(
        &self,
        bytes: &[u8],
        _record: &Record,
        _part: Part,
    ) -> Result<Self::Output, Reason> {
        self.decode(bytes)
    }

    /// Decodes a null key or value, which differs from an empty one. [`OrNull`] returns `None`.
    ///
    /// # Errors
    /// Always, unless the codec overrides this method.
    fn decode_null(&self) -> Result<Self::Output, Reason> {
        Err("it is null".into())
    }
}

/// The part of a record that is decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Key => "key",
            Self::Value => "value",
        })
    }
}

/// Returns true if the bytes start like Confluent's wire format: a zero, then a schema id of four bytes.
pub(crate) fn looks_framed(bytes: &[u8]) -> bool {
    matches!(bytes, [0, _, _, _, _, ..])
}

impl<T, E, F> Decode for F
where
    E: fmt::Display,
    F: Fn(&[u8]) -> Result<T, E> + Send + Sync + 'static,
{
    type Output = T;

    fn decode(&self, bytes: &[u8]) -> Result<T, Reason> {
        self(bytes).map_err(Reason::of)
    }
}
