//! The standard environment variables that decide whether and where a signal is exported. The SDK reads the others
//! itself.
//!
//! An error never quotes a value, since a URL may hold a token.

use std::path::Path;
use std::time::Duration;

use hyper::Uri;
use keyway::__private::certificates;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::ExportError;

/// The specification's default for `OTEL_EXPORTER_OTLP_TIMEOUT`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a variable's value. An empty one counts as not set.
pub(super) fn env_value(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    (!value.is_empty()).then_some(value)
}

/// The OTLP endpoint of a signal, with its request timeout and trusted certificates.
pub(super) struct Receiver {
    pub(super) url: Uri,
    pub(super) timeout: Duration,
    /// `None` for the system's.
    pub(super) roots: Option<RootCertStore>,
}

impl Receiver {
    /// Reads the variables of `TRACES` or `METRICS`. Returns `None` if the signal is off, or has no endpoint.
    pub(super) fn from_env(
        signal: &str,
        is_on_by_default: bool,
    ) -> Result<Option<Self>, ExportError> {
        let is = |value: &str, word| value.trim().eq_ignore_ascii_case(word);
        let has_otlp = |names: String| names.split(',').any(|name| is(name, "otlp"));
        let is_on = env_value(&format!("OTEL_{signal}_EXPORTER"))
            .map_or(is_on_by_default, has_otlp)
            && !env_value("OTEL_SDK_DISABLED").is_some_and(|value| is(&value, "true"));
        // The signal-specific variable overrides the general one.
        let setting = |name: &str| {
            let names = [format!("{signal}_{name}"), name.to_owned()];
            let mut names = names
                .iter()
                .map(|name| format!("OTEL_EXPORTER_OTLP_{name}"));
            names.find_map(|name| Some((env_value(&name)?, name)))
        };
        let invalid = |name, expected| ExportError::Variable { name, expected };

        let Some((mut url, name)) = setting("ENDPOINT").filter(|_| is_on) else {
            return Ok(None);
        };
        if !name.contains(signal) {
            url = format!("{}/v1/{}", url.trim_end_matches('/'), signal.to_lowercase());
        }
        let Some(url) = url.parse::<Uri>().ok().filter(is_valid_endpoint) else {
            let expected =
                "a URL like http://collector:4318; credentials go into OTEL_EXPORTER_OTLP_HEADERS";
            return Err(invalid(name, expected));
        };
        if let Some((_, name)) =
            setting("PROTOCOL").filter(|(protocol, _)| !is(protocol, "http/protobuf"))
        {
            return Err(invalid(
                name,
                "http/protobuf, which collectors take on port 4318",
            ));
        }
        let timeout = match setting("TIMEOUT").map(|(millis, name)| (millis.parse::<u32>(), name)) {
            None => DEFAULT_TIMEOUT,
            Some((Ok(millis @ 1..), _)) => Duration::from_millis(millis.into()),
            Some((_, name)) => return Err(invalid(name, "a number of milliseconds above 0")),
        };
        let roots = match setting("CERTIFICATE").filter(|_| url.scheme_str() == Some("https")) {
            None => None,
            Some((path, name)) => {
                let expected = "the path of a readable PEM file with the receiver's CA";
                Some(read_roots(Path::new(&path)).ok_or_else(|| invalid(name, expected))?)
            }
        };
        Ok(Some(Self {
            url,
            timeout,
            roots,
        }))
    }
}

/// Returns `None` if the file can't be read, is damaged, or has no certificate.
fn read_roots(path: &Path) -> Option<RootCertStore> {
    let pem = certificates::pem_text(&certificates::read_file(path).ok()?).ok()?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
    (!roots.is_empty()).then_some(roots)
}

fn is_valid_endpoint(url: &Uri) -> bool {
    let server = url.authority().filter(|server| !server.host().is_empty());
    matches!(url.scheme_str(), Some("http" | "https"))
        && server.is_some_and(|server| !server.as_str().contains('@'))
}
