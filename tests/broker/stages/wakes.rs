//! What the other readers of a fold's source get of its wakes.

use std::sync::mpsc;

use keyway::{Builder, DeadLetters, Failure, Keyway, Outcome, Record, StartAt};
use keyway_tests::cluster::Record as Written;
use keyway_tests::command;

use super::*;

fn waking() -> Stage {
    let stage = Stage::named("waking").fold_with_wakes(
        WORDS,
        STATE,
        |_, word| Step::to(word.value).wake_at(word.time),
        |text, wake| Step::clear().send(TEXTS.send(wake.key, text)),
    );
    stage.sink(TEXTS)
}

/// Returns a fixture whose source has a word, its wake, and a tombstone.
fn with_wake() -> Fixture {
    let fixture = Fixture::new(&[COMPACT]);
    fixture.produce_words(&[("kept", "x")]);
    let running = fixture.start(waking().owns_source(WORDS));
    let running = running.expect("the application starts");
    fixture.wait_for_texts(&running, 1);
    stop(running);
    let tombstone = Written {
        key: Some("deleted".into()),
        ..Written::default()
    };
    fixture
        .cluster
        .produce(&fixture.topic("words"), [tombstone]);
    fixture
}

fn until_committed(fixture: &Fixture, group: &str, topic: &str) {
    let end = fixture.cluster.end_offsets(topic)[0];
    wait::until("the last commit", WAIT_TIMEOUT, || {
        (fixture.cluster.committed(group, topic).first()?.offset == end).then_some(())
    });
}

/// Reads a topic with a new group, whose handler returns `on_null` for a null value. Returns the keys of those records.
fn deleted_keys(
    fixture: &Fixture,
    topic: &str,
    configure: impl FnOnce(Builder) -> Builder,
    on_null: fn() -> Result<Outcome, Failure>,
) -> Vec<String> {
    let (group, topic) = (fixture.cluster.unique("reader"), fixture.topic(topic));
    let (deleted, keys) = mpsc::channel();
    let handler = move |record: &Record| {
        if record.value().is_some() {
            return Ok(Outcome::Done);
        }
        let key = String::from_utf8_lossy(record.key().unwrap_or_default());
        deleted.send(key.into_owned()).expect("the test runs");
        on_null()
    };
    let builder = Keyway::builder(fixture.cluster.client())
        .group(&group)
        .topics([&topic])
        .start_at(StartAt::Earliest);
    let keyway = configure(builder).handler(handler).build();
    let engine = keyway.expect("valid settings").start().expect("it starts");
    until_committed(fixture, &group, &topic);
    engine.stop(WAIT_TIMEOUT);
    engine.wait().expect("a clean stop");
    let mut keys = Vec::from_iter(keys.try_iter());
    keys.sort();
    keys
}

#[test]
fn fold_with_wakes_needs_its_own_source() {
    let fixture = Fixture::new(&[COMPACT]);
    let error = fixture.start(waking()).expect_err("the start is rejected");
    assert!(error.to_string().contains("owns_source"), "{error}");
}

#[test]
fn engine_takes_no_wake_for_a_tombstone() {
    let keys = deleted_keys(&with_wake(), "words", |it| it, || Ok(Outcome::Done));
    assert_eq!(keys, ["deleted"]);
}

#[test]
fn dead_letter_of_a_wake_is_delivered() {
    let fixture = with_wake();
    fixture.create("dead", 1, &[]);
    let dead = DeadLetters::headers(fixture.topic("dead"));
    let with_wakes = |builder: Builder| builder.skip_wakes(false).dead_letters(dead);
    deleted_keys(&fixture, "words", with_wakes, || {
        Err(Failure::dead_letter("no value"))
    });
    let keys = deleted_keys(
        &fixture,
        "dead",
        |it| it.skip_wakes(true),
        || Ok(Outcome::Done),
    );
    assert_eq!(keys, ["deleted", "kept"]);
}

#[test]
fn command_copies_wakes_only_on_request() {
    let fixture = with_wake();
    let cases = [
        (None, 2),
        (Some("--skip-wakes"), 2),
        (Some("--skip-wakes=false"), 3),
    ];
    for (index, (option, records)) in cases.into_iter().enumerate() {
        let name = format!("copy-{index}");
        fixture.create(&name, 1, &[]);
        let (source, copy) = (fixture.topic("words"), fixture.topic(&name));
        let mut arguments = vec!["run", "--brokers", fixture.cluster.bootstrap()];
        arguments.extend(["--group", &copy, "--topic", &source, "--output", &copy]);
        arguments.extend(option);
        let member = command::Running::start(&arguments);
        until_committed(&fixture, &copy, &source);
        member.kill();
        assert_eq!(fixture.cluster.read(&copy).len(), records, "{option:?}");
    }
}
