//! What an external handler gets for a record: its value, decoded if there is a schema registry, and the chosen headers.

use std::sync::Once;

use hyper::header::HeaderValue;
use keyway::__private::looks_framed;
use keyway::decode::Part;
use keyway::{Failure, Header, Outcome, Reason, Record};
use keyway_registry::__private::{decode_key, has_key_id_header};
use keyway_registry::{Decoded, Registry};

use super::Settings;
use super::decoded_memory::{DecodedMemory, Reserved};
use super::http::{HeaderPattern, HeaderTemplate};
use super::key_schemas::KeySchemas;
use crate::login::secret_variables;
use crate::output::log;

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
pub(crate) struct RequestOptions {
    /// Content type of the values. Required with http:URL, except with --batch or --schema-registry
    ///
    /// "record" takes it from each record's header content-type. With a JSON type, exec:CMD and batches get each value as
    /// JSON instead of as a string, and a value that is not JSON is rejected.
    #[arg(long, value_name = "TYPE|record", value_parser = ContentType::parse)]
    content_type: Option<ContentType>,

    /// With http:URL: add a header to each request. May be repeated
    ///
    /// {env:NAME} and {file:PATH} insert a secret, as in 'Authorization: Bearer {file:/run/secrets/token}'. A file is read
    /// again every second.
    #[arg(long, value_name = "'NAME: VALUE'", short_alias = 'H', value_parser = HeaderTemplate::parse)]
    pub(super) header: Vec<HeaderTemplate>,

    /// Record headers to pass to the handler [default: all]
    ///
    /// A name that ends with * is a prefix. Servers reject requests with large or many headers.
    #[arg(long, value_name = "NAME,..|all|none", value_delimiter = ',')]
    forward_headers: Vec<String>,

    /// With http:URL: send these record headers under their own names
    ///
    /// A name that ends with * is a prefix. ce_* sends CloudEvents in their HTTP binding, and makes "record" the default of
    /// --content-type. Headers for framing, the host or credentials can't be passed, nor can Keyway's own or those
    /// of --header. Not with --batch.
    #[arg(long, value_name = "NAME,..", value_delimiter = ',', value_parser = HeaderPattern::parse)]
    pub(super) pass_headers: Vec<HeaderPattern>,

    /// With --schema-registry: also decode the keys that have a schema id into JSON
    #[arg(long)]
    decode_keys: bool,
}

impl RequestOptions {
    pub(super) fn check(&self, posts_each_record: bool) -> Result<(), String> {
        if posts_each_record || self.pass_headers.is_empty() {
            return Ok(());
        }
        Err(
            "--pass-headers needs --handler http:URL without --batch: remove it. \
             Batches and exec:CMD get each record's headers in its JSON"
                .to_owned(),
        )
    }
}

#[derive(Clone, Debug)]
enum ContentType {
    Fixed(HeaderValue),
    OfRecord,
}

pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");
const OCTET_STREAM: HeaderValue = HeaderValue::from_static("application/octet-stream");

impl ContentType {
    fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        match (text.to_ascii_lowercase().as_str(), text.parse()) {
            ("record", _) => Ok(Self::OfRecord),
            ("json", _) => Ok(Self::Fixed(JSON)),
            (_, Ok(value)) if text.contains('/') => Ok(Self::Fixed(value)),
            _ => Err("a media type such as application/json, or the word record".to_owned()),
        }
    }
}

fn is_json(content_type: &HeaderValue) -> bool {
    let media_type = content_type
        .to_str()
        .unwrap_or_default()
        .split(';')
        .next()
        .unwrap_or_default();
    let media_type = media_type.trim().to_ascii_lowercase();
    media_type.ends_with("/json") || media_type.ends_with("+json")
}

/// What the schema registry has decoded of a record.
#[derive(Default)]
pub(super) struct DecodedParts {
    pub(super) key: Option<Decoded>,
    pub(super) value: Option<Decoded>,
}

/// Prepares records for a child or a server.
#[derive(Debug)]
pub(super) struct Requests {
    registry: Option<Registry>,
    decoded_memory: DecodedMemory,
    decodes_keys: bool,
    key_schemas: KeySchemas,
    content_type: Option<ContentType>,
    passes_content_type: bool,
    /// The names of the headers to forward; `None` for all.
    forwarded: Option<Vec<String>>,
    hinted: Once,
}

impl Requests {
    pub(super) fn new(settings: &Settings<'_>) -> Self {
        let (options, registry) = (settings.requests, settings.registry.clone());
        let names = Vec::from_iter(
            options
                .forward_headers
                .iter()
                .map(|name| name.trim().to_owned()),
        );
        let forwarded = match &names[..] {
            [] => None,
            [word] if word.eq_ignore_ascii_case("all") => None,
            [word] if word.eq_ignore_ascii_case("none") => Some(Vec::new()),
            _ => Some(names),
        };
        options
            .header
            .iter()
            .flat_map(HeaderTemplate::variables)
            .for_each(secret_variables::add);
        let given = options
            .header
            .iter()
            .find_map(HeaderTemplate::content_type)
            .map(ContentType::Fixed);
        let decoded = registry.is_some().then_some(ContentType::Fixed(JSON));
        let passed = options
            .pass_headers
            .iter()
            .any(HeaderPattern::covers_content_type)
            .then_some(ContentType::OfRecord);
        if options.decode_keys && registry.is_none() {
            log::warn_unused("--decode-keys", "--schema-registry");
        }
        Self {
            decodes_keys: options.decode_keys,
            key_schemas: KeySchemas::default(),
            passes_content_type: passed.is_some(),
            content_type: options
                .content_type
                .clone()
                .or(given)
                .or(decoded)
                .or(passed),
            registry,
            decoded_memory: DecodedMemory::within(settings.memory_budget),
            forwarded,
            hinted: Once::new(),
        }
    }

