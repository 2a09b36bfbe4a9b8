//! A share of the keys is rejected or hangs.

use std::collections::HashSet;
use std::num::NonZeroU32;
use std::ops::Range;
use std::time::Duration;

use keyway_core::Adaptive::Off;
use keyway_core::{Exhausted, RetryPolicy, Shape, Timestamp};

use super::model::{Model, SECOND, Spread, Traffic, UNIQUE, at_second};
use super::scenario::BACKOFF;
use super::scenes::{Scenes, Target, at_least, below};
use super::server::{Response, Server, Trouble, UNLIMITED};

/// Returns a server without a limit that takes 50 ms, and a share of bad keys.
fn with_bad_keys(seed: u64, keys: u32, share: f64, trouble: Trouble) -> Model {
    let mut model = Model::seeded(UNLIMITED, 50, seed);
    (model.keys, model.bad_share, model.trouble) = (keys, share, Some(trouble));
    model.settings.retry = BACKOFF;
    model
}

/// Returns the healthy keys' throughput as a fraction of what 16 workers can do.
fn of_workers(model: &Model, seconds: Range<u32>) -> f64 {
    let records = 16 * model.settings.batch.unwrap_or(1);
    model.rates(seconds).0 * model.latency.as_secs_f64() / records as f64
}

/// Returns the healthy keys' successes as a fraction of their arrivals.
fn of_arrivals(model: &Model, seconds: Range<u32>) -> f64 {
    let during = at_second(seconds.start)..at_second(seconds.end);
    let arrived = model.arrived.iter();
    let arrived = arrived.filter(|record| !record.is_bad && during.contains(&record.arrived_at));
    model.rates(seconds.clone()).0 * seconds.len() as f64 / arrived.count() as f64
}

/// Returns how many rejections used an attempt of a healthy record.
fn attempts_used(model: &Model) -> f64 {
    let calls = model.calls(0..u32::MAX);
    let retries = calls.filter(|call| !call.record.is_bad && call.attempt > 1);
    retries.count() as f64
}

const NO_ATTEMPT: Target = below("attempts used", 0.01);

#[test]
fn rejected_keys_cost_the_others_nothing() {
    let mut scenes = Scenes::default();
    for keys in [2_000, UNIQUE] {
        for retry_after in [None, Some(SECOND)] {
            for share in [0.02, 0.1, 0.4] {
                let scene = format!("A: {share} of {keys} keys, Retry-After {retry_after:?}");
                scenes.play(&scene, [at_least("healthy", 0.9), NO_ATTEMPT], |seed| {
                    let mut model = with_bad_keys(seed, keys, share, Trouble::Rejected);
                    model.retry_after = retry_after;
                    model.join(16, Off).run_until(60);
                    [of_workers(&model, 20..60), attempts_used(&model)]
                });
            }
        }
    }
    scenes.assert_met();
}

#[test]
fn rejected_keys_with_every_handler_kind() {
    let (pool, threads) = (
        Shape::Pool { concurrency: 16 },
        Shape::Pinned { workers: 16 },
    );
    let mut scenes = Scenes::default();
    for (shape, batch, share) in [
        (threads, None, 0.1),
        (threads, Some(10), 0.1),
        (pool, Some(10), 0.02),
        (pool, Some(10), 0.1),
        (pool, Some(10), 0.4),
        (pool, Some(50), 0.1),
    ] {
        let scene = format!("A: {share} of the keys, {shape:?}, batch {batch:?}");
        scenes.play(&scene, [at_least("healthy", 0.9), NO_ATTEMPT], |seed| {
            let mut model = with_bad_keys(seed, 2_000, share, Trouble::Rejected);
            (model.settings.batch, model.latency) = (batch, SECOND / 5);
            model.join_as(shape, Off).run_until(80);
            [of_workers(&model, 60..80), attempts_used(&model)]
        });
    }
    scenes.assert_met();
}

#[test]
fn tenant_over_its_quota_keeps_that_quota() {
    let mut scenes = Scenes::default();
    for (quota, members) in [
        (Server::FixedWindow(10), 1),
        (Server::TokenBucket(10), 1),
        (Server::FixedWindow(10), 3),
    ] {
        // The model would send a single key to all members.
        for keys in [1, 4, 16, 200, UNIQUE]
            .into_iter()
            .filter(|keys| *keys >= members)
        {
            let scene = format!("B: {quota:?}, {keys} keys each, {members} members");
            let targets = [at_least("quiet", 0.95), at_least("noisy", 0.85), NO_ATTEMPT];
            scenes.play(&scene, targets, |seed| {
                let mut model = Model::seeded(UNLIMITED, 50, seed);
                (model.keys, model.retry_after) = (keys, Some(SECOND));
                model.traffic = Traffic::Tenants(45.0, 40.0);
                (0..members).for_each(|_| _ = model.join(16, Off));
                model.run_until(10).trouble = Some(Trouble::Quota(quota));
                let noisy = model.run_until(120).rate(30..120, true, Response::Done);
                let quiet = of_arrivals(&model, 30..120);
                [quiet, noisy / 10.0, attempts_used(&model)]
            });
        }
    }
    scenes.assert_met();
}

