//! The handle of a schema registry.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use keyway::decode::Part;
use keyway::{ClientConfig, Reason, Record};

use crate::cache::Cache;
use crate::client::{Client, Query};
use crate::codec::Codec;
use crate::formats::{DecimalFraming, Decoded, Options};
use crate::limits::DEFAULT_MAX_DECODED_BYTES;
use crate::settings::{Settings, SetupError, URL};
use crate::wire::{self, Frame};

/// A client of a schema registry, with a cache of its schemas. Clones and codecs share the cache.
#[derive(Clone)]
#[doc(alias = "SchemaRegistryClient")]
pub struct Registry {
    pub(crate) cache: Arc<Cache>,
    max_decoded_bytes: usize,
    tags_unions: Option<bool>,
    decimal_framing: Option<DecimalFraming>,
    trailing_values: Arc<AtomicU64>,
}

impl Registry {
    /// Creates a client, without contacting the registry. The URL may contain `user:password@`. Of several URLs, separated
    /// by commas, the next is tried when one is down or lacks a schema.
    ///
    /// # Errors
    /// If a URL is malformed, or no CA certificates are found for `https`.
    pub fn new(url: &str) -> Result<Self, SetupError> {
        Self::from_properties(ClientConfig::new().set(URL, url))
    }

    /// Creates a client from the properties of Confluent's clients. The same properties can be given to the engine.
    ///
    /// | property | meaning |
    /// |---|---|
    /// | `schema.registry.url` | as in [`Registry::new`] |
    /// | `basic.auth.user.info` | `user:password`, or an API key and its secret |
    /// | `basic.auth.credentials.source` | `SASL_INHERIT` uses `sasl.username` and `sasl.password` |
    /// | `bearer.auth.token` | a static bearer token |
    /// | `bearer.auth.logical.cluster`, `bearer.auth.identity.pool.id` | sent with the token, for Confluent Cloud |
    /// | `schema.registry.ssl.ca.location` | a PEM file of CA certificates, or the server's self-signed one. Default: the system's |
    /// | `schema.registry.ssl.certificate.location`, `schema.registry.ssl.key.location` | a client certificate in PEM, read for each connection. With an encrypted key, none is sent, and a warning is logged |
    /// | `schema.registry.ssl.truststore.location`, `schema.registry.ssl.keystore.location` | Java's names for those, if the store's `type` is `PEM` |
    /// | `schema.registry.avro.decimal.framing` | Keyway's own, for an Avro schema that is only a `bytes` decimal: `confluent` reads and writes it without a length, as Confluent's serializers do, and `avro` with one. No default: without it, such records wait |
    ///
    /// Any other property of those clients gets a warning.
    ///
    /// # Errors
    /// If a property is missing or invalid.
    pub fn from_properties(properties: &ClientConfig) -> Result<Self, SetupError> {
        let settings = Settings::of(properties)?;
        let decimal_framing = settings.decimal_framing;
        let cache = Cache::start(Client::new(settings)).map_err(SetupError::Threads)?;
        Ok(Self {
            cache: Arc::new(cache),
            max_decoded_bytes: DEFAULT_MAX_DECODED_BYTES,
            tags_unions: None,
            decimal_framing,
            trailing_values: Arc::default(),
        })
    }

    /// Sets the max decoded size of a key or value: its text and bytes, plus 32 bytes for each number, name or container,
    /// and 512 for each Protobuf message. A larger one fails its record. Default: 32 MiB.
    #[must_use]
    pub fn max_decoded_bytes(self, bytes: usize) -> Self {
        Self {
            max_decoded_bytes: bytes,
            ..self
        }
    }

    /// Sets whether JSON says which record of an Avro union with several a value is, as in `{"shop.Paid":{"order":7}}`.
    /// The command's option is `--avro-unions`. By default JSON has no such name, and a record waits if its JSON would be ambiguous: another
    /// record of the union has the same field names, and [`Decoded::type_name`] doesn't tell them apart.
    #[must_use]
    pub fn tagged_unions(self, is_tagged: bool) -> Self {
        Self {
            tags_unions: Some(is_tagged),
            ..self
        }
    }

    /// Returns how many Avro keys and values had bytes after their end. Those bytes are ignored.
    pub fn values_with_trailing_bytes(&self) -> u64 {
        self.trailing_values.load(Ordering::Relaxed)
    }

    /// Returns an Avro codec for a serde type. Fields are matched by name, so the type may omit fields. A field that older
    /// schemas lack must be an `Option`, or have `#[serde(default)]`.
    #[cfg(feature = "avro")]
    pub fn avro<T>(&self) -> Codec<T, crate::Avro> {
        Codec::new(self)
    }

    /// Returns a Protobuf codec for a prost type.
    #[cfg(feature = "protobuf")]
    pub fn protobuf<T>(&self) -> Codec<T, crate::Protobuf> {
        Codec::new(self)
    }

    /// Returns a JSON Schema codec for a serde type. Values are not validated against the schema.
    #[cfg(feature = "json-schema")]
    pub fn json_schema<T>(&self) -> Codec<T, crate::JsonSchema> {
        Codec::new(self)
    }

    /// Decodes a record's key or value of any format into JSON, with its schema id and type name. Returns `None` if it is
    /// null. Needs a tokio runtime.
    ///
    /// # Errors
    /// As [`to_json`](Self::to_json).
    pub async fn decode(&self, record: &Record, part: Part) -> Result<Option<Decoded>, Reason> {
        let Some(bytes) = wire::bytes(record, part) else {
            return Ok(None);
        };
        self.decode_bytes(
            bytes,
            wire::id_header(record, part),
            Some((record.topic(), part)),
            true,
        )
        .await
        .map(Some)
    }

    /// Decodes a key or value of any format into JSON text. Prefer [`decode`](Self::decode) if the registry has several
    /// contexts, since only the topic tells which one an id belongs to.
    ///
    /// `id_header` is the value of the record's
    /// [schema id header](crate::VALUE_SCHEMA_ID_HEADER), if it has one. Needs a tokio runtime.
    ///
    /// # Errors
    /// If the bytes can't be decoded, or with [`Reason::is_unavailable`] if the registry is down or an ambiguous Avro value
    /// needs a setting.
    pub async fn to_json(&self, bytes: &[u8], id_header: Option<&[u8]>) -> Result<String, Reason> {
        Ok(self.decode_bytes(bytes, id_header, None, false).await?.json)
    }

    pub(crate) async fn decode_bytes(
        &self,
        bytes: &[u8],
        id_header: Option<&[u8]>,
        origin: Option<(&str, Part)>,
        reports_type_name: bool,
    ) -> Result<Decoded, Reason> {
        let frame = Frame::parse(bytes, id_header)?;
        let query = Query::of_record(frame.id, origin);
        self.cache.wait(&query).await;
        let options = Options {
            reports_type_name,
            ..self.options()
        };
        self.cache.get(&query)?.to_json(frame, options)
    }

    pub(crate) fn options(&self) -> Options<'_> {
        Options {
            max_decoded_bytes: self.max_decoded_bytes,
            tags_unions: self.tags_unions,
            reports_type_name: false,
            decimal_framing: self.decimal_framing,
            trailing_values: &self.trailing_values,
            message: None,
        }
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}
