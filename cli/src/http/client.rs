//! URLs, and the HTTP client of `keyway top` and of the OIDC login.

use std::path::Path;

use http_body_util::Full;
use hyper::Uri;
use hyper::body::Bytes;
use hyper::http::uri::Authority;
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use keyway_registry::__private::TlsError;
pub(crate) use keyway_registry::__private::{Connector, TlsFiles, format_error_chain};

/// The hint for a URL that does not begin with a scheme.
pub(crate) const MISSING_SCHEME: &str =
    "write the whole URL, with http:// or https://, as in http://127.0.0.1:8080/orders";

/// Parses a URL, which must include its scheme.
pub(crate) fn url(text: &str) -> Result<Uri, String> {
    if !text.contains("://") {
        return Err(MISSING_SCHEME.to_owned());
    }
    let url: Uri = text.parse().map_err(|error| format!("{error}"))?;
    if !matches!(url.scheme_str(), Some("http" | "https")) {
        return Err("a URL has to begin with http:// or https://".to_owned());
    }
    match url.authority() {
        Some(authority) if authority.as_str().contains('@') => {
            Err("a URL with a user or a password is not accepted".to_owned())
        }
        Some(authority) if has_invalid_port(authority) => {
            Err("the URL's port must be a number up to 65535".to_owned())
        }
        Some(authority) if !authority.host().is_empty() => Ok(url),
        _ => Err("the URL has no host".to_owned()),
    }
}

/// `Uri` takes an invalid port for none, so requests would go to the scheme's default port.
fn has_invalid_port(authority: &Authority) -> bool {
    let after_host = authority.as_str().strip_prefix(authority.host());
    authority.port().is_none() && !matches!(after_host, Some("" | ":"))
}

pub(crate) type Client = legacy::Client<Connector, Full<Bytes>>;

/// Creates a client for the server of this URL. It follows no redirects. `ca` is a setting's name and its file.
pub(crate) fn client(url: &Uri, ca: (&str, Option<&Path>)) -> Result<Client, String> {
    let files = TlsFiles {
        ca: ca.1.map(Path::to_owned),
        ..TlsFiles::default()
    };
    let connector = connector(url, &files, [ca.0; 3])?;
    Ok(legacy::Client::builder(TokioExecutor::new()).build(connector))
}

/// Creates a connector for the server of this URL. An error names the setting of the CA, certificate or key file.
pub(crate) fn connector(
    url: &Uri,
    files: &TlsFiles,
    [ca, certificate, key]: [&str; 3],
) -> Result<Connector, String> {
    let files = is_https(url).then_some(files);
    keyway_registry::__private::connector(files).map_err(|error| match error {
        TlsError::Ca(error) => format!("{ca} {error}"),
        TlsError::Certificate(error) => format!("{certificate} {error}"),
        TlsError::Key(error) => format!("{key} {error}"),
    })
}

pub(crate) fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}
