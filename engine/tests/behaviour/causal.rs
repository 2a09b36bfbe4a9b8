//! Causal delivery through the whole engine: records that wait for their causes, the causal headers of outputs, and
//! restarts.

use keyway::causality::{CausalStop, Causes, Channel, HEADER, Position, StampError};
use keyway::{
    BuildError, Builder, Causal, CommitMode, DeadLetters, Exhausted, Keyway, Outcome, Output,
    Record, Retry, StartAt, StopReason,
};

use super::cluster::{TestEngine, TestRecord, client, out, topic, topic_id};
use super::world::{SECOND, engine, output_values};

pub(crate) fn base_builder() -> Builder {
    Keyway::builder(client())
        .group("g")
        .topics([topic("answers"), topic("questions")])
        .causal(Causal::default())
        .retry(Retry::every(SECOND))
}

/// Fails records whose value is `stuck`, and sends an output for those whose value is `send`.
pub(crate) fn handle(record: &Record) -> Outcome {
    match record.value() {
        Some(b"stuck") => Outcome::Failed("not yet".into()),
        Some(b"send") => Outcome::Send(vec![Output::to(out(record)).value("x")]),
        _ => Outcome::Done,
    }
}

/// Encodes a causal header with one cause for each (topic, partition, offset).
pub(crate) fn encode_causes(entries: &[(&str, u32, i64)]) -> Vec<u8> {
    let mut causes = Causes::default();
    for (topic, partition, position) in entries {
        let channel = Channel::new(topic_id(topic), *partition).expect("a partition");
        causes.merge(channel, Position::new(*position).expect("a valid offset"));
    }
    causes.encode()
}

fn record(topic: &str, key: &str, value: &str, entries: &[(&str, u32, i64)]) -> TestRecord {
    TestRecord::new(topic, 0)
        .key(key)
        .value(value)
        .header(HEADER, encode_causes(entries))
}

pub(crate) fn started_records(engine: &TestEngine) -> Vec<(String, i64)> {
    let attempts = engine.attempts();
    attempts
        .iter()
        .map(|attempt| (attempt.id.topic.clone(), attempt.id.offset))
        .collect()
}

/// Returns the offset that the last output's causal header names for partition 0 of `topic`, or -1 if it names none.
pub(crate) fn output_cause_offset(engine: &TestEngine, topic: &str) -> i64 {
    let output = engine.outputs().last().expect("an output");
    let mut headers = output.headers.iter();
    let matching = headers.find(|(name, _)| name == HEADER.as_bytes());
    let value = matching
        .expect("a causal header")
        .1
        .as_deref()
        .expect("a value");
    let causes = Causes::decode(value).expect("a decodable causal header");
    let channel = Channel::new(topic_id(topic), 0).expect("a partition");
    causes.get(channel).map_or(-1, Position::get)
}

#[test]
fn effect_waits_only_for_its_cause() {
    let mut engine = engine(base_builder().handler(handle));
    engine.feed("questions", 0, "q", "stuck");
    engine.feed_record(record("answers", "a", "yes", &[("questions", 0, 0)]));
    engine.feed_record(record("answers", "b", "no", &[]));
    engine.feed("answers", 0, "c", "without a header");
    engine.run();
    let first: Vec<_> = started_records(&engine);
    assert!(!first.contains(&("answers".to_owned(), 0)), "{first:?}");
    for offset in [1, 2] {
        assert!(first.contains(&("answers".to_owned(), offset)), "{first:?}");
    }
    // The record in `questions` never completes, so the record in `answers` that depends on it never runs.
    engine.advance(3_600 * SECOND);
    assert!(!started_records(&engine).contains(&("answers".to_owned(), 0)));
    assert_eq!(engine.buffered(), 2);
}

