//! The size of batches after failures.

use std::ops::Range;

use keyway_core::Adaptive::Off;
use keyway_core::{CircuitPolicy, Timestamp};

use super::faults::Proxy;
use super::member::Settings;
use super::model::{Model, UNIQUE};
use super::scenario::{BACKOFF, command_defaults, downtimes, with_attempts};
use super::server::{Response, Trouble, UNLIMITED};

/// The library without and with a circuit breaker, and the command.
fn all_settings(concurrency: u32) -> [Settings; 3] {
    let library = |circuit| Settings {
        circuit,
        retry: BACKOFF,
        ..Settings::default()
    };
    [
        library(None),
        library(Some(CircuitPolicy::default())),
        command_defaults(concurrency),
    ]
}

fn sink(settings: Settings, size: usize) -> Model {
    let mut model = Model::seeded(UNLIMITED, 200, size as u64);
    (model.keys, model.trouble) = (UNIQUE, Some(Trouble::Fails));
    model.settings = Settings {
        batch: Some(size),
        ..settings
    };
    model
}

/// Returns `count` records with their own keys that are stored at the start.
fn stored(count: u32, bad: Option<u32>) -> Vec<(Timestamp, u32, bool)> {
    Vec::from_iter((0..count).map(|key| (Timestamp::ZERO, key, Some(key) == bad)))
}

/// Returns the number of successful calls, and of their records.
fn successes(model: &Model, seconds: Range<u32>) -> (f64, f64) {
    let done = model
        .calls(seconds)
        .filter(|call| call.record.response == Response::Done);
    done.fold((0.0, 0.0), |(calls, records), call| {
        (calls + 1.0 / call.size as f64, records + 1.0)
    })
}

/// Each kind of trouble ends at second 20, under a backlog.
#[test]
pub(super) fn batches_regain_their_size() {
    type Cause = fn(&mut Model);
    let troubles: [(&str, Cause); 6] = [
        ("one failure", |model| {
            model.faults.downtimes = downtimes((19.0, 0.0, 1), 0.001, 1.0);
        }),
        ("bad record", |_| {}),
        ("500s", |model| {
            model.faults.noise = Some((0.25, Response::Error));
        }),
        ("503s", |model| {
            model.faults.noise = Some((0.25, Response::Bare503));
        }),
        ("restart", |model| {
            model.faults.downtimes = downtimes((10.0, 0.0, 1), 10.0, 1.0);
        }),
        ("restart behind a proxy", |model| {
            model.faults.downtimes = downtimes((17.0, 0.0, 1), 3.0, 1.0);
            model.faults.proxy = Proxy::RespondsWith503;
        }),
    ];
    for (name, cause) in troubles {
        for (size, concurrency) in [(10, 4), (100, 1), (100, 4)] {
            for settings in all_settings(concurrency) {
                let mut model = sink(
                    Settings {
                        retry: with_attempts(5),
                        ..settings
                    },
                    size,
                );
                let per_second = 5 * concurrency * size as u32;
                model.script(stored(
                    65 * per_second,
                    (name == "bad record").then_some(19 * per_second),
                ));
                cause(&mut model);
                model.join(concurrency, Off).run_until(20).faults.noise = None;
                let (calls, records) = successes(model.run_until(60), 50..60);
                let case = format!("{name}, {concurrency} x {size}, {settings:?}");
                assert!(
                    records / calls >= 0.9 * size as f64,
                    "{records} in {calls} calls: {case}"
                );
                let mut is_waiting = vec![false; model.arrived.len()];
                for call in model.calls(0..60) {
                    is_waiting[call.record.id as usize] =
                        call.record.response != Response::Done && !call.record.is_bad;
                }
                for (record, _) in &model.given_up {
                    is_waiting[record.id as usize] = false;
                }
                // Without a circuit breaker, the whole backlog fails during a restart, and then takes its time.
                is_waiting.truncate(20 * per_second as usize);
                assert_eq!(
                    is_waiting.iter().position(|waits| *waits),
                    None,
                    "a record starves: {case}"
                );
            }
        }
    }
}

#[test]
fn outage_leaves_few_calls() {
    for (count, size, seconds) in [(2_000, 2_000, 300), (2_000, 100, 300), (500, 500, 40)] {
        for settings in all_settings(4) {
            let mut model = sink(settings, size);
            model.script(stored(count, None));
            model.faults.noise = Some((1.0, Response::Error));
            model.join(4, Off).run_until(seconds).faults.noise = None;
            let (calls, records) = successes(model.run_until(seconds + 90), 0..seconds + 90);
            assert!(
                calls.round() <= 30.0 && records >= f64::from(count),
                "{records} in {calls} calls of {size}: {settings:?}"
            );
        }
    }
}

#[test]
fn bad_record_costs_logarithmic_calls() {
    for (size, bad) in [(16, 0), (100, 99), (1_000, 333), (10_000, 5_000)] {
        for settings in all_settings(4) {
            let mut model = sink(
                Settings {
                    retry: with_attempts(5),
                    ..settings
                },
                size as usize,
            );
            model.script(stored(size, Some(bad)));
            model.join(4, Off).run_until(120);
            let calls: f64 = model.calls(0..120).map(|call| 1.0 / call.size as f64).sum();
            assert!(
                calls <= 2.0 * f64::from(size).log2().ceil() + 6.0,
                "{calls} calls for {size}: {settings:?}"
            );
            assert_eq!(successes(&model, 0..120).1 as u32, size - 1);
            assert_eq!(
                Vec::from_iter(model.given_up.iter().map(|(record, _)| record.id)),
                [bad]
            );
        }
    }
}

#[test]
fn noise_and_tenants_cost_few_calls() {
    for (has_tenants, noise) in [(false, 0.25), (true, 0.1), (true, 0.25)] {
        let [own, plain] = [false, true].map(|is_plain| {
            let mut model = sink(
                Settings {
                    has_tenants,
                    ..all_settings(4)[0]
                },
                20,
            );
            model.script(stored(30_000, None));
            model.faults.noise = Some((noise, Response::Error));
            if is_plain {
                model.join_plain(4)
            } else {
                model.join(4, Off)
            };
            successes(model.run_until(60), 0..60).1
        });
        assert!(
            own >= 0.95 * plain,
            "{own} of {plain} with {noise} errors, tenants: {has_tenants}"
        );
    }
}
