//! Dead letters through the engine's own producer: acknowledged, rejected, and without a broker.
//!
//! Needs the wall clock: the producer is librdkafka's, with its own threads and retries.

use std::time::Duration;

use keyway::ClientError;
use keyway::testing::{MockFault, MockRequest};
use keyway::{
    Builder, DeadLetters, DeniedWhat, Engine, Exhausted, Failure, NotReady, Outcome, Record, Retry,
    Status,
};
use keyway_tests::cluster::{Received, read_topic};
use keyway_tests::listeners::take_down;
use keyway_tests::{count, wait};

use crate::world::{Event, Run, WAIT_TIMEOUT, World, without_timeouts};

const DEAD_LETTER_TOPIC: &str = "t.dead";

/// Fails records whose key begins with `bad`.
fn fail_bad_keys(record: &Record) -> Result<(), String> {
    match record.key() {
        Some(key) if key.starts_with(b"bad") => Err("it is bad".to_owned()),
        _ => Ok(()),
    }
}

fn with_dead_letters(builder: Builder) -> Builder {
    builder
        .handler(fail_bad_keys)
        .retry(Retry::every(Duration::from_millis(20)).attempts(2, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers(DEAD_LETTER_TOPIC))
}

/// Creates one partition of records with these keys, and a dead-letter topic.
fn world(keys: &[&str]) -> World {
    let world = World::of(1);
    world
        .broker
        .create_topic(DEAD_LETTER_TOPIC, 1)
        .expect("a topic");
    let records = keys.iter().zip(0..);
    world.produce_to(
        "t",
        records.map(|(key, number): (&&str, u64)| (0, Some((*key).to_owned()), number.to_string())),
    );
    world
}

fn read_dead_letters(world: &World) -> Vec<Received> {
    read_topic(world.client(), DEAD_LETTER_TOPIC, 1)
}

fn dead_letter_count(run: &Run) -> usize {
    run.seen.count(|event| matches!(event, Event::Dead(_)))
}

fn header(dead_letter: &Received, name: &str) -> String {
    let value = dead_letter
        .headers
        .iter()
        .rev()
        .find(|(found, _)| found == name);
    let value = value.and_then(|(_, value)| value.clone());
    String::from_utf8(value.expect("a header")).expect("text")
}

/// Returns the authorization error, if there is one.
fn authorization_error(status: &Status) -> Option<&ClientError> {
    status.health.not_ready.iter().find_map(|why| match why {
        NotReady::Denied { error, .. } => Some(error),
        _ => None,
    })
}

/// Regression test: a record must not count as complete before its dead letter is written (mutant `LetterNotAwaited`).
#[test]
fn exhausted_record_is_dead_lettered() {
    let world = world(&["bad", "good", "bad", "good"]);
    let run = world.start(with_dead_letters);
    world.until_committed(4);
    assert_eq!(dead_letter_count(&run), 2);
    run.seen.assert_key_order();
    let status = run.status();
    assert_eq!(
        (authorization_error(&status), &status.dead_letter_error),
        (None, &None)
    );
    run.until_status("the dead letter count", |status| {
        count::exactly(status.dead_letters, 2)
    });
    let report = run.stop();
    assert_eq!((report.records, report.failed, report.left_open), (4, 4, 0));
    let with_dead_letters = read_dead_letters(&world);
    assert_eq!(with_dead_letters.len(), 2);
    for (dead_letter, offset) in with_dead_letters.iter().zip(["0", "2"]) {
        assert_eq!(dead_letter.key.as_deref(), Some(&b"bad"[..]));
        assert_eq!(dead_letter.value.as_deref(), Some(offset.as_bytes()));
        assert_eq!(header(dead_letter, "keyway.dlq.offset"), offset);
        assert_eq!(header(dead_letter, "keyway.dlq.attempts"), "2");
        assert_eq!(header(dead_letter, "keyway.dlq.group"), "g");
        assert!(
            header(dead_letter, "keyway.dlq.member").len() > 8,
            "expected librdkafka's member id"
        );
        let time = |name| header(dead_letter, name).parse::<i64>().expect("a time");
        let (first, last) = (
            time("keyway.dlq.first_failure"),
            time("keyway.dlq.last_failure"),
        );
        assert!(
            first > 1_700_000_000_000 && last >= first + 20,
            "first failure at {first}, last failure at {last}"
        );
    }
}

/// Regression test: all four records would be committed too early if a record counted as complete before its dead
/// letter is written (mutant `LetterNotAwaited`), or if a rejected dead letter were dropped (mutant
/// `FailedLetterForgotten`).
#[test]
fn rejected_dead_letter_blocks_key_until_written() {
    let world = world(&["bad", "good", "bad", "other"]);
    let faults = [MockFault::TopicDenied; 3];
    world.broker.fail_requests(MockRequest::Produce, &faults);
    let run = world.start(with_dead_letters);
    let is_denied = |status: &Status| {
        let is_topic = matches!(
            authorization_error(status),
            Some(ClientError::Denied { what: DeniedWhat::Topic(topic), .. }) if topic == DEAD_LETTER_TOPIC
        );
        is_topic && status.dead_letter_error.is_some() && status.dead_letters_waiting == 1
    };
    run.until_status("the rejection", is_denied);
    let status = run.status();
    assert_eq!(
        (status.partitions[0].base, status.partitions[0].dead_letters),
        (0, 1)
    );
    assert!(!run.seen.done_offsets().contains(&2), "the key is blocked");
    world.until_committed(4);
    run.until_status("recovery", |status| {
        authorization_error(status).is_none() && status.dead_letter_error.is_none()
    });
    run.stop();
    let offsets: Vec<_> = read_dead_letters(&world)
        .iter()
        .map(|dead_letter| header(dead_letter, "keyway.dlq.offset"))
        .collect();
    assert_eq!(offsets, ["0", "2"]);
}

#[test]
fn oversized_dead_letter_blocks_only_its_key() {
    let world = world(&["bad", "good", "bad-too", "good"]);
    world
        .broker
        .fail_requests(MockRequest::Produce, &[MockFault::MessageTooLarge]);
    let run = world.start(with_dead_letters);
    run.until_done(2);
    world.until_committed(4);
    run.stop();
    assert_eq!(read_dead_letters(&world).len(), 2);
}

#[test]
fn stop_waits_for_in_flight_dead_letter() {
    let world = world(&["bad"]);
    world
        .broker
        .set_round_trip(1, Duration::from_millis(700))
        .expect("a broker");
    let run = world.start(with_dead_letters);
    run.until_status("a dead letter in flight", |status| {
        status.dead_letters_being_written == 1
    });
    let report = run.stop();
    assert_eq!((report.left_open, report.all_committed), (0, true));
    assert_eq!(read_dead_letters(&world).len(), 1);
    world.until_committed(1);
}

/// Stops an engine while a dead letter is in flight to a broker that stays down.
#[test]
fn stop_without_broker_is_bounded() {
    let world = world(&["bad", "good"]);
    let gate = crate::world::Gate::default();
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        with_dead_letters(without_timeouts(builder)).handler(move |record: &Record| {
            handler_gate.pass();
            fail_bad_keys(record)
        })
    });
    run.until_status("records at workers", |status| status.running > 0);
    take_down(&world.broker);
    gate.open();
    run.until_status("a dead letter in flight", |status| {
        status.dead_letters_being_written == 1
    });
    run.engine.stop(Duration::from_secs(2));
    let report = run.end().expect("a graceful shutdown");
    assert_eq!(report.left_open, 1, "the record is incomplete");
    assert!(report.records < 2, "{report:?}");

    world.broker.broker_up(1).expect("a broker");
    let world = world.with_new_group();
    let again = world.start(with_dead_letters);
    world.until_committed(2);
    again.stop();
    assert!(!read_dead_letters(&world).is_empty(), "nothing is lost");
}

