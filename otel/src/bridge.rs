//! Converts between Keyway's trace context and OpenTelemetry's.

use keyway::Tracing;
use keyway::trace::{Bridge, Operation, TraceContext};
use opentelemetry::Context;
use opentelemetry::metrics::Meter;
use opentelemetry::trace::{SpanContext, TraceContextExt, TraceFlags, TraceState};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

use crate::metrics::Instruments;

/// Returns the settings for [`keyway::Builder::tracing`] with the bridge to OpenTelemetry.
///
/// The global subscriber needs a layer of this crate's version of [`tracing_opentelemetry`]. Without one, spans get no links and
/// the sender's context is passed on unchanged.
pub fn tracing() -> Tracing {
    Tracing::new().bridge(OpenTelemetry { instruments: None })
}

/// Does the same as [`tracing()`], and records OpenTelemetry's four metrics for messaging with `meter`.
pub fn tracing_with_metrics(meter: &Meter) -> Tracing {
    let instruments = Some(Instruments::new(meter));
    Tracing::new().bridge(OpenTelemetry { instruments })
}

struct OpenTelemetry {
    instruments: Option<Instruments>,
}

impl Bridge for OpenTelemetry {
    fn link(&self, span: &Span, sender: &TraceContext) {
        span.add_link(remote(sender));
    }

    fn set_parent(&self, span: &Span, sender: &TraceContext) {
        let parent = Context::new().with_remote_span_context(remote(sender));
        if let Err(error) = span.set_parent(parent) {
            tracing::debug!(%error, "the sender's span can't be made the parent");
        }
    }

    fn context(&self, span: &Span) -> Option<TraceContext> {
        let context = span.context();
        let span = context.span();
        let ids = span.span_context();
        let context = TraceContext::new(
            u128::from_be_bytes(ids.trace_id().to_bytes()),
            u64::from_be_bytes(ids.span_id().to_bytes()),
            ids.trace_flags().to_u8(),
        )?;
        Some(context.with_state(&ids.trace_state().header()))
    }

    fn ended(&self, operation: &Operation<'_>) {
        if let Some(instruments) = &self.instruments {
            instruments.record(operation);
        }
    }
}

fn remote(sender: &TraceContext) -> SpanContext {
    // The standard allows spaces around an entry, and empty entries.
    let entries = sender.tracestate().unwrap_or_default().split(',');
    let entries = entries.filter_map(|entry| entry.trim().split_once('='));
    SpanContext::new(
        sender.trace_id().into(),
        sender.span_id().into(),
        TraceFlags::new(sender.flags()) & TraceFlags::SAMPLED,
        true,
        TraceState::from_key_value(entries).unwrap_or_default(),
    )
}
