//! One time series: its value for the engine's own exposition, and its handle in the application's recorder.

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Text;
use super::names::{Kind, Metric};
use super::recorder::RecorderSeries;

#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) metric: &'static Metric,
    /// The metric's own labels, then the engine's.
    pub(crate) labels: Vec<(String, String)>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The current value; for a histogram, the sum.
    value: f64,
    /// The buckets of a histogram. The last one has no bound.
    buckets: Vec<Bucket>,
    recorder: RecorderSeries,
}

#[derive(Clone, Debug, Default)]
struct Bucket {
    count: u64,
    /// The fraction of a sample not yet forwarded to the recorder. Carrying it over keeps rare values in proportion.
    remainder: f64,
}

impl State {
    fn raise_to(&mut self, total: f64) {
        if total > self.value {
            // Recorders count in whole numbers.
            self.recorder.forward(total.floor() - self.value.floor());
            self.value = total;
        }
    }
}

impl Series {
    pub(crate) fn new(metric: &'static Metric, labels: Vec<(String, String)>) -> Self {
        let state = Mutex::new(State {
            value: 0.0,
            buckets: vec![Bucket::default(); metric.kind.bounds().len() + 1],
            recorder: RecorderSeries::new(metric.name, &labels),
        });
        Self {
            metric,
            labels,
            state,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panicking recorder leaves the numbers consistent, so poisoning is ignored.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gets a new handle from the recorder.
    pub(crate) fn register(&self) {
        self.lock().recorder.register(self.metric.kind);
    }

    /// Re-sends a gauge's value, or a zero increment for a counter. Some recorders only export series that were written
    /// to.
    pub(crate) fn touch(&self) {
        let state = self.lock();
        match self.metric.kind {
            Kind::Counter => state.recorder.forward(0.0),
            Kind::Gauge => state.recorder.forward(state.value),
            Kind::Histogram(_) => {}
        }
    }

    /// Sets a gauge.
    pub(crate) fn set(&self, value: f64) {
        let mut state = self.lock();
        state.value = value;
        state.recorder.forward(value);
    }

    /// Adds to a counter.
    pub(crate) fn add(&self, increment: f64) {
        let mut state = self.lock();
        let total = state.value + increment;
        state.raise_to(total);
    }

    /// Raises a counter to `total`. It never goes down.
    pub(crate) fn raise_counter_to(&self, total: u64) {
        self.lock().raise_to(total as f64);
    }

    /// Records a value `count` times. Only the fraction `share` is forwarded to the recorder, which takes one sample
    /// per call.
    pub(crate) fn record(&self, value: f64, count: u64, share: f64) {
        let mut state = self.lock();
        state.value += value * count as f64;
        let bounds = self.metric.kind.bounds();
        let bucket = &mut state.buckets[bounds.partition_point(|bound| *bound < value)];
        bucket.count += count;
        let samples = bucket.remainder + count as f64 * share;
        bucket.remainder = samples.fract();
        (0..samples as u64).for_each(|_| state.recorder.forward(value));
    }

    /// Writes the series' lines.
    pub(crate) fn write(&self, text: &mut Text) {
        let labels = self.labels.iter();
        let labels: Vec<_> = labels.map(|(name, value)| (&**name, &**value)).collect();
        let (value, buckets) = {
            let state = self.lock();
            (state.value, state.buckets.clone())
        };
        let Kind::Histogram(bounds) = self.metric.kind else {
            return text.sample(&labels, value);
        };
        let bounds = bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
        let mut count = 0.0;
        for (bound, bucket) in bounds.zip(buckets) {
            count += bucket.count as f64;
            text.line("_bucket", &[&labels[..], &[("le", &bound)]].concat(), count);
        }
        text.line("_sum", &labels, value);
        text.line("_count", &labels, count);
    }
}
