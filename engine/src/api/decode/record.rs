//! Decodes the key or value of a record, and turns a codec's error into a failure.

use super::{Decode, Part};
use crate::api::failure::{Failure, FailureSource};
use crate::api::outcome::Reason;
use crate::api::record::Record;
use crate::base::panics;

/// A key or value failed to decode. In a handler, this is a permanent failure ([`Failure::give_up`]), or
/// [`Failure::unavailable`] if the codec returned [`Reason::unavailable`].
///
/// The same holds for any error that has this one in its source chain: a boxed error, `anyhow::Error` with or without
/// context, or a variant with `#[from]`, `#[source]` or `#[error(transparent)]`. To retry the record instead, convert the
/// error to a `String`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {part} can't be decoded: {cause}")]
#[doc(alias = "DecodeError")]
pub struct Undecodable {
    part: Part,
    #[source]
    cause: FailureSource,
}

impl Undecodable {
    pub(crate) fn new(part: Part, cause: Reason) -> Self {
        let cause = FailureSource(if cause.is_unavailable() {
            Failure::unavailable(cause)
        } else {
            Failure::give_up(cause)
        });
        Self { part, cause }
    }
}

/// Keeps [`Reason::is_unavailable`].
impl From<Undecodable> for Reason {
    fn from(Undecodable { part, cause }: Undecodable) -> Self {
        let reason = cause.0.reason().clone();
        reason.context(format_args!("the {part} can't be decoded"))
    }
}

impl Record {
    /// Decodes the key with a codec, such as [`Utf8`](crate::decode::Utf8). For a key that may be null, wrap the codec
    /// in [`OrNull`](crate::decode::OrNull).
    ///
    /// # Errors
    /// When the key can't be decoded. The codecs of [`decode`](crate::decode) never quote the record in the error.
    pub fn key_as<C: Decode>(&self, codec: C) -> Result<C::Output, Undecodable> {
        decode_part(Part::Key, self, &codec)
    }

    /// Decodes the value with a codec; see [`Record::key_as`].
    ///
    /// # Errors
    /// When the value can't be decoded.
    pub fn value_as<C: Decode>(&self, codec: C) -> Result<C::Output, Undecodable> {
        decode_part(Part::Value, self, &codec)
    }

    /// Deserializes the value from JSON with serde. Needs the feature `json`. For a value that may be a tombstone, use
    /// `record.value_as(OrNull(json()))`.
    ///
    /// ```
    /// # #[cfg(feature = "json")] {
    /// use keyway::{Failure, Record};
    ///
    /// fn total(record: &Record) -> Result<(), Failure> {
    ///     let prices: Vec<u64> = record.json()?;
    ///     println!("{}", prices.iter().sum::<u64>());
    ///     Ok(())
    /// }
    /// # let _ = keyway::Route::handler(total);
    /// # }
    /// ```
    ///
    /// # Errors
    /// When the value is not JSON, or does not fit the type. The error quotes nothing of the record.
    #[cfg(feature = "json")]
    pub fn json<T: serde::de::DeserializeOwned + 'static>(&self) -> Result<T, Undecodable> {
        self.value_as(super::json())
    }
}

/// Decodes a record's key or value.
pub(super) fn decode_part<C: Decode>(
    part: Part,
    record: &Record,
    codec: &C,
) -> Result<C::Output, Undecodable> {
    let bytes = match part {
        Part::Key => record.key(),
        Part::Value => record.value(),
    };
    // A codec that panics on these bytes would panic again, so the record is not retried.
    let decoded = panics::caught(|| match bytes {
        Some(bytes) => codec.decode_in(bytes, record, part),
        None => codec.decode_null(),
    });
    let cause = match decoded {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(reason)) => reason,
        Err(panic) => format!("its codec panicked: {panic}").into(),
    };
    Err(Undecodable::new(part, cause))
}
