//! Spans for attempts, outputs and commits, and the trace context that travels in headers.
//!
//! ```text
//!   producer's span   <--link-- process orders --> send invoices ==traceparent==> the next consumer
//!                                      '---------> spans and log lines of the handler
//! ```
//!
//! Tracing is off until [`Builder::tracing`](crate::Builder::tracing), [`Builder::span`](crate::Builder::span) or
//! [`Builder::batch_span`](crate::Builder::batch_span) is called. The spans are those of the crate `tracing`, with the target
//! `keyway::trace` and the names of OpenTelemetry's conventions for messaging.
//!
//! A `tracing` span has no id that another process knows. A [`Bridge`] supplies ids and links; the crate `keyway-otel`
//! has the bridge for OpenTelemetry. Without a bridge the producer's context is propagated unchanged.

mod attempts;
mod context;
mod operation;
mod spans;

use std::fmt;
use std::sync::Arc;

use tracing::Span;

pub(crate) use self::attempts::Traced;
pub use self::context::{TRACEPARENT, TRACESTATE, TraceContext};
pub(crate) use self::operation::OpenSpan;
pub use self::operation::{Operation, OperationKind};
pub(crate) use self::spans::{TraceSettings, Tracer};

/// The settings of tracing, for [`Builder::tracing`](crate::Builder::tracing).
#[derive(Clone, Default)]
#[must_use]
pub struct Tracing {
    parent: bool,
    keys: bool,
    bridge: Option<Arc<dyn Bridge>>,
}

impl Tracing {
    /// Returns the defaults: spans link to the producer's span instead of being its children, keys are not recorded,
    /// and there is no bridge.
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes the producer's span the parent of each attempt at a single record, so that both are in one trace. Batches
    /// only have links. Needs a bridge. Default: false, since a record may run days after it was sent.
    pub fn parent(self, parent: bool) -> Self {
        Self { parent, ..self }
    }

    /// Adds the first 128 bytes of a record's key to its span, as `kafka.message.key`. Default: false, since
    /// keys often contain personal data.
    pub fn keys(self, keys: bool) -> Self {
        Self { keys, ..self }
    }

    /// Sets the bridge to a system of distributed tracing. Default: none.
    pub fn bridge(self, bridge: impl Bridge) -> Self {
        Self {
            bridge: Some(Arc::new(bridge)),
            ..self
        }
    }
}

impl fmt::Debug for Tracing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracing")
            .field("parent", &self.parent)
            .field("keys", &self.keys)
            .field("bridge", &self.bridge.is_some())
            .finish()
    }
}

/// Connects spans with those of other processes.
///
/// The methods run on the engine's threads and must not block. A panic before the handler's call fails the attempt. A later one is
/// logged.
pub trait Bridge: Send + Sync + 'static {
    /// Links `span` to the span that sent a record.
    fn link(&self, span: &Span, sender: &TraceContext);

    /// Makes the span that sent a record the parent of `span`, which has not been entered yet.
    fn set_parent(&self, span: &Span, sender: &TraceContext);

    /// Returns the context by which other processes refer to `span`; `None` if it has no ids.
    fn context(&self, span: &Span) -> Option<TraceContext>;

    /// Called when an attempt, a send or a commit has ended, for metrics. Span filters and sampling don't affect it.
    fn ended(&self, _operation: &Operation<'_>) {}
}
