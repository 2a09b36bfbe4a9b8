//! The balancer with simulated children and time, under plain retries: five attempts, and no circuit breaker.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// Times are in milliseconds.
const MINUTE: u64 = 60_000;

#[derive(Clone, Copy, Debug)]
struct Traffic {
    concurrency: u32,
    batch: usize,
    records: u64,
    /// The time between two records; 0 for a backlog.
    gap: u64,
    /// How many of the first records arrive at once.
    burst: u64,
}

/// A backlog, and then traffic that gives up its last record within five minutes.
fn all_traffic() -> impl Iterator<Item = Traffic> {
    let pools = [(1, 1), (1, 8), (2, 1), (16, 1), (16, 8), (200, 1)];
    pools.into_iter().flat_map(|(concurrency, batch)| {
        [(2_000, 0), (1_400, 200), (14, 20_000)].map(|(records, gap)| Traffic {
            concurrency,
            batch,
            records,
            gap,
            burst: 0,
        })
    })
}

fn steady(concurrency: u32, records: u64, gap: u64) -> Traffic {
    Traffic {
        concurrency,
        batch: 1,
        records,
        gap,
        burst: 0,
    }
}

/// The first two calls overlap, which shows that the program can run twice.
fn with_two_children(traffic: Traffic) -> Traffic {
    Traffic {
        burst: traffic.batch as u64,
        ..traffic
    }
}

#[derive(Debug, Default)]
struct Totals {
    starts: u32,
    replaced: Vec<u32>,
    given_up: u64,
}

/// `fails` gets the child's number, which counts from 1, the record and the time. A failed call takes 2 ms, and any other 100.
fn simulate(traffic: Traffic, fails: impl FnMut(u32, u64, u64) -> bool) -> Totals {
    simulate_with(Policy::Balancer, traffic, fails)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Policy {
    Balancer,
    /// A plain pool: each call takes the most recently used child.
    Lifo,
}

fn simulate_with(
    policy: Policy,
    traffic: Traffic,
    mut fails: impl FnMut(u32, u64, u64) -> bool,
) -> Totals {
    let (mut balancer, mut totals, epoch) =
        (Balancer::default(), Totals::default(), Instant::now());
    let arrival = |record: u64| record.saturating_sub(traffic.burst) * traffic.gap;
    let mut due = BTreeSet::from_iter((0..traffic.records).map(|record| (arrival(record), record)));
    let mut idle: Vec<(u32, Option<Streak>, Instant)> = Vec::new();
    let (mut busy, mut attempts, mut time) = (BTreeMap::new(), BTreeMap::new(), 0);
    let concurrency = traffic.concurrency;
    loop {
        let load = Load {
            calls: busy.len() + 1,
            concurrency,
        };
        let next_end = busy.keys().next().map_or(u64::MAX, |&(end, _)| end);
        let next_start = due.first().map(|(at, _)| time.max(*at));
        if let Some(start) =
            next_start.filter(|at| *at < next_end && load.calls <= concurrency as usize)
        {
            time = start;
            let count = due.range(..(time + 1, 0)).take(traffic.batch).count();
            let ids = Vec::from_iter((0..count).filter_map(|_| Some(RecordId(due.pop_first()?.1))));
            let children = idle
                .iter_mut()
                .enumerate()
                .map(|(index, (_, streak, used_at))| IdleChild {
                    index,
                    used_at: *used_at,
                    streak: streak.as_mut(),
                });
            let choice = match policy {
                Policy::Balancer => {
                    balancer.choose(children, &ids, load, epoch + Duration::from_millis(time))
                }
                Policy::Lifo => children
                    .len()
                    .checked_sub(1)
                    .map_or(Choice::Start, Choice::Use),
            };
            let (child, streak) = match choice {
                Choice::Use(index) => {
                    let (child, streak, _) = idle.remove(index);
                    (child, streak)
                }
                choice => {
                    if let Choice::Replace(index)
                    | Choice::Spare {
                        evicts: Some(index),
                    } = choice
                    {
                        totals.replaced.push(idle.remove(index).0);
                    }
                    totals.starts += 1;
                    (
                        totals.starts,
                        Some(Streak::of_new_child(epoch + Duration::from_millis(time))),
                    )
                }
            };
            assert!(idle.len() + load.calls <= concurrency as usize);
            let outcomes = Vec::from_iter(ids.iter().map(|id| {
                if fails(child, id.0, time) {
                    Outcome::Retry { after: None }
                } else {
                    Outcome::Done
                }
            }));
            let duration = if outcomes.iter().all(is_retryable_failure) {
                2
            } else {
                100
            };
            busy.insert((time + duration, child), (streak, ids, outcomes, choice));
            continue;
        }
        let Some(((end, child), (mut streak, ids, outcomes, choice))) = busy.pop_first() else {
            return totals;
        };
        time = end;
        if choice.is_failed_spare(&outcomes) {
            due.extend(ids.iter().map(|id| (time, id.0)));
            continue;
        }
        if policy == Policy::Balancer
            && balancer.record(
                &mut streak,
                &ids,
                &outcomes,
                load,
                epoch + Duration::from_millis(time),
            )
        {
            totals.replaced.push(child);
        } else {
            idle.push((child, streak, epoch + Duration::from_millis(time)));
        }
        for (id, _) in ids
            .iter()
            .zip(outcomes)
            .filter(|(_, outcome)| is_retryable_failure(outcome))
        {
            let used = attempts.entry(id.0).or_insert(0_u32);
            *used += 1;
            if *used == 5 {
                totals.given_up += 1;
            } else {
                due.insert((time + (500_u64 << *used), id.0));
            }
        }
    }
}

fn only_idle(streak: &mut Option<Streak>, used_at: Instant) -> impl Iterator<Item = IdleChild<'_>> {
    std::iter::once(IdleChild {
        index: 0,
        used_at,
        streak: streak.as_mut(),
    })
}

