//! Bad records that block every key never stop a route for good, and an outage that looks like them costs little.

use std::num::NonZeroU32;

use keyway_core::Adaptive::Off;
use keyway_core::{CircuitPolicy, Exhausted, RetryPolicy, Timestamp};

use super::faults::Proxy;
use super::member::{Handler, Settings};
use super::model::{Model, SECOND, Spread, UNIQUE, at_second};
use super::outages::{live, max_latency};
use super::scenario::{command_defaults, downtimes, with_attempts};
use super::scenes::{Scenes, below};
use super::server::{Response, Trouble, UNLIMITED};
use crate::support::seeds::{Dice, selected_seeds};

/// A backlog that is not done after this many seconds has stalled.
const FOR_EVER: u32 = 6 * 3_600;

/// The settings of `keyway run --handler http:.. --dead-letter ..`.
fn command() -> Settings {
    let mut settings = command_defaults(16);
    settings.retry = with_attempts(5);
    settings.retry.exhausted = Exhausted::DeadLetter;
    settings.limits_dead_letters = true;
    settings
}

/// Returns a model with these records stored, each with its key and whether it is bad.
fn stored(settings: Settings, records: impl Iterator<Item = (u32, bool)>, seed: u64) -> Model {
    let mut model = Model::seeded(UNLIMITED, 10, seed);
    (model.settings, model.trouble) = (settings, Some(Trouble::Fails));
    let records = records.map(|(key, is_bad)| (Timestamp::ZERO, key, is_bad));
    model.script(records.collect());
    model
}

fn healthy_given_up(model: &Model) -> usize {
    model.given_up.iter().filter(|(it, _)| !it.is_bad).count()
}

/// Runs until each healthy record has succeeded. Returns false if that never happens.
fn ends(model: &mut Model) -> bool {
    let mut ends = std::iter::successors(Some(300), |end| (*end < FOR_EVER).then_some(2 * end));
    ends.any(|end| max_latency(model.run_until(end), end).is_finite())
}

/// This allows no loss.
#[test]
fn backlog_with_few_bad_records_ends() {
    let mut stalled = Vec::new();
    for seed in selected_seeds().unwrap_or(0..60) {
        let dice = &mut Dice(seed << 20 | 1 << 16);
        let (keys, share) = (
            dice.pick(&[5, 8, 12, 30, 100, 200]),
            dice.pick(&[0.01, 0.03]),
        );
        let mut settings = Settings {
            retry: with_attempts(dice.pick(&[3, 5, 10])),
            has_tenants: dice.fraction() < 0.25,
            batch: (dice.fraction() < 0.25).then_some(10),
            limits_dead_letters: dice.fraction() < 0.5,
            ..command()
        };
        if settings.limits_dead_letters {
            settings.retry.exhausted = Exhausted::DeadLetter;
        }
        if dice.fraction() < 0.5 {
            (settings.handler, settings.circuit) =
                (Handler::Library, Some(CircuitPolicy::default()));
        }
        let response = dice.pick(&[Response::Error, Response::Error, Response::BadGateway]);
        let records = (0..(100 * keys).min(4_000)).map(|n| (n % keys, dice.fraction() < share));
        let mut model = stored(settings, records, seed);
        model.latency = dice.pick(&[1, 1, 5, 20]) * SECOND / 100;
        let took = dice.pick(&[SECOND / 500, model.latency]);
        model.trouble = Some(Trouble::GetsAfter(response, took));
        if !ends(model.join(16, Off)) {
            let lost = healthy_given_up(&model);
            stalled.push(format!("seed {seed}: {keys} keys, {share} get {response:?}, {lost} healthy given up, {settings:?}"));
        }
    }
    assert!(stalled.is_empty(), "{}", stalled.join("\n"));
}

/// Each key begins with a bad record, as after a restart during a blockage.
#[test]
fn new_owner_frees_blocked_keys() {
    for keys in [5, 30, 200] {
        for exhausted in [Exhausted::DeadLetter, Exhausted::Skip] {
            let mut settings = command();
            settings.retry.exhausted = exhausted;
            let mut model = stored(settings, (0..5 * keys).map(|n| (n % keys, n < keys)), 1);
            let has_ended = ends(model.join(16, Off));
            // A skipped record can't be replayed, so none is given up without evidence.
            if exhausted == Exhausted::Skip {
                assert_eq!((has_ended, model.given_up.len()), (false, 0), "{keys} keys");
            } else {
                assert!(has_ended, "{keys} keys");
            }
        }
    }
}

/// The successes in front make the bad records look like an outage.
#[test]
fn overdue_probe_frees_blocked_keys() {
    for (keys, in_front, has_tenants) in [
        (30, 3, false),
        (200, 1, false),
        (30, 3, true),
        (100, 0, true),
    ] {
        let settings = Settings {
            has_tenants,
            ..command()
        };
        let front = (0..in_front).map(|n| (keys + n, false));
        let records = front.chain((0..11 * keys).map(|n| (n % keys, n < keys)));
        let mut model = stored(settings, records, 1);
        assert!(ends(model.join(16, Off)), "{keys} keys, {settings:?}");
        assert_eq!(healthy_given_up(&model), 0);
    }
}

