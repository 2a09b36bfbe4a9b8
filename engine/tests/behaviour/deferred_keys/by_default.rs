//! Without `defer_keys`, only failing or overloaded keys that block their partition are deferred.

use std::sync::atomic::Ordering::Relaxed;

use keyway::testing::TestEngine;
use keyway::{Builder, CommitMode, Failure, MapFormat, Observer, Outcome, Output, Record, Route};

use super::{BUFFER, RECORDS, Service, deferred, feed};
use crate::status_helpers::{MINUTE, json_of};
use crate::world::{SECOND, base_builder, engine};

fn unset() -> Builder {
    base_builder().partition_buffer(BUFFER).retry_delay(SECOND)
}

/// Returns an engine after a minute in which the bad key's calls have ended like this.
fn stuck(service: &Service, builder: Builder, outcome: fn() -> Outcome) -> TestEngine {
    let service = service.clone();
    let mut engine = engine(
        builder.handler(move |record: &Record| match service.handle(record) {
            Outcome::Failed(_) => outcome(),
            done => done,
        }),
    );
    feed(&mut engine).advance(MINUTE);
    engine
}

fn failed() -> Outcome {
    Outcome::Failed("down".into())
}

fn reason(engine: &mut TestEngine) -> String {
    let status = json_of(engine, "/status");
    let reason = status["partitions"][0]["not_deferred"].as_str();
    reason.unwrap_or_default().to_owned()
}

#[test]
fn failing_key_stalls_nothing() {
    for outcome in [
        failed,
        || Outcome::Failed(Failure::overloaded("busy")),
        || Outcome::Failed(Failure::unavailable("down")),
        || Outcome::Failed(Failure::give_up("bad")),
    ] {
        let service = Service::default();
        let mut engine = stuck(&service, unset().rider(|_| Some(vec![1])), outcome);
        assert_eq!(service.done().len() as i64, RECORDS / 2, "{:?}", outcome());
        assert_eq!(reason(&mut engine), "");
        service.heal();
        engine.retry_all().expect("the engine runs");
        engine.advance(2 * MINUTE);
        service.assert_all_done_once();
        assert_eq!(deferred(&mut engine), None);
    }
}

#[test]
fn failing_key_with_spare_capacity_stays() {
    let service = Service::default();
    let mut engine = stuck(&service, unset().partition_buffer(5_000), failed);
    assert_eq!(service.done().len() as i64, RECORDS / 2);
    assert_eq!(deferred(&mut engine), None);
}

fn with_slow_key(builder: Builder) -> TestEngine {
    let mut engine = engine(builder.async_handler(|record: Record| {
        tokio::time::sleep(SECOND * u32::from(record.key() == Some(b"bad")))
    }));
    feed(&mut engine);
    engine
}

#[test]
fn overloaded_key_is_deferred() {
    assert!(deferred(with_slow_key(unset()).advance(MINUTE)).is_some());
}

#[test]
fn slow_key_with_spare_capacity_stays() {
    let mut engine = with_slow_key(unset().partition_buffer(5_000));
    for _ in 0..120 {
        assert_eq!(deferred(engine.advance(SECOND / 2)), None);
    }
}

struct Silent;

impl Observer for Silent {}

struct Counting;

impl Observer for Counting {
    fn asks_about_records(&self) -> bool {
        false
    }
}

#[test]
fn observers_can_allow_deferral() {
    let service = Service::default();
    stuck(
        &service,
        unset().observer(Counting).add_observer(Counting),
        failed,
    );
    assert_eq!(service.done().len() as i64, RECORDS / 2);
}

#[test]
fn status_names_what_prevents_deferral() {
    let transactional = || unset().commit_mode(CommitMode::Transactional(SECOND));
    for (builder, expected) in [
        (unset().defer_keys(false), "has `defer_keys` off"),
        (unset().observer(Silent), "has an observer"),
        (unset().add_observer(Silent), "has an observer"),
        (
            unset().observer(Counting).add_observer(Silent),
            "has an observer",
        ),
        (
            unset().prepare(|_, partition| partition.ready()),
            "has state hooks",
        ),
        (
            transactional().commit_outputs(|_| Ok(())),
            "has state hooks",
        ),
        (unset().map_format(MapFormat::Java), "Java's map format"),
    ] {
        let service = Service::default();
        let mut engine = stuck(&service, builder, failed);
        assert!(service.done().len() <= BUFFER, "{expected}");
        assert_eq!(deferred(&mut engine), None);
        let reason = reason(&mut engine);
        assert!(reason.contains(expected), "{reason}");
    }
}

#[test]
fn keyed_state_qualifies() {
    let service = Service::default();
    let is_healed = service.is_healed.clone();
    let count = move |count: &mut i64, record: &Record| {
        if record.key() == Some(b"bad") && !is_healed.load(Relaxed) {
            return Err("down");
        }
        *count += 1;
        Ok(Output::to("out").key_of(record).value(count.to_string()))
    };
    let route = Route::keyed(|_| Ok(0), count);
    let mut engine = engine(unset().route(route).retry_delay(SECOND));
    feed(&mut engine).advance(MINUTE);
    assert_eq!(engine.outputs().len() as i64, RECORDS / 2);
    service.heal();
    assert_eq!(engine.advance(MINUTE).outputs().len() as i64, RECORDS);
}

/// Together they fill more of the buffer than lets fetching resume, but each has only a few records.
#[test]
fn short_failing_lanes_do_not_keep_the_partition_paused() {
    for (keys, each) in [(8, 7), (14, 7), (30, 2)] {
        let service = Service::default();
        let handler = service.clone();
        let mut engine = engine(unset().async_handler(move |record: Record| {
            let handler = handler.clone();
            async move {
                tokio::time::sleep(SECOND / 100).await;
                handler.handle(&record)
            }
        }));
        for number in 0..keys * each {
            engine.feed("t", 0, format!("bad-{}", number % keys), "");
        }
        for number in 0..1_000 {
            engine.feed("t", 0, format!("key-{}", number % 100), "");
        }
        engine.advance(MINUTE);
        assert_eq!(service.done().len(), 1_000, "{keys} keys with {each}");
    }
}
