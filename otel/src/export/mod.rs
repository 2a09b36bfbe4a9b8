//! OpenTelemetry's SDK, set up from the environment.
//!
//! ```text
//!   span ends --> queue (full: dropped) --> the SDK's thread --> protobuf over HTTP --> receiver
//! ```

mod client;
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
use self::variables::Receiver;

/// The name of the instrumentation scope.
const SCOPE: &str = "keyway";

/// The default of `OTEL_BSP_MAX_QUEUE_SIZE`, in spans. The SDK's 2,048 are fewer than the calls that may end at one moment.
const QUEUED_SPANS: usize = 16_384;

/// The default of `OTEL_SPAN_LINK_COUNT_LIMIT`. A batch has a link for each record, and often more than the SDK's 128.
const LINKS_OF_A_SPAN: u32 = 1_024;

/// The longest wait for the receiver when an exporter is dropped.
const DROP_WITHIN: Duration = Duration::from_secs(5);

/// An error of the [`Exporter`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// A variable has a value that can't be used.
    #[error("{name} has to be {expected}")]
    Variable {
        /// The variable.
        name: String,
        /// The values that it may have.
        expected: &'static str,
    },
    /// Usually the system has no certificates of authorities, or gives no more threads.
    #[error("the OTLP exporter can't be started: {0}")]
    Start(String),
    /// The receiver was down or refused requests with this many spans, at any time since the start.
    #[error("{0} spans are lost: the OTLP receiver did not take them")]
    Lost(u64),
    /// The receiver is slow or down at the end.
    #[error("the OTLP receiver did not take the last spans or metrics within {0:.1?}")]
    Unfinished(Duration),
}

/// Sends spans, and metrics if asked for, as OTLP over HTTP or HTTPS. Handlers never wait for it.
///
/// Keep it until the engine has ended. Dropping it sends what is left, and blocks for at most 5 s.
#[derive(Debug)]
#[must_use]
pub struct Exporter {
    spans: Option<SdkTracerProvider>,
    metrics: Option<SdkMeterProvider>,
    lost: Arc<AtomicU64>,
    has_ended: AtomicBool,
}

impl Exporter {
    /// Starts an exporter as OpenTelemetry's standard variables say. Returns `None` if they name no endpoint, as
    /// `OTEL_EXPORTER_OTLP_ENDPOINT` does, or turn the export off. Metrics are sent only with `OTEL_METRICS_EXPORTER=otlp`.
    ///
    /// `service` is the `service.name`, unless `OTEL_SERVICE_NAME` or `OTEL_RESOURCE_ATTRIBUTES` has one.
    ///
    /// # Errors
    /// When a variable is wrong, or the HTTP client can't be made. No connection is opened here.
    pub fn from_env(service: &str) -> Result<Option<Self>, ExportError> {
        let (spans, metrics) = (
            Receiver::of("TRACES", true)?,
            Receiver::of("METRICS", false)?,
        );
        if spans.is_none() && metrics.is_none() {
            return Ok(None);
        }
        let lost = Arc::default();
        let spans = spans.map(|to| span_provider(&to, resource(service), Arc::clone(&lost)));
        let metrics = metrics.map(|to| meter_provider(&to, resource(service)));
        let not_started = |error: HttpError| ExportError::Start(error.to_string());
        Ok(Some(Self {
            spans: spans.transpose().map_err(not_started)?,
            metrics: metrics.transpose().map_err(not_started)?,
            lost,
            has_ended: AtomicBool::new(false),
        }))
    }

    /// Returns the layer for the global subscriber. It exports all spans that your filters let through, with their events.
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

    /// Sends what is left and ends the export. Blocks for at most `within`. Further calls do nothing.
    ///
    /// # Errors
    /// When the receiver has not taken everything.
    pub fn shutdown(&self, within: Duration) -> Result<(), ExportError> {
        // Relaxed, here and for the count: no other memory is read because of them.
        if self.has_ended.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        let (spans, metrics) = (self.spans.clone(), self.metrics.clone());
        let (tell, is_sent) = mpsc::channel();
        // On a thread, since the SDK ignores the time limit for metrics. Without a thread the channel closes at once.
        drop(thread::Builder::new().spawn(move || {
            let spans = spans.is_none_or(|spans| spans.shutdown_with_timeout(within).is_ok());
            let metrics = metrics.is_none_or(|metrics| metrics.shutdown().is_ok());
            tell.send(spans && metrics)
        }));
        match (
            is_sent.recv_timeout(within),
            self.lost.load(Ordering::Relaxed),
        ) {
            (Ok(true), 0) => Ok(()),
            (Ok(true), lost) => Err(ExportError::Lost(lost)),
            _ => Err(ExportError::Unfinished(within)),
        }
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        if let Err(error) = self.shutdown(DROP_WITHIN) {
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

fn aimed<B: WithExportConfig + WithHttpConfig>(exporter: B, to: &Receiver) -> Result<B, HttpError> {
    Ok(exporter
        .with_http_client(Client::new(to)?)
        .with_protocol(Protocol::HttpBinary)
        .with_endpoint(to.url.to_string())
        .with_timeout(to.timeout))
}

fn span_provider(
    to: &Receiver,
    resource: Resource,
    lost: Arc<AtomicU64>,
) -> Result<SdkTracerProvider, HttpError> {
    let exporter = aimed(opentelemetry_otlp::SpanExporter::builder().with_http(), to)?.build()?;
    let mut batches = BatchConfigBuilder::default();
    if variables::value("OTEL_BSP_MAX_QUEUE_SIZE").is_none() {
        batches = batches.with_max_queue_size(QUEUED_SPANS);
    }
    let mut provider = SdkTracerProvider::builder().with_resource(resource);
    if variables::value("OTEL_SPAN_LINK_COUNT_LIMIT").is_none() {
        provider = provider.with_max_links_per_span(LINKS_OF_A_SPAN);
    }
    let processor = BatchSpanProcessor::builder(Counting { exporter, lost });
    let processor = processor.with_batch_config(batches.build()).build();
    Ok(provider.with_span_processor(processor).build())
}

fn meter_provider(to: &Receiver, resource: Resource) -> Result<SdkMeterProvider, HttpError> {
    let exporter = aimed(
        opentelemetry_otlp::MetricExporter::builder().with_http(),
        to,
    )?
    .build()?;
    let provider = SdkMeterProvider::builder().with_resource(resource);
    Ok(provider.with_periodic_exporter(exporter).build())
}

/// Counts the spans of failed requests. The SDK would log an error for each request; the client warns once a minute.
#[derive(Debug)]
struct Counting {
    exporter: opentelemetry_otlp::SpanExporter,
    lost: Arc<AtomicU64>,
}

impl SpanExporter for Counting {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len() as u64;
        if let Err(error) = self.exporter.export(batch).await {
            tracing::debug!(%error, spans, "spans are lost");
            self.lost.fetch_add(spans, Ordering::Relaxed);
        }
        Ok(())
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
