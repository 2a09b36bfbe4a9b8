//! The client's settings, from the standard properties of Confluent's clients. No error quotes a value, since even
//! the URL may contain a password.

use std::path::PathBuf;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use hyper::{HeaderMap, Uri};
use keyway::__private::certificates::{TRUSTSTORE_TO_PEM, keystore_to_pem};
use keyway::ClientConfig;
use percent_encoding::percent_decode_str;

use crate::formats::DecimalFraming;
use crate::properties::Properties;
use crate::transport::{self, Connector, TlsError, TlsFiles};

pub(crate) const URL: &str = "schema.registry.url";
pub(crate) const DECIMAL_FRAMING: &str = "schema.registry.avro.decimal.framing";
const CA: &str = "schema.registry.ssl.ca.location";
const CERTIFICATE: &str = "schema.registry.ssl.certificate.location";
const KEY: &str = "schema.registry.ssl.key.location";

/// The properties that Confluent Cloud needs beside a bearer token, each with its header.
const BEARER_HEADERS: [(&str, &str); 2] = [
    ("bearer.auth.logical.cluster", "target-sr-cluster"),
    ("bearer.auth.identity.pool.id", "confluent-identity-pool-id"),
];

/// Why a [`Registry`](crate::Registry) can't be created.
#[derive(thiserror::Error)]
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

/// Same as `Display`, so that the advice is shown when `main` or `unwrap` prints the error.
impl std::fmt::Debug for SetupError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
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
    /// The credentials.
    pub(crate) headers: HeaderMap,
    pub(crate) connector: Connector,
    pub(crate) decimal_framing: Option<DecimalFraming>,
}

impl Settings {
    /// Reads the settings, and warns of the registry's properties that have no effect.
    pub(crate) fn of(config: &ClientConfig) -> Result<Self, SetupError> {
        let properties = Properties::new(config);
        let list = properties.get(URL).unwrap_or_default().split(',');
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
        let needs_tls = urls.iter().any(|url| url.starts_with("https:"));
        let files = needs_tls.then(|| tls_files(&properties));
        let connector =
            transport::connector_with(files.as_ref(), skip_unsupported_key).map_err(|error| {
                match error {
                    TlsError::Ca(problem) => invalid(CA, problem),
                    TlsError::Certificate(problem) => invalid(CERTIFICATE, problem),
                    TlsError::Key(problem) => invalid(KEY, problem),
                }
            })?;
        let headers = credentials(&properties, user_infos.into_iter().flatten().next())?;
        let decimal_framing = decimal_framing(&properties)?;
        let unused = properties.unused();
        if !unused.is_empty() {
            tracing::warn!(
                properties = ?unused,
                runbook = crate::RUNBOOK_SETTINGS,
                "these schema registry properties have no effect: they are not supported, another one overrides them, or the URL is not https"
            );
        }
        if let Some(files) = &files {
            warn_of_java_stores(&properties, files);
        }
        Ok(Self {
            urls,
            headers,
            connector,
            decimal_framing,
        })
    }
}

fn decimal_framing(properties: &Properties<'_>) -> Result<Option<DecimalFraming>, SetupError> {
    let value = properties.get(DECIMAL_FRAMING).map(str::to_ascii_lowercase);
    match value.as_deref() {
        None => Ok(None),
        Some("avro") => Ok(Some(DecimalFraming::Avro)),
        Some("confluent") => Ok(Some(DecimalFraming::Confluent)),
        Some(_) => Err(invalid(
            DECIMAL_FRAMING,
            "must be confluent, for top-level decimals without a length, or avro, for those with one",
        )),
    }
}

/// The properties are often shared with other clients, which can use such a key, and the registry may not require one.
fn skip_unsupported_key(problem: &str) -> Result<(), TlsError> {
    tracing::warn!(
        runbook = crate::RUNBOOK_SETTINGS,
        "no client certificate is sent to the schema registry, since `{KEY}` or the keystore {problem}"
    );
    Ok(())
}

/// An unsupported store is no error, since the registry may have a public CA and require no client certificate.
fn warn_of_java_stores(properties: &Properties<'_>, files: &TlsFiles) {
    for (store, file, instead, commands) in [
        ("truststore", &files.ca, CA, TRUSTSTORE_TO_PEM),
        (
            "keystore",
            &files.certificate,
            CERTIFICATE,
            &keystore_to_pem(),
        ),
    ] {
        let location = format!("schema.registry.ssl.{store}.location");
        if file.is_none() && properties.get(&location).is_some() {
            tracing::warn!(
                runbook = crate::RUNBOOK_SETTINGS,
                "`{location}` is ignored, since its type is not PEM: convert a JKS file with {commands}, and set `{instead}`"
            );
        }
    }
}

