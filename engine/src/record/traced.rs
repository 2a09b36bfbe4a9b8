//! The span and the trace context of a record's attempt.

use tracing::Span;

use super::Record;
use crate::trace::{TraceContext, Traced};

impl Record {
    /// Returns the span of the running attempt, for work that goes on in another task or thread. A handler is inside it already.
    /// The span is disabled without [tracing](crate::trace), and after the attempt.
    pub fn span(&self) -> Span {
        let attempt = self.message.attempt_span();
        attempt.map_or_else(Span::none, |attempt| attempt.span().clone())
    }

    /// Returns the trace context to send with requests that are made for this record. With a [`Bridge`](crate::trace::Bridge)
    /// this is the context of the running attempt. Otherwise it is the sender's, from the record's headers, or `None`.
    pub fn trace_context(&self) -> Option<TraceContext> {
        let own = self.message.attempt_span().and_then(|span| span.context());
        own.or_else(|| TraceContext::of_sender(self))
    }

    pub(crate) fn is_traced(&self) -> bool {
        self.shared.tracer().is_some()
    }

    /// Sets the record's open spans, and returns those that it had.
    pub(crate) fn replace_spans(&self, spans: Option<Traced>) -> Option<Traced> {
        self.message.replace_spans(spans)
    }

    pub(crate) fn key_for_span(&self) -> Option<String> {
        self.message.key_text()
    }

    /// Returns the time since the record's timestamp; 0 for a timestamp in the future.
    pub(crate) fn age_millis(&self) -> Option<i64> {
        let now = self.shared.clock().wall_millis();
        Some(now.saturating_sub(self.timestamp()?).max(0))
    }
}