    /// Checks that a value can be sent as the body of a request. A server that does not expect its type may see no body,
    /// and still respond 200.
    pub(super) fn require_content_type(&self) -> Result<(), String> {
        match self.content_type {
            Some(_) => Ok(()),
            None => Err(
                "--content-type is missing: name the type of the records' values, such as application/json, text/plain or \
                 application/octet-stream. With \"record\", each record's header content-type has it"
                    .to_owned(),
            ),
        }
    }

    pub(super) fn is_forwarded(&self, header: &Header<'_>) -> bool {
        let name = header.name_bytes();
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => name
                .get(..prefix.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes())),
            None => name.eq_ignore_ascii_case(pattern.as_bytes()),
        };
        self.forwarded
            .as_ref()
            .is_none_or(|patterns| patterns.iter().any(matches))
    }

    pub(super) fn content_type(&self, record: &Record) -> Option<HeaderValue> {
        let of_record = |name: &[u8]| {
            let header = record
                .headers()
                .ok()?
                .filter(|header| header.name_bytes().eq_ignore_ascii_case(name))
                .last()?;
            HeaderValue::from_bytes(header.value()?).ok()
        };
        match &self.content_type {
            Some(ContentType::Fixed(content_type)) => Some(content_type.clone()),
            Some(ContentType::OfRecord) if self.registry.is_some() => Some(JSON),
            Some(ContentType::OfRecord) => of_record(b"content-type")
                .or_else(|| of_record(b"ce_datacontenttype"))
                // A CloudEvent's receiver would take a default for the attribute `datacontenttype`.
                .or_else(|| {
                    (!self.passes_content_type || of_record(b"ce_specversion").is_none())
                        .then_some(OCTET_STREAM)
                }),
            None => None,
        }
    }

    /// Builds a request and its body. Decoded values wait until they fit into the memory budget.
    pub(super) async fn prepare<T, E, F>(&self, build: impl Fn() -> F) -> Result<Reserved<'_, T>, E>
    where
        F: Future<Output = Result<(T, Vec<u8>), E>>,
    {
        match self.registry {
            Some(_) => self.decoded_memory.reserve(build).await,
            None => build().await.map(|(request, body)| (request, body, None)),
        }
    }

    pub(super) async fn decode(&self, record: &Record) -> Result<DecodedParts, Outcome> {
        if !self.decodes_keys || self.registry.is_none() {
            self.key_schemas.check(record, false);
        }
        let Some(registry) = &self.registry else {
            return Ok(DecodedParts::default());
        };
        let has_framed_key = || record.key().is_some_and(looks_framed) || has_key_id_header(record);
        Ok(DecodedParts {
            key: if self.decodes_keys && has_framed_key() {
                decode_key(registry, record)
                    .await
                    .map_err(|error| undecodable(Part::Key, error))?
                    .inspect(|_| self.key_schemas.check(record, true))
            } else {
                None
            },
            value: registry
                .decode(record, Part::Value)
                .await
                .map_err(|error| undecodable(Part::Value, error))?,
        })
    }

    /// Returns the value if it is declared to be JSON.
    pub(super) fn declared_json<'r>(&self, record: &'r Record) -> Option<&'r [u8]> {
        record
            .value()
            .filter(|_| self.content_type(record).as_ref().is_some_and(is_json))
    }

    /// Warns once if a value seems to need a schema registry.
    pub(super) fn suggest_registry(&self, record: &Record) {
        let is_opaque = matches!(&self.content_type, Some(ContentType::Fixed(it)) if !is_json(it));
        if !is_opaque && self.registry.is_none() && record.value().is_some_and(looks_framed) {
            self.hinted.call_once(|| {
                tracing::warn!(
                    runbook = crate::output::log::SETTINGS,
                    "values start with a zero byte, like Avro, Protobuf or JSON Schema from a schema registry's serializer: \
                     --schema-registry URL decodes them into JSON"
                );
            });
        }
    }
}

pub(super) fn undecodable(part: Part, error: Reason) -> Outcome {
    let error = error.context(format_args!("the {part} can't be decoded"));
    if error.is_unavailable() {
        Failure::unavailable(error).into()
    } else {
        Failure::give_up(error).into()
    }
}

#[cfg(test)]
impl Default for Requests {
    fn default() -> Self {
        Self {
            registry: None,
            decoded_memory: DecodedMemory::within(0),
            decodes_keys: false,
            key_schemas: KeySchemas::default(),
            content_type: None,
            passes_content_type: false,
            forwarded: None,
            hinted: Once::new(),
        }
    }
}
