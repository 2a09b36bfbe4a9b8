//! Records that are undecodable, or whose outputs, dead letters and replays are rejected.

use std::time::Duration;

use keyway::dead_letters::DeadLetter;
use keyway::testing::{MockFault, MockRequest};
use keyway::{
    Builder, CommitMode, DeadLetters, Exhausted, Failure, Outcome, Output, Record, Retry, decode,
};
use keyway_tests::cluster::read_topic;
use keyway_tests::{count, telemetry};

use super::{assert_no_mark, assert_unmarked, marked};
use crate::world::{Run, World};

const OUTPUT_TOPIC: &str = "out";
const DEAD_LETTER_TOPIC: &str = "t.dead";

/// Creates one partition of records with marked keys and values.
fn world(records: u64) -> World {
    telemetry::keep();
    let world = World::of(1);
    for topic in [OUTPUT_TOPIC, DEAD_LETTER_TOPIC] {
        world.broker.create_topic(topic, 1).expect("a topic");
    }
    let record = |number| {
        let key = marked(&format!("key-{number}"));
        (0, Some(key), marked(&format!("value-{number}")))
    };
    world.produce_to("t", (0..records).map(record));
    world
}

fn forwarding(builder: Builder) -> Builder {
    builder
        .handler(|record: &Record| {
            Output::copy_of(record, OUTPUT_TOPIC)
                .expect("readable headers")
                .header("trace", marked("header"))
        })
        .retry(Retry::every(Duration::from_millis(20)).attempts(2, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers(DEAD_LETTER_TOPIC))
}

/// Checks the headers that Keyway has added to dead letters. Returns the number of dead letters.
fn assert_dead_letters_unmarked(world: &World) -> usize {
    let letters = read_topic(world.client(), DEAD_LETTER_TOPIC, 1);
    for letter in &letters {
        let own = |(name, _): &&(String, _)| name.starts_with("keyway.");
        for (name, value) in letter.headers.iter().filter(own) {
            let value = String::from_utf8_lossy(value.as_deref().unwrap_or_default());
            assert_no_mark(&format!("{name}: {value}"));
        }
    }
    letters.len()
}

/// Runs the check once in each commit mode.
fn in_both_modes(check: impl Fn(&dyn Fn(Builder) -> Builder)) {
    let interval = Duration::from_millis(100);
    check(&|builder| builder);
    check(&move |builder| builder.commit_mode(CommitMode::Transactional(interval)));
}

/// Regression test: the error text of a consumed message is its payload. Read that way from a delivery report, the
/// error would be the record's value.
#[test]
fn rejected_output_leaks_nothing() {
    in_both_modes(|mode| {
        for fault in [
            MockFault::MessageTooLarge,
            MockFault::TopicDenied,
            MockFault::Unknown,
        ] {
            let world = world(4);
            // First the outputs are rejected, then the dead letters that replace them.
            world
                .broker
                .fail_requests(MockRequest::Produce, &[fault; 4]);
            let run = world.start(|builder| mode(forwarding(builder)));
            run.until_status("all records to complete", |status| {
                count::exactly(status.completed, 4) && status.dead_letters_being_written == 0
            });
            assert_unmarked(&run);
            run.engine.stop(Duration::from_secs(10));
            assert!(run.end().is_ok());
            assert_unmarked(&run);
            assert_dead_letters_unmarked(&world);
        }
    });
    for logged_lines in ["MSG_SIZE_TOO_LARGE", "TOPIC_AUTHORIZATION_FAILED"] {
        assert!(
            !telemetry::logged(&[logged_lines]).is_empty(),
            "{logged_lines}"
        );
    }
}

/// Neither output is written: one is too large for librdkafka, and the other times out.
#[test]
fn client_side_send_error_leaks_nothing() {
    in_both_modes(|mode| {
        for (property, value) in [("message.max.bytes", "1000"), ("message.timeout.ms", "2")] {
            let late_messages = || telemetry::logged(&["_MSG_TIMED_OUT"]).len();
            let (world, before) = (world(1), late_messages());
            // librdkafka looks for expired messages once a second, so a slow broker could still acknowledge this one.
            let faults = [MockFault::Disconnect; 1_000];
            world.broker.fail_requests(MockRequest::Produce, &faults);
            let run = world.start(|builder| {
                let builder = forwarding(builder).handler(|record: &Record| {
                    let output = Output::copy_of(record, OUTPUT_TOPIC).expect("readable headers");
                    output.value(marked("value").repeat(200))
                });
                mode(builder.property(property, value))
            });
            // A transaction whose messages time out is retried, without a failed attempt.
            run.until_status("a rejection", |status| {
                status.sends_failed > 0 || late_messages() > before
            });
            assert_unmarked(&run);
            world.broker.clear_faults(MockRequest::Produce);
            run.engine.stop(Duration::from_secs(2));
            assert!(run.end().is_ok());
            assert_unmarked(&run);
        }
    });
}

#[derive(serde::Deserialize)]
struct Order {
    #[allow(dead_code)]
    total: u64,
}

#[test]
fn undecodable_record_is_not_quoted() {
    let world = world(0);
    let values = [
        marked("no JSON"),
        format!(r#"{{"total":"{}"}}"#, marked("text, expected text")),
        format!(r#"["{}"]"#, marked("text")),
        format!(r#""{}""#, marked("text")),
    ];
    let records = values.iter().cloned();
    world.produce_to("t", records.map(|value| (0, Some(marked("key")), value)));
    let run = world.start(|builder| {
        let order = decode::value(decode::json(), |_: &Record, _: Order| Outcome::Done);
        forwarding(builder).handler(order)
    });
    run.until_status("four dead letters", |status| {
        count::exactly(status.dead_letters, 4)
    });
    assert_unmarked(&run);
    run.stop();
    assert_eq!(assert_dead_letters_unmarked(&world), values.len());
}

/// Replays a dead letter as `keyway dead-letters replay` does.
#[test]
fn rejected_replay_leaks_nothing() {
    let world = world(4);
    let dead_lettering = world.start(|builder| {
        forwarding(builder).handler(|_: &Record| Outcome::Failed(Failure::dead_letter("it is bad")))
    });
    dead_lettering.until_status("four dead letters", |status| {
        count::exactly(status.dead_letters, 4)
    });
    dead_lettering.stop();
    // A record that only looks like a dead letter.
    let story: [(&str, Option<&[u8]>); 2] = [
        ("keyway.dlq.topic", Some(b"t")),
        ("keyway.dlq.partition", Some(b"m4rk3d-partition")),
    ];
    let strange = world
        .broker
        .produce_with_headers(DEAD_LETTER_TOPIC, 0, b"m4rk3d-value", &story);
    strange.expect("written");

    // Rejected batches are split and resent until a single message is rejected.
    let faults = [MockFault::MessageTooLarge; 4];
    world.broker.fail_requests(MockRequest::Produce, &faults);
    let replay = world.builder().group("replay");
    let replay = keyway::Builder::topics(replay, [DEAD_LETTER_TOPIC]).handler(|letter: &Record| {
        match DeadLetter::open(letter) {
            Ok(letter) if letter.story.topic == "t" => letter.output_to(OUTPUT_TOPIC).into(),
            Ok(_) => Outcome::Skip,
            Err(why) => Outcome::Failed(Failure::give_up(why.to_string())),
        }
    });
    let run = Run::of(replay.retry(Retry::every(Duration::from_millis(20))));
    run.until_status("the valid dead letters to be replayed", |status| {
        count::exactly(status.sent, 4)
    });
    run.until_status("a rejection", |status| status.sends_failed > 0);
    assert_unmarked(&run);
    assert!(
        run.seen
            .failures()
            .iter()
            .any(|it| it.contains("keyway.dlq.partition")),
        "{:?}",
        run.seen.failures()
    );
    run.stop();
}
