//! An engine that reads a topic to which a stage writes its timer records.

use keyway::testing::{AttemptOutcome, TestEngine, TestRecord};
use keyway::{ClientConfig, Keyway, Outcome, Record};

/// Runs a wake, a tombstone and a record with a value, through a handler that fails on null values. Returns the errors
/// and the engine.
fn run(skips_wakes: bool, failure: fn() -> Outcome) -> (Vec<String>, TestEngine) {
    let handler = move |record: &Record| match record.value() {
        Some(_) => Outcome::Done,
        None => failure(),
    };
    let builder = Keyway::builder(ClientConfig::new())
        .group("g")
        .topics(["t"])
        .skip_wakes(skips_wakes)
        .handler(handler);
    let mut engine = TestEngine::new(builder).expect("a valid configuration");
    engine.feed_record(
        TestRecord::new("t", 0)
            .key("a")
            .value("x")
            .header("keyway.wake", "17"),
    );
    engine.feed_record(TestRecord::new("t", 0).key("a").header("keyway.wake", "17"));
    engine
        .feed_record(TestRecord::new("t", 1).key("b"))
        .commit();
    let errors = engine
        .outcomes()
        .into_iter()
        .filter_map(|(_, outcome)| match outcome {
            AttemptOutcome::Failed(error) => Some(error),
            _ => None,
        });
    let mut errors = Vec::from_iter(errors);
    errors.sort();
    (errors, engine)
}

fn give_up() -> Outcome {
    Outcome::GiveUp("no value".into())
}

#[test]
fn retry_of_a_wake_names_the_setting() {
    let (errors, _) = run(false, || Outcome::Retry { after: None });
    assert!(errors[1].contains("set `skip_wakes`"), "{errors:?}");
}

#[test]
fn failure_of_a_wake_names_the_setting() {
    let (errors, _) = run(false, give_up);
    assert_eq!((errors.len(), &*errors[0]), (2, "no value"));
    assert!(errors[1].contains("set `skip_wakes`"), "{errors:?}");
}

#[test]
fn skipped_wake_is_committed_without_a_call() {
    let (errors, engine) = run(true, give_up);
    assert_eq!(errors, ["no value"]);
    assert_eq!(
        engine.committed("t", 0).map(|commit| commit.offset),
        Some(2)
    );
}
