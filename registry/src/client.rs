//! Requests to the registry's REST API.
//!
//! A record fails only for a schema that is too large, or for the registry's own "not found" about an id, after a
//! [grace period](crate::grace). Everything else is [`Reason::unavailable`]: expired credentials, an ingress that responds
//! 404, or a subject that is not registered yet would fail every record.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt as _, Empty};
use hyper::body::Bytes;
use hyper::header::{ACCEPT, HeaderValue, USER_AGENT};
use hyper::{HeaderMap, Request, StatusCode};
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use keyway::Reason;
use keyway::decode::Part;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use crate::grace::{GRACE_PERIOD, UnknownIds};
use crate::references::{self, Reference};
use crate::settings::Settings;
use crate::transport::{Connector, format_error_chain};
use crate::wire::SchemaId;

/// The timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// After this much of the grace period, an id is also looked up without its subject. Confluent's registry falls back like
/// that by itself, but others treat the subject as a filter, and subjects needn't be named after their topics.
const SUBJECT_FALLBACK_AFTER: Duration = Duration::from_secs(10);

/// The max size of a response. Confluent Cloud accepts schemas of up to 1 MB.
const MAX_RESPONSE_BYTES: usize = 8 << 20;

/// The registry's error codes for a missing subject, version and schema.
const NOT_FOUND_CODES: [u32; 3] = [40401, 40402, 40403];

const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// What is looked up.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Query {
    /// An id, with the subject that selects its context. Numbers are unique only within a context.
    Id(SchemaId, Option<String>),
    /// A version of a subject; `None` for the latest.
    Subject(String, Option<u32>),
}

impl Query {
    /// Returns the query for the schema of a key or value, from `topic` if that is known.
    pub(crate) fn of_record(id: SchemaId, origin: Option<(&str, Part)>) -> Self {
        let subject =
            |(topic, part)| [topic, if part == Part::Key { "-key" } else { "-value" }].concat();
        Self::Id(
            id,
            origin
                .filter(|_| matches!(id, SchemaId::Number(_)))
                .map(subject),
        )
    }

    pub(crate) fn subject(&self) -> Option<&str> {
        match self {
            Self::Id(_, subject) => subject.as_deref(),
            Self::Subject(subject, _) => Some(subject),
        }
    }

    fn path(&self) -> String {
        match self {
            Self::Id(id @ SchemaId::Guid(_), _) => format!("/schemas/guids/{id}"),
            Self::Id(id, None) => format!("/schemas/ids/{id}"),
            Self::Id(id, Some(subject)) => format!(
                "/schemas/ids/{id}?subject={}",
                utf8_percent_encode(subject, PATH_SEGMENT)
            ),
            Self::Subject(subject, version) => {
                let version = version.map_or("latest".to_owned(), |version| version.to_string());
                format!(
                    "/subjects/{}/versions/{version}",
                    utf8_percent_encode(subject, PATH_SEGMENT)
                )
            }
        }
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id, _) => write!(f, "schema id {id}"),
            Self::Subject(subject, None) => write!(f, "subject {subject}"),
            Self::Subject(subject, Some(version)) => {
                write!(f, "version {version} of subject {subject}")
            }
        }
    }
}

