//! The engine's spans as OpenTelemetry's SDK receives them. Their export is tested in `cli/tests/traces.rs`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::testing::{TestEngine, TestRecord};
use keyway::{Builder, ClientConfig, DeadLetters, Failure, Keyway, Outcome, Output, Record, Route};
use opentelemetry::trace::{SpanId, SpanKind, Status, TracerProvider};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use tracing::info_span;
use tracing_subscriber::prelude::*;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
struct Spans(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Spans {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().expect("no panic").extend(batch);
        Ok(())
    }
}

impl Spans {
    /// Returns the spans whose names start with `name`, and asserts that there are `N`.
    #[track_caller]
    fn named<const N: usize>(&self, name: &str) -> [SpanData; N] {
        let mut spans = self.0.lock().expect("no panic").clone();
        spans.retain(|span| span.name.starts_with(name));
        spans.try_into().expect(name)
    }
}

fn untraced() -> Builder {
    let builder = Keyway::builder(ClientConfig::new()).group("billing");
    builder.property("client.id", "pod-1").topics(["orders"])
}

fn traced() -> Builder {
    untraced().tracing(keyway_otel::tracing())
}

fn traced_with_parent() -> Builder {
    untraced().tracing(keyway_otel::tracing().parent(true))
}

/// Returns a record whose trace context has `id` as both span id and trace id.
fn record_with_trace_id(id: u64) -> TestRecord {
    TestRecord::new("orders", 3)
        .key(format!("key-{id}"))
        .timestamp(400)
        .header("traceparent", format!("00-{id:032x}-{id:016x}-01"))
        .header("tracestate", "a=1, b=2")
}

/// Processes the records, starting one second after the test clock's origin. Returns the spans, and the first output's
/// trace headers.
fn run(builder: Builder, records: impl IntoIterator<Item = TestRecord>) -> (Spans, Vec<String>) {
    let spans = Spans::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(spans.clone());
    let layer = tracing_opentelemetry::layer().with_tracer(provider.build().tracer("test"));
    let _default = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    let mut engine = TestEngine::new(builder).expect("the configuration is valid");
    engine.advance(SECOND);
    for record in records {
        engine.feed_record(record);
    }
    let output = engine.advance(60 * SECOND).outputs().first();
    let headers = ["traceparent", "tracestate"].map(|name| Some(output?.header(name)?.to_owned()));
    (spans, headers.into_iter().flatten().collect())
}

fn attribute(span: &SpanData, name: &str) -> String {
    let found = span.attributes.iter().filter(|it| it.key.as_str() == name);
    found.map(|it| it.value.to_string()).collect()
}

fn links(span: &SpanData) -> Vec<SpanId> {
    span.links
        .iter()
        .map(|to| to.span_context.span_id())
        .collect()
}

fn traceparent(span: &SpanData) -> String {
    let ids = &span.span_context;
    format!("00-{}-{}-01", ids.trace_id(), ids.span_id())
}

#[test]
fn no_spans_without_tracing() {
    let (spans, headers) = run(
        untraced().handler(|_| Output::to("out")),
        [record_with_trace_id(7)],
    );
    let [] = spans.named("");
    assert_eq!(headers, [""; 0]);
}

#[test]
fn attempt_span_links_to_producer() {
    let (spans, _) = run(traced().handler(|_| ()), [record_with_trace_id(7)]);
    let [span] = spans.named("process orders");
    assert_eq!(
        (&span.span_kind, &span.status),
        (&SpanKind::Consumer, &Status::Unset)
    );
    assert_eq!(
        (span.parent_span_id, links(&span)),
        (SpanId::INVALID, vec![7.into()])
    );
    for (name, value) in [
        ("messaging.system.name", "kafka"),
        ("messaging.operation.name", "process"),
        ("messaging.operation.type", "process"),
        ("messaging.destination.name", "orders"),
        ("messaging.destination.partition.id", "3"),
        ("kafka.offset", "0"),
        ("messaging.consumer.group.name", "billing"),
        ("messaging.client.id", "pod-1"),
        ("kafka.message.tombstone", "true"),
        ("kafka.message.key", ""),
        ("error.type", ""),
        ("keyway.attempt", "1"),
        // The clock begins at 1 ms.
        ("keyway.waited_ms", "601"),
    ] {
        assert_eq!(attribute(&span, name), value, "{name}");
    }
}

