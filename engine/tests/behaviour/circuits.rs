//! The circuit breaker, with a dependency that goes down and recovers.

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[path = "circuits/bad_keys.rs"] // The broker tests include this file from another folder.
mod bad_keys;
#[cfg(not(on_broker))]
#[path = "circuits/long_outages.rs"]
mod long_outages;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyway::testing::AttemptOutcome;
use keyway::{
    BuildError, Builder, Circuit, DeadLetters, Exhausted, Failure, Outcome, Record, Retry, Route,
};

use super::cluster::{TestEngine, topic};
use super::world::{SECOND, engine};

/// A dependency of the handler, which a test can take down.
#[derive(Clone, Default)]
struct Dependency(Arc<AtomicBool>);

impl Dependency {
    fn go_down(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn recover(&self) {
        self.0.store(false, Ordering::Relaxed);
    }

    fn route(&self) -> Route {
        self.route_without_circuit().circuit(Circuit::default())
    }

    fn route_without_circuit(&self) -> Route {
        let down = Arc::clone(&self.0);
        Route::handler(move |_: &Record| {
            if down.load(Ordering::Relaxed) {
                Outcome::Failed("down".into())
            } else {
                Outcome::Done
            }
        })
        .retry(Retry::every(SECOND).attempts(3, Exhausted::Skip))
    }
}

fn base_builder(route: Route) -> Builder {
    super::world::base_builder().route(route)
}

fn feed(engine: &mut TestEngine, records: usize) {
    for number in 0..records {
        engine.feed("t", 0, number.to_string(), "");
    }
}

fn count_skipped(engine: &TestEngine) -> usize {
    let outcomes = engine.outcomes();
    let skipped = outcomes.iter().map(|(_, outcome)| outcome);
    skipped
        .filter(|outcome| matches!(outcome, AttemptOutcome::Skipped))
        .count()
}

/// Regression test: without a circuit breaker, all hundred records would be skipped after three seconds.
#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn long_outage_uses_no_attempts_and_few_calls() {
    let dependency = Dependency::default();
    let mut engine = engine(base_builder(dependency.route()));
    feed(&mut engine, 100);
    dependency.go_down();
    engine.advance(600 * SECOND);
    // Twenty calls, plus those in flight, open the circuit breaker. After that there is a scheduled probe every 5 s,
    // and at most one early probe per record.
    let calls = engine.attempts().len();
    assert!((20..=100 + 600 / 5).contains(&calls), "{calls}");
    assert!(engine.attempts().iter().all(|attempt| attempt.number == 1));
    dependency.recover();
    engine.advance(7 * SECOND);
    assert_eq!((engine.buffered(), count_skipped(&engine)), (0, 0));
}

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn explicit_schedule_has_no_early_probes() {
    let probes = |circuit: Circuit| {
        let dependency = Dependency::default();
        let mut engine = engine(base_builder(
            dependency.route_without_circuit().circuit(circuit),
        ));
        feed(&mut engine, 100);
        dependency.go_down();
        let attempts = engine.advance(36 * SECOND).attempts().into_iter();
        let began = attempts.map(|attempt| attempt.began);
        let probes = began.filter(|began| !began.is_zero());
        probes.map(|began| began.as_secs()).collect::<Vec<_>>()
    };
    let default = Circuit::default();
    assert_eq!(
        probes(default.open_for(5 * SECOND).up_to(60 * SECOND)),
        [5, 15, 35]
    );
    assert_eq!(probes(default.open_for(12 * SECOND)), [12, 24, 36]);
    assert_eq!(
        probes(default.probes(2).up_to(10 * SECOND)),
        [5, 5, 15, 15, 25, 25, 35, 35]
    );
}

/// Regression test: if an open circuit breaker blocked nothing, there would be more calls (mutant `CircuitIgnored`). If
/// the outage's failures used up attempts, records would be skipped (mutant `NothingForgiven`).
#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn open_breaker_probes_and_fails_readiness() {
    use keyway::{CircuitStatus, NotReady};

    // The number of keys equals the number of failures that open the breaker. It is below the number of probes, so each
    // key is probed more than once.
    const KEYS: i32 = 4;
    let circuit = Circuit::default().at_least(KEYS as u32);
    let dependency = Dependency::default();
    let route = dependency
        .route_without_circuit()
        .retry(Retry::every(SECOND / 2).attempts(2, Exhausted::Skip))
        .circuit(circuit.open_for(SECOND).up_to(4 * SECOND));
    let mut engine = engine(base_builder(route));
    dependency.go_down();
    for key in 0..KEYS {
        engine.feed_all("t", key, (0..100).map(|_| (key.to_string(), "")));
    }

    let status = engine.advance(24 * SECOND).status();
    assert!(status.routes[0].circuit.is_some_and(|it| it.holds()));
    let open = NotReady::CircuitOpen { routes: vec![None] };
    assert!(status.health.not_ready.contains(&open), "{status:?}");
    assert_eq!(status.completed, 0);
    let attempts = engine.attempts();
    let probes = attempts.iter().filter(|attempt| !attempt.began.is_zero());
    let probes = Vec::from_iter(probes.map(|attempt| attempt.began.as_secs()));
    assert_eq!(probes, [1, 3, 7, 11, 15, 19, 23]);

    dependency.recover();
    let status = engine.advance(10 * SECOND).status();
    assert_eq!(status.routes[0].circuit, Some(CircuitStatus::Closed));
    assert!(status.health.is_ready());
    assert_eq!((status.completed, count_skipped(&engine)), (400, 0));
    for key in 0..KEYS {
        let outcomes = engine.outcomes().into_iter();
        let done = outcomes.filter(|(id, it)| id.partition == key && *it == AttemptOutcome::Done);
        assert!(done.map(|(id, _)| id.offset).eq(0..100), "key {key}");
        assert!(engine.order_of(key.to_string()).is_sorted(), "key {key}");
    }
}