/// A schema's text, with that of everything it references.
pub(crate) struct Sources {
    /// The id; only reported for a subject.
    pub(crate) id: Option<i32>,
    /// `AVRO`, `PROTOBUF` or `JSON`.
    pub(crate) schema_type: String,
    pub(crate) text: String,
    /// Each reference's name and text, in the order of [precedence](crate::references).
    pub(crate) references: Vec<(String, String)>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaResponse {
    id: Option<i32>,
    schema_type: Option<String>,
    /// With its context. Some registries report none for an id.
    pub(crate) subject: Option<String>,
    pub(crate) schema: String,
    pub(crate) references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct ErrorResponse {
    error_code: u32,
}

/// Why a request to one URL has failed.
enum RequestError {
    /// The schema exceeds [`MAX_RESPONSE_BYTES`]. Schemas never change, so neither a retry nor another URL helps.
    TooLarge,
    Unavailable(String),
}

impl From<String> for RequestError {
    fn from(cause: String) -> Self {
        Self::Unavailable(cause)
    }
}

pub(crate) struct Client {
    http: legacy::Client<Connector, Empty<Bytes>>,
    urls: Vec<String>,
    /// The index of the URL that last had a schema.
    preferred: AtomicUsize,
    headers: HeaderMap,
    unknown_ids: Mutex<UnknownIds>,
}

impl Client {
    pub(crate) fn new(
        Settings {
            urls,
            mut headers,
            connector,
            ..
        }: Settings,
    ) -> Self {
        headers.insert(
            ACCEPT,
            HeaderValue::from_static("application/vnd.schemaregistry.v1+json, application/json"),
        );
        headers.insert(
            USER_AGENT,
            HeaderValue::from_static(concat!("keyway/", env!("CARGO_PKG_VERSION"))),
        );
        Self {
            // Each request has a runtime of its own, so no connection can outlive it.
            http: legacy::Client::builder(TokioExecutor::new())
                .pool_max_idle_per_host(0)
                .build(connector),
            urls,
            preferred: AtomicUsize::new(0),
            headers,
            unknown_ids: Mutex::default(),
        }
    }

    /// Fetches a schema and its references. Blocks.
    pub(crate) fn fetch(&self, query: &Query) -> Result<Sources, Reason> {
        let mut root = self.fetch_root(query)?;
        let schema_type = match (root.schema_type.take(), query, root.id) {
            // No type means Avro, but Apicurio omits it from a subject's response for every format.
            (None, Query::Subject(subject, _), Some(id)) => self
                .get(&Query::Id(SchemaId::Number(id), Some(subject.clone())).path())?
                .and_then(|by_id| by_id.schema_type),
            (schema_type, ..) => schema_type,
        };
        let schema_type = schema_type.unwrap_or_else(|| "AVRO".to_owned());
        // JSON describes itself, so nothing in its schema is needed to read it.
        let references = match schema_type.as_str() {
            "JSON" => Vec::new(),
            _ => references::resolve(query, &root, |reference| {
                self.fetch_reference(query, reference)
            })?,
        };
        Ok(Sources {
            id: root.id,
            schema_type,
            text: root.schema,
            references,
        })
    }

    fn fetch_root(&self, query: &Query) -> Result<SchemaResponse, Reason> {
        if let Some(found) = self.get(&query.path())? {
            return Ok(found);
        }
        let Query::Id(id, subject) = query else {
            return Err(Reason::unavailable(format_args!(
                "the schema registry has no {query}: register the schema"
            )));
        };
        let lasted = self.record_unknown();
        if subject.is_some()
            && lasted >= SUBJECT_FALLBACK_AFTER
            && let Some(found) = self.get(&Query::Id(*id, None).path())?
        {
            return Ok(found);
        }
        let missing = format!(
            "the schema registry has no {query}: the value is damaged, or was written for another registry"
        );
        Err(unknown(missing, lasted))
    }

    fn record_unknown(&self) -> Duration {
        let mut unknown_ids = self
            .unknown_ids
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        unknown_ids.record(Instant::now())
    }

    fn fetch_reference(&self, root: &Query, query: &Query) -> Result<SchemaResponse, Reason> {
        // Old records may still need a version that was soft-deleted.
        let response = self.get(&format!("{}?deleted=true", query.path()))?;
        response.ok_or_else(|| {
            unknown(
                format!("{root} references {query}, which the schema registry doesn't have"),
                self.record_unknown(),
            )
        })
    }

    /// Tries each URL until one has the schema. Returns `None` if all that respond lack it.
    fn get(&self, path: &str) -> Result<Option<SchemaResponse>, Reason> {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut result = Err(String::new());
        for index in (first..self.urls.len()).chain(0..first) {
            let url = &self.urls[index];
            match self.get_from(&format!("{url}{path}")) {
                Ok(Some(response)) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(Some(response));
                }
                Ok(None) => result = Ok(None),
                Err(RequestError::TooLarge) => return Err(too_large(path)),
                Err(RequestError::Unavailable(cause)) => {
                    result = result.map_err(|_| {
                        format!("the schema registry at {url} is unavailable: {cause}")
                    });
                }
            }
        }
        result.map_err(Reason::unavailable)
    }

    fn get_from(&self, url: &str) -> Result<Option<SchemaResponse>, RequestError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let response =
            runtime.block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, self.send(url)).await });
        // A DNS lookup may still block.
        runtime.shutdown_background();
        let (status, body) =
            response.map_err(|_| format!("no response within {REQUEST_TIMEOUT:?}"))??;
        let is_missing = |body| {
            serde_json::from_slice(body)
                .is_ok_and(|ErrorResponse { error_code }| NOT_FOUND_CODES.contains(&error_code))
        };
        // A large page from a proxy or a wrong URL is an outage, like a small one.
        let is_large_schema =
            body.len() > MAX_RESPONSE_BYTES && body.trim_ascii_start().starts_with(b"{");
        let cause = match status.as_u16() {
            200 if is_large_schema => return Err(RequestError::TooLarge),
            200 => match serde_json::from_slice(&body) {
                Ok(schema) => return Ok(Some(schema)),
                Err(_) => "its response is not a schema: check the URL".to_owned(),
            },
            404 if is_missing(&body) => return Ok(None),
            401 | 403 => format!("{status}: check `basic.auth.user.info`, and its permissions"),
            300..=399 | 404 => format!("{status}: check the URL and its path"),
            _ => status.to_string(),
        };
        Err(RequestError::Unavailable(cause))
    }

    /// Stops reading the body once it exceeds [`MAX_RESPONSE_BYTES`].
    async fn send(&self, url: &str) -> Result<(StatusCode, Vec<u8>), String> {
        let mut request = Request::get(url)
            .body(Empty::new())
            .map_err(|error| error.to_string())?;
        *request.headers_mut() = self.headers.clone();
        let response = self
            .http
            .request(request)
            .await
            .map_err(|error| format_error_chain(&error))?;
        let (head, mut body) = response.into_parts();
        let mut bytes = Vec::new();
        while bytes.len() <= MAX_RESPONSE_BYTES
            && let Some(frame) = body.frame().await
        {
            let frame = frame.map_err(|error| error.to_string())?;
            if let Some(data) = frame.data_ref() {
                bytes.extend_from_slice(data);
            }
        }
        Ok((head.status, bytes))
    }
}

fn too_large(path: &str) -> Reason {
    let max_mib = MAX_RESPONSE_BYTES >> 20;
    format!("the registry's schema at {path} exceeds the limit of {max_mib} MiB: split it into referenced schemas").into()
}

/// Returns the error for a schema that the registry lacks, when unknown ids have `lasted` this long.
fn unknown(error: String, lasted: Duration) -> Reason {
    if lasted < GRACE_PERIOD {
        Reason::unavailable(format_args!(
            "{error}. Waiting up to {GRACE_PERIOD:?}, in case the registry lags"
        ))
    } else {
        error.into()
    }
}
