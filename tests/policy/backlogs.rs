//! Bad records in a backlog never stop a route for good.

use std::ops::Range;

use keyway_tests::random::Random;

use crate::draw::{COMMAND, backlog, bad_records, features, interruptions, one_in, one_outage};
use crate::process::{run, seeds};
use crate::scenario::{
    Breaker, Delay, Error, Interruption, Interruptions, Member, Pattern, Response, Results,
    Scenario,
};

/// The share of the backlogs that may be [slow](is_slow).
const SLOW_SHARE: f64 = 0.02;

/// Draws a backlog in which each key meets several bad records, for a member with a breaker and no limits on dead letters.
fn draw(seed: u64) -> (Scenario, Random) {
    let mut random = Random::of(seed);
    let keys = random.pick(&[5, 6, 8, 12, 20, 30, 50, 100, 200]);
    let mut scenario = backlog(seed, (keys * 150).min(8_000), keys);
    scenario.traffic.partitions = random.pick(&[1, 4]);
    scenario.service.latency = random.pick(&[0.01, 0.01, 0.05, 0.2]);
    scenario.service.bad_records = bad_records(
        Pattern::Share(random.pick(&[0.01, 0.02, 0.03, 0.03])),
        random.pick(&[Error::Plain, Error::Plain, Error::BadGateway]),
        random.pick(&[Delay::None, Delay::Usual]),
    );
    scenario.member = Member {
        attempts: Some(random.pick(&[3, 5, 5, 10])),
        breaker: Some(random.pick(&[Breaker::Library, Breaker::Command])),
        limits_dead_letters: false,
        ..features(&mut random, COMMAND)
    };
    scenario.seconds = 6.0 * 3_600.0;
    (scenario, random)
}

/// Runs the scenarios, and asserts that each healthy record succeeds.
#[track_caller]
fn assert_all_end(scenarios: &[Scenario]) -> Vec<Results> {
    let results = run(scenarios);
    let pairs = scenarios.iter().zip(&results);
    let failed = pairs.filter(|(_, it)| it.healthy_left + it.healthy_dead_letters > 0);
    let failed = Vec::from_iter(failed.map(|(scenario, it)| {
        let (left, dead) = (it.healthy_left, it.healthy_dead_letters);
        format!(
            "{left} left, {dead} given up: {}",
            serde_json::json!(scenario)
        )
    }));
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    results
}

fn is_slow(results: &Results, without_breaker: &Results) -> bool {
    results.healthy_until > 3.0 * without_breaker.healthy_until + 60.0
}

fn assert_end_in_time(seeds: Range<u64>) {
    let mut scenarios = Vec::from_iter(seeds.map(|seed| draw(seed).0));
    let results = assert_all_end(&scenarios);
    for scenario in &mut scenarios {
        scenario.member.breaker = None;
    }
    let pairs = results.iter().zip(run(&scenarios)).zip(&scenarios);
    let slow = pairs.filter(|((own, plain), _)| is_slow(own, plain));
    let slow = Vec::from_iter(slow.map(|((own, plain), scenario)| {
        let (own, plain) = (own.healthy_until, plain.healthy_until);
        format!(
            "{own:.0} s against {plain:.0} s in {}",
            serde_json::json!(scenario)
        )
    }));
    println!(
        "{} of {} are slow\n{}",
        slow.len(),
        scenarios.len(),
        slow.join("\n")
    );
    assert!(slow.len() as f64 <= SLOW_SHARE * scenarios.len() as f64);
}

#[test]
#[ignore = "policy"]
fn backlogs_end_in_time() {
    assert_end_in_time(seeds(0..200));
}

#[test]
#[ignore = "policy"]
fn backlogs_end_under_dead_letter_limits() {
    let draw = |seed| {
        let (mut scenario, mut random) = draw(seed);
        scenario.member.limits_dead_letters = true;
        scenario.member.breaker.take_if(|_| one_in(&mut random, 4));
        if let Some(bad) = &mut scenario.service.bad_records {
            let error = bad.response.error;
            bad.response.error = random.pick(&[error, error, Error::GiveUp, Error::DeadLetter]);
        }
        scenario
    };
    assert_all_end(&Vec::from_iter(seeds(0..200).map(draw)));
}

#[test]
#[ignore = "policy"]
fn backlogs_end_across_restarts_and_rebalances() {
    let draw = |seed| {
        let (mut scenario, mut random) = draw(seed);
        scenario.interruptions = Some(interruptions(&mut random));
        scenario.member = Member {
            has_tenants: false,
            limits_dead_letters: one_in(&mut random, 2),
            remembers_failures: one_in(&mut random, 4),
            ..scenario.member
        };
        scenario
    };
    assert_all_end(&Vec::from_iter(seeds(0..200).map(draw)));
}

/// Nothing tells these from an outage, so only overdue probes end them.
#[test]
#[ignore = "policy"]
fn backlogs_with_many_bad_records_end() {
    let draw = |seed| {
        let (mut scenario, mut random) = draw(seed);
        scenario.traffic.records = (scenario.traffic.keys * 30).min(1_500);
        scenario.service.bad_records = bad_records(
            Pattern::Share(random.pick(&[0.03, 0.1, 0.2, 0.2])),
            random.pick(&[Error::Plain, Error::Plain, Error::BadGateway]),
            random.pick(&[Delay::None, Delay::Usual, Delay::Timeout]),
        );
        scenario.interruptions = Some(interruptions(&mut random));
        scenario.seconds = 7.0 * 24.0 * 3_600.0;
        scenario
    };
    assert_all_end(&Vec::from_iter(seeds(0..500).map(draw)));
}

/// Every member gets its partitions anew, and keeps what it knows of the outage.
#[test]
fn join_in_an_outage_gives_up_nothing() {
    let scenario = |seed| {
        let mut scenario = backlog(seed, 1_200, 60);
        let (error, delay) = (Error::Plain, Delay::Usual);
        scenario.traffic.partitions = 3;
        scenario.service.outages = Some(one_outage(0.2, 115.0, Response { error, delay }));
        scenario.interruptions = Some(Interruptions {
            kind: Interruption::EagerRebalance,
            every: 10.0,
            count: 1,
        });
        scenario
    };
    assert_all_end(&[1, 2].map(scenario));
}
