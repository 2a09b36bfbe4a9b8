//! An outage that is over leaves nothing behind: no limit, no small batches, and no long backoffs.

use std::time::Duration;

use keyway_core::Adaptive::Off;
use keyway_core::Timestamp;

use super::baseline::Results;
use super::faults::Proxy;
use super::member::Settings;
use super::model::{Model, SECOND, Spread, UNIQUE};
use super::scenario::{command_defaults, downtimes, with_attempts};
use super::scenes::{Scenes, below};
use super::server::{Response, UNLIMITED};

/// Returns a model in which `rate` healthy records arrive per second, with the keys in turn.
pub(super) fn live(
    settings: Settings,
    (rate, keys, seconds): (f64, u32, u32),
    latency_millis: u64,
    seed: u64,
) -> Model {
    let mut model = Model::seeded(UNLIMITED, latency_millis, seed);
    (model.settings, model.spread) = (settings, Spread::Uniform(0.5));
    let gap = SECOND.div_f64(rate);
    let record = |index| (Timestamp::ZERO.after(gap * index), index % keys, false);
    model.script(
        (0..(rate * f64::from(seconds)) as u32)
            .map(record)
            .collect(),
    );
    model
}

/// Returns how long the slowest healthy record took, in seconds. All must be done by `end`.
pub(super) fn max_latency(model: &Model, end: u32) -> f64 {
    let done = model
        .calls(0..end)
        .filter(|call| call.record.response == Response::Done);
    let times = Vec::from_iter(done.map(|call| call.ends_at.since(call.record.arrived_at)));
    if times.len() == model.arrived.iter().filter(|its| !its.is_bad).count() {
        times.iter().max().map_or(0.0, Duration::as_secs_f64)
    } else {
        f64::INFINITY
    }
}

/// A proxy reloads every 30 s. New calls get a bare 503 meanwhile, and those in flight finish.
#[test]
fn short_outage_leaves_no_limit() {
    let mut scenes = Scenes::default();
    for (concurrency, millis) in [(48, 1_500), (48, 400), (16, 100), (200, 4_000)] {
        for seconds in [0.1, 0.3, 0.8, 1.5, 3.0] {
            let scene = format!("{concurrency} calls of {millis} ms, down for {seconds} s");
            scenes.play(&scene, [below("p99, of plain", 1.5)], |seed| {
                let [own, plain] = [false, true].map(|is_plain| {
                    let rate = 600.0 * f64::from(concurrency) / millis as f64;
                    let settings = command_defaults(concurrency);
                    let mut model = live(settings, (rate, UNIQUE, 65), millis, seed);
                    model.faults.downtimes = downtimes((10.0, 30.0, 2), seconds, 1.0);
                    (model.faults.proxy, model.faults.is_graceful) = (Proxy::RespondsWith503, true);
                    model.faults.has_untimed_calls = seed % 2 == 0;
                    if is_plain {
                        model.join_plain(concurrency)
                    } else {
                        model.join(concurrency, Off)
                    };
                    Results::of(model.run_until(65), 65).p99_seconds
                });
                [own / plain.max(1.0)]
            });
        }
    }
    scenes.assert_met();
}

/// The batches that both restarts cut off become crash suspects.
#[test]
fn suspects_are_cleared_as_batches() {
    let mut scenes = Scenes::default();
    for (size, rate) in [(50, 100.0), (10, 30.0), (200, 200.0)] {
        for restarts in [
            (10.0, 6.0, 2),
            (10.0, 4.0, 2),
            (10.0, 9.0, 2),
            (10.0, 6.0, 3),
        ] {
            for proxy in [Proxy::None, Proxy::RespondsWith502] {
                let scene =
                    format!("batches of {size}, (first, every, count) {restarts:?}, {proxy:?}");
                // Each halving takes a call.
                let max = 39.0 + restarts.1 * f64::from(restarts.2 - 1);
                let targets = [below("slowest", max), below("slower runs", 0.01)];
                scenes.play(&scene, targets, |seed| {
                    let settings = Settings {
                        batch: Some(size),
                        ..command_defaults(16)
                    };
                    let mut model = live(settings, (rate, UNIQUE, 50), 2_000, seed);
                    model.faults.downtimes = downtimes(restarts, 2.0, 1.0);
                    model.faults.proxy = proxy;
                    let slowest = max_latency(model.join(16, Off).run_until(200), 200);
                    [slowest, (slowest > max).into()]
                });
            }
        }
    }
    scenes.assert_met();
}

/// With few lanes, no circuit breaker opens, and only their retries can find the end of the outage.
#[test]
fn few_lanes_recover_quickly() {
    let mut scenes = Scenes::default();
    for keys in [2, 3, 4, 8] {
        for (proxy, seconds) in [
            (Proxy::RespondsWith502, 5.0),
            (Proxy::RespondsWith502, 35.0),
            (Proxy::RespondsWith502, 100.0),
            (Proxy::None, 200.0),
        ] {
            let scene = format!("{keys} keys, {proxy:?} for {seconds} s");
            scenes.play(&scene, [below("seconds to recover", 9.0)], |seed| {
                let settings = Settings {
                    retry: with_attempts(5),
                    ..command_defaults(16)
                };
                let mut model = live(settings, (5.0, keys, 240), 20, seed);
                let seconds = seconds + seed as f64;
                model.faults.downtimes = downtimes((10.0, 0.0, 1), seconds, 1.0);
                model.faults.proxy = proxy;
                [max_latency(model.join(16, Off).run_until(260), 260) - seconds]
            });
        }
    }
    scenes.assert_met();
}