/// Each key's next record is behind the one that fails.
#[test]
fn long_outage_costs_one_record_for_each_doubling() {
    for (exhausted, proxy, minutes) in [
        (
            Exhausted::DeadLetter,
            Proxy::RespondsWith500,
            &[10, 30, 70][..],
        ),
        (Exhausted::DeadLetter, Proxy::None, &[]),
        (Exhausted::Skip, Proxy::RespondsWith500, &[]),
    ] {
        for has_tenants in [false, true] {
            let mut settings = Settings {
                has_tenants,
                ..command()
            };
            settings.retry.exhausted = exhausted;
            let mut model = live(settings, (20.0, 100, 120), 100, 1);
            model.faults.downtimes = downtimes((10.0, 0.0, 1), 7_200.0, 1.0);
            model.faults.proxy = proxy;
            let given_up = model.join(16, Off).run_until(7_400).given_up.iter();
            let times = given_up.map(|(_, at)| at.since(at_second(10)).as_secs() / 60);
            assert_eq!(Vec::from_iter(times), minutes, "{proxy:?}, {settings:?}");
        }
    }
}

/// Its records use their attempts, so their backoffs grow to minutes.
#[test]
fn new_owner_notices_the_end_of_an_outage() {
    for (keys, seed) in [(8, 1), (8, 2), (12, 3)] {
        let mut model = stored(command(), (0..10 * keys).map(|n| (n % keys, false)), seed);
        model.settings.retry = RetryPolicy {
            factor: 5.0,
            max: 600 * SECOND,
            exhausted: Exhausted::DeadLetter,
            ..with_attempts(6)
        };
        model.faults.downtimes = downtimes((0.0, 0.0, 1), 100.0, 1.0);
        model.faults.proxy = Proxy::RespondsWith500;
        let mut calls = model.join(16, Off).run_until(110).calls(100..110);
        assert!(
            calls.any(|call| call.record.response == Response::Done),
            "{keys} keys"
        );
    }
}

#[test]
fn outage_at_start_gives_up_three() {
    for keys in [30, UNIQUE] {
        for (proxy, expected) in [
            (Proxy::RespondsWith500, 3),
            (Proxy::RespondsWith502, 3),
            (Proxy::None, 0),
        ] {
            let mut model = stored(command(), (0..1_000).map(|n| (n % keys, false)), 1);
            model.faults.downtimes = downtimes((0.0, 0.0, 1), 590.0, 1.0);
            model.faults.proxy = proxy;
            let given_up = &model.join(16, Off).run_until(700).given_up;
            let times = Vec::from_iter(given_up.iter().map(|(_, at)| *at));
            assert_eq!(times.len(), expected, "{keys} keys, {proxy:?}");
            for (pair, minutes) in times.windows(2).zip([1, 2]) {
                assert!(pair[1].since(pair[0]) >= minutes * 60 * SECOND);
            }
        }
    }
}

#[test]
fn clean_outage_of_an_hour_gives_up_two() {
    for keys in [10, 30, 200, UNIQUE] {
        for proxy in [
            Proxy::RespondsWith500,
            Proxy::RespondsWith502,
            Proxy::DropsPackets,
        ] {
            // Ten keys make one batch, and so too few calls for the breaker.
            let batch = (keys > 10).then_some(10);
            for (has_tenants, batch) in [(false, None), (true, None), (false, batch)] {
                let settings = Settings {
                    has_tenants,
                    batch,
                    ..command()
                };
                let mut model = live(settings, (20.0, keys, 120), 100, 1);
                model.faults.downtimes = downtimes((10.0, 0.0, 1), 3_600.0, 1.0);
                model.faults.proxy = proxy;
                let given_up = &model.join(16, Off).run_until(3_800).given_up;
                let is_early = given_up.iter().any(|(_, at)| *at < at_second(610));
                assert!(
                    given_up.len() <= 2 && !is_early,
                    "{keys} keys, {proxy:?}, {settings:?}"
                );
            }
        }
    }
}

/// Returns a backlog whose service fails a growing share of the calls from second 5 to 15, and then all for these seconds.
fn with_gradual_outage(settings: Settings, keys: u32, seconds: f64, seed: u64) -> Model {
    let mut model = stored(settings, (0..3_000).map(|n| (n % keys, false)), seed);
    (model.latency, model.faults.proxy) = (SECOND / 5, Proxy::RespondsWith500);
    let step = |step: u32| {
        downtimes(
            (4.5 + f64::from(step) / 2.0, 0.0, 1),
            0.5,
            f64::from(step) / 21.0,
        )
    };
    model.faults.downtimes = (1..=20)
        .flat_map(step)
        .chain(downtimes((15.0, 0.0, 1), seconds, 1.0))
        .collect();
    model.faults.is_graceful = true;
    model
}

