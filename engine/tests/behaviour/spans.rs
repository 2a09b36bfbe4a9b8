//! Trace context in headers, and the calls to a `Bridge`. The spans themselves are tested in `otel/tests`.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex};

use keyway::testing::{TestEngine, TestRecord};
use keyway::trace::{Bridge, Operation, OperationKind, TraceContext};
use keyway::{Builder, CommitMode, DeadLetters, Failure, Outcome, Output, Record, Tracing};
use tracing::Span;

use super::world::{SECOND, base_builder, echo};

const SENDER_TRACEPARENT: &str = "00-000000000000000000000000000000aa-00000000000000bb-01";
const ENGINE_TRACEPARENT: &str = "00-00000000000000000000000000000001-0000000000000002-01";

/// Gives every span the context [`ENGINE_TRACEPARENT`], and records the errors of sends.
#[derive(Clone, Default)]
struct RecordingBridge(Arc<Mutex<Vec<Option<&'static str>>>>);

impl RecordingBridge {
    fn builder(&self) -> Builder {
        base_builder().tracing(Tracing::new().bridge(self.clone()))
    }

    fn take(&self) -> Vec<Option<&'static str>> {
        std::mem::take(&mut self.0.lock().expect("no panic"))
    }
}

impl Bridge for RecordingBridge {
    fn link(&self, _: &Span, _: &TraceContext) {}

    fn set_parent(&self, _: &Span, _: &TraceContext) {}

    fn context(&self, _: &Span) -> Option<TraceContext> {
        TraceContext::parse(ENGINE_TRACEPARENT)
    }

    fn ended(&self, operation: &Operation<'_>) {
        if operation.kind == OperationKind::Send {
            self.0.lock().expect("no panic").push(operation.error);
        }
    }
}

fn engine_with_record(builder: Builder, traceparent: &str) -> TestEngine {
    let record = TestRecord::new("t", 0).header("traceparent", traceparent);
    let mut engine = TestEngine::new(builder).expect("a valid configuration");
    engine.feed_record(record.header("tracestate", "a=1"));
    engine
}

/// Returns the values of the first output's headers.
fn header_values(builder: Builder, traceparent: &str) -> Vec<String> {
    let headers = engine_with_record(builder, traceparent).run().outputs()[0]
        .headers
        .clone();
    let values = headers.into_iter().filter_map(|(_, value)| value);
    values.flat_map(String::from_utf8).collect()
}

fn plain(_: &Record) -> Output {
    Output::to("out")
}

#[test]
fn only_valid_context_is_propagated() {
    let traced = || base_builder().tracing(Tracing::new()).handler(plain);
    assert_eq!(
        header_values(base_builder().handler(plain), SENDER_TRACEPARENT),
        [""; 0]
    );
    assert_eq!(
        header_values(traced(), SENDER_TRACEPARENT),
        [SENDER_TRACEPARENT, "a=1"]
    );
    assert_eq!(header_values(traced(), &SENDER_TRACEPARENT[1..]), [""; 0]);
}

#[test]
fn copied_context_is_replaced_explicit_kept() {
    let traced = || RecordingBridge::default().builder();
    assert_eq!(
        header_values(traced().handler(echo), SENDER_TRACEPARENT),
        [ENGINE_TRACEPARENT]
    );
    let own = |record: &Record| plain(record).header("traceparent", "mine");
    assert_eq!(
        header_values(traced().handler(own), SENDER_TRACEPARENT),
        ["mine"]
    );
}

#[test]
fn dead_letter_keeps_trace_context() {
    let builder = RecordingBridge::default()
        .builder()
        .dead_letters(DeadLetters::headers("dead"))
        .handler(|_| Outcome::Failed(Failure::dead_letter("bad")));
    let dead_letter = engine_with_record(builder, SENDER_TRACEPARENT)
        .run()
        .dead_letters()[0]
        .clone();
    assert_eq!(dead_letter.header("traceparent"), Some(SENDER_TRACEPARENT));
    assert_eq!(dead_letter.header("tracestate"), Some("a=1"));
}

#[test]
fn send_span_ends_with_broker_response() {
    for mode in [CommitMode::default(), CommitMode::Transactional(SECOND)] {
        let sends = RecordingBridge::default();
        let mut engine = engine_with_record(
            sends.builder().commit_mode(mode).handler(plain),
            SENDER_TRACEPARENT,
        );
        engine.refuse_outputs(true).advance(2 * SECOND);
        engine.refuse_outputs(false).advance(120 * SECOND);
        let mut errors = sends.take();
        errors.dedup();
        assert_eq!(errors, [Some("not_sent"), None], "{mode:?}");
    }
}

#[test]
fn send_span_is_abandoned_on_partition_loss() {
    let sends = RecordingBridge::default();
    let builder = sends
        .builder()
        .commit_mode(CommitMode::Transactional(SECOND));
    let mut engine = engine_with_record(builder.handler(plain), SENDER_TRACEPARENT);
    engine.run();
    assert_eq!(sends.take(), []);
    engine.lose("t", 0).run();
    assert_eq!(sends.take(), [Some("abandoned")]);
}

#[test]
fn hook_and_bridge_panics_lose_no_record() {
    struct PanickingBridge;
    impl Bridge for PanickingBridge {
        fn link(&self, _: &Span, _: &TraceContext) {}
        fn set_parent(&self, _: &Span, _: &TraceContext) {}
        fn context(&self, _: &Span) -> Option<TraceContext> {
            panic!("context")
        }
        fn ended(&self, _: &Operation<'_>) {
            panic!("ended")
        }
    }
    let builder = base_builder()
        .tracing(Tracing::new().bridge(PanickingBridge))
        .span(|record| {
            assert!(record.attempt() > 1);
            Span::none()
        });
    let mut engine = engine_with_record(builder.handler(plain), SENDER_TRACEPARENT);
    engine.advance(5 * SECOND);
    assert_eq!((engine.attempts().len(), engine.outputs().len()), (2, 1));
    assert_eq!(
        engine.committed("t", 0).map(|commit| commit.offset),
        Some(1)
    );
}

#[test]
fn records_and_outputs_are_unwind_safe() {
    fn is_safe<T: UnwindSafe + RefUnwindSafe>() {}
    is_safe::<(Record, Output)>();
}