#[test]
fn abandon_releases_pending_dead_letters() {
    let world = world(&["bad"]).with_short_sessions();
    world
        .broker
        .fail_requests(MockRequest::Produce, &[MockFault::TopicDenied; 100]);
    let run = world.start(with_dead_letters);
    run.until_status("the rejection", |status| status.dead_letter_error.is_some());
    run.engine.abandon();
    assert!(run.end().is_err());
    world.broker.clear_faults(MockRequest::Produce);
    let again = world.start(with_dead_letters);
    world.until_committed(1);
    again.stop();
    assert_eq!(read_dead_letters(&world).len(), 1);
}

#[test]
fn many_dead_letters_keep_key_order() {
    let world = World::of(1);
    world
        .broker
        .create_topic(DEAD_LETTER_TOPIC, 1)
        .expect("a topic");
    world.produce(5_000, 50);
    let run = world.start(|builder| {
        with_dead_letters(builder)
            .handler(|_: &Record| Outcome::Failed(Failure::dead_letter("all of them")))
    });
    world.until_committed(5_000);
    run.stop();
    let with_dead_letters = read_dead_letters(&world);
    assert_eq!(with_dead_letters.len(), 5_000);
    let mut last = std::collections::HashMap::new();
    for dead_letter in &with_dead_letters {
        let offset: i64 = header(dead_letter, "keyway.dlq.offset")
            .parse()
            .expect("a number");
        let before = last.insert(dead_letter.key.clone(), offset);
        assert!(
            before.is_none_or(|before| before < offset),
            "the dead letter of offset {before:?} was written before that of {offset}"
        );
    }
}

#[test]
fn producer_is_replaced_after_fatal_error() {
    let world = world(&["bad", "bad"]);
    let faults = [MockFault::ClusterDenied; 1_000];
    world
        .broker
        .fail_requests(MockRequest::InitProducerId, &faults);
    let run = world.start(with_dead_letters);
    run.until_status("the rejection", |status| {
        matches!(
            &status.dead_letter_error,
            Some(ClientError::Denied {
                what: DeniedWhat::Cluster,
                ..
            })
        ) && authorization_error(status).is_some()
    });
    world.broker.clear_faults(MockRequest::InitProducerId);
    world.until_committed(2);
    run.stop();
    assert_eq!(read_dead_letters(&world).len(), 2);
}

#[test]
fn stops_with_unused_dead_letter_producer() {
    let world = world(&["good"]);
    let run = world.start(with_dead_letters);
    world.until_committed(1);
    let engine: &Engine = &run.engine;
    engine.stop(Duration::from_secs(10));
    assert!(wait::try_until(WAIT_TIMEOUT, || engine.ended()).is_some());
}