#[test]
fn broken_child_costs_few_records() {
    for traffic in all_traffic().filter(|traffic| traffic.concurrency > 1) {
        let mut broken = None;
        let totals = simulate(with_two_children(traffic), |child, record, _| {
            broken = broken.or((record == 9).then_some(child));
            broken == Some(child)
        });
        // One record at a time needs two of them for a long streak.
        let given_up = if traffic.gap > 15_000 { 2 } else { 0 };
        assert_eq!(totals.given_up, given_up, "{traffic:?}");
        let evicted = totals
            .replaced
            .iter()
            .filter(|child| broken != Some(**child));
        assert!(
            evicted.count() <= usize::from(traffic.concurrency == 2),
            "{traffic:?}: {totals:?}"
        );
    }
}

/// A burst starts 16 children, of which few are needed afterwards.
fn after_a_burst(gap: u64) -> Traffic {
    Traffic {
        burst: 100,
        ..steady(16, 200, gap)
    }
}

/// After an outage, each child fails once or twice before it has reconnected.
#[test]
fn stale_children_cost_no_more_than_in_a_plain_pool() {
    for (gap, failures) in [(70, 1), (1_300, 1), (20_000, 1), (70, 2), (20_000, 2)] {
        for outage in [0, 500, 2_000, 5_000, 14_000] {
            let [ours, plain] = [Policy::Balancer, Policy::Lifo].map(|policy| {
                let (mut calls, begins_at) = ([0; 17], gap.max(2_000));
                let totals = simulate_with(policy, after_a_burst(gap), |child, _, time| {
                    let calls = calls.get_mut(child as usize).filter(|_| time >= begins_at);
                    let is_stale = calls.is_some_and(|calls| {
                        *calls += 1;
                        *calls <= failures
                    });
                    is_stale || (begins_at..begins_at + outage).contains(&time)
                });
                (
                    totals.given_up,
                    calls.iter().filter(|calls| **calls > 0).count(),
                )
            });
            assert!(
                ours.0 <= plain.0 && ours.1 <= plain.1,
                "gap {gap}, outage {outage}: {ours:?}, {plain:?}"
            );
        }
    }
}

