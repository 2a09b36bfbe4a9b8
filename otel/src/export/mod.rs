//! OpenTelemetry's SDK, set up from the environment.
//!
//! ```text
//!   span ends --> queue (full: dropped) --> the SDK's thread --> protobuf over HTTP --> receiver
//! ```

mod client;
mod partial_success;
mod variables;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use keyway::Tracing;
use opentelemetry::metrics::MeterProvider;
use opentelemetry::trace::TracerProvider;
use opentelemetry_http::HttpError;
use opentelemetry_otlp::{Protocol, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::SdkMeterProvider;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SdkTracerProvider, SpanData, SpanExporter,
};
use tracing::Subscriber;
use tracing_subscriber::Layer;
use tracing_subscriber::registry::LookupSpan;

use self::client::Client;
use self::partial_success::Signal;
use self::variables::Receiver;

/// The name of the instrumentation scope.
const SCOPE: &str = "keyway";

/// The default of `OTEL_BSP_MAX_QUEUE_SIZE`, in spans. The SDK's default of 2,048 is too small, since more handler
/// calls than that may finish at once.
const MAX_QUEUED_SPANS: usize = 16_384;

/// The default of `OTEL_SPAN_LINK_COUNT_LIMIT`. A batch's span has a link for each record, which often exceeds the
/// SDK's default of 128.
const MAX_LINKS_PER_SPAN: u32 = 1_024;

/// The shutdown timeout when an exporter is dropped.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);

/// An error of the [`Exporter`].
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// An environment variable has an invalid value.
    #[error("{name} has to be {expected}")]
    Variable {
        /// The variable's name.
        name: String,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// The exporter could not start, usually because the system has no CA certificates or can't spawn a thread.
    #[error("the OTLP exporter can't be started: {0}")]
    Start(String),
    /// The receiver was down, or rejected requests or some of their spans; this many spans were lost since the start.
    #[error("{0} spans are lost: the OTLP receiver did not take them")]
    Lost(u64),
    /// The receiver was slow or down during shutdown.
    #[error("the OTLP receiver did not take the last spans or metrics within {0:.1?}")]
    Unfinished(Duration),
}

/// Same as `Display`, so that the advice is shown when `main` or `unwrap` prints the error.
impl std::fmt::Debug for ExportError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// Exports spans, and optionally metrics, as OTLP over HTTP or HTTPS. Handlers never wait for it.
///
/// Keep the exporter alive until the engine has stopped. Dropping it flushes pending data, and blocks for at most 5 s.
#[derive(Debug)]
#[must_use]
pub struct Exporter {
    spans: Option<SdkTracerProvider>,
    metrics: Option<SdkMeterProvider>,
    lost_spans: Arc<AtomicU64>,
    is_shut_down: AtomicBool,
}

impl Exporter {
    /// Starts an exporter configured by OpenTelemetry's standard environment variables. Returns `None` if they set no
    /// endpoint, such as `OTEL_EXPORTER_OTLP_ENDPOINT`, or disable the export. Metrics are sent only with
    /// `OTEL_METRICS_EXPORTER=otlp`.
    ///
    /// `service` is the `service.name`, unless `OTEL_SERVICE_NAME` or `OTEL_RESOURCE_ATTRIBUTES` has one.
    ///
    /// # Errors
    /// If a variable is invalid, or the HTTP client can't be created. No connection is opened here.
    pub fn from_env(service: &str) -> Result<Option<Self>, ExportError> {
        let (spans, metrics) = (
            Receiver::from_env("TRACES", true)?,
            Receiver::from_env("METRICS", false)?,
        );
        if spans.is_none() && metrics.is_none() {
            return Ok(None);
        }
        let lost_spans = Arc::default();
        let spans = spans.map(|to| span_provider(&to, resource(service), Arc::clone(&lost_spans)));
        let metrics = metrics.map(|to| meter_provider(&to, resource(service)));
        let not_started = |error: HttpError| ExportError::Start(error.to_string());
        Ok(Some(Self {
            spans: spans.transpose().map_err(not_started)?,
            metrics: metrics.transpose().map_err(not_started)?,
            lost_spans,
            is_shut_down: AtomicBool::new(false),
        }))
    }

    /// Returns the layer for the global subscriber. It exports all spans that your filters let through, with their
    /// events.
    pub fn layer<S>(&self) -> impl Layer<S> + use<S>
    where
        S: Subscriber + for<'span> LookupSpan<'span>,
    {
        self.spans.as_ref().map(|spans| {
            let layer = tracing_opentelemetry::layer().with_tracer(spans.tracer(SCOPE));
            let layer = layer.with_location(false).with_threads(false);
            layer.with_target(false).with_tracked_inactivity(false)
        })
    }