#[test]
fn outage_without_breaker_exhausts_attempts() {
    let dependency = Dependency::default();
    let mut engine = engine(base_builder(dependency.route_without_circuit()));
    feed(&mut engine, 100);
    dependency.go_down();
    engine.advance(5 * SECOND);
    assert_eq!((engine.buffered(), count_skipped(&engine)), (0, 100));
}

#[cfg(not(on_broker))] // Twenty failing records of one key take almost a minute on a broker.
#[test]
fn few_poison_records_keep_breaker_closed() {
    let route = Route::handler(|record: &Record| match record.key() {
        Some(b"poison") => Outcome::Failed("poison".into()),
        _ => Outcome::Done,
    })
    .retry(Retry::every(SECOND).attempts(3, Exhausted::Skip))
    .circuit(Circuit::default());
    let mut engine = engine(base_builder(route));
    for number in 0..200 {
        let key = match number % 10 {
            0 => "poison".to_owned(),
            _ => number.to_string(),
        };
        engine.feed("t", 0, key, "");
    }
    // Nothing else succeeds, so they are rationed at first.
    engine.advance(16 * 60 * SECOND);
    assert_eq!((engine.buffered(), count_skipped(&engine)), (0, 20));
}

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn shutdown_completes_while_breaker_is_open() {
    for is_drain in [true, false] {
        let dependency = Dependency::default();
        let mut engine = engine(base_builder(dependency.route()));
        feed(&mut engine, 100);
        dependency.go_down();
        engine.advance(SECOND);
        let started_at = engine.now();
        let report = if is_drain {
            engine.drain(3 * SECOND)
        } else {
            engine.stop(3 * SECOND)
        };
        let report = report.expect("a graceful shutdown");
        assert_eq!((report.records, report.left_open), (0, 100));
        assert!(engine.now() - started_at <= 3 * SECOND);
    }
}

#[test]
fn other_routes_are_unaffected() {
    let dependency = Dependency::default();
    let other = Route::handler(|_: &Record| ());
    let mut engine = engine(base_builder(dependency.route()).topic(topic("u"), other));
    dependency.go_down();
    feed(&mut engine, 100);
    engine.advance(SECOND);
    engine.feed("u", 0, "k", "");
    engine.run();
    assert!(
        engine
            .attempts()
            .iter()
            .any(|attempt| attempt.id.topic == "u")
    );
}

#[cfg(not(on_broker))] // Needs no broker: the test only validates settings.
#[test]
fn invalid_breaker_settings_are_rejected() {
    let rejected = |circuit: Circuit, setting: &str| {
        let builder = base_builder(Route::handler(|_: &Record| ()).circuit(circuit));
        match TestEngine::new(builder) {
            Err(BuildError::OutOfRange {
                setting: matching, ..
            }) => assert_eq!(matching, setting),
            other => panic!("{setting}: {other:?}"),
        }
    };
    let circuit = Circuit::default;
    rejected(circuit().share(0.0), "circuit.share");
    rejected(circuit().share(1.5), "circuit.share");
    rejected(circuit().share(f64::NAN), "circuit.share");
    rejected(circuit().of_last(0), "circuit.of_last");
    rejected(circuit().at_least(0), "circuit.at_least");
    rejected(circuit().at_least(51), "circuit.at_least");
    rejected(circuit().window(Duration::ZERO), "circuit.window");
    rejected(circuit().open_for(Duration::ZERO), "circuit.open_for");
    rejected(circuit().up_to(SECOND), "circuit.up_to");
    rejected(circuit().probes(0), "circuit.probes");
}

/// Regression test: without the dead letter limit, the whole topic would be dead-lettered within a second.
#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn dead_letter_limit_caps_mass_rejection() {
    let is_wrong = Arc::new(AtomicBool::new(true));
    let wrong = Arc::clone(&is_wrong);
    let route = Route::handler(move |_: &Record| {
        if wrong.load(Ordering::Relaxed) {
            Outcome::Failed(Failure::give_up("404"))
        } else {
            Outcome::Done
        }
    })
    .retry(Retry::every(SECOND).attempts(3, Exhausted::DeadLetter))
    .dead_letters(DeadLetters::headers(topic("t.dead")).at_most(10, 60 * SECOND));
    let mut engine = engine(base_builder(route));
    feed(&mut engine, 1_000);
    engine.advance(600 * SECOND);
    assert_eq!((engine.dead_letters().len(), engine.buffered()), (10, 990));
    is_wrong.store(false, Ordering::Relaxed);
    engine.advance(61 * SECOND);
    assert_eq!((engine.dead_letters().len(), engine.buffered()), (10, 0));
}
