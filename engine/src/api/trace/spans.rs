//! The engine's spans: their names, levels and fields.
//!
//! Fields that begin with `otel.` are read by `tracing-opentelemetry`. Numbers are `i64`, since it turns `u64` into text.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use rdkafka::ClientConfig;
use tracing::field::{self, Empty};
use tracing::{Level, Span};

use super::{Bridge, OpenSpan, OperationKind, Tracing};
use crate::api::output::Output;
use crate::api::record::Record;
use crate::base::panics::guarded;

type MakeSpan<T> = Arc<dyn Fn(&T) -> Span + Send + Sync>;

/// The builder's tracing settings.
#[derive(Default)]
pub(crate) struct TraceSettings {
    pub(crate) tracing: Tracing,
    pub(crate) span: Option<MakeSpan<Record>>,
    pub(crate) batch_span: Option<MakeSpan<[Record]>>,
}

/// Creates the spans of an engine.
pub(crate) struct Tracer {
    pub(super) settings: TraceSettings,
    pub(super) group: String,
    client_id: String,
}

// A `Record` refers to the tracer, and handlers use records inside `catch_unwind`. The tracer itself never changes.
impl RefUnwindSafe for Tracer {}

/// Makes a span with the fields that all operations have.
macro_rules! operation_span {
    ($tracer:expr, $parent:expr, $level:expr, $name:literal, $type:literal, $($fields:tt)*) => {
        tracing::span!(
            target: "keyway::trace",
            parent: $parent,
            $level,
            $name,
            $($fields)*
            messaging.system.name = "kafka",
            messaging.operation.name = $name,
            "messaging.operation.type" = $type,
            messaging.client.id = $tracer.client_id.as_str(),
            "error.type" = Empty,
            otel.status_description = Empty,
        )
    };
}

impl Tracer {
    pub(crate) fn new(settings: TraceSettings, client: &ClientConfig) -> Arc<Self> {
        Arc::new(Self {
            settings,
            group: client.get("group.id").unwrap_or_default().to_owned(),
            client_id: client.get("client.id").unwrap_or("rdkafka").to_owned(),
        })
    }

    pub(super) fn bridge(&self) -> Option<&dyn Bridge> {
        self.settings.tracing.bridge.as_deref()
    }

    /// Creates the span of an attempt. `single` is the record, unless the handler takes batches.
    pub(super) fn process(&self, records: &[Record], single: Option<&Record>) -> Span {
        match (single, &self.settings.span, &self.settings.batch_span) {
            (Some(record), Some(make), _) => return make(record),
            (None, _, Some(make)) => return make(records),
            _ => {}
        }
        let topic = common_value(records, Record::topic);
        let partition = topic.and(common_value(records, Record::partition));
        let keyed = single.filter(|_| self.settings.tracing.keys);
        operation_span!(
            self,
            None,
            Level::INFO,
            "process",
            "process",
            otel.name = topic.map(|topic| format!("process {topic}")),
            otel.kind = "consumer",
            messaging.destination.name = topic,
            messaging.destination.partition.id = partition.map(field::display),
            kafka.offset = single.map(Record::offset),
            kafka.message.key = keyed.and_then(Record::key_for_span),
            kafka.message.tombstone = single.map(|record| record.value().is_none()),
            messaging.batch.message_count = single.is_none().then_some(records.len() as i64),
            messaging.consumer.group.name = self.group.as_str(),
            keyway.attempt = records.iter().map(Record::attempt).max().map(i64::from),
            keyway.waited_ms = records.iter().filter_map(Record::age_millis).max(),
        )
    }

    /// Starts the span for sending an output. If the attempt's span is disabled, so is this one.
    pub(super) fn send(self: &Arc<Self>, attempt: &Span, output: &Output) -> OpenSpan {
        let message = output.outgoing(&[]);
        let span = if attempt.is_disabled() {
            Span::none()
        } else {
            operation_span!(
                self,
                attempt,
                Level::INFO,
                "send",
                "send",
                otel.name = format!("send {}", message.topic),
                otel.kind = "producer",
                messaging.destination.name = message.topic,
                messaging.destination.partition.id = message.partition.map(field::display),
                kafka.message.tombstone = message.value.is_none(),
            )
        };
        let topic = Some(Arc::clone(output.topic()));
        OpenSpan::new(self, span, OperationKind::Send, topic, 1)
    }

    /// Starts the span of a commit or a transaction that covers this many partitions.
    pub(crate) fn commit(self: &Arc<Self>, partitions: usize) -> OpenSpan {
        let mut span = Span::none();
        guarded(|| {
            span = operation_span!(
                self,
                None,
                Level::DEBUG,
                "commit",
                "settle",
                otel.kind = "client",
                messaging.consumer.group.name = self.group.as_str(),
                keyway.partitions = partitions as i64,
            );
        });
        OpenSpan::new(self, span, OperationKind::Commit, None, 0)
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings.tracing.fmt(f)
    }
}

/// Returns a property of the records if it is the same for all of them.
pub(super) fn common_value<'r, T: PartialEq>(
    records: &'r [Record],
    part: impl Fn(&'r Record) -> T,
) -> Option<T> {
    let mut parts = records.iter().map(part);
    parts
        .next()
        .filter(|first| parts.all(|other| other == *first))
}