/// Returns the files that librdkafka's names set, or else Java's stores of the type PEM.
fn tls_files(properties: &Properties<'_>) -> TlsFiles {
    let pem_store = |store: &str| {
        let get = |part| properties.get(&format!("schema.registry.ssl.{store}.{part}"));
        get("type")
            .filter(|kind| kind.eq_ignore_ascii_case("pem"))
            .and_then(|_| get("location"))
    };
    TlsFiles {
        ca: properties
            .get(CA)
            .or_else(|| pem_store("truststore"))
            .map(PathBuf::from),
        certificate: properties
            .get(CERTIFICATE)
            .or_else(|| pem_store("keystore"))
            .map(PathBuf::from),
        key: properties.get(KEY).map(PathBuf::from),
    }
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
    // `Uri` takes an invalid port for none, so requests would go to the scheme's default port.
    if authority.port().is_none() && !matches!(host.strip_prefix(authority.host()), Some("" | ":"))
    {
        return Err(invalid(URL, "must have a port from 0 to 65535, or none"));
    }
    Ok((
        format!("{scheme}://{host}{}", parsed.path().trim_end_matches('/')),
        user_info,
    ))
}

fn credentials(
    properties: &Properties<'_>,
    url_user_info: Option<String>,
) -> Result<HeaderMap, SetupError> {
    const BEARER_SOURCE: &str = "bearer.auth.credentials.source";
    const BEARER_TOKEN: &str = "bearer.auth.token";
    if properties
        .get(BEARER_SOURCE)
        .is_some_and(|source| !source.eq_ignore_ascii_case("STATIC_TOKEN"))
    {
        return Err(invalid(
            BEARER_SOURCE,
            "can only be STATIC_TOKEN: use that, or `basic.auth.user.info`",
        ));
    }
    let mut headers = HeaderMap::new();
    let mut add = |property, name, text: &str| {
        let mut value = HeaderValue::try_from(text)
            .map_err(|_| invalid(property, "must be one line of ASCII"))?;
        value.set_sensitive(true);
        headers.insert(name, value);
        Ok(())
    };
    if let Some(token) = properties.get(BEARER_TOKEN) {
        add(BEARER_TOKEN, AUTHORIZATION, &format!("Bearer {token}"))?;
        for (property, name) in BEARER_HEADERS {
            properties.get(property).map_or(Ok(()), |value| {
                add(property, HeaderName::from_static(name), value)
            })?;
        }
    } else if let Some(user_info) = user_info(properties)?.or(url_user_info) {
        add(
            URL,
            AUTHORIZATION,
            &format!("Basic {}", BASE64_STANDARD.encode(user_info)),
        )?;
    }
    Ok(headers)
}

fn user_info(properties: &Properties<'_>) -> Result<Option<String>, SetupError> {
    const SOURCE: &str = "basic.auth.credentials.source";
    if !properties
        .get(SOURCE)
        .is_some_and(|source| source.eq_ignore_ascii_case("SASL_INHERIT"))
    {
        return Ok(properties.get("basic.auth.user.info").map(str::to_owned));
    }
    match ["sasl.username", "sasl.password"].map(|name| properties.get_verbatim(name)) {
        [Some(user), Some(password)] => Ok(Some(format!("{user}:{password}"))),
        _ => Err(invalid(
            SOURCE,
            "is SASL_INHERIT, which needs `sasl.username` and `sasl.password`",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_port_is_rejected() {
        for authority in ["h:80800", "h:8o80", "u:p@h:-1", "[::1]:x"] {
            let url = format!("http://{authority}/");
            assert!(split_user_info(&url).is_err(), "{url}");
        }
        for authority in ["h", "h:", "h:8081", "u:p@h", "u:p@[::1]:8081", "[::1]"] {
            let url = format!("http://{authority}/");
            assert!(split_user_info(&url).is_ok(), "{url}");
        }
    }

    #[test]
    fn ignored_properties_are_known() {
        let given = [
            "bearer.auth.token",
            "schema.registry.bearer.auth.logical.cluster",
            "basic.auth.user.info",
            "schema.registry.ssl.ca.location",
            "schema.registry.ssl.truststore.location",
            "schema.registry.ssl.key.password hunter2",
            "use.latest.version",
            "group.id",
        ];
        let config = ClientConfig::from_iter(given.map(|name| (name.to_owned(), "x".to_owned())));
        let properties = Properties::new(&config);
        assert_eq!(credentials(&properties, None).expect("valid").len(), 2);
        assert!(tls_files(&properties).ca.is_some());
        assert_eq!(
            Vec::from_iter(properties.unused()),
            [given[2], given[4], given[6]]
        );
    }
}
