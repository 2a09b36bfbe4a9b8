//! The typed codec, for handlers, stages and outputs.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use keyway::decode::{Decode, Encode, OrNull, Part, Undecodable};
use keyway::{Reason, Record};

use crate::client::Query;
use crate::formats::{Options, Reads, Writes};
use crate::registry::Registry;
use crate::wire::{self, Frame, SchemaId};

/// Reads and writes the type `T` in the format `F`; from [`Registry`]. Clones are cheap.
///
/// It is a [`Decode`] and an [`Encode`], for blocking handlers and stages. Those block while a schema is first looked up,
/// for at most 3 s. Async handlers use [`value`](Self::value), [`key`](Self::key) and [`serialize`](Self::serialize).
#[doc(alias("Serde", "Serializer", "Deserializer"))]
pub struct Codec<T, F> {
    registry: Registry,
    subject: Option<Arc<Query>>,
    message: Option<Arc<str>>,
    types: PhantomData<fn() -> (T, F)>,
}

impl<T, F> Codec<T, F> {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            registry: registry.clone(),
            subject: None,
            message: None,
            types: PhantomData,
        }
    }

    /// Sets the subject whose schema is written, usually `TOPIC-value`. Its latest version is looked up once, at the first
    /// write. The codec never registers a schema: until the subject exists, records wait.
    #[must_use]
    pub fn subject(self, subject: impl Into<String>) -> Self {
        Self {
            subject: Some(Arc::new(Query::Subject(subject.into(), None))),
            ..self
        }
    }

    /// Like [`subject`](Self::subject), with a fixed version, so that a newer schema can't break this program's writes.
    #[must_use]
    pub fn subject_version(self, subject: impl Into<String>, version: u32) -> Self {
        Self {
            subject: Some(Arc::new(Query::Subject(subject.into(), Some(version)))),
            ..self
        }
    }

    fn options(&self) -> Options<'_> {
        Options {
            message: self.message.as_deref(),
            ..self.registry.options()
        }
    }
}

#[cfg(feature = "protobuf")]
impl<T> Codec<T, crate::Protobuf> {
    /// Sets the full name of the message, such as `shop.Order`. Records of another message then fail. By default any
    /// message is read as `T`, and the schema's first message is written.
    #[must_use]
    pub fn message(self, name: &str) -> Self {
        Self {
            message: Some(name.into()),
            ..self
        }
    }
}

impl<T: 'static, F: Reads<T>> Codec<T, F> {
    /// Decodes a record's value, without blocking the thread. Needs a tokio runtime.
    ///
    /// # Errors
    /// As [`Record::value_as`]. With `?`, the record waits if the registry is down, and otherwise fails permanently.
    pub async fn value(&self, record: &Record) -> Result<T, Undecodable> {
        self.wait_for_schema(record, Part::Value).await;
        record.value_as(self.clone())
    }

    /// Decodes a record's value like [`value`](Self::value), but returns `None` for a tombstone instead of failing it.
    ///
    /// # Errors
    /// As [`value`](Self::value).
    #[doc(alias = "tombstone")]
    pub async fn value_or_null(&self, record: &Record) -> Result<Option<T>, Undecodable> {
        self.wait_for_schema(record, Part::Value).await;
        record.value_as(OrNull(self.clone()))
    }

    /// Decodes a record's key like [`value`](Self::value).
    ///
    /// # Errors
    /// As [`value`](Self::value).
    pub async fn key(&self, record: &Record) -> Result<T, Undecodable> {
        self.wait_for_schema(record, Part::Key).await;
        record.key_as(self.clone())
    }

    async fn wait_for_schema(&self, record: &Record, part: Part) {
        if let Some(Ok(frame)) = wire::bytes(record, part)
            .map(|bytes| Frame::parse(bytes, wire::id_header(record, part)))
        {
            self.registry
                .cache
                .wait(&Query::of_record(frame.id, Some((record.topic(), part))))
                .await;
        }
    }

    fn read(&self, frame: Frame<'_>, origin: Option<(&str, Part)>) -> Result<T, Reason> {
        F::read(
            &*self
                .registry
                .cache
                .get(&Query::of_record(frame.id, origin))?,
            frame,
            self.options(),
        )
    }
}

impl<T: 'static, F: Reads<T>> Decode for Codec<T, F> {
    type Output = T;

    fn decode(&self, bytes: &[u8]) -> Result<T, Reason> {
        self.read(Frame::parse(bytes, None)?, None)
    }

    fn decode_in(&self, bytes: &[u8], record: &Record, part: Part) -> Result<T, Reason> {
        self.read(
            Frame::parse(bytes, wire::id_header(record, part))?,
            Some((record.topic(), part)),
        )
    }
}

impl<T: 'static, F: Writes<T>> Codec<T, F> {
    /// Encodes a key or value for the codec's [`subject`](Self::subject), without blocking the thread. Needs a tokio runtime.
    ///
    /// # Errors
    /// If the value doesn't fit the schema, or with [`Reason::is_unavailable`] if the registry is down. `?` in a handler
    /// that returns a [`Failure`](keyway::Failure) keeps that difference.
    pub async fn serialize(&self, value: &T) -> Result<Vec<u8>, Reason> {
        if let Some(subject) = &self.subject {
            self.registry.cache.wait(subject).await;
        }
        self.write(value)
    }

    fn write(&self, value: &T) -> Result<Vec<u8>, Reason> {
        let subject = self
            .subject
            .as_ref()
            .ok_or("the codec has no subject: set one with `Codec::subject`")?;
        let schema = self.registry.cache.get(subject)?;
        let id = schema
            .id
            .ok_or_else(|| format!("the schema registry reports no id for {subject}"))?;
        let mut output = wire::prefix(id);
        F::write(
            &schema,
            SchemaId::Number(id),
            value,
            self.options(),
            &mut output,
        )?;
        Ok(output)
    }
}

impl<T: 'static, F: Writes<T>> Encode for Codec<T, F> {
    type Input = T;

    fn encode(&self, value: &T) -> Result<Option<Vec<u8>>, Reason> {
        self.write(value).map(Some)
    }
}

impl<T, F> Clone for Codec<T, F> {
    fn clone(&self) -> Self {
        Self {
            registry: self.registry.clone(),
            subject: self.subject.clone(),
            message: self.message.clone(),
            types: PhantomData,
        }
    }
}

impl<T, F> fmt::Debug for Codec<T, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Codec")
            .field("subject", &self.subject)
            .finish_non_exhaustive()
    }
}