/// The burst ends after 0.7 s, with a success or with a bad record. Then each of its children is stale.
#[test]
fn retry_stays_after_a_burst() {
    for (gap, bad_record) in [(900, None), (900, Some(99)), (60_000, Some(99))] {
        let (mut reconnected, mut failures) = (BTreeSet::new(), 0);
        let traffic = Traffic {
            records: 102,
            ..after_a_burst(gap)
        };
        let totals = simulate(traffic, |child, record, _| {
            let is_stale = record > 100 && child <= 16 && reconnected.insert(child);
            failures += u32::from(is_stale);
            is_stale || bad_record == Some(record)
        });
        assert_eq!(
            totals.given_up,
            u64::from(bad_record.is_some()),
            "gap {gap}"
        );
        assert!(failures <= 2, "gap {gap}, {bad_record:?}: {failures}");
    }
}

#[test]
fn new_records_stay_after_a_burst() {
    let mut reconnected = BTreeSet::new();
    let traffic = Traffic {
        burst: 16,
        ..steady(16, 30, 150)
    };
    simulate(traffic, |child, record, _| {
        record > 16 && reconnected.insert(child)
    });
    assert!(reconnected.len() <= 2, "{reconnected:?}");
}

/// Only the first child can connect, as after a password rotation.
#[test]
fn bad_records_do_not_cost_the_working_child() {
    for (gap, bad) in [
        (1_300, 1),
        (20_000, 1),
        (20_000, 3),
        (1_300, 15),
        (20_000, 15),
    ] {
        let totals = simulate(steady(16, 30, gap), |child, record, _| {
            child > 1 || (5..5 + bad).contains(&record)
        });
        assert!(
            totals.given_up == bad && !totals.replaced.contains(&1),
            "gap {gap}: {totals:?}"
        );
    }
}

#[test]
fn start_in_an_outage_stays_on_one_child() {
    let (mut used, mut reused) = (BTreeSet::new(), BTreeSet::new());
    simulate(after_a_burst(20_000), |child, record, _| {
        // A spare gets only one call.
        reused.extend((record > 100 && !used.insert(child)).then_some(child));
        true
    });
    assert_eq!(reused.len(), 1, "{reused:?}");
}

#[test]
fn broken_child_gets_no_call_while_another_is_free() {
    let mut failures = 0;
    simulate(after_a_burst(20_000), |child, record, _| {
        failures += u32::from(record > 100 && child > 10);
        child > 10
    });
    assert_eq!(failures, 0);
}

#[test]
fn bad_records_reach_no_dormant_child() {
    let mut old_children = BTreeSet::new();
    let totals = simulate(after_a_burst(20_000), |child, record, _| {
        old_children.extend((record > 100 && child <= 16).then_some(child));
        record > 100 && record % 4 == 0
    });
    assert_eq!(old_children.len(), 1);
    assert_eq!((totals.starts, totals.given_up), (16, 24));
}

#[test]
fn broken_child_among_idle_ones_is_left() {
    for gap in [70, 1_000, 20_000] {
        let mut broken = None;
        let totals = simulate(after_a_burst(gap), |child, record, _| {
            broken = broken.or((record == 150).then_some(child));
            broken == Some(child)
        });
        assert!(totals.given_up <= 2, "gap {gap}: {totals:?}");
        assert!(
            gap > 15_000 || totals.given_up == 0,
            "gap {gap}: {totals:?}"
        );
    }
}

#[test]
fn spares_that_cannot_connect_evict_one_idle_child() {
    let mut used = BTreeSet::new();
    let totals = simulate(after_a_burst(20_000), |child, record, _| {
        used.extend((record > 100 && child <= 16).then_some(child));
        child > 16 || (110..150).contains(&record)
    });
    assert_eq!(
        (totals.given_up, totals.replaced.len(), used.len()),
        (40, 1, 1),
        "{totals:?}"
    );
}

