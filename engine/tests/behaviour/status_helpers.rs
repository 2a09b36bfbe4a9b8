//! Helpers for the tests of the status, metrics and interventions.

use std::time::Duration;

use keyway::{Builder, Record, RecordId, Retry};
use serde_json::Value;

use super::cluster::{TestEngine, TestRecord};
use super::world::{SECOND, base_builder};

pub(crate) const MINUTE: Duration = Duration::from_secs(60);

/// Returns a builder whose handler takes one second, and then fails, hangs, panics or succeeds depending on the
/// record's value. The retry delay is one minute.
pub(crate) fn scripted_builder() -> Builder {
    let handler = |record: Record| async move {
        tokio::time::sleep(SECOND).await;
        match record.value().unwrap_or_default() {
            b"fail" => Err("no address"),
            b"fail once" if record.attempt() == 1 => Err("not yet"),
            b"hang" => std::future::pending().await,
            b"panic" => panic!("as the test wants"),
            _ => Ok(()),
        }
    };
    base_builder()
        .retry(Retry::every(MINUTE))
        .async_handler(handler)
}

/// Feeds records with these keys and values to `t-0`, timestamped with the current time.
pub(crate) fn feed(engine: &mut TestEngine, records: &[(&str, &str)]) {
    let now = engine.now().as_millis() as i64 + 1;
    for (key, value) in records {
        engine.feed_record(
            TestRecord::new("t", 0)
                .key(*key)
                .value(*value)
                .timestamp(now),
        );
    }
}

pub(crate) fn record(offset: i64) -> RecordId {
    RecordId {
        topic: "t".into(),
        partition: 0,
        offset,
    }
}

pub(crate) fn json_of(engine: &mut TestEngine, path: &str) -> Value {
    let body = engine.answer_with_errors("GET", path).body;
    serde_json::from_str(&body).expect(&body)
}

/// Asserts that a JSON object contains all of `fields`. Other fields are ignored.
#[track_caller]
pub(crate) fn assert_json_contains(object: &Value, fields: Value) {
    for (name, value) in fields.as_object().expect("an object") {
        assert_eq!(
            object.get(name),
            Some(value),
            "field `{name}` of {object:#}"
        );
    }
}

/// Returns the kind of each problem in `Status::troubles`.
pub(crate) fn problem_kinds(engine: &mut TestEngine) -> Vec<&'static str> {
    let status = engine.status();
    status
        .troubles
        .iter()
        .map(|trouble| trouble.kind.name())
        .collect()
}

/// Returns the value of the series that begins with this text.
pub(crate) fn metric(engine: &mut TestEngine, series: &str) -> f64 {
    let text = engine.answer("GET", "/metrics").body;
    let line = text.lines().find_map(|line| line.strip_prefix(series));
    line.expect(series).trim().parse().expect("a number")
}

/// Asserts that `build` rejects the builder for this setting.
#[track_caller]
pub(crate) fn assert_conflict(builder: keyway::Builder, expected: &str) {
    let error = TestEngine::new(builder).expect_err("a conflict");
    assert!(
        matches!(error, keyway::BuildError::Conflict { setting, .. } if setting == expected),
        "{error}"
    );
}
