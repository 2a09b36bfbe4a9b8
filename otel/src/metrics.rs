//! The metrics of OpenTelemetry's semantic conventions for messaging.

use keyway::trace::{Operation, OperationKind};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Histogram, Meter};

/// The histogram bucket bounds that the conventions recommend, in seconds.
const BUCKET_BOUNDS_SECONDS: [f64; 14] = [
    0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0,
];

pub(crate) struct Instruments {
    processing: Histogram<f64>,
    operations: Histogram<f64>,
    consumed: Counter<u64>,
    sent: Counter<u64>,
}

impl Instruments {
    pub(crate) fn new(meter: &Meter) -> Self {
        let seconds = |name: &'static str, help: &'static str| {
            let histogram = meter.f64_histogram(name).with_description(help);
            histogram
                .with_unit("s")
                .with_boundaries(BUCKET_BOUNDS_SECONDS.into())
                .build()
        };
        let messages = |name: &'static str, help: &'static str| {
            let counter = meter.u64_counter(name).with_description(help);
            counter.with_unit("{message}").build()
        };
        Self {
            processing: seconds(
                "messaging.process.duration",
                "Duration of a handler attempt",
            ),
            operations: seconds(
                "messaging.client.operation.duration",
                "Duration of a send or a commit",
            ),
            consumed: messages(
                "messaging.client.consumed.messages",
                "Records whose first attempt has ended",
            ),
            sent: messages(
                "messaging.client.sent.messages",
                "Outputs sent, including failed ones",
            ),
        }
    }

    pub(crate) fn record(&self, operation: &Operation<'_>) {
        let (name, kind, times, counter) = match operation.kind {
            OperationKind::Process => {
                ("process", "process", &self.processing, Some(&self.consumed))
            }
            OperationKind::Send => ("send", "send", &self.operations, Some(&self.sent)),
            OperationKind::Commit => ("commit", "settle", &self.operations, None),
            _ => return,
        };
        let mut attributes = vec![
            KeyValue::new("messaging.system.name", "kafka"),
            KeyValue::new("messaging.operation.name", name),
            KeyValue::new("messaging.operation.type", kind),
            KeyValue::new("messaging.consumer.group.name", operation.group.to_owned()),
        ];
        let topic = operation.topic.map(str::to_owned);
        attributes.extend(topic.map(|topic| KeyValue::new("messaging.destination.name", topic)));
        attributes.extend(
            operation
                .error
                .map(|kind| KeyValue::new("error.type", kind)),
        );
        times.record(operation.took.as_secs_f64(), &attributes);
        if let Some(counter) = counter {
            counter.add(operation.records, &attributes);
        }
    }
}
