//! Bad records that block few lanes, or all: Keyway must get past them wherever plain retries do.
//!
//! The exceptions look exactly like an outage, and `docs/failures.md` names them under "Where Keyway has to guess".

use keyway_core::Adaptive::Off;
use keyway_core::{CircuitPolicy, CircuitState, Timestamp};

use super::member::{Handler, Settings};
use super::model::{Model, SECOND};
use super::outages::max_latency;
use super::scenario::{command_defaults, with_attempts};
use super::scenes::{Scenes, below};
use super::server::{Response, Trouble, UNLIMITED};
use crate::support::seeds::{Dice, selected_seeds, uniform};

/// A run that is not over after this many seconds waits for ever.
const FOR_EVER: u32 = 1_200;

#[derive(Clone, Copy, Debug)]
struct Blockage {
    settings: Settings,
    concurrency: u32,
    lanes: u32,
    /// How many lanes have a bad record, and what its calls get.
    blocked: u32,
    response: Response,
    /// The time between two records, in seconds.
    gap: f64,
}

impl Blockage {
    fn draw(seed: u64) -> Self {
        let dice = &mut Dice(seed << 20);
        let (lanes, concurrency) = (dice.pick(&[1, 2, 3, 4, 5, 6, 7, 8]), dice.pick(&[4, 16]));
        let defaults = match dice.pick(&Handler::ALL) {
            Handler::Command => command_defaults(concurrency),
            handler => Settings {
                handler,
                circuit: dice.pick(&[None, Some(CircuitPolicy::default())]),
                ..Settings::default()
            },
        };
        Self {
            settings: Settings {
                retry: with_attempts(dice.pick(&[2, 3, 5])),
                // In partition order, each partition is one lane.
                partitions: dice.pick(&[1, lanes as usize]),
                batch: dice.pick(&[None, None, Some(10)]),
                ..defaults
            },
            concurrency,
            lanes,
            blocked: dice.pick(&[1, lanes.div_ceil(2), lanes, lanes]),
            response: dice.pick(&[
                Response::Error,
                Response::TimedOut,
                Response::BadGateway,
                Response::Bare503,
                Response::Reset,
                Response::Refused,
                Response::Rejected,
            ]),
            gap: dice.pick(&[0.0, 0.2, 5.0]),
        }
    }

    /// Each lane has ten records. The third is the bad one.
    fn run(&self, seed: u64, is_plain: bool) -> Model {
        let mut model = Model::seeded(UNLIMITED, 20, seed);
        (model.settings, model.trouble) = (self.settings, Some(Trouble::Gets(self.response)));
        let record = |index: u32| {
            let (round, lane) = (index / self.lanes, index % self.lanes);
            let at = Timestamp::ZERO.after(SECOND.mul_f64(self.gap) * index);
            (at, lane, round == 2 && lane < self.blocked)
        };
        model.script((0..10 * self.lanes).map(record).collect());
        if is_plain {
            model.join_plain(self.concurrency)
        } else {
            model.join(self.concurrency, Off)
        };
        model.run_until(FOR_EVER);
        model
    }
}

fn has_finished(model: &Model) -> bool {
    let done = model
        .calls(0..FOR_EVER)
        .filter(|call| call.record.response == Response::Done);
    done.count() + model.given_up.len() == model.arrived.len()
}

#[test]
fn waits_for_ever_only_where_the_manual_says() {
    let mut unnamed = Vec::new();
    for seed in selected_seeds().unwrap_or(0..500) {
        let case = Blockage::draw(seed);
        assert!(has_finished(&case.run(seed, true)), "{case:?}");
        let model = case.run(seed, false);
        // The status shows an open breaker also while every call is rejected.
        let is_open = model
            .status()
            .circuit
            .is_some_and(|its| its != CircuitState::Closed);
        let is_named = match (case.response, case.settings.circuit) {
            (Response::Rejected, _) => is_open,
            (_, None) => false,
            (Response::Refused, _) if case.settings.handler != Handler::Library => true,
            (_, Some(policy)) => {
                let attempts = case.settings.retry.attempts.expect("a limit").get();
                // A bad record's batches fail too.
                let failures = attempts + case.settings.batch.map_or(0, usize::ilog2);
                is_open && case.blocked * failures >= policy.at_least
            }
        };
        if !has_finished(&model) && !is_named {
            unnamed.push(format!("seed {seed}: {case:?}"));
        }
    }
    assert!(unnamed.is_empty(), "{}", unnamed.join("\n"));
}

