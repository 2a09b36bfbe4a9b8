//! Emissions whose timestamps are older than their sink's retention.

use std::time::{SystemTime, UNIX_EPOCH};

use keyway_tests::cluster::Record;

use super::*;

const CONTROL: Topic<Utf8, Utf8> = Topic::new("control", Utf8, Utf8);

/// Kafka's default. The tests' brokers keep records for ever.
const WEEK: (&str, &str) = ("retention.ms", "604800000");

fn copying() -> Stage {
    Stage::named("copying")
        .on(WORDS, |word| TEXTS.forward(word))
        .sink(TEXTS)
}

/// Returns a fixture whose source has one record of this age.
fn with_word(days: u64) -> Fixture {
    let fixture = Fixture::empty();
    fixture.create("words", 1, &[]);
    let time = SystemTime::now() - Duration::from_secs(days * 24 * 60 * 60);
    let time = time.duration_since(UNIX_EPOCH).expect("after 1970");
    let word = Record {
        timestamp: Some(time.as_millis() as i64),
        ..(Some(0), Some("a"), "x").into()
    };
    fixture.cluster.produce(&fixture.topic("words"), [word]);
    fixture
}

#[test]
fn created_sink_keeps_old_records() {
    let fixture = with_word(30);
    fixture.create("control", 1, &[]);
    let copy = |word: Word| [CONTROL.forward(word.clone()), TEXTS.forward(word)];
    let application = fixture
        .application()
        .stage(
            Stage::named("copying")
                .on(WORDS, copy)
                .sink(TEXTS)
                .sink(CONTROL),
        )
        .stage(Stage::named("reading").on(TEXTS, |_| ()));
    // The reader's process is the first to run.
    let (reading, client) = (
        application.clone().only(["reading"]),
        fixture.cluster.client(),
    );
    reading
        .create_topics(&client, 1)
        .expect("the topics are created");
    let running = application
        .only(["copying"])
        .start(&client)
        .expect("it starts");
    for sink in ["texts", "control"] {
        fixture.read(&running, sink, 1);
    }
    stop(running);
    // Retention begins only now: these brokers check it every second, so they would often come before the commit marker.
    for sink in ["texts", "control"] {
        fixture
            .cluster
            .replace_topic_config(&fixture.topic(sink), &[WEEK]);
    }
    wait::until("retention deletes the control", WAIT_TIMEOUT, || {
        (fixture.cluster.start_offsets(&fixture.topic("control")) == [1]).then_some(())
    });
    assert_eq!(fixture.cluster.read(&fixture.topic("texts")).len(), 1);
}

#[test]
fn stage_stops_before_a_sink_deletes_its_emission() {
    let fixture = with_word(30);
    fixture.create("texts", 1, &[WEEK]);
    let sink = fixture.topic("texts");
    let running = fixture.start(copying()).expect("it starts");
    let ended = wait::until("the stage stops", WAIT_TIMEOUT, || {
        assert_eq!(fixture.cluster.end_offsets(&sink), [0], "it was sent");
        running.ended()
    });
    let error = ended.expect_err("a stop with an error").to_string();
    let remedy = ("segment.ms", "9223372036854775807");
    assert!(
        error.contains(&format!("set {}={}", remedy.0, remedy.1)),
        "{error}"
    );

    fixture.cluster.replace_topic_config(&sink, &[WEEK, remedy]);
    until_sent(&fixture);
}

/// Runs the stage until it has committed an emission.
fn until_sent(fixture: &Fixture) {
    let running = fixture.start(copying()).expect("it starts");
    wait::until("a record and its marker", WAIT_TIMEOUT, || {
        assert!(running.ended().is_none(), "{:?}", running.ended());
        (fixture.cluster.end_offsets(&fixture.topic("texts")) == [2]).then_some(())
    });
    stop(running);
}

#[test]
fn sink_that_keeps_the_emission_stops_nothing() {
    let append_time = ("message.timestamp.type", "LogAppendTime");
    for (days, settings) in [
        (6, &[WEEK][..]),
        (30, &[WEEK, COMPACT]),
        (30, &[WEEK, append_time]),
    ] {
        let fixture = with_word(days);
        fixture.create("texts", 1, settings);
        until_sent(&fixture);
    }
}
