//! The series of one engine. The registry belongs to the engine's threads, so that whatever is counted there finds it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::names::{ALL, Kind, metric};
use super::series::Series;
use super::{Labels, Text, facades};

/// The series by their name and the values of their own labels.
type Table = BTreeMap<(&'static str, Vec<String>), Arc<Series>>;

#[derive(Debug, Default)]
pub(crate) struct Registry {
    labels: Labels,
    table: Mutex<Table>,
}

thread_local! {
    static OF_THREAD: RefCell<Arc<Registry>> = RefCell::default();
}

impl Registry {
    pub(crate) fn new(labels: Labels) -> Arc<Self> {
        let table = Mutex::default();
        Arc::new(Self { labels, table })
    }

    /// Returns the registry of this thread's engine.
    pub(crate) fn current() -> Arc<Self> {
        OF_THREAD.with_borrow(Arc::clone)
    }

    /// Calls `call` with this registry, on this thread and on those that it starts with [`inherited`].
    pub(crate) fn enter<T>(self: Arc<Self>, call: impl FnOnce() -> T) -> T {
        /// Restores the registry of before, also after a panic.
        struct Before(Arc<Registry>);
        impl Drop for Before {
            fn drop(&mut self) {
                OF_THREAD.set(Arc::clone(&self.0));
            }
        }
        let _before = Before(OF_THREAD.replace(self));
        call()
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        // No code of the application runs under the lock.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all series, so that the work on them needs no lock on the table.
    fn all(&self) -> Vec<Arc<Series>> {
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
                "{name} lacks {values:?} in names.rs"
            );
            Arc::new(Series::new(metric, self.labels.after(metric.labels, owned)))
        }))
    }

    /// Adds each counter and histogram whose labels are known at the start, so that its first step shows as an increase.
    pub(super) fn add_zeros(&self) {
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

    /// Makes all metrics and series known to the recorders.
    pub(super) fn look_up_again(&self) {
        ALL.iter().for_each(facades::describe);
        for series in self.all() {
            series.look_up();
            series.touch();
        }
    }

    /// Returns all series as Prometheus text.
    pub(crate) fn text(&self) -> String {
        let mut text = Text::default();
        for family in self
            .all()
            .chunk_by(|one, next| one.metric.name == next.metric.name)
        {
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
    series.look_up();
    series
}

/// Removes a series. Recorders can't be told so, and show 0 for a gauge.
pub(super) fn remove(series: &Arc<Series>) {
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

/// Sets a gauge.
pub(super) fn show(name: &'static str, value: f64) {
    series(name, &[]).set(value);
}

/// Records a value into a histogram.
pub(crate) fn sample(name: &'static str, value: f64) {
    series(name, &[]).record(value, 1, 1.0);
}