    /// Returns the settings for [`keyway::Builder::tracing`].
    pub fn tracing(&self) -> Tracing {
        match &self.metrics {
            Some(metrics) => crate::tracing_with_metrics(&metrics.meter(SCOPE)),
            None => crate::tracing(),
        }
    }

    /// Flushes pending data and shuts the exporter down. Blocks for at most `within`. Further calls do nothing.
    ///
    /// # Errors
    /// If the receiver has not accepted everything.
    pub fn shutdown(&self, within: Duration) -> Result<(), ExportError> {
        // Relaxed ordering suffices here and for the counter: neither guards other memory.
        if self.is_shut_down.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        let (spans, metrics) = (self.spans.clone(), self.metrics.clone());
        let (result_sender, is_sent) = mpsc::channel();
        // Use a thread, since the SDK ignores the timeout for metrics. If spawning fails, the channel closes at once.
        drop(thread::Builder::new().spawn(move || {
            let spans = spans.is_none_or(|spans| spans.shutdown_with_timeout(within).is_ok());
            let metrics = metrics.is_none_or(|metrics| metrics.shutdown().is_ok());
            result_sender.send(spans && metrics)
        }));
        match (
            is_sent.recv_timeout(within),
            self.lost_spans.load(Ordering::Relaxed),
        ) {
            (Ok(true), 0) => Ok(()),
            (Ok(true), lost_spans) => Err(ExportError::Lost(lost_spans)),
            _ => Err(ExportError::Unfinished(within)),
        }
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        if let Err(error) = self.shutdown(DROP_TIMEOUT) {
            tracing::warn!(runbook = "spans-are-lost", "{error}");
        }
    }
}

fn resource(service: &str) -> Resource {
    let detected = Resource::builder().build();
    match detected.get(&"service.name".into()) {
        Some(name) if !name.as_str().starts_with("unknown_service") => detected,
        _ => Resource::builder()
            .with_service_name(service.to_owned())
            .build(),
    }
}

fn with_receiver<B: WithExportConfig + WithHttpConfig>(
    exporter: B,
    to: &Receiver,
    signal: Signal,
) -> Result<B, HttpError> {
    Ok(exporter
        .with_http_client(Client::new(to, signal)?)
        .with_protocol(Protocol::HttpBinary)
        .with_endpoint(to.url.to_string())
        .with_timeout(to.timeout))
}

fn span_provider(
    to: &Receiver,
    resource: Resource,
    lost_spans: Arc<AtomicU64>,
) -> Result<SdkTracerProvider, HttpError> {
    let signal = Signal::Traces {
        lost_spans: Arc::clone(&lost_spans),
    };
    let exporter = opentelemetry_otlp::SpanExporter::builder().with_http();
    let exporter = with_receiver(exporter, to, signal)?.build()?;
    let mut batches = BatchConfigBuilder::default();
    if variables::env_value("OTEL_BSP_MAX_QUEUE_SIZE").is_none() {
        batches = batches.with_max_queue_size(MAX_QUEUED_SPANS);
    }
    let mut provider = SdkTracerProvider::builder().with_resource(resource);
    if variables::env_value("OTEL_SPAN_LINK_COUNT_LIMIT").is_none() {
        provider = provider.with_max_links_per_span(MAX_LINKS_PER_SPAN);
    }
    let processor = BatchSpanProcessor::builder(LossCountingExporter {
        exporter,
        lost_spans,
    });
    let processor = processor.with_batch_config(batches.build()).build();
    Ok(provider.with_span_processor(processor).build())
}

fn meter_provider(to: &Receiver, resource: Resource) -> Result<SdkMeterProvider, HttpError> {
    let exporter = opentelemetry_otlp::MetricExporter::builder().with_http();
    let exporter = with_receiver(exporter, to, Signal::Metrics)?.build()?;
    let provider = SdkMeterProvider::builder().with_resource(resource);
    Ok(provider.with_periodic_exporter(exporter).build())
}

/// Counts the spans of failed requests. The SDK would log an error for each request; the client warns once a minute.
#[derive(Debug)]
struct LossCountingExporter {
    exporter: opentelemetry_otlp::SpanExporter,
    lost_spans: Arc<AtomicU64>,
}

impl SpanExporter for LossCountingExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len() as u64;
        if let Err(error) = self.exporter.export(batch).await {
            tracing::debug!(%error, spans, "spans are lost");
            self.lost_spans.fetch_add(spans, Ordering::Relaxed);
        }
        Ok(())
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
