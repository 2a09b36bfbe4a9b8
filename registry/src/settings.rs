//! The connection's settings, from the standard properties of Confluent's clients. No error quotes a value, since even
//! the URL may contain a password.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use keyway::ClientConfig;
use percent_encoding::percent_decode_str;
use ureq::http::{HeaderValue, Uri};
use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig, parse_pem};

pub(crate) const URL: &str = "schema.registry.url";

/// Why a [`Registry`](crate::Registry) can't be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SetupError {
    /// A property is missing or invalid.
    #[error("`{property}` {problem}")]
    Property {
        /// The property's name.
        property: &'static str,
        /// What is wrong, and what to write instead.
        problem: String,
    },
    /// The threads that query the registry can't be started.
    #[error("a thread for the schema registry can't be started: {0}")]
    Threads(#[source] std::io::Error),
}

fn invalid(property: &'static str, problem: impl Into<String>) -> SetupError {
    SetupError::Property {
        property,
        problem: problem.into(),
    }
}

pub(crate) struct Settings {
    /// The base URLs, without credentials and without a trailing slash. Never empty.
    pub(crate) urls: Vec<String>,
    pub(crate) authorization: Option<HeaderValue>,
    pub(crate) tls: TlsConfig,
}

impl Settings {
    pub(crate) fn of(properties: &ClientConfig) -> Result<Self, SetupError> {
        let list = get(properties, URL).unwrap_or_default().split(',');
        let urls = list
            .map(str::trim)
            .filter(|url| !url.is_empty())
            .map(split_user_info);
        let (urls, user_infos): (Vec<_>, Vec<_>) = urls.collect::<Result<_, _>>()?;
        if urls.is_empty() {
            return Err(invalid(
                URL,
                "is missing: set it to the registry's URL, such as http://localhost:8081",
            ));
        }
        let needs_roots = urls.iter().any(|url| url.starts_with("https:"));
        let roots = if needs_roots {
            root_certificates(properties)?
        } else {
            Vec::new()
        };
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::from(roots))
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()));
        Ok(Self {
            urls,
            authorization: authorization(properties, user_infos.into_iter().flatten().next())?,
            tls: tls.build(),
        })
    }
}

/// Returns a property. Java's serializers accept each with the prefix `schema.registry.` too.
fn get<'p>(properties: &'p ClientConfig, name: &str) -> Option<&'p str> {
    let value = properties
        .get(&format!("schema.registry.{name}"))
        .or(properties.get(name));
    value.map(str::trim).filter(|value| !value.is_empty())
}

/// Returns a URL without its `user:password`, and that.
fn split_user_info(url: &str) -> Result<(String, Option<String>), SetupError> {
    let malformed = || {
        invalid(
            URL,
            "must be a URL with http:// or https://. Percent-encode special characters in a password",
        )
    };
    let parsed: Uri = url.parse().map_err(|_| malformed())?;
    let (Some(scheme @ ("http" | "https")), Some(authority)) =
        (parsed.scheme_str(), parsed.authority())
    else {
        return Err(malformed());
    };
    let (user_info, host) = match authority.as_str().rsplit_once('@') {
        Some((user_info, host)) => (
            Some(
                percent_decode_str(user_info)
                    .decode_utf8_lossy()
                    .into_owned(),
            ),
            host,
        ),
        None => (None, authority.as_str()),
    };
    Ok((
        format!("{scheme}://{host}{}", parsed.path().trim_end_matches('/')),
        user_info,
    ))
}

fn authorization(
    properties: &ClientConfig,
    url_user_info: Option<String>,
) -> Result<Option<HeaderValue>, SetupError> {
    const BEARER_SOURCE: &str = "bearer.auth.credentials.source";
    const BEARER_TOKEN: &str = "bearer.auth.token";
    let get = |name| get(properties, name);
    if get(BEARER_SOURCE).is_some_and(|source| !source.eq_ignore_ascii_case("STATIC_TOKEN")) {
        return Err(invalid(
            BEARER_SOURCE,
            "can only be STATIC_TOKEN: use that, or `basic.auth.user.info`",
        ));
    }
    let user_info = match get("basic.auth.credentials.source") {
        Some(source) if source.eq_ignore_ascii_case("SASL_INHERIT") => {
            Some(sasl_user_info(properties)?)
        }
        _ => get("basic.auth.user.info")
            .map(str::to_owned)
            .or(url_user_info),
    };
    let text = match (get(BEARER_TOKEN), user_info) {
        (Some(token), _) => format!("Bearer {token}"),
        (None, Some(user_info)) => format!("Basic {}", BASE64_STANDARD.encode(user_info)),
        (None, None) => return Ok(None),
    };
    let mut value = HeaderValue::try_from(text)
        .map_err(|_| invalid(BEARER_TOKEN, "must be one line of ASCII"))?;
    value.set_sensitive(true);
    Ok(Some(value))
}

fn sasl_user_info(properties: &ClientConfig) -> Result<String, SetupError> {
    match (
        properties.get("sasl.username"),
        properties.get("sasl.password"),
    ) {
        (Some(user), Some(password)) => Ok(format!("{user}:{password}")),
        _ => Err(invalid(
            "basic.auth.credentials.source",
            "is SASL_INHERIT, which needs `sasl.username` and `sasl.password`",
        )),
    }
}

/// Returns the configured CA certificates, or else the system's.
fn root_certificates(properties: &ClientConfig) -> Result<Vec<Certificate<'static>>, SetupError> {
    const CA: &str = "schema.registry.ssl.ca.location";
    let certificates: Vec<_> = match properties.get(CA) {
        Some(path) => {
            let pem = std::fs::read(path)
                .map_err(|error| invalid(CA, format!("can't be read: {error}")))?;
            let certificate = |item| match item {
                Ok(PemItem::Certificate(certificate)) => Some(Certificate::to_owned(&certificate)),
                _ => None,
            };
            parse_pem(&pem).filter_map(certificate).collect()
        }
        None => {
            let found = rustls_native_certs::load_native_certs().certs;
            found
                .iter()
                .map(|der| Certificate::from_der(der).to_owned())
                .collect()
        }
    };
    match certificates.is_empty() {
        true => Err(invalid(
            CA,
            "must name a PEM file with CA certificates, since none were found",
        )),
        false => Ok(certificates),
    }
}