#[test]
fn effect_runs_once_cause_prefix_is_done() {
    let mut engine = engine(
        base_builder().handler(|record: &Record| match record.value() {
            Some(b"slow") if record.attempt() < 3 => Outcome::Failed("not yet".into()),
            _ => Outcome::Done,
        }),
    );
    // The header names offset 1 as the cause, which makes the record wait for the lower offsets too.
    engine.feed("questions", 0, "p", "slow");
    engine.feed("questions", 0, "q", "quick");
    engine.feed_record(record("answers", "a", "yes", &[("questions", 0, 1)]));
    engine.run();
    assert!(!started_records(&engine).contains(&("answers".to_owned(), 0)));
    engine.advance(5 * SECOND);
    assert_eq!(
        started_records(&engine).last(),
        Some(&("answers".to_owned(), 0))
    );
}

#[test]
fn waits_for_cause_in_same_partition() {
    let mut engine = engine(base_builder().handler(handle));
    engine.feed("answers", 0, "a", "stuck");
    // The header names the record itself and later ones, which can't be causes: only the records before it count.
    engine.feed_record(record("answers", "b", "x", &[("answers", 0, 7)]));
    engine.run();
    assert!(!started_records(&engine).contains(&("answers".to_owned(), 1)));
    let mut engine = self::engine(base_builder().handler(handle));
    engine.feed("answers", 0, "a", "done");
    engine.feed_record(record("answers", "b", "x", &[("answers", 0, 7)]));
    engine.run();
    assert!(started_records(&engine).contains(&("answers".to_owned(), 1)));
}

#[test]
fn causal_header_covers_all_seen_causes() {
    let mut engine = engine(base_builder().handler(handle));
    engine.feed("questions", 0, "q", "stuck");
    engine.feed_record(record(
        "answers",
        "h",
        "held",
        &[("questions", 0, 0), ("far", 0, 41)],
    ));
    engine.feed_record(record("answers", "s", "send", &[("other", 0, 5)]));
    engine.run();
    assert_eq!(engine.outputs().len(), 1);
    assert_eq!(
        output_cause_offset(&engine, "questions"),
        0,
        "started but not done"
    );
    assert_eq!(
        output_cause_offset(&engine, "answers"),
        1,
        "the record itself"
    );
    assert_eq!(output_cause_offset(&engine, "other"), 5);
    assert_eq!(
        output_cause_offset(&engine, "far"),
        41,
        "from the header of a held record"
    );
}

#[test]
fn frontier_survives_crash() {
    let mut engine = engine(base_builder().handler(handle));
    engine.feed_record(record("answers", "a", "x", &[("other", 0, 5)]));
    engine.run();
    engine.advance(2 * SECOND);
    engine.crash();
    engine.feed("questions", 0, "q", "send");
    engine.run();
    assert_eq!(output_cause_offset(&engine, "other"), 5);
    assert_eq!(
        output_cause_offset(&engine, "answers"),
        0,
        "completed before the crash"
    );
}

#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn frontier_survives_partition_move() {
    let mut engine = engine(base_builder().handler(handle));
    engine.feed_record(record("answers", "a", "x", &[("other", 0, 5)]));
    engine.feed("questions", 0, "q", "x");
    engine.run();
    engine.revoke("answers", 0);
    engine.run();
    engine.crash();
    engine.assign("questions", 0);
    engine.feed("questions", 0, "q", "send");
    engine.run();
    assert_eq!(
        output_cause_offset(&engine, "other"),
        5,
        "restored from another partition's commit"
    );
}

