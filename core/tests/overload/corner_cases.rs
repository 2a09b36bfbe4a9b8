//! The case that each minor rule of the policy exists for.

use std::time::Duration;

use keyway_core::Adaptive::Off;
use keyway_core::{CircuitState, RetryPolicy, Timestamp};

use super::baseline::Results;
use super::faults::Proxy;
use super::member::Settings;
use super::model::{Model, SECOND, Traffic, UNIQUE};
use super::outages::{live, max_latency};
use super::partial_failure::of_capacity;
use super::scenario::{command_defaults, downtimes, with_attempts};
use super::scenes::{Scenes, at_least, below};
use super::server::{Response, Server, Trouble, UNLIMITED};
use crate::support::seeds::uniform;

#[test]
fn noise_leaves_the_retry_budget() {
    let mut scenes = Scenes::default();
    for (keys, share) in [(8, 0.25), (8, 0.4), (100, 0.25), (100, 0.4)] {
        scenes.play(
            &format!("{keys} keys, {share} noise"),
            [at_least("per second", 36.0)],
            |seed| {
                let mut model = live(command_defaults(4), (40.0, keys, 60), 50, seed);
                model.faults.noise = Some((share, Response::Bare503));
                [model.join(4, Off).run_until(60).rates(0..60).0]
            },
        );
    }
    scenes.assert_met();
}

#[test]
fn few_keys_resume_after_rejections() {
    let mut scenes = Scenes::default();
    for (keys, concurrency) in [(3, 16), (5, 16), (8, 16), (5, 100), (8, 100)] {
        scenes.play(
            &format!("{keys} keys, {concurrency} calls"),
            [below("slowest", 6.0)],
            |seed| {
                let mut model = live(Settings::default(), (100.0, keys, 30), 20, seed);
                model.join(concurrency, Off).run_until(5).server = Server::Rejects(0);
                model.run_until(10).server = UNLIMITED;
                [max_latency(model.run_until(200), 200)]
            },
        );
    }
    scenes.assert_met();
}

#[test]
fn breaker_opens_after_rejections() {
    let mut scenes = Scenes::default();
    for settings in [Settings::default(), command_defaults(16)] {
        scenes.play(
            &format!("{:?}", settings.handler),
            [below("seconds", 5.0)],
            |seed| {
                let mut model = live(settings, (20.0, 100, 90), 50, seed);
                model.join(16, Off).run_until(5).server = Server::Rejects(0);
                model.run_until(15).faults.noise = Some((1.0, Response::Error));
                let is_closed = |second: &u32| {
                    model.run_until(*second).status().circuit == Some(CircuitState::Closed)
                };
                [(15..90).take_while(is_closed).count() as f64]
            },
        );
    }
    scenes.assert_met();
}

#[test]
fn low_rate_limits_are_used() {
    let mut scenes = Scenes::default();
    for server in [
        Server::TokenBucket(3),
        Server::TokenBucket(10),
        Server::FixedWindow(3),
        Server::FixedWindow(10),
    ] {
        for retry_after in [None, Some(SECOND)] {
            let targets = [
                at_least("at first", 0.85),
                at_least("capacity", 0.95),
                below("rejected of 100", 5.0),
            ];
            scenes.play(&format!("{server:?}, {retry_after:?}"), targets, |seed| {
                let mut model = Model::seeded(server, 20, seed);
                (model.keys, model.retry_after) = (200, retry_after);
                let [capacity, rejected, _] =
                    of_capacity(model.join(50, Off).run_until(90), 20..90);
                [of_capacity(&model, 0..20)[0], capacity, rejected]
            });
        }
    }
    scenes.assert_met();
}

#[test]
fn rejected_keys_in_most_batches() {
    let mut scenes = Scenes::default();
    for (size, share) in [(50, 0.05), (10, 0.1)] {
        scenes.play(
            &format!("batches of {size}, {share} rejected"),
            [below("p99", 5.0)],
            |seed| {
                let mut model = Model::seeded(UNLIMITED, 50, seed);
                (model.settings.batch, model.traffic) = (Some(size), Traffic::Live(200.0));
                (model.bad_share, model.trouble) = (share, Some(Trouble::Rejected));
                [Results::of(model.join(16, Off).run_until(30), 30).p99_seconds]
            },
        );
    }
    scenes.assert_met();
}

#[test]
fn keys_over_their_quota_run_alone() {
    let mut scenes = Scenes::default();
    for keys in [1, 5, 20] {
        scenes.play(
            &format!("{keys} keys"),
            [below("healthy rejected of 100", 15.0)],
            |seed| {
                let mut model = Model::seeded(UNLIMITED, 50, seed);
                (model.settings.batch, model.traffic) = (Some(20), Traffic::Tenants(40.0, 20.0));
                (model.keys, model.trouble) = (keys, Some(Trouble::Quota(Server::TokenBucket(2))));
                [100.0 * model.join(16, Off).run_until(90).rates(45..90).1]
            },
        );
    }
    scenes.assert_met();
}

