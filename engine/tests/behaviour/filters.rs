//! The command's filter: records that are completed without a call, and are no evidence about the dependency.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use keyway::__private::{filtered, key_selector, with_filter};
use keyway::causality::HEADER;
use keyway::testing::{TestEngine, TestRecord};
use keyway::{
    Builder, Circuit, CircuitStatus, CommitMode, DeadLetters, Exhausted, Failure, Outcome, Record,
    Retry,
};

use super::causal::{self, encode_causes, output_cause_offset, started_records};
use super::status_helpers::{MINUTE, problem_kinds};
use super::world::{
    SECOND, attempted_offsets, base_builder, committed_offset, echo, engine, output_values,
};

const MODES: [fn(Builder) -> Builder; 3] = [
    |builder| builder,
    |builder| builder.remember_failures(),
    |builder| builder.commit_mode(CommitMode::Transactional(SECOND)),
];

fn skipping_tombstones(builder: Builder) -> TestEngine {
    engine(with_filter(builder, true, Vec::new()))
}

/// Feeds `count` records. Every tenth has the value, and the others are tombstones.
fn feed(engine: &mut TestEngine, count: u32, keys: u32, value: &str) {
    for n in 0..count {
        let record = TestRecord::new("t", 0).key(format!("{value}:{}", n % keys));
        engine.feed_record(if n % 10 == 0 {
            record.value(value)
        } else {
            record
        });
    }
}