#[test]
fn tenant_over_its_quota_in_batches() {
    let mut scenes = Scenes::default();
    for (batch, retry_after, linger_millis, spread) in [
        (10, Some(SECOND), 1, Spread::Uniform(0.2)),
        (10, Some(SECOND), 700, Spread::Uniform(0.2)),
        (10, Some(SECOND), 1, Spread::Tail(0.02)),
        (10, None, 1, Spread::Uniform(0.2)),
        (10, None, 700, Spread::Uniform(0.2)),
        (50, Some(SECOND), 1, Spread::Uniform(0.2)),
        (50, Some(SECOND), 700, Spread::Uniform(0.2)),
    ] {
        // Ten keys can't fill a batch of 50, whose wait would then be the limit.
        for keys in [1, 16, 200]
            .into_iter()
            .filter(|keys| *keys > 1 || batch == 10)
        {
            let scene = format!(
                "B: {keys} keys each, batch {batch}, Retry-After {retry_after:?}, linger {linger_millis} ms, {spread:?}"
            );
            let quiet = at_least("quiet", if batch == 10 { 0.95 } else { 0.9 });
            let targets = [quiet, at_least("noisy", 0.5), NO_ATTEMPT];
            scenes.play(&scene, targets, |seed| {
                let mut model = Model::seeded(UNLIMITED, 50, seed);
                (model.keys, model.retry_after, model.settings.batch) =
                    (keys, retry_after, Some(batch));
                (model.linger, model.spread) = (Duration::from_millis(linger_millis), spread);
                model.traffic = Traffic::Tenants(45.0, 40.0);
                model.trouble = Some(Trouble::Quota(Server::FixedWindow(10)));
                let noisy = model
                    .join(64, Off)
                    .run_until(120)
                    .rate(60..120, true, Response::Done);
                let quiet = of_arrivals(&model, 60..120);
                [quiet, noisy / 10.0, attempts_used(&model)]
            });
        }
    }
    scenes.assert_met();
}

/// Returns a server with this limit, which takes 200 ms if it is one of concurrency, and 20 ms otherwise.
fn overloaded(server: Server, has_retry_after: bool, keys: u32, seed: u64) -> Model {
    let is_rate = !matches!(server, Server::Rejects(_));
    let mut model = Model::seeded(server, if is_rate { 20 } else { 200 }, seed);
    (model.keys, model.retry_after) = (keys, has_retry_after.then_some(SECOND));
    model
}

/// Returns the healthy keys' fraction of the capacity, their rejections per 100 successes, and their used attempts.
pub(super) fn of_capacity(model: &Model, seconds: Range<u32>) -> [f64; 3] {
    let calls = match model.server {
        Server::FixedWindow(rate) | Server::TokenBucket(rate) => rate as f64,
        Server::Rejects(places) | Server::Queues(places) => {
            places as f64 / model.latency.as_secs_f64()
        }
    };
    let (done, rejections) = model.rates(seconds);
    let capacity = calls * model.settings.batch.unwrap_or(1) as f64;
    [done / capacity, 100.0 * rejections, attempts_used(model)]
}

#[test]
fn true_overload_is_not_taken_for_bad_keys() {
    let mut scenes = Scenes::default();
    for (server, has_retry_after, min_capacity, max_rejections) in [
        (Server::Rejects(10), false, 0.9, 5.0),
        (Server::Rejects(50), false, 0.945, 5.0),
        (Server::Rejects(50), true, 0.9, 5.0),
        (Server::FixedWindow(50), true, 0.9, 5.0),
        (Server::FixedWindow(50), false, 0.9, 25.0),
        (Server::TokenBucket(50), true, 0.9, 5.0),
        (Server::TokenBucket(50), false, 0.9, 25.0),
    ] {
        for (keys, batch) in [(100, None), (UNIQUE, None), (UNIQUE, Some(10))] {
            let scene =
                format!("C: {server:?}, Retry-After {has_retry_after}, {keys} keys, {batch:?}");
            let targets = [
                at_least("capacity", min_capacity),
                below("rejected of 100", max_rejections),
                NO_ATTEMPT,
            ];
            scenes.play(&scene, targets, |seed| {
                let mut model = overloaded(server, has_retry_after, keys, seed);
                model.settings.batch = batch;
                of_capacity(model.join(100, Off).run_until(60), 10..60)
            });
        }
    }
    scenes.assert_met();
}

