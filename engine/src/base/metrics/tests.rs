use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use metrics::{
    Counter, Gauge, GaugeFn, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};

use super::names::{ALL, Metric};
use super::registry::{Registry, inherited, series, set_gauge};
use super::{Labels, NOT_READY, READY};
use crate::kafka::TopicPartition;
use crate::status::metrics::publish::LagGauges;

/// A recorder that keeps gauge values by their label values.
#[derive(Clone, Default)]
struct GaugeRecorder(Arc<Mutex<HashMap<String, f64>>>);

struct Series(GaugeRecorder, String);

impl GaugeFn for Series {
    fn increment(&self, _: f64) {}
    fn decrement(&self, _: f64) {}
    fn set(&self, value: f64) {
        let mut shown = self.0.0.lock().expect("not poisoned");
        shown.insert(self.1.clone(), value);
    }
}

impl Recorder for GaugeRecorder {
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

impl GaugeRecorder {
    fn gauge_value(&self, labels: &str) -> Option<f64> {
        self.0.lock().expect("not poisoned").get(labels).copied()
    }
}

/// Regression test: if gauge handles were cached forever, a recorder installed later would miss the lag until the
/// partition is revoked.
#[test]
fn late_recorder_receives_lag_gauges() {
    let (mut lags, recorder) = (LagGauges::default(), GaugeRecorder::default());
    let (first, second) = (TopicPartition::new("t", 0), TopicPartition::new("t", 1));
    lags.publish([(&first, [Some(3.0), None, None])].into_iter());
    metrics::with_local_recorder(&recorder, || {
        Registry::current().register_all();
        lags.publish([(&first, [Some(4.0), None, None])].into_iter());
        assert_eq!(recorder.gauge_value("t,0"), Some(4.0));
        lags.publish([(&second, [Some(5.0), None, None])].into_iter());
        assert_eq!(
            (recorder.gauge_value("t,0"), recorder.gauge_value("t,1")),
            (Some(0.0), Some(5.0))
        );
    });
}

#[test]
fn engine_threads_inherit_labels() {
    let mut labels = Labels::default();
    labels.set("service".to_owned(), "old".to_owned());
    labels.set("service".to_owned(), "billing".to_owned());
    let recorder = GaugeRecorder::default();
    let body = Registry::new(labels).enter(|| {
        inherited(|| {
            metrics::with_local_recorder(&recorder, || {
                series(NOT_READY, &["stopping"]).set(1.0);
            });
        })
    });
    body();
    metrics::with_local_recorder(&recorder, || set_gauge(READY, 1.0));
    assert_eq!(recorder.gauge_value("stopping,billing"), Some(1.0));
    assert_eq!(
        recorder.gauge_value(""),
        Some(1.0),
        "no labels outside the engine's threads"
    );
}

fn table_row(metric: &Metric) -> String {
    let labels = Vec::from_iter(metric.labels.iter().map(|name| format!("`{name}`")));
    let labels = [labels.join(", "), metric.values.join(", ")].join(": ");
    let labels = labels.trim_end_matches(": ");
    let (name, kind, help) = (metric.name, metric.kind.name(), metric.help);
    format!("| `{name}` | {kind} | {labels} | {help} |\n")
}

/// Returns the tables of `docs/metrics.md`. Each plain comment in the list of metrics begins a section.
fn tables() -> String {
    let (_, list) = include_str!("names.rs")
        .split_once("\nmetrics! {")
        .expect("the list");
    let (mut text, mut remaining) = (String::new(), ALL.iter());
    for line in list.lines() {
        if let Some(heading) = line.strip_prefix("    // ") {
            text.extend(["\n## ", heading, "\n\n"]);
            text.push_str("| name | type | labels | meaning |\n|---|---|---|---|\n");
        } else if line.contains(" = \"keyway_") {
            text.push_str(&table_row(remaining.next().expect("a metric")));
        }
    }
    assert_eq!(remaining.len(), 0, "metrics without a row");
    text
}

#[test]
fn docs_list_exactly_these_metrics() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/metrics.md");
    let page = std::fs::read_to_string(path).expect("the page");
    let (introduction, _) = page.split_once("\n## ").expect("a section");
    let current = format!("{introduction}{}", tables());
    if std::env::var_os("KEYWAY_WRITE_DOCS").is_some() {
        std::fs::write(path, current).expect("a writable page");
    } else {
        assert_eq!(page, current, "rerun with KEYWAY_WRITE_DOCS=1");
    }
}
