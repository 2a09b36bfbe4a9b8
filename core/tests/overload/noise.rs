//! Bare 503s, which may mean overload or not, with the command's defaults.

use keyway_core::Adaptive::Off;
use keyway_core::Timestamp;

use super::baseline::Results;
use super::faults::{Faults, Proxy};
use super::model::{Model, SECOND, Spread};
use super::partial_failure::of_capacity;
use super::scenario::{command_defaults, downtimes};
use super::scenes::{Scenes, at_least, below};
use super::server::{Response, Server, UNLIMITED};

const SECONDS: u32 = 90;

/// Returns Keyway's completed records as a fraction of the plain consumer's. `load` is a multiple of the workers' capacity.
fn of_plain(faults: &Faults, (keys, load, millis): (u32, f64, u64), seed: u64) -> f64 {
    let [keyway, plain] = [false, true].map(|is_plain| {
        let mut model = Model::seeded(UNLIMITED, millis, seed);
        (model.settings, model.faults) = (command_defaults(16), faults.clone());
        model.spread = Spread::Uniform(0.5);
        let gap = model.latency.div_f64(load * 16.0);
        let count = (SECOND * SECONDS).div_duration_f64(gap) as u32;
        let record = |index| (Timestamp::ZERO.after(gap * index), index % keys, false);
        model.script((0..count).map(record).collect());
        if is_plain {
            model.join_plain(16)
        } else {
            model.join(16, Off)
        };
        Results::of(model.run_until(SECONDS), SECONDS).completed
    });
    keyway / plain
}

fn assert_keeps_up(faults: &[(&str, Faults)]) {
    let mut scenes = Scenes::default();
    for (name, faults) in faults {
        for traffic in [
            (1_000, 0.4, 400),
            (1_000, 1.3, 400),
            (100, 1.3, 100),
            (20, 1.3, 400),
            (1_000, 0.6, 2_000),
            (3, 0.05, 400),
        ] {
            let scene = format!("{name}, (keys, load, ms) {traffic:?}");
            scenes.play(&scene, [at_least("of plain", 0.95)], |seed| {
                [of_plain(faults, traffic, seed)]
            });
        }
    }
    scenes.assert_met();
}

#[test]
fn random_503s_cost_no_throughput() {
    let noise = |share| Faults {
        noise: Some((share, Response::Bare503)),
        ..Faults::default()
    };
    assert_keeps_up(&[
        ("5 %", noise(0.05)),
        ("10 %", noise(0.1)),
        ("25 %", noise(0.25)),
    ]);
}

#[test]
fn deploys_cost_no_throughput() {
    let deploy = |seconds, share| Faults {
        downtimes: downtimes((10.0, 60.0, 2), seconds, share),
        proxy: Proxy::RespondsWith503,
        ..Faults::default()
    };
    assert_keeps_up(&[
        ("rolling", deploy(10.0, 1.0 / 3.0)),
        ("restart", deploy(3.0, 1.0)),
    ]);
}

#[test]
fn full_server_keeps_its_capacity() {
    let mut scenes = Scenes::default();
    for server in [
        Server::Rejects(10),
        Server::Rejects(50),
        Server::FixedWindow(50),
        Server::TokenBucket(50),
    ] {
        for (keys, slowness) in [(100, 1), (2_000, 1), (2_000, 10)] {
            if slowness > 1 && !matches!(server, Server::Rejects(_)) {
                continue;
            }
            // The end of a rate limit's window can look like a crash, for a record that meets it three times.
            let max_attempts = if matches!(server, Server::FixedWindow(_)) {
                0.51
            } else {
                0.01
            };
            let targets = [
                at_least("capacity", 0.9),
                below("rejected of 100", 60.0),
                below("attempts used", max_attempts),
            ];
            scenes.play(
                &format!("{server:?}, {keys} keys, {slowness} times as slow"),
                targets,
                |seed| {
                    let millis = if matches!(server, Server::Rejects(_)) {
                        200
                    } else {
                        20
                    };
                    let mut model = Model::seeded(server, millis * slowness, seed);
                    (model.keys, model.when_full) = (keys, Response::Bare503);
                    model.settings = command_defaults(100);
                    let [capacity, _, attempts] =
                        of_capacity(model.join(100, Off).run_until(60), 10..60);
                    let rate = |response| model.rate(10..60, false, response);
                    [
                        capacity,
                        100.0 * rate(Response::Bare503) / rate(Response::Done),
                        attempts,
                    ]
                },
            );
        }
    }
    scenes.assert_met();
}