#[test]
fn rejected_keys_at_a_full_server() {
    let mut scenes = Scenes::default();
    for (server, has_retry_after) in [
        (Server::Rejects(50), false),
        (Server::Rejects(50), true),
        (Server::FixedWindow(50), true),
    ] {
        for keys in [2_000, UNIQUE] {
            let scene = format!("D: {server:?}, Retry-After {has_retry_after}, {keys} keys");
            let rejected = below("rejected of 100", 25.0);
            let targets = [at_least("capacity", 0.9), rejected, NO_ATTEMPT];
            scenes.play(&scene, targets, |seed| {
                let mut model = overloaded(server, has_retry_after, keys, seed);
                (model.bad_share, model.trouble) = (0.1, Some(Trouble::Rejected));
                of_capacity(model.join(100, Off).run_until(60), 20..60)
            });
        }
    }
    scenes.assert_met();
}

/// Runs until each bad key has timed out, and returns that second.
fn until_each_has_failed(model: &mut Model) -> u32 {
    let (mut failed, mut second) = (HashSet::new(), 0);
    while (failed.len() as f64) < model.bad_share * f64::from(model.keys) {
        second += 1;
        assert!(second < 10_000, "some bad keys get no call");
        let calls = model.run_until(second).calls(second - 1..second);
        let calls = calls.filter(|call| call.record.is_bad);
        failed.extend(calls.map(|call| call.record.key));
    }
    second
}

#[test]
fn hanging_keys_leave_workers_for_the_others() {
    let mut scenes = Scenes::default();
    for (keys, shape, batch) in [
        (400, Shape::Pool { concurrency: 16 }, None),
        (400, Shape::Pinned { workers: 16 }, None),
        (400, Shape::Pool { concurrency: 2 }, None),
        (4_000, Shape::Pool { concurrency: 64 }, None),
        (400, Shape::Pool { concurrency: 16 }, Some(10)),
    ] {
        let scene = format!("E: a quarter of {keys} keys, {shape:?}, batch {batch:?}");
        scenes.play(&scene, [at_least("healthy", 0.9)], |seed| {
            let mut model = with_bad_keys(seed, keys, 0.25, Trouble::Hangs);
            (model.traffic, model.settings.batch) = (Traffic::Live(20.0), batch);
            let known = until_each_has_failed(model.join_as(shape, Off));
            [of_arrivals(
                model.run_until(known + 300),
                known..known + 300,
            )]
        });
    }
    scenes.assert_met();
}

#[test]
fn hanging_keys_barely_slow_a_backlog() {
    let mut scenes = Scenes::default();
    let targets = [at_least("healthy", 0.9), at_least("hanging calls", 5.0)];
    scenes.play("E: 10 of 400 keys, a backlog", targets, |seed| {
        let mut model = with_bad_keys(seed, 400, 0.025, Trouble::Hangs);
        model.latency = SECOND / 5;
        let calls = model.join(16, Off).run_until(400);
        let hanging = 300.0 * calls.rate(100..400, true, Response::TimedOut);
        [of_workers(&model, 100..400), hanging]
    });
    scenes.assert_met();
}

#[test]
fn suspects_reach_their_last_attempt() {
    for trouble in [Trouble::Rejected, Trouble::Hangs] {
        let mut model = with_bad_keys(1, 400, 0.025, trouble);
        model.latency = SECOND / 5;
        model.settings.retry = RetryPolicy {
            attempts: NonZeroU32::new(4),
            exhausted: Exhausted::Hold,
            ..BACKOFF
        };
        let calls = model.join(16, Off).run_until(800).calls(0..800);
        let last = calls.filter(|call| call.attempt == 4);
        assert_eq!(last.count(), 10, "{trouble:?}");
    }
}

/// Returns the seconds from `end` until all records that had arrived by then are done.
fn catch_up_time(model: &Model, end: u32) -> f64 {
    let is_early = |arrived_at: Timestamp| arrived_at < at_second(end);
    let calls = model.calls(0..u32::MAX);
    let done =
        Vec::from_iter(calls.filter(|call| {
            call.record.response == Response::Done && is_early(call.record.arrived_at)
        }));
    let arrived = model.arrived.iter();
    if done.len() == arrived.filter(|record| is_early(record.arrived_at)).count() {
        done[done.len() - 1]
            .ends_at
            .since(at_second(end))
            .as_secs_f64()
    } else {
        f64::INFINITY
    }
}