#[test]
fn children_that_only_skipped_become_dormant() {
    let (mut balancer, start, ids) = (Balancer::default(), Instant::now(), [RecordId(1)]);
    let (load, now) = (
        Load {
            calls: 1,
            concurrency: 2,
        },
        start + 2 * DORMANT_AFTER,
    );
    let mut streaks = [(); 2].map(|()| Some(Streak::of_new_child(start)));
    for streak in &mut streaks {
        balancer.record(streak, &[RecordId(0)], &[Outcome::Skip], load, start);
    }
    balancer.record(
        &mut streaks[1],
        &ids,
        &[Outcome::Retry { after: None }],
        load,
        now,
    );
    let idle = streaks
        .iter_mut()
        .enumerate()
        .map(|(index, streak)| IdleChild {
            index,
            used_at: [start, now][index],
            streak: streak.as_mut(),
        });
    assert_eq!(balancer.choose(idle, &ids, load, now), Choice::Use(1));
}

#[test]
fn five_minute_outage_starts_few_children() {
    for traffic in all_traffic() {
        let totals = simulate(traffic, |_, _, time| time < 5 * MINUTE);
        assert_eq!(totals.given_up, traffic.records);
        let needed = if traffic.gap == 0 {
            traffic.concurrency
        } else {
            traffic.concurrency.min(3)
        };
        assert!(totals.starts <= needed + 5, "{traffic:?}: {totals:?}");
    }
}

#[test]
fn bad_records_start_few_children() {
    for traffic in all_traffic() {
        for (bad, period) in [(1, 10), (1, 2), (400, 800)] {
            let totals = simulate(traffic, |_, record, _| record % period < bad);
            assert!(
                totals.starts <= traffic.concurrency + 5,
                "{traffic:?}: {totals:?}"
            );
        }
    }
}

#[test]
fn brief_outages_replace_no_child() {
    for traffic in all_traffic() {
        let totals = simulate(traffic, |_, _, time| time % 7_000 < 500);
        assert!(totals.replaced.is_empty(), "{traffic:?}: {totals:?}");
    }
}

#[test]
fn recovery_replaces_no_child() {
    let (mut balancer, start) = (Balancer::default(), Instant::now());
    let load = Load {
        calls: 2,
        concurrency: 2,
    };
    let at = |second| start + Duration::from_secs(second);
    let [mut first, mut second] = [(); 2].map(|()| Some(Streak::of_new_child(start)));
    let failure = [Outcome::Retry { after: None }];
    for time in 0..20 {
        balancer.record(&mut first, &[RecordId(1)], &failure, load, at(time));
        balancer.record(
            &mut second,
            &[RecordId(2 + time % 10)],
            &failure,
            load,
            at(time),
        );
    }
    balancer.record(&mut first, &[RecordId(1)], &[Outcome::Done], load, at(20));
    for (time, expected) in (21..).zip([
        Choice::Use(0),
        Choice::Use(0),
        Choice::Use(0),
        Choice::Replace(0),
    ]) {
        let idle = only_idle(&mut second, at(time));
        assert_eq!(
            balancer.choose(idle, &[RecordId(2)], load, at(time)),
            expected
        );
        balancer.record(&mut second, &[RecordId(2)], &failure, load, at(time));
    }
}

/// A child fails a call each 10 ms, and another handles its record. Returns the time until it is replaced.
fn time_until_replaced(start_time: Duration) -> Option<Duration> {
    let (mut balancer, start) = (Balancer::default(), Instant::now());
    let load = Load {
        calls: 2,
        concurrency: 2,
    };
    let (mut streak, ready) = (Some(Streak::of_new_child(start)), start + start_time);
    balancer.record(&mut streak, &[RecordId(0)], &[Outcome::Done], load, ready);
    let failure = [Outcome::Retry { after: None }];
    (1..10_000).find_map(|call| {
        let (ids, now) = ([RecordId(call)], ready + Duration::from_millis(10 * call));
        let is_replaced = balancer.record(&mut streak, &ids, &failure, load, now)
            || balancer.choose(only_idle(&mut streak, now), &ids, load, now) != Choice::Use(0);
        balancer.record(&mut None, &ids, &[Outcome::Done], load, now);
        is_replaced.then(|| now - ready)
    })
}