/// Returns a library's model with records at random times. `phases` has their end, their rate, and the share of bad ones.
fn with_bad_records(phases: &[(f64, f64, f64)], seed: u64) -> Model {
    let mut model = Model::seeded(UNLIMITED, 20, seed);
    (model.settings.retry, model.trouble) = (with_attempts(5), Some(Trouble::Fails));
    let (mut second, mut records) = (0.0, Vec::new());
    for &(end, rate, share) in phases {
        while second < end {
            let key = records.len() as u32;
            let draw = |salt: u64| uniform(seed << 32 | salt << 24 | u64::from(key));
            records.push((
                Timestamp::ZERO.after(SECOND.mul_f64(second)),
                key,
                draw(0) < share,
            ));
            second = end.min(second - draw(1).ln() / rate);
        }
    }
    model.script(records);
    model
}

fn calls_per_bad_record(model: &mut Model) -> f64 {
    let calls = model
        .join(16, Off)
        .run_until(400)
        .calls(0..400)
        .filter(|call| call.record.is_bad)
        .count();
    calls as f64 / model.arrived.iter().filter(|its| its.is_bad).count() as f64
}

#[test]
fn noise_beside_bad_records_is_no_outage() {
    let mut scenes = Scenes::default();
    for (rate, share) in [(0.3, 0.2), (3.0, 0.1)] {
        for noise in [0.02, 0.2] {
            scenes.play(
                &format!("{rate} a second, {share} bad, {noise} noise"),
                [below("calls", 5.2)],
                |seed| {
                    let mut model = with_bad_records(&[(200.0, rate, share)], seed);
                    // Rationing would add calls once the traffic ends.
                    model.settings.is_finite = true;
                    model.faults.noise = Some((noise, Response::Error));
                    [calls_per_bad_record(&mut model)]
                },
            );
        }
    }
    scenes.assert_met();
}

#[test]
fn one_restart_spares_bad_records_briefly() {
    let mut scenes = Scenes::default();
    for (rate, seconds) in [(0.001, 60.0), (0.1, 40.0), (0.5, 30.0)] {
        scenes.play(
            &format!("then {rate} a second"),
            [below("seconds", seconds)],
            |seed| {
                let mut model = with_bad_records(
                    &[
                        (20.0, 5.0, 0.0),
                        (20.1, 1e-3, 1.0),
                        (20.2, 1e-3, 1.0),
                        (23.0, 1e-3, 1.0),
                        (300.0, rate, 0.0),
                    ],
                    seed,
                );
                model.faults.downtimes = downtimes((5.0, 0.0, 1), 2.0, 1.0);
                [Results::of(model.join(16, Off).run_until(400), 400).bad_seconds]
            },
        );
    }
    scenes.assert_met();
}

#[test]
fn poison_is_found_despite_late_reports() {
    let mut scenes = Scenes::default();
    for (attempts, skew) in [(1, 0), (2, 0), (2, 20), (5, 20)] {
        scenes.play(
            &format!("{attempts} attempts, {skew} ms"),
            [
                below("crashes", f64::from(attempts) + 2.1),
                below("healthy given up", 0.01),
            ],
            |seed| {
                let mut model = with_bad_records(
                    &[(2.0, 100.0, 0.0), (2.001, 1e-3, 1.0), (60.0, 100.0, 0.0)],
                    seed,
                );
                model.settings = Settings {
                    retry: with_attempts(attempts),
                    ..command_defaults(16)
                };
                model.trouble = Some(Trouble::Crashes(2 * SECOND));
                model.faults.report_skew = Duration::from_millis(skew);
                [
                    model.join(16, Off).run_until(60).crashes.into(),
                    Results::of(&model, 60).healthy_given_up,
                ]
            },
        );
    }
    scenes.assert_met();
}

/// The restart cuts off one call, and a second record fails later.
#[test]
fn onset_does_not_wait_for_a_long_backoff() {
    let mut scenes = Scenes::default();
    scenes.play("a backoff of a minute", [below("slowest", 65.0)], |seed| {
        let settings = Settings {
            retry: RetryPolicy::fixed(60 * SECOND),
            ..command_defaults(16)
        };
        let mut model = live(settings, (1.0 / 32.0, UNIQUE, 64), 1_000, seed);
        (model.faults.downtimes, model.faults.proxy) =
            (downtimes((0.1, 0.0, 1), 40.0, 1.0), Proxy::RespondsWith502);
        [max_latency(model.join(16, Off).run_until(200), 200)]
    });
    scenes.assert_met();
}
