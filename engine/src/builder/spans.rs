//! Settings of tracing.

use std::sync::Arc;

use tracing::Span;

use super::Builder;
use crate::record::Record;
use crate::trace::Tracing;

impl Builder {
    /// Turns on [tracing](crate::trace) for all routes: each attempt, output and commit gets a span, and outputs get the headers
    /// `traceparent` and `tracestate`. Default: off.
    pub fn tracing(mut self, tracing: Tracing) -> Self {
        self.trace.get_or_insert_default().tracing = tracing;
        self
    }

    /// Turns on [tracing](Self::tracing), with a span of your own for each attempt at a single record. The span is entered while
    /// the handler runs, its future included. Default: the engine's span `process {topic}`.
    ///
    /// A failure is recorded in the fields `error.type` and `otel.status_description`, if the span declares them. A panic of
    /// `make` fails the attempt. Handlers of batches get their span from [`batch_span`](Self::batch_span).
    ///
    /// ```
    /// # let _ = keyway::Keyway::builder(keyway::ClientConfig::new())
    /// // Keyway::builder(..)
    ///     .span(|record| tracing::info_span!("order", id = %record.id()))
    /// #   ;
    /// ```
    pub fn span(mut self, make: impl Fn(&Record) -> Span + Send + Sync + 'static) -> Self {
        self.trace.get_or_insert_default().span = Some(Arc::new(make));
        self
    }

    /// Does the same as [`span`](Self::span) for each attempt at a batch.
    pub fn batch_span(mut self, make: impl Fn(&[Record]) -> Span + Send + Sync + 'static) -> Self {
        self.trace.get_or_insert_default().batch_span = Some(Arc::new(make));
        self
    }
}