#[test]
fn lost_frontier_blocks_sends_until_accepted() {
    let plain = Keyway::builder(client())
        .group("g")
        .topics([topic("answers"), topic("questions")])
        .handler(handle);
    let mut engine = engine(plain);
    engine.feed("answers", 0, "a", "x").run();
    engine.advance(2 * SECOND);
    engine.stop(SECOND).expect("a graceful shutdown");
    engine
        .restart_as(base_builder().handler(handle))
        .expect("a valid configuration");
    engine.feed("answers", 0, "a", "x");
    engine.feed("answers", 0, "a", "send").run();
    assert!(
        matches!(
            engine.ended(),
            Some(Err(StopReason::SendingRefused(
                StampError::FrontierLost { .. }
            )))
        ),
        "{:?}",
        engine.ended()
    );
    assert!(engine.outputs().is_empty());
    // Commits made in the meantime must not hide the lost frontier.
    engine
        .restart_as(base_builder().handler(handle))
        .expect("a valid configuration");
    engine.run();
    assert!(matches!(
        engine.ended(),
        Some(Err(StopReason::SendingRefused(_)))
    ));
    let accepted = base_builder().causal(Causal::default().accept_lost_frontier());
    engine
        .restart_as(accepted.handler(handle))
        .expect("a valid configuration");
    engine.run();
    assert_eq!(engine.outputs().len(), 1);
    engine.advance(2 * SECOND);
    engine.stop(SECOND).expect("a graceful shutdown");
    engine
        .restart_as(base_builder().handler(handle))
        .expect("a valid configuration");
    engine.feed("answers", 0, "a", "send").run();
    assert_eq!(
        engine.outputs().len(),
        2,
        "accepting the loss once is enough"
    );
}

#[test]
fn undecodable_header_stops_until_accepted() {
    let mut engine = engine(base_builder().handler(handle));
    let broken = TestRecord::new("answers", 0)
        .key("a")
        .value("send")
        .header(HEADER, b"\x02");
    engine.feed_record(broken).run();
    assert!(
        matches!(engine.ended(), Some(Err(StopReason::Causal(_)))),
        "{:?}",
        engine.ended()
    );
    assert!(engine.attempts().is_empty());
    let accepting = |causal: Causal| {
        let causal = causal.accept_undecodable(&topic("answers"), 0, 0);
        base_builder().causal(causal).handler(handle)
    };
    engine
        .restart_as(accepting(Causal::default()))
        .expect("a valid configuration");
    engine.run();
    assert!(
        matches!(engine.ended(), Some(Err(StopReason::SendingRefused(_)))),
        "the causes for the output's causal header are unknown: {:?}",
        engine.ended()
    );
    engine
        .restart_as(accepting(Causal::default().accept_lost_frontier()))
        .expect("a valid configuration");
    engine.run();
    assert_eq!(engine.outputs().len(), 1);
}

#[test]
fn duplicate_header_is_undecodable() {
    let mut engine = engine(base_builder().handler(handle));
    let twice = record("answers", "a", "x", &[]).header(HEADER, encode_causes(&[]));
    engine.feed_record(twice).run();
    assert!(matches!(engine.ended(), Some(Err(StopReason::Causal(_)))));
}

