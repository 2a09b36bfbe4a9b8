//! Adapters that put codecs in front of a handler.

use std::future::Future;
use std::pin::Pin;

use super::record::decode_part;
use super::{Decode, Part, Undecodable};
use crate::api::bounds::HandlerResult;
use crate::api::outcome::Outcome;
use crate::api::record::Record;

/// Wraps a handler so that it gets each record with its value, decoded by `codec`. For
/// [`Route::handler`](crate::Route::handler) and [`Route::cpu_handler`](crate::Route::cpu_handler).
pub fn value<C: Decode, O: HandlerResult>(
    codec: C,
    handler: impl Fn(&Record, C::Output) -> O + Send + Sync + 'static,
) -> impl Fn(&Record) -> Outcome + Send + Sync + 'static {
    move |record| match decode_part(Part::Value, record, &codec) {
        Ok(value) => handler(record, value).into(),
        Err(undecodable) => undecodable.into(),
    }
}

/// Wraps a handler so that it gets each record with its key and its value, each decoded by its own codec. For
/// [`Route::handler`](crate::Route::handler) and [`Route::cpu_handler`](crate::Route::cpu_handler).
pub fn typed<K: Decode, V: Decode, O: HandlerResult>(
    key: K,
    value: V,
    handler: impl Fn(&Record, K::Output, V::Output) -> O + Send + Sync + 'static,
) -> impl Fn(&Record) -> Outcome + Send + Sync + 'static {
    move |record| match decode_key_and_value(record, &key, &value) {
        Ok((key, value)) => handler(record, key, value).into(),
        Err(undecodable) => undecodable.into(),
    }
}

/// The future of [`value_async`] and [`typed_async`]: the handler's future, or the outcome of an undecodable record.
pub type Decoded = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// Makes an async handler that gets each record with its value; see [`value`]. For
/// [`Route::async_handler`](crate::Route::async_handler).
pub fn value_async<C: Decode, O, F>(
    codec: C,
    handler: impl Fn(Record, C::Output) -> F + Send + Sync + 'static,
) -> impl Fn(Record) -> Decoded + Send + Sync + 'static
where
    O: HandlerResult,
    F: Future<Output = O> + Send + 'static,
{
    move |record| match decode_part(Part::Value, &record, &codec) {
        Ok(value) => boxed_outcome(handler(record, value)),
        Err(undecodable) => Box::pin(std::future::ready(undecodable.into())),
    }
}

/// Makes an async handler that gets each record with its key and its value; see [`typed`]. For
/// [`Route::async_handler`](crate::Route::async_handler).
pub fn typed_async<K: Decode, V: Decode, O, F>(
    key: K,
    value: V,
    handler: impl Fn(Record, K::Output, V::Output) -> F + Send + Sync + 'static,
) -> impl Fn(Record) -> Decoded + Send + Sync + 'static
where
    O: HandlerResult,
    F: Future<Output = O> + Send + 'static,
{
    move |record| match decode_key_and_value(&record, &key, &value) {
        Ok((key, value)) => boxed_outcome(handler(record, key, value)),
        Err(undecodable) => Box::pin(std::future::ready(undecodable.into())),
    }
}

fn boxed_outcome<O: HandlerResult>(future: impl Future<Output = O> + Send + 'static) -> Decoded {
    Box::pin(async move { future.await.into() })
}

fn decode_key_and_value<K: Decode, V: Decode>(
    record: &Record,
    key: &K,
    value: &V,
) -> Result<(K::Output, V::Output), Undecodable> {
    Ok((
        decode_part(Part::Key, record, key)?,
        decode_part(Part::Value, record, value)?,
    ))
}
