//! A record that crashes the service behind the handler.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use keyway::testing::TestEngine;
use keyway::{Builder, Circuit, Failure, Record, TroubleKind};
use tokio::time::{Instant, sleep};

use super::{ATTEMPTS, dead_values, with_dead_letters};
use crate::world::{SECOND, base_builder, engine};

const LATENCY: Duration = Duration::from_millis(50);

#[derive(Default)]
struct State {
    downtime: Duration,
    down_until: Option<Instant>,
    /// True if the next call finds the service down, through no fault of its record.
    is_failing_next: bool,
    crashes: u32,
    fed: usize,
    done: BTreeSet<String>,
}

/// A service that crashes, with all its open calls, at the value `poison`. It rejects the value `invalid`.
#[derive(Clone, Default)]
struct Service(Arc<Mutex<State>>);

#[derive(Clone, Copy, Debug)]
struct Setup {
    per_second: usize,
    downtime: u32,
    has_breaker: bool,
    batch: Option<usize>,
}

impl Service {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("not poisoned")
    }

    fn is_down(&self) -> bool {
        self.state().down_until > Some(Instant::now())
    }

    async fn call(self, records: Vec<Record>) -> Result<(), Failure> {
        let values = records.iter().flat_map(Record::value);
        let values =
            Vec::from_iter(values.map(|value| String::from_utf8_lossy(value).into_owned()));
        let is_poison = values.iter().any(|value| value.starts_with("poison"));
        if !self.is_down() && (is_poison || std::mem::take(&mut self.state().is_failing_next)) {
            let mut state = self.state();
            state.down_until = Some(Instant::now() + state.downtime);
            state.crashes += 1;
        }
        if !self.is_down() {
            sleep(LATENCY).await;
        }
        if self.is_down() || values.iter().any(|value| value == "invalid") {
            return Err("the call has failed".into());
        }
        self.state().done.extend(values);
        Ok(())
    }

    fn start(&self, builder: Builder, setup: Setup) -> TestEngine {
        self.state().downtime = SECOND * setup.downtime;
        let service = self.clone();
        let builder = if setup.has_breaker {
            builder.circuit(Circuit::default())
        } else {
            builder
        };
        engine(match setup.batch {
            None => builder.async_handler(move |record| service.clone().call(vec![record])),
            Some(records) => builder
                .async_batch_handler(move |records| service.clone().call(records))
                .batch_max(records),
        })
    }

    fn play(&self, engine: &mut TestEngine, setup: Setup, seconds: u32) {
        for _ in 0..setup.per_second * seconds as usize {
            let number = self.state().fed;
            self.state().fed += 1;
            let key = number * 7_919 % 5_000;
            engine.feed("t", (key % 2) as i32, key.to_string(), number.to_string());
            engine.advance(SECOND / setup.per_second as u32);
        }
    }

    fn assert_good_records_are_done(&self, engine: &mut TestEngine, setup: Setup) {
        engine.advance(40 * SECOND);
        let state = self.state();
        assert_eq!(state.done.len(), state.fed, "{setup:?}");
    }
}

fn setups(has_breaker: bool) -> impl Iterator<Item = Setup> {
    let cases = [
        (1, 3, None),
        (1, 10, None),
        (1, 6, Some(10)),
        (8, 5, None),
        (25, 2, Some(10)),
        (50, 1, None),
        (50, 3, None),
        (50, 10, None),
    ];
    cases
        .into_iter()
        .map(move |(per_second, downtime, batch)| Setup {
            per_second,
            downtime,
            has_breaker,
            batch,
        })
}

fn assert_only_poison_is_dead(setup: Setup, poison: &[&str]) {
    let service = Service::default();
    let mut engine = service.start(with_dead_letters(), setup);
    service.play(&mut engine, setup, 2);
    for value in poison {
        engine.feed("t", 0, value, value);
    }
    for _ in 0..300 {
        if engine.dead_letters().len() < poison.len() {
            service.play(&mut engine, setup, 1);
        }
    }
    service.play(&mut engine, setup, setup.downtime + 1);
    service.assert_good_records_are_done(&mut engine, setup);
    let mut dead = dead_values(&engine);
    dead.sort();
    assert_eq!(dead, poison, "{setup:?}");
    let crashes = service.state().crashes;
    assert!(
        crashes <= (ATTEMPTS + 3) * poison.len() as u32,
        "{setup:?}: {crashes} crashes"
    );
}

#[test]
#[ignore = "simulations"]
fn poison_is_the_only_dead_letter() {
    setups(true).for_each(|setup| assert_only_poison_is_dead(setup, &["poison"]));
}

#[test]
#[ignore = "simulations"]
fn poison_is_the_only_dead_letter_without_breaker() {
    setups(false).for_each(|setup| assert_only_poison_is_dead(setup, &["poison"]));
}

#[test]
fn two_poison_records_are_both_found() {
    for setup in setups(true).filter(|setup| setup.per_second < 50) {
        assert_only_poison_is_dead(setup, &["poison 1", "poison 2"]);
    }
}

#[test]
#[ignore = "simulations"]
fn real_outages_in_a_row_cost_no_dead_letter() {
    for (setup, seconds_up) in setups(true).flat_map(|setup| [(setup, 0), (setup, 3)]) {
        let service = Service::default();
        let mut engine = service.start(with_dead_letters(), setup);
        for _ in 0..5 {
            // The next outage begins right after the first success.
            let done = service.state().done.len();
            while service.state().done.len() == done {
                service.play(&mut engine, setup, 1);
            }
            service.play(&mut engine, setup, seconds_up);
            service.state().is_failing_next = true;
            service.play(&mut engine, setup, setup.downtime);
        }
        service.assert_good_records_are_done(&mut engine, setup);
        assert_eq!(service.state().crashes, 5, "{setup:?}");
        assert_eq!(dead_values(&engine), [""; 0], "{setup:?}");
    }
}

fn suspects(engine: &mut TestEngine) -> Vec<Option<i64>> {
    let status = engine.status();
    let troubles = status.troubles.iter();
    let suspects = troubles.filter(|trouble| trouble.kind == TroubleKind::CrashSuspect);
    suspects.map(|trouble| trouble.offset).collect()
}

const STEADY: Setup = Setup {
    per_second: 20,
    downtime: 3,
    has_breaker: true,
    batch: None,
};

#[test]
fn status_names_the_suspect_until_it_is_given_up() {
    let service = Service::default();
    let mut engine = service.start(base_builder(), STEADY);
    engine.feed("t", 0, "poison", "poison");
    service.play(&mut engine, STEADY, 30);
    assert_eq!(suspects(&mut engine), [Some(0)]);
    engine
        .give_up(&crate::status_helpers::record(0))
        .expect("a failing record");
    service.play(&mut engine, STEADY, 5);
    assert_eq!(suspects(&mut engine), []);
    service.assert_good_records_are_done(&mut engine, STEADY);
}

#[test]
fn invalid_records_are_no_suspects() {
    let service = Service::default();
    let mut engine = service.start(with_dead_letters(), STEADY);
    for second in 0..40 {
        for key in 0..5 * usize::from(second < 10) {
            engine.feed("t", 0, format!("invalid {second} {key}"), "invalid");
        }
        service.play(&mut engine, STEADY, 1);
        assert_eq!(suspects(&mut engine), []);
    }
    assert_eq!(dead_values(&engine), ["invalid"; 50]);
}
