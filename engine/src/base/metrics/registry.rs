//! The metric registry of one engine. It is thread-local to the engine's threads, so code running there needs no
//! handle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::names::{ALL, Kind, METADATA_LOSSES, metric};
use super::series::Series;
use super::{Labels, Text, recorder};

/// All series, keyed by metric name and the values of the metric's own labels.
type SeriesTable = BTreeMap<(&'static str, Vec<String>), Arc<Series>>;

#[derive(Debug, Default)]
pub(crate) struct Registry {
    labels: Labels,
    table: Mutex<SeriesTable>,
}

thread_local! {
    static CURRENT: RefCell<Arc<Registry>> = RefCell::default();
}

impl Registry {
    pub(crate) fn new(labels: Labels) -> Arc<Self> {
        let table = Mutex::default();
        Arc::new(Self { labels, table })
    }

    /// Returns the registry of this thread's engine.
    pub(crate) fn current() -> Arc<Self> {
        CURRENT.with_borrow(Arc::clone)
    }

    /// Runs `call` with this registry as the current one, on this thread and on threads that it starts with
    /// [`inherited`].
    pub(crate) fn enter<T>(self: Arc<Self>, call: impl FnOnce() -> T) -> T {
        /// Restores the previous registry, even after a panic.
        struct RestoreGuard(Arc<Registry>);
        impl Drop for RestoreGuard {
            fn drop(&mut self) {
                CURRENT.set(Arc::clone(&self.0));
            }
        }
        let _before = RestoreGuard(CURRENT.replace(self));
        call()
    }

    fn lock(&self) -> MutexGuard<'_, SeriesTable> {
        // No application code runs under this lock, so poisoning can be ignored.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a copy of all series, so that callers need not hold the table's lock.
    fn all_series(&self) -> Vec<Arc<Series>> {
        self.lock().values().cloned().collect()
    }

    fn find_or_add(&self, name: &'static str, values: &[&str]) -> Arc<Series> {
        let key = (
            name,
            values.iter().map(|value| (*value).to_owned()).collect(),
        );
        Arc::clone(self.lock().entry(key).or_insert_with_key(|(_, owned)| {
            let metric = metric(name);
            let is_known = |last| metric.values.is_empty() || metric.values.contains(last);
            debug_assert!(
                values.last().is_none_or(is_known),
                "{name}: the label values {values:?} are not declared in names.rs"
            );
            Arc::new(Series::new(
                metric,
                self.labels.appended_to(metric.labels, owned),
            ))
        }))
    }

    /// Creates each counter and histogram whose labels are known up front, so that its first increment shows as an
    /// increase.
    pub(crate) fn add_zeros(&self) {
        for metric in ALL
            .iter()
            .filter(|metric| !matches!(metric.kind, Kind::Gauge))
        {
            match metric.labels {
                [] => drop(self.find_or_add(metric.name, &[])),
                [_] => metric
                    .values
                    .iter()
                    .for_each(|value| drop(self.find_or_add(metric.name, &[value]))),
                _ => {}
            }
        }
    }

    /// Registers all metrics and series with the recorder again.
    pub(crate) fn register_all(&self) {
        ALL.iter().for_each(recorder::describe);
        for series in self.all_series() {
            series.register();
            series.touch();
        }
    }

    /// Sets all gauges to 0, except those with these names.
    pub(crate) fn zero_gauges_except(&self, kept: &[&str]) {
        for series in self.all_series() {
            if matches!(series.metric.kind, Kind::Gauge) && !kept.contains(&series.metric.name) {
                series.set(0.0);
            }
        }
    }

    /// Returns all series as Prometheus text.
    pub(crate) fn text(&self) -> String {
        Self::combined_text([self])
    }

    /// Returns the series of several registries as Prometheus text, with each metric described once.
    pub(crate) fn combined_text<'r>(registries: impl IntoIterator<Item = &'r Self>) -> String {
        let mut all: Vec<_> = registries.into_iter().flat_map(Self::all_series).collect();
        all.sort_by_key(|series| series.metric.name);
        let mut text = Text::default();
        for family in all.chunk_by(|one, next| one.metric.name == next.metric.name) {
            let metric = family[0].metric;
            text.begin(metric.name, metric.kind, metric.help);
            family.iter().for_each(|series| series.write(&mut text));
        }
        text.finish()
    }
}

/// Wraps the body of a new thread, so that it has the registry of the thread that starts it.
pub(crate) fn inherited<T>(body: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let registry = Registry::current();
    move || registry.enter(body)
}

/// Returns the series whose own labels have these values.
pub(crate) fn series(name: &'static str, values: &[&str]) -> Arc<Series> {
    let series = Registry::current().find_or_add(name, values);
    series.register();
    series
}

/// Removes a series. Recorders have no way to remove one, so a gauge remains in them with the value 0.
pub(crate) fn remove(series: &Arc<Series>) {
    if let Kind::Gauge = series.metric.kind {
        series.set(0.0);
    }
    let own = series.labels.iter().take(series.metric.labels.len());
    let values = own.map(|(_, value)| value.clone()).collect();
    Registry::current()
        .lock()
        .remove(&(series.metric.name, values));
}

/// Adds one to the counter whose label has this value.
pub(crate) fn count_one(name: &'static str, value: &'static str) {
    series(name, &[value]).add(1.0);
}

/// Counts a lost rider or hole map of a partition.
pub(crate) fn count_metadata_loss(topic: &str, partition: i32, kind: &'static str) {
    series(METADATA_LOSSES, &[topic, &partition.to_string(), kind]).add(1.0);
}

/// Sets a gauge.
pub(crate) fn set_gauge(name: &'static str, value: f64) {
    series(name, &[]).set(value);
}

/// Records a value into a histogram.
pub(crate) fn sample(name: &'static str, value: f64) {
    series(name, &[]).record(value, 1, 1.0);
}
