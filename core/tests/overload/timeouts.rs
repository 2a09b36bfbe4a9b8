//! A server that queues calls beyond their timeout, and the hangs that look like it.

use keyway_core::Adaptive::Off;
use keyway_core::LimitReason;

use super::baseline::Results;
use super::faults::Proxy;
use super::member::Settings;
use super::model::{Model, SECOND, Spread, Traffic, at_second};
use super::scenario::{BACKOFF, Incident, Scenario, command_defaults, downtimes, with_attempts};
use super::scenes::{Scenes, at_least, below};
use super::server::{Response, Server, Trouble, UNLIMITED};
use crate::support::seeds::{assert_rare, selected_seeds};

fn all_settings() -> [(&'static str, Settings); 4] {
    let library = Settings {
        retry: BACKOFF,
        ..Settings::default()
    };
    [
        (
            "command",
            Settings {
                retry: with_attempts(10),
                ..command_defaults(64)
            },
        ),
        ("breaker", library),
        (
            "tenants",
            Settings {
                has_tenants: true,
                ..library
            },
        ),
        (
            "no breaker",
            Settings {
                circuit: None,
                ..library
            },
        ),
    ]
}

/// The calls a second that [`small_server`] completes.
const CAPACITY: f64 = 4.0 / 1.5;

fn small_server(settings: Settings, seed: u64) -> Model {
    let mut model = Model::seeded(Server::Queues(4), 1_500, seed);
    (model.settings, model.timeout) = (settings, 20 * SECOND);
    model
}

#[test]
fn stalled_server_is_caught_up_with() {
    let mut scenes = Scenes::default();
    for (name, settings) in all_settings() {
        scenes.play(
            name,
            [below("backlog", 10.0), below("given up", 0.1)],
            |seed| {
                let mut model = small_server(settings, seed);
                model.traffic = Traffic::Live(0.62 * CAPACITY);
                model.dependency.stall(at_second(30)..at_second(75));
                let (done, _) = model.join(64, Off).run_until(435).rates(0..435);
                [
                    model.arrived.len() as f64 - (435.0 * done).round(),
                    model.given_up.len() as f64,
                ]
            },
        );
    }
    scenes.assert_met();
}

#[test]
fn backlog_uses_a_queueing_server() {
    let mut scenes = Scenes::default();
    for (name, settings) in all_settings() {
        for (members, spread) in [
            (1, Spread::Uniform(0.01)),
            (3, Spread::Uniform(0.01)),
            (3, Spread::Exponential),
        ] {
            scenes.play(
                &format!("{name}, {members} members, {spread:?}"),
                [at_least("capacity", 0.7)],
                |seed| {
                    let mut model = small_server(settings, seed);
                    model.spread = spread;
                    for _ in 0..members {
                        model.join(64, Off);
                    }
                    [model.run_until(900).rates(0..900).0 / CAPACITY]
                },
            );
        }
    }
    scenes.assert_met();
}

#[test]
fn plain_hang_leaves_no_limit() {
    for (name, settings) in all_settings() {
        for seconds in [40, 300, 3_600] {
            let mut model = Model::seeded(UNLIMITED, 200, 1);
            (model.settings, model.faults.proxy) = (settings, Proxy::DropsPackets);
            model.faults.downtimes = downtimes((5.0, 0.0, 1), seconds.into(), 1.0);
            // The last calls that hang take 30 s more.
            let end = 5 + seconds + 40;
            let (rate, _) = model.join(64, Off).run_until(end + 5).rates(end..end + 5);
            assert!(rate > 0.9 * 320.0, "{name}, {seconds} s: {rate}");
        }
    }
}

#[test]
fn hanging_keys_lower_no_limit() {
    for (name, settings) in all_settings() {
        for share in [0.1, 0.4, 0.7] {
            let mut model = Model::seeded(UNLIMITED, 200, 1);
            (model.settings, model.bad_share, model.trouble) =
                (settings, share, Some(Trouble::Hangs));
            model.join(64, Off);
            let is_limited = |second: &u32| {
                model.run_until(*second).status().limit_reason != LimitReason::Configured
            };
            assert_eq!((0..600).find(is_limited), None, "{name}, {share}");
        }
    }
}

/// The ideal is one call for each record, at full concurrency. A breaker's probes and the first canaries add a few calls' time.
#[test]
fn healthy_records_pass_a_bad_backlog() {
    let (seeds, mut late) = (selected_seeds().unwrap_or(0..100), 0);
    for mut scenario in seeds.clone().map(Scenario::draw_bad_backlog) {
        (scenario.settings.has_tenants, scenario.settings.batch) = (false, None);
        let Incident::BadBacklog { bad, took, .. } = scenario.incident else {
            unreachable!("{scenario}");
        };
        let model = scenario.run(0, false);
        let healthy = (model.arrived.len() - bad) as u32;
        let ideal = (took * bad as u32 + model.latency * healthy) / scenario.concurrency;
        let max = 2 * ideal + 4 * took.max(model.latency) + 10 * SECOND;
        let results = Results::of(&model, scenario.seconds);
        if results.completed < healthy.into() || results.p99_seconds > max.as_secs_f64() {
            println!("{scenario}: {results:.0?}, ideally {ideal:.0?}");
            late += 1;
        }
    }
    assert_rare(late, &seeds, 0.003);
}

/// A server often reports its backend's timeout as a 500.
#[test]
fn slow_error_responses_lower_the_limit() {
    let mut model = Model::seeded(UNLIMITED, 2_000, 1);
    (model.settings, model.trouble) = (command_defaults(64), Some(Trouble::Gets(Response::Error)));
    model.settings.circuit = None;
    model.script((0..400).map(|key| (at_second(0), key, true)).collect());
    assert_eq!(
        model.join(64, Off).run_until(10).status().limit_reason,
        LimitReason::Timeouts
    );
}

#[test]
fn canaries_that_bypass_the_queue_lift_no_limit() {
    let [command, .., no_breaker] = all_settings();
    for (name, settings) in [command, no_breaker] {
        for took in [SECOND / 10, 7 * SECOND, 12 * SECOND] {
            let mut model = small_server(settings, 1);
            // The model's bad keys are those that don't reach its queue.
            model.trouble = Some(Trouble::GetsAfter(Response::Done, took));
            model.script(
                (0..6_000)
                    .map(|key| (at_second(0), key, key >= 3_000))
                    .collect(),
            );
            let (rate, _) = model.join(64, Off).run_until(900).rates(0..900);
            assert!(rate > 0.7 * CAPACITY, "{name}, {took:?}: {rate}");
        }
    }
}

/// With a short timeout, a probe that bypasses the queue succeeds before the first cut.
#[test]
fn probe_does_not_hide_a_full_queue() {
    for millis in [500, 900, 1_200] {
        let mut model = Model::seeded(Server::Queues(1), 50, 1);
        (model.settings, model.timeout) = (command_defaults(64), 3 * SECOND / 2);
        model.trouble = Some(Trouble::GetsAfter(Response::Done, millis * SECOND / 1_000));
        model.script(
            (0..6_000)
                .map(|key| (at_second(0), key, key >= 3_000))
                .collect(),
        );
        let (rate, _) = model.join(64, Off).run_until(120).rates(0..120);
        assert!(rate > 0.7 * 20.0, "{millis} ms: {rate}");
    }
}

#[test]
fn slow_first_calls_are_no_queue() {
    let hangs = Trouble::GetsAfter(Response::TimedOut, 2 * SECOND);
    for trouble in [Trouble::Fails, hangs] {
        let mut model = Model::new(UNLIMITED, 1_800);
        (model.settings.circuit, model.trouble) = (None, Some(trouble));
        model.script(
            (0..800)
                .map(|key| (at_second(0), key, (5..405).contains(&key)))
                .collect(),
        );
        model.join(64, Off).run_until(1).latency = 6 * SECOND / 5;
        let (rate, _) = model.run_until(40).rates(0..40);
        assert_eq!((40.0 * rate).round(), 400.0, "{trouble:?}");
    }
}