#[test]
fn slow_start_delays_the_replacement() {
    let times = [0, 3].map(|seconds| time_until_replaced(Duration::from_secs(seconds)));
    assert_eq!(times, [100, 9_030].map(Duration::from_millis).map(Some));
}

#[test]
fn few_failures_wake_no_dormant_child() {
    let (mut balancer, start) = (Balancer::default(), Instant::now());
    let load = Load {
        calls: 1,
        concurrency: 3,
    };
    let (mut streak, now) = (None, start + 2 * DORMANT_AFTER);
    let failures_until_dormant = (1..100).find(|call| {
        let (ids, failure) = ([RecordId(*call)], [Outcome::Retry { after: None }]);
        balancer.record(&mut streak, &ids, &failure, load, now);
        balancer.record(&mut None, &ids, &[Outcome::Done], load, now);
        let dormant = IdleChild {
            index: 1,
            used_at: start,
            streak: None,
        };
        let idle = std::iter::once(dormant).chain(only_idle(&mut streak, now));
        balancer.choose(idle, &ids, load, now) == Choice::Use(1)
    });
    assert_eq!(failures_until_dormant, Some(10));
}

#[test]
fn program_that_ran_alone_gets_no_spare() {
    for bad in [0..30, 5..30] {
        let totals = simulate(steady(16, 40, 20_000), |_, record, _| bad.contains(&record));
        assert_eq!(totals.starts, 1);
    }
}

#[test]
fn bad_records_never_restart_the_only_child() {
    let totals = simulate(steady(1, 180, MINUTE), |_, record, _| record % 3 == 0);
    assert_eq!((totals.given_up, totals.replaced.len()), (60, 0));
}

#[test]
fn bad_records_between_successes_replace_no_child() {
    for concurrency in [1, 2, 16] {
        let totals = simulate(steady(concurrency, 1_000, 200), |_, record, _| {
            record % 100 == 0
        });
        assert_eq!((totals.given_up, totals.replaced.len()), (10, 0));
    }
}

#[test]
fn few_bad_records_beside_successes_replace_no_child() {
    let (mut balancer, mut streak, start) = (Balancer::default(), None, Instant::now());
    let load = Load {
        calls: 2,
        concurrency: 2,
    };
    for call in 0..25 {
        let (ids, now) = ([RecordId(call % 5)], start + Duration::from_secs(call));
        assert_eq!(
            balancer.choose(only_idle(&mut streak, now), &ids, load, now),
            Choice::Use(0)
        );
        balancer.record(
            &mut streak,
            &ids,
            &[Outcome::Retry { after: None }],
            load,
            now,
        );
        balancer.record(&mut None, &[RecordId(99)], &[Outcome::Done], load, now);
    }
}

#[test]
fn start_that_helped_has_no_backoff() {
    // All children break every 20 s, which is sooner than a backoff would end.
    let mut started_in = BTreeMap::new();
    let totals = simulate(with_two_children(steady(2, 350, 200)), |child, _, time| {
        let period = time / 20_000;
        *started_in.entry(child).or_insert(period) < period
    });
    assert_eq!(totals.given_up, 0);
    assert!(totals.replaced.len() >= 3, "{totals:?}");
}

