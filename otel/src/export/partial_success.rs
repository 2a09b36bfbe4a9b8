//! OTLP's partial success: a response with status 200 that rejects some of the request's items. They must not be retried.
//!
//! The response's message is not passed on, since it may quote a span's attributes, and so a record's key.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceResponse;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;

/// What a client exports.
#[derive(Debug)]
pub(super) enum Signal {
    Traces { lost_spans: Arc<AtomicU64> },
    Metrics,
}

impl Signal {
    /// Counts the spans that a successful response rejects. Returns an error if it rejects any item.
    pub(super) fn check_response(&self, body: &[u8]) -> Result<(), String> {
        let (rejected, items) = match self {
            Self::Traces { lost_spans } => {
                let rejected = rejected_spans(body).unwrap_or(0);
                lost_spans.fetch_add(rejected, Ordering::Relaxed);
                (rejected, "spans")
            }
            Self::Metrics => (rejected_data_points(body).unwrap_or(0), "data points"),
        };
        match rejected {
            0 => Ok(()),
            _ => Err(format!(
                "the receiver rejected {rejected} {items} (partial success): check its log and its limits"
            )),
        }
    }
}

fn rejected_spans(body: &[u8]) -> Option<u64> {
    let response = ExportTraceServiceResponse::decode(body).ok()?;
    u64::try_from(response.partial_success?.rejected_spans).ok()
}

fn rejected_data_points(body: &[u8]) -> Option<u64> {
    let response = ExportMetricsServiceResponse::decode(body).ok()?;
    u64::try_from(response.partial_success?.rejected_data_points).ok()
}
