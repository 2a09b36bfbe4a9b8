use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use metrics::{
    Counter, Gauge, GaugeFn, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};

use super::publish::Lags;
use super::registry::{Registry, inherited, series, show};
use super::{Labels, NOT_READY, READY};
use crate::kafka::TopicPartition;

/// Keeps what gauges show, by the values of their labels.
#[derive(Clone, Default)]
struct Shown(Arc<Mutex<HashMap<String, f64>>>);

struct Series(Shown, String);

impl GaugeFn for Series {
    fn increment(&self, _: f64) {}
    fn decrement(&self, _: f64) {}
    fn set(&self, value: f64) {
        let mut shown = self.0.0.lock().expect("nobody panics under it");
        shown.insert(self.1.clone(), value);
    }
}

impl Recorder for Shown {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        let labels: Vec<_> = key.labels().map(metrics::Label::value).collect();
        Gauge::from_arc(Arc::new(Series(self.clone(), labels.join(","))))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

impl Shown {
    fn of(&self, labels: &str) -> Option<f64> {
        self.0.lock().expect("nobody panics").get(labels).copied()
    }
}

/// Fails if a gauge is kept for good: the lag then goes nowhere for as long as the partition stays.
#[test]
fn a_recorder_that_comes_late_hears_of_every_lag() {
    let (mut lags, recorder) = (Lags::default(), Shown::default());
    let (first, second) = (TopicPartition::new("t", 0), TopicPartition::new("t", 1));
    lags.publish([(&first, [Some(3.0), None, None])].into_iter());
    metrics::with_local_recorder(&recorder, || {
        Registry::current().look_up_again();
        lags.publish([(&first, [Some(4.0), None, None])].into_iter());
        assert_eq!(recorder.of("t,0"), Some(4.0));
        lags.publish([(&second, [Some(5.0), None, None])].into_iter());
        assert_eq!(
            (recorder.of("t,0"), recorder.of("t,1")),
            (Some(0.0), Some(5.0))
        );
    });
}

#[test]
fn what_an_engines_threads_count_has_its_labels() {
    let mut labels = Labels::default();
    labels.set("service".to_owned(), "old".to_owned());
    labels.set("service".to_owned(), "billing".to_owned());
    let recorder = Shown::default();
    let body = Registry::new(labels).enter(|| {
        inherited(|| {
            metrics::with_local_recorder(&recorder, || {
                series(NOT_READY, &["stopping"]).set(1.0);
            });
        })
    });
    body();
    metrics::with_local_recorder(&recorder, || show(READY, 1.0));
    assert_eq!(recorder.of("stopping,billing"), Some(1.0));
    assert_eq!(recorder.of(""), Some(1.0), "elsewhere there are none");
}

#[test]
fn the_page_in_the_docs_has_a_row_for_each_metric_and_no_other() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/metrics.md");
    let page = std::fs::read_to_string(page).expect("the page");
    let mut rows = page.lines().filter(|line| line.starts_with("| `keyway_"));
    for metric in super::names::ALL {
        let labels: Vec<_> = metric
            .labels
            .iter()
            .map(|name| format!("`{name}`"))
            .collect();
        let labels = [labels.join(", "), metric.values.join(", ")].join(": ");
        let labels = labels.trim_end_matches(": ");
        let (name, kind, help) = (metric.name, metric.kind.name(), metric.help);
        assert_eq!(
            rows.next(),
            Some(&*format!("| `{name}` | {kind} | {labels} | {help} |"))
        );
    }
    assert_eq!(rows.next(), None);
}