/// Their attempts are spared for two minutes, and then take their usual time. A backoff may come before and after.
#[test]
pub(super) fn gateway_errors_on_all_lanes_end() {
    let mut scenes = Scenes::default();
    for response in [Response::BadGateway, Response::Bare503, Response::Reset] {
        for (lanes, attempts) in [(1, 5), (2, 5), (3, 5), (6, 3), (8, 2)] {
            for (partitions, concurrency, gap) in [(1, 16, 0.0), (lanes, 16, 0.2), (3, 1, 0.2)] {
                let case = Blockage {
                    settings: Settings {
                        retry: with_attempts(attempts),
                        partitions: partitions as usize,
                        ..command_defaults(concurrency)
                    },
                    concurrency,
                    lanes,
                    blocked: lanes,
                    response,
                    gap,
                };
                let scene = format!(
                    "{response:?}, {lanes} lanes, {attempts} attempts, {concurrency} calls, gap {gap}"
                );
                scenes.play(&scene, [below("slowest", 180.0)], |seed| {
                    [max_latency(&case.run(seed, false), FOR_EVER)]
                });
            }
        }
    }
    scenes.assert_met();
}

#[test]
fn spared_failures_back_off() {
    let mut scenes = Scenes::default();
    for (bad, rate) in [(2, 0.0), (3, 0.0), (3, 0.03), (3, 0.1), (3, 0.5), (3, 5.0)] {
        let scene = format!("{bad} bad records beside {rate} healthy ones a second");
        scenes.play(&scene, [below("max calls in 80 s", 10.5)], |seed| {
            let mut model = Model::seeded(UNLIMITED, 20, seed);
            model.settings = Settings {
                retry: with_attempts(5),
                ..command_defaults(16)
            };
            model.trouble = Some(Trouble::Gets(Response::BadGateway));
            let mut at = Timestamp::ZERO;
            let record = |key: u32| {
                if key >= bad {
                    at =
                        at.after(SECOND.mul_f64(-uniform(seed << 32 | u64::from(key)).ln() / rate));
                }
                (at, key, key < bad)
            };
            model.script((0..bad + (160.0 * rate) as u32).map(record).collect());
            let calls = model.join(16, Off).run_until(80).calls(0..80);
            [calls
                .map(|call| call.record.calls)
                .max()
                .expect("a call")
                .into()]
        });
    }
    scenes.assert_met();
}

/// Each key has a host of its own, and some of them refuse every connection.
#[test]
pub(super) fn dead_host_uses_its_attempts() {
    for (dead, gap) in [
        (1, 0.1),
        (1, 5.0),
        (1, 30.0),
        (3, 0.1),
        (3, 5.0),
        (40, 0.1),
        (40, 2.0),
    ] {
        for (handler, has_tenants) in [
            (Handler::Constructors, false),
            (Handler::Constructors, true),
            (Handler::Command, false),
        ] {
            let mut model = Model::seeded(UNLIMITED, 20, 1);
            model.settings = Settings {
                handler,
                has_tenants,
                retry: with_attempts(5),
                ..Settings::default()
            };
            model.trouble = Some(Trouble::Gets(Response::Refused));
            let record = |key| {
                (
                    Timestamp::ZERO.after(SECOND.mul_f64(gap) * key),
                    key,
                    key % 3 == 1 && key / 3 < dead,
                )
            };
            model.script((0..(400.0 / gap) as u32).map(record).collect());
            model.join(16, Off).run_until(420);
            let is_charged = handler == Handler::Constructors && !has_tenants;
            let case = format!("{handler:?}, tenants: {has_tenants}, gap {gap}");
            assert_eq!(
                model.given_up.len() as u32,
                dead * u32::from(is_charged),
                "{case}"
            );
            assert!(has_tenants || max_latency(&model, 420) < 10.0, "{case}");
        }
    }
}
