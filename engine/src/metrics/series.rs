//! One series: its value for the engine's own text, and its handles at the application's recorders.

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Text;
use super::facades::{self, Facade};
use super::names::{Kind, Metric};

#[derive(Debug)]
pub(crate) struct Series {
    pub(super) metric: &'static Metric,
    /// The metric's own labels, then the engine's.
    pub(super) labels: Vec<(String, String)>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The value; of a histogram, the sum.
    value: f64,
    /// The buckets of a histogram. The last one has no bound.
    buckets: Vec<Bucket>,
    facades: [Box<dyn Facade>; 2],
}

#[derive(Clone, Debug, Default)]
struct Bucket {
    count: u64,
    /// The part of a sample that the recorders have not got yet. With it, rare values keep their share.
    owed: f64,
}

impl State {
    fn pass(&self, value: f64) {
        self.facades.iter().for_each(|facade| facade.pass(value));
    }

    fn raise_to(&mut self, total: f64) {
        if total > self.value {
            // Recorders count in whole numbers.
            self.pass(total.floor() - self.value.floor());
            self.value = total;
        }
    }
}

impl Series {
    pub(super) fn new(metric: &'static Metric, labels: Vec<(String, String)>) -> Self {
        let state = Mutex::new(State {
            value: 0.0,
            buckets: vec![Bucket::default(); metric.kind.bounds().len() + 1],
            facades: facades::series(metric.name, &labels),
        });
        Self {
            metric,
            labels,
            state,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A recorder that panics leaves numbers, which are whole.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gets new handles from the recorders.
    pub(super) fn look_up(&self) {
        for facade in &mut self.lock().facades {
            facade.look_up(self.metric.kind);
        }
    }

    /// Tells the recorders the value again, or that a counter has not grown. Some know only series that were written to.
    pub(super) fn touch(&self) {
        let state = self.lock();
        match self.metric.kind {
            Kind::Counter => state.pass(0.0),
            Kind::Gauge => state.pass(state.value),
            Kind::Histogram(_) => {}
        }
    }

    /// Sets a gauge.
    pub(crate) fn set(&self, value: f64) {
        let mut state = self.lock();
        state.value = value;
        state.pass(value);
    }

    /// Adds to a counter.
    pub(crate) fn add(&self, more: f64) {
        let mut state = self.lock();
        let total = state.value + more;
        state.raise_to(total);
    }

    /// Raises a counter to `total`. It never goes down.
    pub(crate) fn count_to(&self, total: u64) {
        self.lock().raise_to(total as f64);
    }

    /// Records a value `count` times. The recorders get this `share` of them, since they take each sample alone.
    pub(super) fn record(&self, value: f64, count: u64, share: f64) {
        let mut state = self.lock();
        state.value += value * count as f64;
        let bounds = self.metric.kind.bounds();
        let bucket = &mut state.buckets[bounds.partition_point(|bound| *bound < value)];
        bucket.count += count;
        let samples = bucket.owed + count as f64 * share;
        bucket.owed = samples.fract();
        (0..samples as u64).for_each(|_| state.pass(value));
    }

    /// Writes the series' lines.
    pub(super) fn write(&self, text: &mut Text) {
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