/// The bounds are the times without a bulkhead, rounded up.
#[test]
fn recovery_is_no_slower() {
    let mut scenes = Scenes::default();
    for (trouble, share, keys, workers, max_seconds) in [
        (Trouble::Hangs, 1.0, 100, 16, 35.0),
        (Trouble::Hangs, 1.0, 100, 64, 30.0),
        (Trouble::Hangs, 1.0, 1_000, 16, 35.0),
        (Trouble::Hangs, 1.0, 1_000, 64, 28.0),
        (Trouble::Hangs, 0.25, 400, 16, 36.5),
        (Trouble::Rejected, 1.0, 100, 16, 17.5),
        (Trouble::Rejected, 1.0, 1_000, 16, 17.5),
        (Trouble::Rejected, 0.1, 1_000, 16, 41.0),
    ] {
        let scene = format!("E: {share} of {keys} keys, {trouble:?}, {workers} workers");
        scenes.play(&scene, [below("seconds", max_seconds)], |seed| {
            let mut model = with_bad_keys(seed, keys, share, trouble);
            (model.traffic, model.trouble) = (Traffic::Live(20.0), None);
            model.join(workers, Off).run_until(10).trouble = Some(trouble);
            model.run_until(200).trouble = None;
            [catch_up_time(model.run_until(320), 200)]
        });
    }
    scenes.assert_met();
}

#[test]
fn late_members_gain_a_share() {
    let mut scenes = Scenes::default();
    for (places, members) in [(10, 2), (50, 2), (50, 4)] {
        let scene = format!("F: {members} members join in turn, {places} places");
        let targets = [at_least("smallest share", 0.1), at_least("capacity", 0.9)];
        scenes.play(&scene, targets, |seed| {
            let mut model = Model::seeded(Server::Rejects(places), 200, seed);
            (1..=members).for_each(|member| _ = model.join(400, Off).run_until(5 * member));
            let share = model.run_until(90).smallest_share(40..90);
            [share, of_capacity(&model, 40..90)[0]]
        });
    }
    scenes.assert_met();
}

#[test]
fn members_share_a_small_server() {
    let mut scenes = Scenes::default();
    for (places, workers, millis) in [(10, 16, 50), (10, 16, 200), (10, 100, 200), (50, 100, 200)] {
        let scene = format!("F: {places} places, {workers} workers, {millis} ms");
        let targets = [at_least("smallest share", 0.1), at_least("capacity", 0.9)];
        scenes.play(&scene, targets, |seed| {
            let mut model = Model::seeded(Server::Rejects(places), millis, seed);
            (0..3).for_each(|_| _ = model.join(workers, Off));
            let share = model.run_until(120).smallest_share(20..120);
            [share, of_capacity(&model, 20..120)[0]]
        });
    }
    scenes.assert_met();
}

#[test]
fn members_share_a_server_with_retry_after() {
    let mut scenes = Scenes::default();
    for (places, workers, millis) in [(20, 16, 50), (20, 16, 200), (20, 64, 200), (50, 100, 200)] {
        let scene = format!("F: {places} places, {workers} workers, {millis} ms, Retry-After");
        let targets = [at_least("smallest share", 0.03), at_least("capacity", 0.9)];
        scenes.play(&scene, targets, |seed| {
            let mut model = Model::seeded(Server::Rejects(places), millis, seed);
            model.retry_after = Some(SECOND);
            (1..=3).for_each(|member| _ = model.join(workers, Off).run_until(5 * member));
            let share = model.run_until(150).smallest_share(60..150);
            [share, of_capacity(&model, 60..150)[0]]
        });
    }
    scenes.assert_met();
}

#[test]
fn few_rejected_records_release_their_batches() {
    let mut scenes = Scenes::default();
    for (records, bad, batch) in [(4_000, 10, 200), (4_000, 3, 500), (1_000, 8, 50)] {
        for retry_after in [None, Some(SECOND)] {
            let scene =
                format!("A: {bad} of {records} stored, batch {batch}, Retry-After {retry_after:?}");
            scenes.play(
                &scene,
                [below("left after 30 s", 1.0), NO_ATTEMPT],
                |seed| {
                    let mut model = with_bad_keys(seed, UNIQUE, 0.0, Trouble::Rejected);
                    (model.settings.batch, model.retry_after) = (Some(batch), retry_after);
                    let is_bad = |key: u32| {
                        key < bad * (records / bad)
                            && (key + seed as u32).is_multiple_of(records / bad)
                    };
                    model.script(Vec::from_iter(
                        (0..records).map(|key| (Timestamp::ZERO, key, is_bad(key))),
                    ));
                    let done = 30.0 * model.join(16, Off).run_until(30).rates(0..30).0;
                    [
                        f64::from(records - bad) - done.round(),
                        attempts_used(&model),
                    ]
                },
            );
        }
    }
    scenes.assert_met();
}
