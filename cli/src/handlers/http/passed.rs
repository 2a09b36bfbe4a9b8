//! `--pass-headers`: record headers that are sent under their own names.
//!
//! CloudEvents attributes are converted from the Kafka binding (`ce_id`, UTF-8) to the HTTP binding (`ce-id`, percent-encoded).

use std::collections::BTreeMap;

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use keyway::Record;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use super::reserved::{self, normalize};
use super::template::HeaderTemplate;

const CLOUD_EVENTS: &str = "ce-";

/// What an attribute percent-encodes, beside bytes that are not ASCII (HTTP binding, 3.1.3.2).
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

/// These can only become the request's content type. The HTTP binding forbids the second as a header.
const CONTENT_TYPES: [&str; 2] = ["content-type", "ce-datacontenttype"];

/// Max headers passed from one record. Apache httpd, Tomcat and hyper accept no more in a request.
const MAX_HEADERS: usize = 100;

/// One item of the option: a name or a prefix.
#[derive(Clone, Debug)]
pub(in crate::handlers) struct HeaderPattern {
    /// As it was given, for errors.
    text: String,
    normalized: String,
    is_prefix: bool,
}

impl HeaderPattern {
    pub(in crate::handlers) fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let prefix = text.strip_suffix('*');
        let normalized = normalize(prefix.unwrap_or(text).as_bytes())
            .filter(|name| !["", "all", "none"].contains(&name.as_str()))
            .ok_or(
                "list names or prefixes of letters, digits, '-', '_' and '.', like ce_*,tenant",
            )?;
        if let Some(purpose) = reserved::purpose_of(&normalized, prefix.is_some()) {
            return Err(format!(
                "a record can't set a header that {purpose}: leave it out, and read it from keyway-header"
            ));
        }
        // No list has every proxy's headers, so a prefix as wide as `x-*` is not safe.
        if let Some(purpose) = prefix.and_then(|_| reserved::purpose_under(&normalized)) {
            return Err(format!(
                "the prefix covers a header that {purpose}: use a longer one, or list the names"
            ));
        }
        Ok(Self {
            text: text.to_owned(),
            normalized,
            is_prefix: prefix.is_some(),
        })
    }

    /// Returns true if it passes the record's content type, as `ce_*` does.
    pub(in crate::handlers) fn covers_content_type(&self) -> bool {
        CONTENT_TYPES.iter().any(|name| self.matches(name))
    }

    fn matches(&self, normalized: &str) -> bool {
        let rest = normalized.strip_prefix(&self.normalized);
        rest.is_some_and(|rest| self.is_prefix || rest.is_empty())
    }
}

#[derive(Debug)]
pub(super) struct PassedHeaders {
    patterns: Vec<HeaderPattern>,
    /// The normalized names of `--header`.
    fixed: Vec<String>,
}

impl PassedHeaders {
    pub(super) fn new(
        patterns: &[HeaderPattern],
        fixed: &[HeaderTemplate],
    ) -> Result<Self, String> {
        let fixed = Vec::from_iter(
            fixed
                .iter()
                .filter_map(|header| normalize(header.name().as_ref())),
        );
        match patterns
            .iter()
            .find(|its| !its.is_prefix && fixed.contains(&its.normalized))
        {
            Some(HeaderPattern { text, .. }) => Err(format!(
                "--pass-headers and --header both set {text}: remove it from one of them"
            )),
            None => Ok(Self {
                patterns: patterns.to_vec(),
                fixed,
            }),
        }
    }

    /// Adds the record's headers. Of several with one name the last counts, and a null value means that there is none.
    /// No error quotes the record.
    pub(super) fn add_to(&self, headers: &mut HeaderMap, record: &Record) -> Result<(), String> {
        if self.patterns.is_empty() {
            return Ok(());
        }
        let mut last = BTreeMap::new();
        for header in record.headers().map_err(|error| error.to_string())? {
            let Some(name) = normalize(header.name_bytes()) else {
                continue;
            };
            if let Some(pattern) = self.pattern_for(&name) {
                last.insert(name, (pattern, header));
            }
            if last.len() > MAX_HEADERS {
                return Err(format!(
                    "over {MAX_HEADERS} of the record's headers match --pass-headers: pass fewer"
                ));
            }
        }
        for (normalized, (pattern, header)) in last {
            let Some(value) = header.value() else {
                continue;
            };
            let (name, value) = if normalized.starts_with(CLOUD_EVENTS) {
                (
                    normalized.as_bytes(),
                    HeaderValue::try_from(percent_encode(value, ENCODED).to_string()),
                )
            } else {
                (header.name_bytes(), HeaderValue::from_bytes(value))
            };
            let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name), value) else {
                return Err(format!(
                    "a header for --pass-headers {} is not valid in HTTP, which allows no control characters: read it from keyway-header",
                    pattern.text
                ));
            };
            headers.insert(name, value);
        }
        Ok(())
    }

    /// Returns the pattern that passes a header, if a record may set it.
    fn pattern_for(&self, normalized: &str) -> Option<&HeaderPattern> {
        let pattern = self.patterns.iter().find(|its| {
            its.matches(normalized) && reserved::purpose_of(normalized, its.is_prefix).is_none()
        })?;
        let is_taken =
            CONTENT_TYPES.contains(&normalized) || self.fixed.iter().any(|name| name == normalized);
        (!is_taken).then_some(pattern)
    }
}
