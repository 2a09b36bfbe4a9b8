//! An engine that reads a topic to which a stage writes its timer records.

use keyway::testing::{TestEngine, TestRecord};
use keyway::{Builder, ClientConfig, Keyway, Outcome, Record};

/// Returns the offsets that reach the handler, after all are committed.
fn handled(configure: fn(Builder) -> Builder) -> Vec<i64> {
    let builder = Keyway::builder(ClientConfig::new())
        .group("g")
        .topics(["t"]);
    let builder = configure(builder).handler(|_: &Record| Outcome::Done);
    let mut engine = TestEngine::new(builder).expect("a valid configuration");
    let tombstone = || TestRecord::new("t", 0).key("a");
    let wake = || tombstone().header("keyway.wake", "17");
    let dead_letter = wake().header("keyway.dlq.topic", "source");
    let replay = wake().header("keyway.dlq.replays", "1");
    for record in [wake().value("x"), wake(), tombstone(), dead_letter, replay] {
        engine.feed_record(record);
    }
    let committed = engine.commit().committed("t", 0);
    assert_eq!(committed.map(|commit| commit.offset), Some(5));
    let outcomes = engine.outcomes().into_iter();
    outcomes.map(|(id, _)| id.offset).collect()
}

#[test]
fn only_wakes_are_skipped() {
    assert_eq!(handled(|builder| builder), [0, 2, 3]);
}

#[test]
fn wakes_are_delivered_on_request() {
    assert_eq!(
        handled(|builder| builder.skip_wakes(false)),
        [0, 1, 2, 3, 4]
    );
}