#[test]
fn causal_header_replaces_copied_header() {
    let route = |builder: Builder| {
        builder
            .handler(|record: &Record| match record.value() {
                Some(b"copy") => Outcome::Send(vec![
                    Output::copy_of(record, out(record)).expect("readable headers"),
                ]),
                _ => Outcome::Failed("never".into()),
            })
            .retry(Retry::every(SECOND).attempts(1, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers(topic("dead")))
    };
    let causal = Causal::default().dead_letters_settle();
    let mut engine = engine(route(base_builder().causal(causal)));
    engine.feed_record(record("answers", "a", "copy", &[("other", 0, 5)]));
    engine.feed_record(record("answers", "a", "bad", &[("other", 0, 6)]));
    engine.run();
    // The key's next record may already be at the worker, so the header's exact offset varies.
    assert!(output_cause_offset(&engine, "answers") >= 0);
    let dead_letter = &engine.dead_letters()[0];
    let stamps = dead_letter.headers.iter();
    let stamps: Vec<_> = stamps
        .filter(|(name, _)| name == HEADER.as_bytes())
        .collect();
    let [(_, Some(stamp))] = stamps[..] else {
        panic!("{stamps:?}");
    };
    let causes = Causes::decode(stamp).expect("readable");
    let at = |topic| causes.get(Channel::new(topic_id(topic), 0).expect("a partition"));
    assert_eq!(
        at("other").map(Position::get),
        Some(6),
        "the record's cause"
    );
    assert_eq!(
        at("answers").map(Position::get),
        Some(1),
        "the record itself"
    );
    assert!(matches!(
        route(base_builder()).build(),
        Err(BuildError::NotWithCausal {
            setting: "dead_letters",
            ..
        })
    ));
}

#[cfg(not(on_broker))] // In-memory only: the test assigns a partition manually.
#[test]
fn late_joining_topic_is_rejected_or_skipped() {
    let narrow = || {
        Keyway::builder(client())
            .group("g")
            .topics([topic("answers")])
            .causal(Causal::default())
            .handler(handle)
    };
    let mut engine = engine(narrow());
    engine.feed_record(record("answers", "a", "x", &[("questions", 0, 1)]));
    engine.run();
    engine.advance(2 * SECOND);
    engine
        .restart_as(base_builder().handler(handle))
        .expect("a valid configuration");
    engine.feed_all("questions", 0, [("q", "0"), ("q", "1"), ("q", "2")]);
    engine.run();
    assert!(
        matches!(
            engine.ended(),
            Some(Err(StopReason::Causal(CausalStop::ChannelJoined { .. })))
        ),
        "{:?}",
        engine.ended()
    );
    let skipping = base_builder().causal(Causal::default().skip_joined());
    let skipping = skipping.start_at(StartAt::Earliest);
    engine
        .restart_as(skipping.handler(handle))
        .expect("a valid configuration");
    engine.assign("questions", 0);
    engine.run();
    assert_eq!(engine.order_of("q"), [2]);
}

#[cfg(not(on_broker))] // Needs no broker: the test only validates settings.
#[test]
fn incompatible_settings_are_rejected() {
    for (builder, rejected) in [
        (base_builder().topic_pattern("^a.*"), "topic_pattern"),
        (
            base_builder()
                .causal(Causal::default().copartitioned())
                .property("group.protocol", "classic")
                .property("partition.assignment.strategy", "cooperative-sticky"),
            "partition.assignment.strategy",
        ),
        (
            base_builder()
                .causal(Causal::default().copartitioned())
                .property("group.protocol", "consumer")
                .property("group.remote.assignor", "uniform"),
            "group.remote.assignor",
        ),
        (
            base_builder().property("auto.offset.reset", "latest"),
            "auto.offset.reset",
        ),
    ] {
        match builder.handler(handle).build() {
            Err(BuildError::NotWithCausal { setting, .. }) => assert_eq!(setting, rejected),
            other => panic!("{rejected}: {other:?}"),
        }
    }
    // The default isolation level, in the upper-case spelling of Java clients.
    let committed = base_builder().property("isolation.level", "READ_COMMITTED");
    let started = TestEngine::new(committed.handler(handle));
    assert!(started.is_ok(), "{:?}", started.err());
}

/// Regression test: if an output with the application's own causal header were sent unchanged, consumers would mistake
/// that header for the engine's, and the causes would be lost.
#[cfg(not(on_broker))] // In a transaction the record is never committed, and on a broker `advance` waits for that commit.
#[test]
fn reserved_output_header_fails_attempt() {
    for mode in [CommitMode::Synchronous, CommitMode::Transactional(SECOND)] {
        let mut engine = engine(base_builder().commit_mode(mode).handler(|record: &Record| {
            let output = Output::to(out(record)).value(record.value().unwrap_or_default());
            Outcome::Send(vec![match record.value() {
                Some(b"own") => output.header(HEADER, "mine"),
                _ => output,
            }])
        }));
        engine.feed("questions", 0, "a", "own");
        engine.feed("questions", 0, "b", "plain");
        engine.advance(10 * SECOND);
        assert_eq!(output_values(&engine), ["plain"], "{mode:?}");
        assert!(engine.order_of("a").len() > 1, "{mode:?}: retried");
    }
}
