//! Requests to the status server of a member, or to `keyway group serve`.

use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::header::AUTHORIZATION;
use hyper::http::request::Builder;
use hyper::{Request, Uri};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::source::NOT_A_STATUS_ERROR;
use crate::http::{Token, client};

/// Max response size: enough for a status with about 100,000 partitions.
const MAX_BYTES: usize = 32 << 20;

/// Max number of characters shown from a plain-text response.
const MAX_QUOTED_CHARS: usize = 200;

/// Parses a URL, `HOST:PORT`, or a local port.
pub(super) fn url(text: &str) -> Result<Uri, String> {
    let text = text.trim();
    let url = match text.trim_start_matches(':').parse::<u16>() {
        Ok(port) => client::url(&format!("http://127.0.0.1:{port}")),
        Err(_) if text.contains("://") => client::url(text),
        Err(_) if text.contains(':') => client::url(&format!("http://{text}")),
        Err(_) => {
            Err("an address needs a port, and a group needs --brokers and --group".to_owned())
        }
    };
    url.map_err(|error| format!("{error}: write a member's address like http://127.0.0.1:9464"))
}

/// A client for one status server.
pub(super) struct Remote {
    /// The page's URL, without a trailing slash.
    pub(super) base: String,
    authorization: Option<String>,
    timeout: Duration,
    client: client::Client,
    runtime: Runtime,
}

impl Remote {
    pub(super) fn new(url: &Uri, token: Option<&Token>, timeout: Duration) -> Result<Self, String> {
        let whole = url.to_string();
        let page = whole
            .split('?')
            .next()
            .unwrap_or_default()
            .trim_end_matches('/');
        let base = page.strip_suffix("/status").filter(|_| url.path() != "/");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        Ok(Self {
            base: base.unwrap_or(page).to_owned(),
            authorization: token.map(Token::authorization),
            timeout,
            client: client::client(url, ("SSL_CERT_FILE", None))?,
            runtime: runtime
                .enable_all()
                .build()
                .map_err(|error| error.to_string())?,
        })
    }

    pub(super) fn status(&self) -> Result<Value, String> {
        let body = self.send(Request::get(format!("{}/status", self.base)))?;
        serde_json::from_slice(&body).map_err(|_| NOT_A_STATUS_ERROR.to_owned())
    }

    /// Sends an admin request. Returns the member's response.
    pub(super) fn post(&self, path: &str) -> Result<String, String> {
        let request = Request::post(format!("{}{path}", self.base));
        match self.send(request) {
            Ok(body) => Ok(first_line(&body)),
            Err(error) => Err(format!("{}: {error}", self.base)),
        }
    }

    fn send(&self, request: Builder) -> Result<Bytes, String> {
        // The runtime is not driven between requests, so it would not notice that an idle connection was closed.
        let mut request = request.header(hyper::header::CONNECTION, "close");
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request
            .body(Full::default())
            .map_err(|error| error.to_string())?;
        let exchange = async {
            let response = self.client.request(request).await;
            let (head, body) = response
                .map_err(|error| client::format_error_chain(&error))?
                .into_parts();
            let body = Limited::new(body, MAX_BYTES).collect().await;
            let body = body.map_err(|error| error.to_string())?.to_bytes();
            if head.status.is_success() {
                Ok(body)
            } else {
                Err(format!("{}: {}", head.status, first_line(&body)))
            }
        };
        self.runtime
            .block_on(async { tokio::time::timeout(self.timeout, exchange).await })
            .unwrap_or_else(|_| Err(format!("no response within {:?} (--timeout)", self.timeout)))
    }
}

fn first_line(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    text.lines()
        .next()
        .unwrap_or_default()
        .chars()
        .take(MAX_QUOTED_CHARS)
        .collect()
}
