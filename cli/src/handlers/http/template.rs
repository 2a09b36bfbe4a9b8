//! `--header`: a header whose value may take secrets from variables and files. No error quotes the value.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{env, fmt};

use hyper::HeaderMap;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, TRANSFER_ENCODING};

use crate::parse::text_file;

/// How often files are read again, so that a rotated token takes effect.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(in crate::handlers) struct HeaderTemplate {
    name: HeaderName,
    parts: Vec<Part>,
}

#[derive(Clone)]
enum Part {
    Text(String),
    Variable(String),
    File(PathBuf),
}

impl fmt::Debug for HeaderTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ***", self.name)
    }
}

impl HeaderTemplate {
    /// Parses `Name: text {env:NAME} {file:PATH}`. Any other brace is text.
    pub(in crate::handlers) fn parse(text: &str) -> Result<Self, String> {
        const EXPECTED: &str = "a header like 'Authorization: Bearer {file:/run/secrets/token}'";
        let (name, value) = text.split_once(':').ok_or(EXPECTED)?;
        let name: HeaderName = name.trim().parse().map_err(|_| EXPECTED)?;
        if [CONTENT_LENGTH, TRANSFER_ENCODING].contains(&name) {
            return Err(format!("{name} is set for each request: leave it out"));
        }
        let (mut parts, mut rest) = (Vec::new(), value.trim());
        while let Some(start) = ["{env:", "{file:"]
            .iter()
            .filter_map(|opening| rest.find(opening))
            .min()
        {
            let (placeholder, after) = rest[start + 1..].split_once('}').ok_or(EXPECTED)?;
            parts.push(Part::Text(rest[..start].to_owned()));
            parts.push(match placeholder.split_once(':').ok_or(EXPECTED)? {
                ("env", name) => Part::Variable(name.trim().to_owned()),
                (_, path) => Part::File(path.trim().into()),
            });
            rest = after;
        }
        parts.push(Part::Text(rest.to_owned()));
        Ok(Self { name, parts })
    }

    pub(super) fn name(&self) -> &HeaderName {
        &self.name
    }

    /// Returns the names in `{env:NAME}`.
    pub(in crate::handlers) fn variables(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            Part::Variable(name) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Returns the value, if this is the header `Content-Type`.
    pub(in crate::handlers) fn content_type(&self) -> Option<HeaderValue> {
        (self.name == CONTENT_TYPE).then(|| self.value().ok())?
    }

    fn value(&self) -> Result<HeaderValue, String> {
        let secret = |text: String, source: &dyn fmt::Display| match text.trim() {
            "" => Err(format!("{source} is empty")),
            text => Ok(text.to_owned()),
        };
        let read = |path: &Path| {
            text_file::text(path).map_err(|error| format!("{} {error}", path.display()))
        };
        let texts = self.parts.iter().map(|part| match part {
            Part::Text(text) => Ok(text.clone()),
            Part::Variable(name) => secret(
                env::var(name).map_err(|_| format!("the variable {name} is not set"))?,
                name,
            ),
            Part::File(path) => secret(read(path)?, &path.display()),
        });
        let text: String = texts.collect::<Result<_, String>>()?;
        let mut value = HeaderValue::try_from(text)
            .map_err(|_| "its value must be one line, without control characters")?;
        value.set_sensitive(true);
        Ok(value)
    }
}

/// The headers of all `--header` options.
#[derive(Debug)]
pub(super) struct ExtraHeaders {
    templates: Vec<HeaderTemplate>,
    current: Mutex<Current>,
}

#[derive(Debug)]
struct Current {
    headers: HeaderMap,
    read_at: Instant,
    is_stale: bool,
}

impl ExtraHeaders {
    pub(super) fn new(templates: &[HeaderTemplate]) -> Result<Self, String> {
        // A batch has its own content type.
        let templates = Vec::from_iter(
            templates
                .iter()
                .filter(|template| template.name != CONTENT_TYPE)
                .cloned(),
        );
        let current = Current {
            headers: render(&templates)?,
            read_at: Instant::now(),
            is_stale: false,
        };
        Ok(Self {
            templates,
            current: Mutex::new(current),
        })
    }

    /// Adds the headers, replacing others of the same name. If a file can't be read any more, its last value is used.
    pub(super) fn add_to(&self, headers: &mut HeaderMap) {
        if self.templates.is_empty() {
            return;
        }
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.read_at.elapsed() >= REFRESH_INTERVAL {
            current.read_at = Instant::now();
            match render(&self.templates) {
                Ok(headers) => (current.headers, current.is_stale) = (headers, false),
                Err(_) if current.is_stale => {}
                Err(error) => {
                    current.is_stale = true;
                    tracing::warn!(
                        runbook = crate::output::log::SETTINGS,
                        "{error}: sending the previous value"
                    );
                }
            }
        }
        headers.extend(current.headers.clone());
    }
}

fn render(templates: &[HeaderTemplate]) -> Result<HeaderMap, String> {
    let header = |template: &HeaderTemplate| {
        let value = template
            .value()
            .map_err(|error| format!("--header {}: {error}", template.name))?;
        Ok((template.name.clone(), value))
    };
    templates.iter().map(header).collect()
}
