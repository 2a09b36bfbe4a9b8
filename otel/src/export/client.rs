//! The exporter's HTTP client: hyper with rustls, on its own runtime.
//!
//! The clients that come with `opentelemetry-otlp` need either reqwest or a runtime around the SDK's thread.

use std::error::Error;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use rustls::{ClientConfig, RootCertStore};
use tokio::runtime::{Builder, Runtime};

use super::partial_success::Signal;
use super::variables::Receiver;

/// The max size of a response body. An OTLP response has at most a count and a sentence.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// The min time between two warnings about failed requests.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Client {
    http: legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    signal: Signal,
    timeout: Duration,
    /// The client's own Tokio runtime; `None` only during drop.
    runtime: Option<Runtime>,
    warned_at: Mutex<Option<Instant>>,
}

impl Client {
    pub(super) fn new(receiver: &Receiver, signal: Signal) -> Result<Self, HttpError> {
        let tls =
            ClientConfig::builder_with_provider(keyway::__private::certificates::crypto_provider())
                .with_safe_default_protocol_versions()?;
        let tls = tls.with_root_certificates(match &receiver.roots {
            Some(roots) => roots.clone(),
            None if receiver.url.scheme_str() == Some("https") => system_roots()?,
            None => RootCertStore::empty(),
        });
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls.with_no_client_auth());
        let connector = connector.https_or_http().enable_http1().build();
        let mut runtime = Builder::new_multi_thread();
        runtime.worker_threads(1).thread_name("keyway-otlp");
        Ok(Self {
            http: legacy::Client::builder(TokioExecutor::new()).build(connector),
            signal,
            timeout: receiver.timeout,
            runtime: Some(runtime.enable_all().build()?),
            warned_at: Mutex::default(),
        })
    }

    async fn send_request(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (http, limit) = (self.http.clone(), self.timeout);
        let response = async move {
            let (head, body) = http.request(request.map(Full::new)).await?.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        let runtime = self.runtime.as_ref().ok_or("the exporter has shut down")?;
        let task = runtime.spawn(async move { tokio::time::timeout(limit, response).await });
        task.await?
            .map_err(|_| format!("no response within {limit:?}"))?
    }

    fn warn(&self, error: &str) {
        let mut warned_at = self
            .warned_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if warned_at.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(
                error,
                runbook = "spans-are-lost",
                "a request to the OTLP receiver has failed"
            );
        }
    }
}

#[async_trait::async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let response = self.send_request(request).await;
        match &response {
            Ok(response) if response.status().is_success() => {
                if let Err(error) = self.signal.check_response(response.body()) {
                    self.warn(&error);
                }
            }
            Ok(response) => self.warn(&response.status().to_string()),
            Err(error) => self.warn(&root_cause(&**error)),
        }
        response
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // Dropping a Tokio runtime normally would panic if the caller is inside the application's runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn system_roots() -> Result<RootCertStore, HttpError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(keyway::__private::certificates::system_certificates()?);
    if roots.is_empty() {
        return Err(
            "no CA certificates were found: set OTEL_EXPORTER_OTLP_CERTIFICATE to a PEM file with the receiver's CA"
                .into(),
        );
    }
    Ok(roots)
}

fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
