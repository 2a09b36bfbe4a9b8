//! Trace context in headers, and what a bridge is told. The spans themselves are tested in `otel/tests`.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex};

use keyway::testing::{TestEngine, TestRecord};
use keyway::trace::{Bridge, Operation, OperationKind, TraceContext};
use keyway::{Builder, CommitMode, DeadLetters, Outcome, Output, Record, Tracing};
use tracing::Span;

use super::world::{SECOND, echo, wish};

const SENDER: &str = "00-000000000000000000000000000000aa-00000000000000bb-01";
const OURS: &str = "00-00000000000000000000000000000001-0000000000000002-01";

/// Gives every span the context [`OURS`], and keeps the errors of sends.
#[derive(Clone, Default)]
struct Sends(Arc<Mutex<Vec<Option<&'static str>>>>);

impl Sends {
    fn builder(&self) -> Builder {
        wish().tracing(Tracing::new().bridge(self.clone()))
    }

    fn take(&self) -> Vec<Option<&'static str>> {
        std::mem::take(&mut self.0.lock().expect("no panic"))
    }
}

impl Bridge for Sends {
    fn link(&self, _: &Span, _: &TraceContext) {}

    fn set_parent(&self, _: &Span, _: &TraceContext) {}

    fn context(&self, _: &Span) -> Option<TraceContext> {
        TraceContext::parse(OURS)
    }

    fn ended(&self, operation: &Operation<'_>) {
        if operation.kind == OperationKind::Send {
            self.0.lock().expect("no panic").push(operation.error);
        }
    }
}

fn fed(builder: Builder, traceparent: &str) -> TestEngine {
    let record = TestRecord::new("t", 0).header("traceparent", traceparent);
    let mut engine = TestEngine::new(builder).expect("a configuration that is right");
    engine.feed_record(record.header("tracestate", "a=1"));
    engine
}

/// Returns the values of the first output's headers.
fn carried(builder: Builder, traceparent: &str) -> Vec<String> {
    let headers = fed(builder, traceparent).run().outputs()[0].headers.clone();
    let values = headers.into_iter().filter_map(|(_, value)| value);
    values.flat_map(String::from_utf8).collect()
}

fn plain(_: &Record) -> Output {
    Output::to("out")
}

#[test]
fn outputs_get_the_senders_context_only_with_tracing_and_only_if_it_is_valid() {
    let traced = || wish().tracing(Tracing::new()).handler(plain);
    assert_eq!(carried(wish().handler(plain), SENDER), [""; 0]);
    assert_eq!(carried(traced(), SENDER), [SENDER, "a=1"]);
    assert_eq!(carried(traced(), &SENDER[1..]), [""; 0]);
}

#[test]
fn a_copied_context_is_replaced_and_one_of_the_handler_is_kept() {
    let traced = || Sends::default().builder();
    assert_eq!(carried(traced().handler(echo), SENDER), [OURS]);
    let own = |record: &Record| plain(record).header("traceparent", "mine");
    assert_eq!(carried(traced().handler(own), SENDER), ["mine"]);
}

#[test]
fn a_dead_letter_keeps_the_context_of_its_record() {
    let builder = Sends::default()
        .builder()
        .dead_letters(DeadLetters::headers("dead"))
        .handler(|_| Outcome::DeadLetter("bad".into()));
    let letter = fed(builder, SENDER).run().dead_letters()[0].clone();
    assert_eq!(letter.header("traceparent"), Some(SENDER));
    assert_eq!(letter.header("tracestate"), Some("a=1"));
}

#[test]
fn a_send_ends_with_the_brokers_answer() {
    for mode in [CommitMode::default(), CommitMode::Transactional(SECOND)] {
        let sends = Sends::default();
        let mut engine = fed(sends.builder().commit_mode(mode).handler(plain), SENDER);
        engine.refuse_outputs(true).advance(2 * SECOND);
        engine.refuse_outputs(false).advance(120 * SECOND);
        let mut errors = sends.take();
        errors.dedup();
        assert_eq!(errors, [Some("not_sent"), None], "{mode:?}");
    }
}

#[test]
fn a_send_whose_partition_is_lost_before_its_transaction_is_abandoned() {
    let sends = Sends::default();
    let builder = sends
        .builder()
        .commit_mode(CommitMode::Transactional(SECOND));
    let mut engine = fed(builder.handler(plain), SENDER);
    engine.run();
    assert_eq!(sends.take(), []);
    engine.lose("t", 0).run();
    assert_eq!(sends.take(), [Some("abandoned")]);
}

#[test]
fn panics_of_the_hook_and_the_bridge_lose_no_record() {
    struct Panics;
    impl Bridge for Panics {
        fn link(&self, _: &Span, _: &TraceContext) {}
        fn set_parent(&self, _: &Span, _: &TraceContext) {}
        fn context(&self, _: &Span) -> Option<TraceContext> {
            panic!("context")
        }
        fn ended(&self, _: &Operation<'_>) {
            panic!("ended")
        }
    }
    let builder = wish()
        .tracing(Tracing::new().bridge(Panics))
        .span(|record| {
            assert!(record.attempt() > 1);
            Span::none()
        });
    let mut engine = fed(builder.handler(plain), SENDER);
    engine.advance(5 * SECOND);
    assert_eq!((engine.attempts().len(), engine.outputs().len()), (2, 1));
    assert_eq!(
        engine.committed("t", 0).map(|commit| commit.offset),
        Some(1)
    );
}

#[test]
fn records_and_outputs_can_still_be_used_inside_catch_unwind() {
    fn is_safe<T: UnwindSafe + RefUnwindSafe>() {}
    is_safe::<(Record, Output)>();
}
