//! Hooks, state for each key, streams, spans, and the names in JSON and metrics.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::testing::{TestCluster, TestEngine, TestRecord};
use keyway::trace::{TRACEPARENT, TraceContext};
use keyway::{Builder, Keyway, Output, Record, Tracing, partition_of};
use keyway_compat::v0_1_1::hooks::{self, Seen};
use serde_json::{Value, json};
use tracing::span::{Attributes, Id};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::{store, stored};

const SECOND: Duration = Duration::from_secs(1);
const SENDER: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

pub fn orders() -> Builder {
    Keyway::connect("127.0.0.1:1")
        .group("billing")
        .topics(["orders"])
}

#[test]
fn hooks_restore_what_a_transaction_wrote() {
    let seen = Arc::<Mutex<Seen>>::default();
    let mut cluster = TestCluster::new();
    cluster.create_topic("prices", 1).create_topic("latest", 1);
    let engine = cluster.start(hooks::service(&seen)).expect("valid");
    engine.abort_transactions(1);
    for (key, value) in [("pen", "1"), ("pen", "2"), ("book", "9")] {
        cluster.send(Output::to("prices").key(key).value(value));
    }
    cluster.advance(10 * SECOND);
    assert_eq!(cluster.records("latest").len(), 2);
    cluster
        .engine("prices")
        .stop(SECOND)
        .expect("an orderly end");

    cluster.start(hooks::service(&seen)).expect("valid");
    cluster.run();
    let expected = Seen {
        restored: [("book".into(), "9".into()), ("pen".into(), "2".into())].into(),
        checkpoint: Some((3, 2)),
        left: 1,
    };
    assert_eq!(*seen.lock().unwrap(), expected);
}

#[test]
fn keyed_handler_keeps_state_per_key() {
    let counting = orders().keyed(
        |_| Ok(0_u32),
        |count, record| {
            *count += 1;
            Output::to("counts").key_of(record).value(count.to_string())
        },
    );
    let mut engine = TestEngine::new(counting).expect("valid");
    engine.feed_all("orders", 0, [("ann", ""), ("bob", ""), ("ann", "")]);
    let outputs = engine.run().outputs().iter();
    let counts: Vec<_> = outputs.map(|output| output.value.clone()).collect();
    assert_eq!(counts, ["1", "1", "2"].map(|count| Some(count.into())));
}

#[test]
fn stream_completes_records_at_ack() {
    let (builder, mut stream) = orders().stream();
    let mut engine = TestEngine::new(builder).expect("valid");
    engine.feed("orders", 0, "ann", "book").run();
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let next = runtime.expect("a runtime").block_on(stream.recv());
    let (record, ack) = next.expect("a record");
    assert_eq!((record.offset(), engine.buffered()), (0, 1));
    ack.done();
    let commit = engine.run().commit().committed("orders", 0);
    assert_eq!(commit.map(|commit| commit.offset), Some(1));
}

/// Collects the fields of Keyway's spans, as `span.field`.
struct Fields(Arc<Mutex<BTreeSet<String>>>);

impl<S: tracing::Subscriber> Layer<S> for Fields {
    fn on_new_span(&self, span: &Attributes<'_>, _: &Id, _: Context<'_, S>) {
        let span = span.metadata();
        let name = |field| format!("span {} {}.{field}", span.target(), span.name());
        self.0
            .lock()
            .unwrap()
            .extend(span.fields().iter().map(name));
    }
}

fn traced_run() -> TestEngine {
    let forward = |record: &Record| Output::to("invoices").key_of(record);
    let builder = orders().tracing(Tracing::new()).handler(forward);
    let mut engine = TestEngine::new(builder).expect("valid");
    let record = TestRecord::new("orders", 0).key("ann");
    engine.feed_record(record.header(TRACEPARENT, SENDER));
    engine.run().commit();
    engine
}

#[test]
fn outputs_carry_the_trace_context() {
    assert_eq!(traced_run().outputs()[0].header(TRACEPARENT), Some(SENDER));
    let context = TraceContext::parse(SENDER).expect("valid");
    assert_eq!((context.span_id(), context.flags()), (0xf067aa0ba902b7, 1));
}

/// Adds the path of each field, with its type unless it is null.
pub fn add_fields(names: &mut BTreeSet<String>, path: &str, value: &Value) {
    names.insert(path.to_owned());
    let kind = match value {
        Value::Object(object) => {
            let add = |(name, value)| add_fields(names, &format!("{path}.{name}"), value);
            return object.iter().for_each(add);
        }
        Value::Array(array) => {
            let add = |value| add_fields(names, &format!("{path}[]"), value);
            return array.iter().for_each(add);
        }
        Value::Null => return,
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    names.insert(format!("{path}: {kind}"));
}

/// Returns the names that dashboards rely on: span fields, JSON fields and metric series.
fn names() -> BTreeSet<String> {
    let spans = Arc::<Mutex<BTreeSet<String>>>::default();
    // Global, since `tracing` caches for the whole process whether a span is enabled.
    let subscriber = tracing_subscriber::registry().with(Fields(Arc::clone(&spans)));
    tracing::subscriber::set_global_default(subscriber).expect("the only subscriber");
    let report = traced_run().stop(SECOND).expect("an orderly end");
    let mut names = spans.lock().unwrap().clone();
    names.retain(|name| name.starts_with("span keyway::trace "));
    add_fields(&mut names, "Report", &json!(report));

    let pending = Mutex::new(Vec::new());
    let preparing = orders()
        .handler(|_: &Record| ())
        .prepare(move |_, preparation| {
            preparation.progress(3, 10);
            pending.lock().unwrap().push(preparation);
        });
    let mut engine = TestEngine::new(preparing).expect("valid");
    engine.feed("orders", 0, "ann", "book").advance(2 * SECOND);
    add_fields(&mut names, "Status", &json!(*engine.status()));
    let metrics = engine.answer("GET", "/metrics").body;
    let series = metrics.lines().filter(|line| !line.starts_with('#'));
    let series = series.filter(|line| !line.contains("version="));
    names.extend(series.filter_map(|line| Some(line.rsplit_once(' ')?.0.to_owned())));

    // Keys must not move between partitions.
    let partitions = ["ann", "bob", "", "key-1"].map(|key| partition_of(key.as_bytes(), 12));
    names.insert(format!("partition_of {partitions:?}"));
    names
}

#[test]
fn spans_json_and_metrics_keep_their_names() {
    let (mut missing, names) = (stored("names.jsonl"), names());
    assert!(missing.len() > 200, "{missing:?}");
    missing.retain(|name| !names.contains(name.as_str().expect("a name")));
    assert_eq!(missing, [Value::Null; 0]);
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_names() {
    store("names.jsonl", names().into_iter().map(Value::from));
}
