//! The way of a span from a handler's call to the broker's answer for its outputs.
//!
//! Handlers are wrapped once, when their workers are made, so an engine without tracing does nothing for it. The span
//! then travels beside the record's message. `workers/ended.rs` ends it, since only there is a timeout or a panic known.

use std::slice;
use std::sync::Arc;

use tracing::{Instrument, Span};

use super::spans::common;
use super::{OpenSpan, OperationKind, TRACEPARENT, TRACESTATE, TraceContext, Tracer};
use crate::handler::{AsyncHandler, Handler, SyncHandler};
use crate::output::Output;
use crate::record::Record;

/// The open spans of a record.
pub(crate) enum Traced {
    /// The running attempt, which the records of a batch share.
    Attempt(Arc<OpenSpan>),
    /// A span for each output.
    Sends(Vec<OpenSpan>),
}

impl Tracer {
    /// Returns a handler that runs `handler` inside the span of each attempt.
    pub(crate) fn around(self: Arc<Self>, handler: Handler) -> Handler {
        match handler {
            Handler::Threads(handler) => Handler::Threads(self.around_sync(handler)),
            Handler::Cpu(handler) => Handler::Cpu(self.around_sync(handler)),
            Handler::Async(handler) => Handler::Async(self.around_async(handler)),
        }
    }

    fn around_sync(self: Arc<Self>, handler: SyncHandler) -> SyncHandler {
        match handler {
            SyncHandler::Each(handler) => SyncHandler::Each(Arc::new(move |record| {
                let span = self.begin(slice::from_ref(record), Some(record));
                span.in_scope(|| handler(record))
            })),
            SyncHandler::Batch(handler) => SyncHandler::Batch(Arc::new(move |records| {
                self.begin(&records, None).in_scope(|| handler(records))
            })),
        }
    }

    fn around_async(self: Arc<Self>, handler: AsyncHandler) -> AsyncHandler {
        match handler {
            AsyncHandler::Each(handler) => AsyncHandler::Each(Arc::new(move |record| {
                let span = self.begin(slice::from_ref(&record), Some(&record));
                Box::pin(span.in_scope(|| handler(record)).instrument(span))
            })),
            AsyncHandler::Batch(handler) => AsyncHandler::Batch(Arc::new(move |records| {
                let span = self.begin(&records, None);
                Box::pin(span.in_scope(|| handler(records)).instrument(span))
            })),
        }
    }

    /// Makes the span of an attempt, links it to the senders, and leaves it with the records.
    fn begin(self: &Arc<Self>, records: &[Record], single: Option<&Record>) -> Span {
        let span = self.process(records, single);
        if let Some(bridge) = self.bridge().filter(|_| !span.is_disabled()) {
            for sender in records.iter().filter_map(TraceContext::of_sender) {
                if single.is_some() && self.settings.tracing.parent {
                    bridge.set_parent(&span, &sender);
                }
                bridge.link(&span, &sender);
            }
        }
        let topic = common(records, Record::topic).map(Arc::from);
        let new = records
            .iter()
            .filter(|record| record.attempt() == 1)
            .count();
        let attempt = OpenSpan::new(
            self,
            span.clone(),
            OperationKind::Process,
            topic,
            new as u64,
        );
        let attempt = Arc::new(attempt);
        for record in records {
            record.replace_spans(Some(Traced::Attempt(Arc::clone(&attempt))));
        }
        span
    }
}

impl OpenSpan {
    /// Returns the span's context, if a bridge knows one.
    pub(crate) fn context(&self) -> Option<TraceContext> {
        self.tracer.bridge()?.context(&self.span)
    }

    /// Begins a span for each output of this attempt, and writes its context into the output's headers.
    pub(crate) fn begin_sends(&self, record: &Record, outputs: &mut [Output]) {
        let received = record.header(TRACEPARENT).ok().flatten();
        let received = received.and_then(|header| header.value());
        let sends = outputs.iter_mut().map(|output| {
            let send = self.tracer.send(&self.span, output);
            // A header that was copied from the record is replaced. Any other is the handler's choice.
            let present = output.last_header(TRACEPARENT);
            if present.is_none() || present == received {
                let own = send.context().or_else(|| self.context());
                if let Some(context) = own.or_else(|| TraceContext::of_sender(record)) {
                    output.replace_headers(&[TRACEPARENT, TRACESTATE], context.headers());
                }
            }
            send
        });
        record.replace_spans(Some(Traced::Sends(sends.collect())));
    }
}
