//! Changes that should not matter to backlogs, live traffic and busy keys.

use super::member::Member;
use super::scenario::{Keys, MILLI, SECOND, Scenario};
use crate::support::invariance::{Change, differ, variant_seeds};
use crate::support::seeds::{assert_rare, selected_seeds};

/// Returns the time until all is done, and the live records' p99 wait, in seconds.
fn run(mut scenario: Scenario, change: Option<Change>) -> [f64; 2] {
    let (mut logs, mut start) = (scenario.logs(), 0);
    scenario.change = change;
    match change {
        Some(Change::EarlierIncident) => {
            let backlog = Scenario {
                keys: Keys::Many,
                backlog: 2.0,
                live: 0,
                ..scenario
            };
            let earlier = backlog.logs();
            start = Member::new(&backlog, &earlier).run().drain_time * 2 + 5 * SECOND;
            logs.iter_mut()
                .flatten()
                .for_each(|record| record.produced_at += start);
            for (log, earlier) in logs.iter_mut().zip(earlier) {
                log.splice(0..0, earlier);
            }
        }
        Some(Change::MorePartitions) => {
            for partition in 0..scenario.backlogged {
                let (even, odd) = logs[partition]
                    .iter()
                    .partition(|record| record.key % 2 == 0);
                logs[partition] = even;
                logs.insert(scenario.backlogged + partition, odd);
            }
            scenario.backlogged *= 2;
        }
        _ => {}
    }
    let outcome = Member::new(&scenario, &logs).run();
    [outcome.drain_time - start, outcome.live_p99()].map(|time| time as f64 / SECOND as f64)
}

fn matters(seed: u64, change: Change) -> bool {
    let mut scenario = Scenario::draw(seed);
    if let Keys::Overloaded(partitions) = &mut scenario.keys {
        // Each takes three workers.
        *partitions = scenario
            .backlogged
            .min(scenario.workers * scenario.batch / 8);
    }
    if change == Change::MorePartitions {
        // Live partitions must stay within their share of the workers, which halves.
        scenario.live_load /= 2.0;
    }
    matters_in(scenario, change)
}

fn matters_in(scenario: Scenario, change: Change) -> bool {
    let (one, other) = (run(scenario, None), run(scenario, Some(change)));
    let call = ((scenario.call_millis + scenario.linger_millis) * MILLI) as f64 / SECOND as f64;
    // It is chance whether a record just misses a fetch, and whether back-pressure leaves it in the client for its second.
    let differs = differ(one[0], other[0], call + 0.1) || differ(one[1], other[1], call + 1.0);
    if differs {
        println!("{one:.2?} without {change:?}, {other:.2?} with it: {scenario:?}");
    }
    differs
}

#[test]
#[ignore = "soak"]
fn changes_rarely_matter() {
    let seeds = selected_seeds().unwrap_or(0..1_000);
    assert_rare(variant_seeds(seeds.clone(), matters).len(), &seeds, 0.01);
}

#[test]
fn hot_keys_keep_their_priority() {
    for change in [
        Change::Rate,
        Change::Expiry,
        Change::Filter,
        Change::OneRejection,
    ] {
        for (is_pinned, batch, workers) in [(false, 1, 16), (true, 1, 16), (false, 8, 2)] {
            let scenario = Scenario {
                keys: Keys::Hot(0.06),
                backlog: 0.6,
                is_pinned,
                batch,
                workers,
                ..twelve_partitions()
            };
            assert!(!matters_in(scenario, change));
        }
    }
}

pub(super) fn twelve_partitions() -> Scenario {
    Scenario {
        backlogged: 12,
        live: 0,
        record_bytes: 1_000,
        call_millis: 20,
        batch: 1,
        linger_millis: 0,
        ..Scenario::draw(0)
    }
}

#[test]
fn overloaded_keys_are_deferred_after_a_backlog() {
    for (partitions, call_millis, record_bytes, workers) in [
        (6, 700, 10_000, 64),
        (12, 200, 30_000, 64),
        (12, 700, 30_000, 40),
    ] {
        let scenario = Scenario {
            keys: Keys::Overloaded(partitions),
            backlog: 6.0,
            record_bytes,
            workers,
            call_millis,
            ..twelve_partitions()
        };
        assert!(!matters_in(scenario, Change::EarlierIncident));
    }
}
