//! The exporter's HTTP client: hyper with rustls and ring, on a runtime of its own.
//!
//! The clients that come with `opentelemetry-otlp` need either reqwest or a runtime around the SDK's thread.

use std::error::Error;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::{ConfigBuilderExt, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use rustls::{ClientConfig, RootCertStore};
use tokio::runtime::{Builder, Runtime};

use super::variables::Receiver;

/// Most bytes of an answer. A receiver answers with a count and a sentence at most.
const LONGEST_ANSWER_BYTES: usize = 64 * 1024;

/// The time between two warnings about failed requests.
const WARN_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Client {
    http: legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    timeout: Duration,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
    warned_at: Mutex<Option<Instant>>,
}

impl Client {
    pub(super) fn new(receiver: &Receiver) -> Result<Self, HttpError> {
        let ring = rustls::crypto::ring::default_provider().into();
        let tls =
            ClientConfig::builder_with_provider(ring).with_safe_default_protocol_versions()?;
        let tls = match receiver.url.scheme_str() {
            Some("https") => tls.with_native_roots()?,
            _ => tls.with_root_certificates(RootCertStore::empty()),
        };
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls.with_no_client_auth());
        let connector = connector.https_or_http().enable_http1().build();
        let mut runtime = Builder::new_multi_thread();
        runtime.worker_threads(1).thread_name("keyway-otlp");
        Ok(Self {
            http: legacy::Client::builder(TokioExecutor::new()).build(connector),
            timeout: receiver.timeout,
            runtime: Some(runtime.enable_all().build()?),
            warned_at: Mutex::default(),
        })
    }

    async fn ask(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (http, limit) = (self.http.clone(), self.timeout);
        let answer = async move {
            let (head, body) = http.request(request.map(Full::new)).await?.into_parts();
            let body = Limited::new(body, LONGEST_ANSWER_BYTES).collect().await?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        let runtime = self.runtime.as_ref().ok_or("the exporter has ended")?;
        let task = runtime.spawn(async move { tokio::time::timeout(limit, answer).await });
        task.await?
            .map_err(|_| format!("no answer within {limit:?}"))?
    }

    fn warn(&self, error: &str) {
        let mut warned_at = self
            .warned_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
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
        let answer = self.ask(request).await;
        match &answer {
            Ok(answer) if answer.status().is_success() => {}
            Ok(answer) => self.warn(&answer.status().to_string()),
            Err(error) => self.warn(&first_cause(&**error)),
        }
        answer
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // A plain drop would panic inside the application's runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn first_cause(error: &dyn Error) -> String {
    error
        .source()
        .map_or_else(|| error.to_string(), first_cause)
}
