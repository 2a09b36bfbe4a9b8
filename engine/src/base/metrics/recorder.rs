//! Forwards values to the application's `metrics` recorder.

use metrics::{Counter, Gauge, Histogram, Key, Label, Level, Metadata, Unit, with_recorder};

use super::names::{Kind, Metric};

static SOURCE: Metadata<'_> =
    Metadata::new("keyway::metrics", Level::INFO, Some("keyway::metrics"));

#[derive(Debug)]
enum Handle {
    Counter(Counter),
    Gauge(Gauge),
    Histogram(Histogram),
}

/// One series in the recorder. It drops its values until it is registered.
#[derive(Debug)]
pub(super) struct RecorderSeries {
    key: Key,
    handle: Option<Handle>,
}

impl RecorderSeries {
    pub(super) fn new(name: &'static str, labels: &[(String, String)]) -> Self {
        let labels = Vec::from_iter(labels.iter().map(Label::from));
        Self {
            key: Key::from_parts(name, labels),
            handle: None,
        }
    }

    /// Registers the series again. The recorder may have been installed, or have evicted the series, since the last
    /// call.
    pub(super) fn register(&mut self, kind: Kind) {
        self.handle = Some(with_recorder(|recorder| match kind {
            Kind::Counter => Handle::Counter(recorder.register_counter(&self.key, &SOURCE)),
            Kind::Gauge => Handle::Gauge(recorder.register_gauge(&self.key, &SOURCE)),
            Kind::Histogram(_) => {
                Handle::Histogram(recorder.register_histogram(&self.key, &SOURCE))
            }
        }));
    }

    /// Adds a whole number to a counter, sets a gauge, or records a sample.
    pub(super) fn forward(&self, value: f64) {
        match &self.handle {
            Some(Handle::Counter(counter)) => counter.increment(value as u64),
            Some(Handle::Gauge(gauge)) => gauge.set(value),
            Some(Handle::Histogram(histogram)) => histogram.record(value),
            None => {}
        }
    }
}

/// Registers a metric's help text and unit with the recorder.
pub(super) fn describe(metric: &Metric) {
    // Exporters may append the unit to a name that does not end with it, which would change the name.
    let unit = match metric.name.trim_end_matches("_total").rsplit('_').next() {
        Some("seconds") => Some(Unit::Seconds),
        Some("bytes") => Some(Unit::Bytes),
        Some("ratio" | "density" | "headroom") => None,
        _ => Some(Unit::Count),
    };
    let (name, help) = (metric.name.into(), metric.help.into());
    with_recorder(|recorder| match metric.kind {
        Kind::Counter => recorder.describe_counter(name, unit, help),
        Kind::Gauge => recorder.describe_gauge(name, unit, help),
        Kind::Histogram(_) => recorder.describe_histogram(name, unit, help),
    });
}
