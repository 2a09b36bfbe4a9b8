//! A search for head-of-line blocking: the shipped scheduler and back-pressure, behind a model of librdkafka.
//!
//! All bounds are judged in each run, so that none is bought with another. `KEYWAY_SCENARIOS=0..500` selects the seeds of `loss_rate`.

mod client;
mod invariance;
mod member;
mod plain;
mod scenario;

use std::collections::{BTreeMap, HashMap};

use self::client::Sizes;
use self::member::Member;
use self::scenario::{BUDGET, BUFFER_BYTES, Keys, MILLI, REFILL_BYTES, Record, SECOND, Scenario};
use crate::support::seeds::{assert_rare, selected_seeds};

/// The time for the first fetches, which no limit on the throughput includes.
const STARTUP_TIME: u64 = 200 * MILLI;

/// The share of scenarios that may miss a bound.
const MAX_LOSS_RATE: f64 = 0.01;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Bound {
    /// The buffers keep their size, apart from one record for each partition. With the prefetch they keep the budget.
    Memory,
    /// A backlog that fits the buffers drains at 0.9 of what any schedule could do.
    Limit,
    /// A larger one drains at 0.9 of the rate of plain per-key queues.
    Plain,
    /// Live records start within 2 s, two calls and the linger time (p99).
    Latency,
    /// Each backlogged partition is served within as many refills as there are such partitions.
    Fairness,
    /// The log is downloaded 1.5 times, plus a prefetch and a fetch for each refill; 3 times with few or overloaded keys.
    Downloads,
}

/// Returns the time that the first route's workers need for all their records, and that of its longest key.
fn min_times(scenario: &Scenario, logs: &[Vec<Record>]) -> (u64, u64) {
    let mut by_key = HashMap::<_, u64>::default();
    for (partition, log) in logs
        .iter()
        .enumerate()
        .filter(|(at, _)| scenario.route_of(*at) == 0)
    {
        for record in log {
            *by_key.entry((partition, record.key)).or_default() += record.call_time;
        }
    }
    let all = by_key.values().sum::<u64>() / (scenario.workers * scenario.batch) as u64;
    (all, by_key.into_values().max().unwrap_or(0))
}

/// Returns the bounds that a scenario misses, and prints by which factor.
fn losses(scenario: &Scenario) -> Vec<Bound> {
    let logs = scenario.logs();
    let outcome = Member::new(scenario, &logs).run();
    let (bytes, records) = (
        scenario.buffered_bytes(),
        logs.iter().map(Vec::len).sum::<usize>(),
    );
    let (by_workers, by_key) = min_times(scenario, &logs);
    let slack = (2 * scenario.call_millis + scenario.linger_millis) * MILLI;
    let (throughput, best_time) = match scenario.keys {
        Keys::Overloaded(_) => (Bound::Limit, by_key),
        _ if scenario.backlog < 1.0 => {
            (Bound::Limit, by_workers.max(by_key) + STARTUP_TIME + slack)
        }
        _ => (Bound::Plain, plain::drain_time(scenario, &logs) + slack),
    };
    let (sizes, refill) = (Sizes::of(scenario), REFILL_BYTES / bytes);
    let has_few_keys = by_key > by_workers || matches!(scenario.keys, Keys::Few(..=100));
    let downloads = records * 3 / 2 + records.div_ceil(refill) * (sizes.prefetch + sizes.fetch);
    let ratio = |used: usize, max: usize| used as f64 / max as f64;
    let ratios = [
        (
            Bound::Memory,
            ratio(outcome.peak_buffered, BUFFER_BYTES / bytes + logs.len()),
        ),
        (Bound::Memory, ratio(outcome.peak_in_memory, BUDGET / bytes)),
        (
            throughput,
            0.9 * outcome.drain_time as f64 / best_time as f64,
        ),
        (
            Bound::Latency,
            outcome.live_p99() as f64 / (2 * SECOND + slack) as f64,
        ),
        (
            Bound::Fairness,
            ratio(outcome.max_overtaken, scenario.backlogged * refill),
        ),
        (
            Bound::Downloads,
            ratio(
                outcome.downloaded,
                downloads.max(3 * records * usize::from(has_few_keys)),
            ),
        ),
    ];
    let missed = Vec::from_iter(ratios.into_iter().filter(|(_, ratio)| *ratio > 1.0));
    if !missed.is_empty() {
        println!("{missed:.2?} {scenario:?}");
    }
    missed.into_iter().map(|(bound, _)| bound).collect()
}

/// The losses have few keys on 200 partitions, where one part of a fetch is larger than a partition's share of the buffers.
#[test]
fn only_known_losses() {
    let found = (0..100).flat_map(|seed| {
        losses(&Scenario::draw(seed))
            .into_iter()
            .map(move |bound| (seed, bound))
    });
    assert_eq!(
        Vec::from_iter(found),
        [4, 89, 98].map(|seed| (seed, Bound::Downloads))
    );
}

/// Workers are idle and partitions await refills, as beside overloaded keys. But deferring a key would gain nothing.
#[test]
fn backlog_of_few_keys_is_not_read_again() {
    for (keys, backlogged, call_millis, record_bytes) in [
        (100, 48, 20, 1_000),
        (100, 48, 200, 1_000),
        (100, 12, 200, 4_000),
        (30, 12, 50, 1_000),
        (50, 6, 700, 10_000),
    ] {
        let scenario = Scenario {
            keys: Keys::Few(keys),
            backlogged,
            backlog: 5.0,
            record_bytes,
            compression: 1,
            workers: 128,
            is_pinned: false,
            call_millis,
            ..invariance::twelve_partitions()
        };
        let logs = scenario.logs();
        let downloaded = Member::new(&scenario, &logs).run().downloaded;
        let ratio = downloaded as f64 / logs.iter().map(Vec::len).sum::<usize>() as f64;
        assert!(ratio <= 1.5, "{ratio:.2} times: {scenario:?}");
    }
}

#[test]
#[ignore = "soak"]
fn loss_rate() {
    let seeds = selected_seeds().unwrap_or(0..2_000);
    let (count, mut lost, mut by_bound) = (seeds.end - seeds.start, 0, BTreeMap::<_, u64>::new());
    for seed in seeds.clone() {
        let losses = losses(&Scenario::draw(seed));
        lost += usize::from(!losses.is_empty());
        for bound in losses {
            *by_bound.entry(bound).or_default() += 1;
        }
    }
    println!("lost {lost} of {count} scenarios: {by_bound:?}");
    assert_eq!(by_bound.get(&Bound::Memory), None);
    assert_rare(lost, &seeds, MAX_LOSS_RATE);
}