#[test]
fn children_that_an_outage_broke_are_replaced() {
    for concurrency in [2, 16] {
        let (mut broken, mut recovered_at) = (BTreeSet::new(), None);
        simulate(
            with_two_children(steady(concurrency, 600, 1_000)),
            |child, _, time| {
                if time < 7 * MINUTE {
                    broken.insert(child);
                } else if !broken.contains(&child) {
                    recovered_at.get_or_insert(time);
                }
                broken.contains(&child)
            },
        );
        assert!(
            recovered_at.is_some_and(|time| time <= 8 * MINUTE),
            "{recovered_at:?}"
        );
    }
}

#[test]
fn false_evidence_replaces_few_children() {
    // Each record fails on the child that gets it first.
    // Five minutes allow two periods' replacements, and a speculative start a minute.
    let max = 2 * MIN_REPLACEMENTS_PER_PERIOD as usize + 5;
    for concurrency in [2, 4] {
        let mut first = [None; 70];
        let totals = simulate(
            with_two_children(steady(concurrency, 70, 4_000)),
            |child, record, _| *first[record as usize].get_or_insert(child) == child,
        );
        assert!(
            (1..=max).contains(&totals.replaced.len()),
            "{concurrency}: {totals:?}"
        );
    }
}

#[test]
fn deliberate_responses_neither_start_nor_end_a_streak() {
    let (load, now) = (
        Load {
            calls: 1,
            concurrency: 1,
        },
        Instant::now(),
    );
    let outcomes = [
        Outcome::Overloaded(None, "busy".into()),
        Outcome::Postpone(Duration::ZERO),
        Outcome::DeadLetter("invalid".into()),
        Outcome::Skip,
    ];
    for (mut streak, calls) in [(None, None), (Some(Streak::new(now, true)), Some(0))] {
        Balancer::default().record(
            &mut streak,
            &[0, 1, 2, 3].map(RecordId),
            &outcomes,
            load,
            now,
        );
        assert_eq!(streak.map(|streak| streak.calls), calls);
    }
}

#[test]
fn healthy_part_of_a_failed_batch_is_no_evidence() {
    let (mut balancer, mut streak, now) = (Balancer::default(), None, Instant::now());
    let load = Load {
        calls: 1,
        concurrency: 4,
    };
    let failures = [(); 2].map(|()| Outcome::Retry { after: None });
    balancer.record(&mut streak, &[0, 1].map(RecordId), &failures, load, now);
    let evidence = streak.expect("a streak").evidence;
    for (record, expected) in [(0, false), (1, true)] {
        balancer.record(&mut None, &[RecordId(record)], &[Outcome::Done], load, now);
        assert_eq!(evidence.is_set(), expected);
    }
}

/// A child takes `start_time` for its first response, and then fails a record each second. Returns the failures before its spare.
fn failures_until_spare(
    mut balancer: Balancer,
    start: Instant,
    start_time: Duration,
) -> Option<u64> {
    balancer.has_run_several = true;
    let (mut streak, ids) = (Some(Streak::of_new_child(start)), [RecordId(1)]);
    let load = Load {
        calls: 1,
        concurrency: 4,
    };
    balancer.record(
        &mut streak,
        &ids,
        &[Outcome::Done],
        load,
        start + start_time,
    );
    (1..10_000).find(|second| {
        let now = start + start_time + Duration::from_secs(*second);
        balancer.record(
            &mut streak,
            &ids,
            &[Outcome::Retry { after: None }],
            load,
            now,
        );
        balancer.choose(only_idle(&mut streak, now), &ids, load, now) != Choice::Use(0)
    })
}

#[test]
fn slow_start_delays_the_spare() {
    let failures = [0, 20].map(|seconds| {
        failures_until_spare(
            Balancer::default(),
            Instant::now(),
            Duration::from_secs(seconds),
        )
    });
    assert_eq!(failures, [Some(10), Some(201)]);
}

#[test]
fn spare_that_did_not_respond_is_not_started_again() {
    let (mut balancer, start) = (Balancer::default(), Instant::now());
    balancer.record_failed_start(start);
    assert_eq!(
        failures_until_spare(balancer, start, Duration::ZERO),
        Some(MAX_BACKOFF.as_secs())
    );
}