#[test]
fn parent_mode_continues_the_trace() {
    let (spans, headers) = run(
        traced_with_parent().handler(|_| Output::to("out")),
        [record_with_trace_id(7)],
    );
    let ([process], [send]) = (spans.named("process orders"), spans.named("send out"));
    assert_eq!(process.parent_span_id, 7.into());
    assert_eq!(send.parent_span_id, process.span_context.span_id());
    assert_eq!(send.span_context.trace_id(), 7.into());
    assert_eq!(
        (&send.span_kind, &send.status),
        (&SpanKind::Producer, &Status::Unset)
    );
    assert_eq!(headers, [&traceparent(&send), "a=1,b=2"]);
}

#[test]
fn unsampled_trace_propagates_without_spans() {
    let record =
        record_with_trace_id(7).header("traceparent", format!("00-{0:032x}-{0:016x}-00", 8));
    let (spans, headers) = run(
        traced_with_parent().handler(|_| Output::to("out")),
        [record],
    );
    let ([], []) = (spans.named("process"), spans.named("send"));
    assert!(headers[0].starts_with(&format!("00-{:032x}", 8)) && headers[0].ends_with("-00"));
}

#[test]
fn batch_span_links_each_record() {
    let builder = traced_with_parent()
        .batch_wait(SECOND)
        .batch_handler(|_| ());
    let [span] = run(builder, [1, 2, 3].map(record_with_trace_id))
        .0
        .named("process orders");
    assert_eq!(links(&span), [1, 2, 3].map(SpanId::from));
    assert_eq!(span.parent_span_id, SpanId::INVALID);
    assert_eq!(attribute(&span, "messaging.batch.message_count"), "3");
    assert_eq!(attribute(&span, "kafka.offset"), "");
}

#[test]
fn handlers_run_inside_application_span() {
    fn query() {
        drop(info_span!("query"));
    }
    async fn query_later<T>(_: T) {
        tokio::time::sleep(SECOND).await;
        query();
    }
    for (route, name) in [
        (Route::handler(|_| query()), "one"),
        (Route::cpu_handler(|_| query()), "one"),
        (Route::async_handler(query_later), "one"),
        (Route::batch_handler(|_| query()), "many"),
        (Route::async_batch_handler(query_later), "many"),
    ] {
        let builder = traced().route(route).span(|_| info_span!("one"));
        let (spans, _) = run(
            builder.batch_span(|_| info_span!("many")),
            [record_with_trace_id(7)],
        );
        let ([own], [query], []) = (
            spans.named(name),
            spans.named("query"),
            spans.named("process"),
        );
        assert_eq!(query.parent_span_id, own.span_context.span_id());
        assert_eq!(links(&own), [7.into()]);
    }
}

#[test]
fn each_attempt_has_a_span_with_its_error() {
    let builder = traced()
        .timeout(SECOND)
        .dead_letters(DeadLetters::headers("dead"));
    let builder = builder.async_handler(|record: Record| async move {
        match record.attempt() {
            1 => Outcome::Failed("down".into()),
            2 => panic!("bug"),
            3 => std::future::pending().await,
            _ => Outcome::Failed(Failure::dead_letter("bad")),
        }
    });
    let spans = run(builder, [record_with_trace_id(7)]).0.named("process");
    assert_eq!(
        spans.each_ref().map(|span| attribute(span, "error.type")),
        ["failed", "panicked", "timed_out", "dead_letter"]
    );
    assert_eq!(spans[0].status, Status::error("down"));
    assert_eq!(spans[0].events[0].name, "an attempt has failed");
}

#[test]
fn record_exposes_span_without_holding_it() {
    let (keep, kept) = std::sync::mpsc::channel();
    let builder = traced().async_handler(move |record: Record| {
        let keep = keep.clone();
        let task = tokio::spawn(async move {
            drop(info_span!(parent: record.span(), "task"));
            keep.send((record.trace_context(), record)).expect("kept");
        });
        async { task.await.map(|()| Output::to("out")) }
    });
    let (spans, _) = run(builder, [record_with_trace_id(7)]);
    let ([process], [task], [_]) = (
        spans.named("process"),
        spans.named("task"),
        spans.named("send"),
    );
    let (context, record) = kept.try_recv().expect("a record");
    assert_eq!(task.parent_span_id, process.span_context.span_id());
    assert_eq!(
        context.map(|it| it.traceparent()),
        Some(traceparent(&process))
    );
    assert!(record.span().is_disabled());
}