fn with_breaker(builder: Builder) -> Builder {
    builder
        .retry(Retry::every(SECOND).attempts(5, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"))
        .circuit(Circuit::default())
}

fn is_closed(engine: &mut TestEngine) -> bool {
    engine.status().routes[0].circuit == Some(CircuitStatus::Closed)
}

#[test]
fn breaker_stays_open_in_an_outage() {
    for (mode, configure) in MODES.into_iter().enumerate() {
        for (keys, has_batches) in [(37, false), (1_000, false), (37, true), (1_000, true)] {
            let is_up = Arc::new(AtomicBool::new(true));
            let service = Arc::clone(&is_up);
            let call = move || service.load(Relaxed).then_some(()).ok_or("down");
            let builder = if has_batches {
                base_builder()
                    .async_batch_handler(move |_: Vec<Record>| std::future::ready(call()))
                    .batch_max(4)
            } else {
                base_builder().async_handler(move |_: Record| std::future::ready(call()))
            };
            let mut engine = skipping_tombstones(with_breaker(configure(builder)));
            let case = format!("mode {mode}, {keys} keys, batches: {has_batches}");
            engine.feed("t", 0, "before", "the outage").advance(SECOND);
            is_up.store(false, Relaxed);
            feed(&mut engine, 1_000, keys, "a");
            engine.advance(10 * SECOND);
            for step in 0..50 {
                feed(&mut engine, 10, keys, &step.to_string());
                assert!(!is_closed(engine.advance(5 * SECOND)), "{case}");
            }
            is_up.store(true, Relaxed);
            let status = engine.advance(5 * MINUTE).status();
            assert_eq!(
                (filtered(&status), engine.dead_letters().len()),
                (1_350, 0),
                "{case}"
            );
            assert_eq!(committed_offset(&engine, 0), Some(1_501), "{case}");
            let last_attempt = engine.attempts().iter().map(|attempt| attempt.number).max();
            assert!(last_attempt <= Some(3), "{case}: {last_attempt:?}");
        }
    }
}

#[test]
fn tenant_outage_causes_no_dead_letters() {
    let builder = base_builder()
        .handler(causal::handle)
        .tenants(keyway::Tenants::by(
            key_selector("prefix::").expect("valid"),
        ));
    let mut engine = skipping_tombstones(with_breaker(builder));
    for _ in 0..10 {
        feed(&mut engine, 300, 300, "stuck");
        feed(&mut engine, 300, 300, "good");
        engine.advance(10 * SECOND);
    }
    assert_eq!(
        (engine.order_of("good:0").len(), engine.dead_letters().len()),
        (10, 0)
    );
}

#[test]
fn probe_finds_healthy_record_among_filtered() {
    let mut engine = skipping_tombstones(with_breaker(base_builder().handler(causal::handle)));
    feed(&mut engine, 500, 500, "stuck");
    assert!(!is_closed(engine.advance(10 * MINUTE)));
    for n in 0..500 {
        let record = TestRecord::new("t", 0).key(n.to_string());
        engine.feed_record(if n == 123 {
            record.value("good")
        } else {
            record
        });
    }
    assert_eq!(engine.advance(2 * MINUTE).order_of("123"), [623]);
}

#[test]
fn filtered_records_do_not_hide_dead_letters() {
    for configure in MODES {
        let builder = base_builder()
            .handler(|_: &Record| Outcome::Failed(Failure::dead_letter("bad")))
            .dead_letters(DeadLetters::headers("dead"));
        let mut engine = skipping_tombstones(configure(builder));
        feed(&mut engine, 150, 150, "a");
        assert_eq!(
            problem_kinds(engine.advance(5 * SECOND)),
            ["dead_lettering"]
        );
    }
}

#[test]
fn filtered_record_supersedes_nothing() {
    let mut engine = skipping_tombstones(base_builder().handler(|_: &Record| ()).latest_wins());
    feed(&mut engine, 30, 1, "a");
    assert_eq!(attempted_offsets(engine.run(), 0), [20]);
}

#[test]
fn aborted_transaction_repeats_no_output() {
    let mut engine = skipping_tombstones(
        base_builder()
            .handler(echo)
            .commit_mode(CommitMode::Transactional(SECOND)),
    );
    feed(engine.abort_transactions(2), 100, 7, "a");
    assert_eq!(output_values(engine.advance(MINUTE)), ["a"; 10]);
    assert_eq!(
        (committed_offset(&engine, 0), filtered(&engine.status())),
        (Some(100), 90)
    );
    assert!(
        engine
            .answer("GET", "/metrics")
            .body
            .lines()
            .any(|line| line.starts_with("keyway_records_filtered_total") && line.ends_with(" 90"))
    );
}

#[test]
fn causes_pass_through_filtered_records() {
    for mode in [
        CommitMode::Periodic(SECOND),
        CommitMode::Transactional(SECOND),
    ] {
        for (first, length, keys) in [("ok", 1, 1), ("ok", 20, 3), ("ok", 20, 20), ("stuck", 3, 3)]
        {
            let mut engine = skipping_tombstones(
                causal::base_builder()
                    .handler(causal::handle)
                    .commit_mode(mode),
            );
            let effect = |topic, cause, offset: i64| {
                TestRecord::new(topic, 0)
                    .key((offset % keys).to_string())
                    .header(HEADER, encode_causes(&[(cause, 0, offset)]))
            };
            engine.feed("questions", 0, "q", first);
            for offset in 0..length {
                engine.feed_record(effect("answers", "questions", offset));
                engine.feed_record(effect("questions", "answers", offset));
            }
            engine
                .feed_record(effect("answers", "questions", length).value("send"))
                .advance(MINUTE);
            let has_run = started_records(&engine).contains(&("answers".to_owned(), length));
            assert_eq!(has_run, first == "ok", "{mode:?}, {length}");
            if has_run {
                assert_eq!(output_cause_offset(&engine, "questions"), length);
            }
        }
    }
}

#[test]
fn key_runs_ahead_past_a_filtered_record() {
    let builder = base_builder().retry(Retry::every(SECOND)).handler(echo);
    let mut engine = skipping_tombstones(builder);
    engine.feed("t", 0, "a", "0").run();
    engine.refuse_outputs(true).feed("t", 0, "a", "1");
    engine.feed_record(TestRecord::new("t", 0).key("a"));
    let completed = engine.feed("t", 0, "a", "3").run().status().completed;
    assert_eq!((engine.order_of("a"), completed), (vec![0, 1, 3], 1));
    let status = engine.refuse_outputs(false).advance(3 * SECOND).status();
    assert_eq!((status.completed, filtered(&status)), (4, 1));
    assert_eq!(output_values(&engine), ["0", "1", "3"]);
}