#[test]
fn gradual_outage_gives_up_few() {
    let mut scenes = Scenes::default();
    for keys in [30, 50, 500] {
        scenes.play(
            &format!("{keys} keys"),
            [below("healthy given up", 1.5)],
            |seed| {
                let mut model = with_gradual_outage(command(), keys, 600.0, seed);
                [healthy_given_up(model.join(16, Off).run_until(700)) as f64]
            },
        );
    }
    scenes.assert_met();
}

/// Calls are so slow that few succeed between the outages. So nearly all records have failed beside successes.
#[test]
fn returning_outage_is_no_blockage() {
    for seed in 1..=50 {
        let mut model = stored(command(), (0..100).map(|key| (key, false)), seed);
        model.settings.retry = RetryPolicy {
            initial: SECOND / 10,
            ..with_attempts(3)
        };
        (model.latency, model.spread) = (3 * SECOND, Spread::Uniform(0.5));
        (model.faults.proxy, model.faults.is_graceful) = (Proxy::RespondsWith502, true);
        model.faults.downtimes = downtimes((2.0, 5.0, 8), 1.5, 1.0);
        let given_up = healthy_given_up(model.join(4, Off).run_until(200));
        assert!(given_up <= 2, "seed {seed}: {given_up}");
    }
}

/// The first outage is on at the start, so it may cost a blind trial, and the success after that one is no sign of bad records.
#[test]
fn outage_that_returns_after_the_start_gives_up_few() {
    for (has_tenants, down, up) in [(false, 120.0, 5.0), (true, 15.0, 0.3), (true, 90.0, 0.3)] {
        for seed in 1..=5 {
            let mut model = stored(command(), (0..300).map(|n| (n % 100, false)), seed);
            (model.settings.retry, model.settings.has_tenants) = (with_attempts(3), has_tenants);
            model.latency = if has_tenants { SECOND / 10 } else { SECOND };
            (model.faults.proxy, model.faults.is_graceful) = (Proxy::RespondsWith500, true);
            model.faults.downtimes = downtimes((0.0, 0.0, 1), down, 1.0);
            let second = downtimes((down + up, 0.0, 1), 600.0, 1.0);
            model.faults.downtimes.extend(second);
            let given_up = healthy_given_up(model.join(16, Off).run_until(900));
            assert!(given_up <= 3, "{down} s, seed {seed}: {given_up}");
        }
    }
}

/// Each key has failed beside successes, so the outage looks like a blockage, and its probes use attempts.
#[test]
fn long_backoffs_end_with_the_outage() {
    let mut scenes = Scenes::default();
    for keys in [20, 30] {
        scenes.play(
            &format!("{keys} keys"),
            [below("seconds to recover", 10.0)],
            |seed| {
                let mut model = stored(command(), std::iter::empty(), seed);
                model.settings.retry.attempts = NonZeroU32::new(10);
                let mut records =
                    Vec::from_iter((0..2 * keys).map(|n| (at_second(0), n % keys, false)));
                records.extend((0..50).map(|n| (at_second(0).after(SECOND / 2), keys + n, false)));
                model.script(records);
                model.faults.proxy = Proxy::RespondsWith500;
                model.faults.downtimes = downtimes((0.0, 0.0, 1), 0.005, 1.0);
                model
                    .faults
                    .downtimes
                    .extend(downtimes((0.7, 0.0, 1), 100.0, 1.0));
                model.settings.circuit = model
                    .settings
                    .circuit
                    .map(|it| CircuitPolicy { at_least: 50, ..it });
                [max_latency(model.join(64, Off).run_until(300), 300) - 100.7]
            },
        );
    }
    scenes.assert_met();
}

/// Every record has failed beside a success, and no key has another that could show the outage.
#[test]
fn trials_without_a_next_record_are_few() {
    let mut model = stored(command(), (0..500).map(|key| (key, false)), 1);
    model.faults.proxy = Proxy::RespondsWith500;
    model.settings.limits_dead_letters = false;
    // After the first outage, the breaker tolerates the second one's first failures.
    model.faults.downtimes = downtimes((0.02, 0.0, 1), 0.1, 1.0);
    model
        .faults
        .downtimes
        .extend(downtimes((0.25, 0.0, 1), 0.9, 1.0));
    model
        .faults
        .downtimes
        .extend(downtimes((1.2, 0.0, 1), 3_600.0, 1.0));
    let given_up = healthy_given_up(model.join(16, Off).run_until(3_600));
    assert!((1..=8).contains(&given_up), "{given_up}");
}

/// Without a breaker, only the limit of 20 dead letters in a row stops it.
#[test]
fn bug_in_every_record_stops_at_the_limit() {
    for keys in [10, 30, 1_000] {
        for from in [0.0, 1.0] {
            let settings = Settings {
                circuit: None,
                ..command()
            };
            let mut model = stored(settings, (0..3_000).map(|n| (n % keys, false)), 1);
            model.faults.proxy = Proxy::RespondsWith500;
            model.faults.downtimes = downtimes((from, 0.0, 1), 4_000.0, 1.0);
            let given_up = healthy_given_up(model.join(16, Off).run_until(3_600));
            assert_eq!(given_up, 20, "{keys} keys, from {from} s");
        }
    }
}
