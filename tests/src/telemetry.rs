//! Captures this process's metrics and log lines for assertions.

use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once, OnceLock};

use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

static SAMPLES: OnceLock<Mutex<HashMap<String, Vec<f64>>>> = OnceLock::new();
static COUNTERS: OnceLock<Mutex<HashMap<String, Arc<AtomicU64>>>> = OnceLock::new();
static GAUGES: OnceLock<Mutex<HashMap<String, Arc<AtomicU64>>>> = OnceLock::new();
static CAPTURED_LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// Starts capturing counters, gauges, histograms and the log. Call it before the test's first engine.
///
/// # Panics
/// If the process already has another recorder.
pub fn keep() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        metrics::set_global_recorder(Capture).expect("no other metrics recorder is installed");
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::new("info,keyway=trace"))
            .with_ansi(false)
            .with_writer(Capture)
            .finish();
        tracing::subscriber::set_global_default(subscriber)
            .expect("no other tracing subscriber is installed");
    });
}

/// Returns the sum of a counter over all series with this label value.
///
/// # Panics
/// If a test panicked within this module.
pub fn counted(name: &str, label: &str) -> u64 {
    let counters = COUNTERS.get_or_init(Mutex::default).lock().expect("lock");
    let series = format!("{name} {label}");
    counters
        .get(&series)
        .map_or(0, |counter| counter.load(Ordering::Relaxed))
}

/// Returns the value of the gauge `name` with the comma-separated label values `labels`.
///
/// # Panics
/// If a test panicked within this module.
pub fn gauge(name: &str, labels: &str) -> Option<f64> {
    let gauges = GAUGES.get_or_init(Mutex::default).lock().expect("lock");
    let shown = gauges.get(&format!("{name} {labels}"))?;
    Some(f64::from_bits(shown.load(Ordering::Relaxed)))
}

/// Returns the values recorded into a histogram.
///
/// # Panics
/// If a test panicked within this module.
pub fn samples(name: &str) -> Vec<f64> {
    let samples = SAMPLES.get_or_init(Mutex::default).lock().expect("lock");
    samples.get(name).cloned().unwrap_or_default()
}

/// Returns the log lines that contain all of these words. The log has every line of Keyway, and those of other crates
/// from INFO on.
///
/// # Panics
/// If a test panicked within this module.
pub fn logged(words: &[&str]) -> Vec<String> {
    // Search a copy, since every engine in the process needs the lock to log and a search is slow.
    let lines = CAPTURED_LOG.lock().expect("lock").clone();
    let lines = String::from_utf8_lossy(&lines);
    let holds_all = |line: &&str| words.iter().all(|word| line.contains(word));
    lines.lines().filter(holds_all).map(str::to_owned).collect()
}

#[derive(Clone, Copy)]
struct Capture;

impl Recorder for Capture {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let mut counters = COUNTERS.get_or_init(Mutex::default).lock().expect("lock");
        Counter::from_arc(Arc::<AtomicU64>::clone(
            counters.entry(series_key(key)).or_default(),
        ))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        let mut gauges = GAUGES.get_or_init(Mutex::default).lock().expect("lock");
        Gauge::from_arc(Arc::<AtomicU64>::clone(
            gauges.entry(series_key(key)).or_default(),
        ))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(Arc::new(Samples(key.name().to_owned())))
    }
}

fn series_key(key: &Key) -> String {
    let labels: Vec<&str> = key.labels().map(metrics::Label::value).collect();
    format!("{} {}", key.name(), labels.join(","))
}

struct Samples(String);

impl HistogramFn for Samples {
    fn record(&self, value: f64) {
        let mut samples = SAMPLES.get_or_init(Mutex::default).lock().expect("lock");
        samples.entry(self.0.clone()).or_default().push(value);
    }
}

impl MakeWriter<'_> for Capture {
    type Writer = Capture;

    fn make_writer(&self) -> Capture {
        Capture
    }
}

impl Write for Capture {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        CAPTURED_LOG.lock().expect("lock").extend_from_slice(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
