//! With `Retry::strict`, each error of a call for one record uses an attempt.

use std::collections::BTreeMap;
use std::ops::Range;

use keyway_tests::random::Random;

use crate::draw::{Trouble, interruptions, one_in};
use crate::process::{run, seeds};
use crate::scenario::{Call, Error, Interruption, Results, Scenario};

/// The runner's dead letters are limited to this many in a row.
const DEAD_LETTER_LIMIT: usize = 20;

/// `remember_failures` stores the attempts of this many records of a partition.
const REMEMBERED: usize = 128;

fn draw(seed: u64) -> Scenario {
    let random = &mut Random::of(!seed);
    let mut scenario = random.pick(&Trouble::ALL).draw(seed);
    let member = &mut scenario.member;
    (member.is_strict, scenario.lists_calls) = (true, true);
    member.attempts = Some(random.pick(&[1, 2, 3, 3, 5]));
    member.obeys_cancellation = one_in(random, 3);
    // A call that outlasts a revoke has lost its partition.
    member.timeout = 8.0;
    scenario.interruptions = one_in(random, 2).then_some(interruptions(random));
    if let Some(outages) = &mut scenario.service.outages {
        let error = outages.response.error;
        outages.response.error =
            random.pick(&[error, error, error, Error::Unavailable, Error::Overloaded]);
        outages.length_of_last = outages.length_of_last.min(120.0);
        outages.length = outages.length.min(120.0);
    }
    scenario.seconds = 400.0;
    scenario
}

/// Returns false for the cases that the manual lists.
fn must_count(call: &Call) -> bool {
    let errors = [
        Error::Plain,
        Error::BadGateway,
        Error::Bare503,
        Error::ConnectionLost,
    ];
    call.size == 1 && call.error.is_some_and(|error| errors.contains(&error))
}

/// How many errors were checked, to show that the scenarios occurred.
#[derive(Debug, Default)]
struct Coverage {
    errors: usize,
    during_restarts: usize,
    during_rebalances: usize,
}

fn check(scenario: &Scenario, results: &Results, coverage: &mut Coverage) -> Result<(), String> {
    let member = scenario.member;
    let may_repeat_last =
        member.limits_dead_letters && results.dead_letters.len() >= DEAD_LETTER_LIMIT;
    let mut by_record = BTreeMap::<_, Vec<_>>::new();
    for call in &results.calls {
        by_record.entry(call.record).or_default().push(call);
    }
    let failed = by_record.values().filter(|calls| calls[0].error.is_some());
    let keeps_count = member.remembers_failures && failed.count() <= REMEMBERED;
    let is_complete = results.healthy_left + results.bad_left == 0;
    for (record, calls) in by_record {
        let counted = calls
            .iter()
            .enumerate()
            .filter(|(_, call)| must_count(call));
        for (index, call) in counted {
            let is_last = Some(call.attempt) == member.attempts;
            let is_right = match calls.get(index + 1) {
                Some(_) if is_last => may_repeat_last,
                Some(next) if next.assignment != call.assignment && !keeps_count => true,
                Some(next) => next.attempt == call.attempt + 1,
                None if is_complete => is_last && results.dead_letters.contains(&record),
                None => true,
            };
            if !is_right {
                return Err(format!("call {index} of {calls:?}"));
            }
            coverage.errors += 1;
            match scenario
                .interruptions
                .filter(|_| call.was_interrupted && is_last)
            {
                Some(it) if it.kind == Interruption::Restart => coverage.during_restarts += 1,
                Some(_) => coverage.during_rebalances += 1,
                None => {}
            }
        }
    }
    Ok(())
}

fn assert_exact(seeds: Range<u64>) -> Coverage {
    let (scenarios, mut coverage) = (Vec::from_iter(seeds.map(draw)), Coverage::default());
    let failures = scenarios
        .iter()
        .zip(run(&scenarios))
        .filter_map(|(scenario, results)| {
            let error = check(scenario, &results, &mut coverage).err()?;
            Some(format!("{}: {error}", serde_json::json!(scenario)))
        });
    let failures = Vec::from_iter(failures);
    println!("{coverage:?} in {} scenarios", scenarios.len());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    coverage
}

#[test]
fn each_error_uses_an_attempt() {
    assert!(assert_exact(0..8).errors > 0);
}

#[test]
#[ignore = "policy"]
fn each_error_uses_an_attempt_in_many_scenarios() {
    let coverage = assert_exact(seeds(0..1_000));
    assert!(coverage.during_restarts > 0 && coverage.during_rebalances > 0);
}
