//! Without `defer_keys`, only failing or overloaded keys that block their partition are deferred.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};

use keyway::hooks::Stored;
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

/// Keeps each record from the time it is done until a commit completes it, as a checkpointing store does.
#[derive(Clone, Default)]
struct Checkpoints(Arc<Mutex<CheckpointState>>);

#[derive(Default)]
struct CheckpointState {
    /// The key of each record that is done and not checkpointed.
    pending: BTreeMap<i64, Vec<u8>>,
    stored: Vec<i64>,
    offset: i64,
    /// The records of the key `bad` that the last commit completes.
    bad_complete: usize,
}

impl Checkpoints {
    fn state(&self) -> MutexGuard<'_, CheckpointState> {
        self.0.lock().expect("not poisoned")
    }
}

impl Observer for Checkpoints {
    fn done(&self, record: &Record) {
        let key = record.key().expect("a key").to_vec();
        self.state().pending.insert(record.offset(), key);
    }

    fn stored(&self, commit: &Stored<'_>) {
        let state = &mut *self.state();
        let complete = state
            .pending
            .extract_if(.., |offset, key| commit.is_complete_for(*offset, Some(key)));
        state.stored.extend(complete.map(|(offset, _)| offset));
        state.offset = commit.offset();
        state.bad_complete = (0..RECORDS)
            .step_by(2)
            .filter(|offset| commit.is_complete_for(*offset, Some(b"bad")))
            .count();
    }
}

#[test]
fn stuck_key_is_isolated_beside_an_observer() {
    let transactional = || unset().commit_mode(CommitMode::Transactional(SECOND));
    for builder in [unset, transactional] {
        for observe in [Builder::observer, Builder::add_observer] {
            let (service, checkpoints) = (Service::default(), Checkpoints::default());
            let mut engine = stuck(&service, observe(builder(), checkpoints.clone()), failed);
            {
                let state = checkpoints.state();
                assert_eq!(state.stored.len() as i64, RECORDS / 2);
                assert_eq!((state.offset, state.bad_complete), (0, 0));
            }

            service.heal();
            engine.crash().advance(2 * MINUTE);
            service.assert_all_done_once();
            let mut state = checkpoints.state();
            state.stored.sort_unstable();
            assert_eq!(state.stored, Vec::from_iter(0..RECORDS));
            assert_eq!(state.offset, RECORDS);
            assert_eq!(state.bad_complete as i64, RECORDS / 2);
        }
    }
}

#[test]
fn status_names_what_prevents_deferral() {
    let transactional = || unset().commit_mode(CommitMode::Transactional(SECOND));
    for (builder, expected) in [
        (unset().defer_keys(false), "has `defer_keys` off"),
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
