//! The balancer with simulated children and time, under plain retries: five attempts, and no circuit breaker.

use std::collections::{BTreeMap, BTreeSet};

use keyway::Failure;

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

#[derive(Debug, Default, PartialEq)]
struct Totals {
    starts: u32,
    throttled: Vec<u32>,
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
    let mut idle: Vec<(u32, Health)> = Vec::new();
    let at = |time| epoch + Duration::from_millis(time);
    let (mut busy, mut attempts, mut time) = (BTreeMap::new(), BTreeMap::new(), 0);
    let concurrency = traffic.concurrency;
    loop {
        let next_end = busy.keys().next().map_or(u64::MAX, |&(end, _)| end);
        let next_start = due.first().map(|(at, _)| time.max(*at));
        if let Some(start) =
            next_start.filter(|at| *at < next_end && busy.len() < concurrency as usize)
        {
            time = start;
            let count = due.range(..(time + 1, 0)).take(traffic.batch).count();
            let ids = Vec::from_iter((0..count).filter_map(|_| Some(RecordId(due.pop_first()?.1))));
            let children = idle.iter().map(|(_, health)| health).enumerate().rev();
            let index = match policy {
                Policy::Balancer => balancer.choose(children, &ids, at(time)),
                Policy::Lifo => idle.len().checked_sub(1),
            };
            let (child, mut health) = index.map(|index| idle.remove(index)).unwrap_or_else(|| {
                totals.starts += 1;
                (totals.starts, Health::new(at(time)))
            });
            balancer.begin_call(&mut health, &ids, at(time));
            let outcomes = Vec::from_iter(ids.iter().map(|id| {
                if fails(child, id.0, time) {
                    Outcome::Failed("again".into())
                } else {
                    Outcome::Done
                }
            }));
            let duration = if outcomes.iter().all(is_retryable_failure) {
                2
            } else {
                100
            };
            busy.insert((time + duration, child), (health, ids, outcomes, false));
            continue;
        }
        let Some(((end, child), (mut health, ids, outcomes, is_throttled))) = busy.pop_first()
        else {
            return totals;
        };
        time = end;
        if policy == Policy::Balancer
            && !is_throttled
            && let Some(throttle) = balancer.record(&mut health, &ids, &outcomes, at(time))
        {
            totals.throttled.extend(throttle.is_first.then_some(child));
            let end = (throttle.until - epoch).as_millis() as u64;
            busy.insert((end, child), (health, ids, outcomes, true));
            continue;
        }
        idle.push((child, health));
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
                let jitter = fastrand::Rng::with_seed((id.0 << 8) | u64::from(*used)).u64(..100);
                due.insert((time + (500_u64 << *used) + jitter, id.0));
            }
        }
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
    let traffic = Traffic {
        burst: 16,
        ..steady(16, 30, 150)
    };
    let [ours, plain] = [Policy::Balancer, Policy::Lifo].map(|policy| {
        let mut reconnected = BTreeSet::new();
        simulate_with(policy, traffic, |child, record, _| {
            record > 16 && reconnected.insert(child)
        });
        reconnected
    });
    assert_eq!(ours, plain);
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
            totals.given_up == bad && !totals.throttled.contains(&1),
            "gap {gap}: {totals:?}"
        );
    }
}

#[test]
fn start_in_an_outage_stays_on_one_child() {
    let mut used = BTreeSet::new();
    simulate(after_a_burst(20_000), |child, record, _| {
        used.extend((record > 100).then_some(child));
        true
    });
    assert_eq!(used.len(), 1, "{used:?}");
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

/// The child that gets this record fails from then on. Returns its number too.
fn with_broken_child(policy: Policy, traffic: Traffic, first: u64) -> (Totals, Option<u32>) {
    let mut broken = None;
    let totals = simulate_with(policy, traffic, |child, record, _| {
        broken = broken.or((record == first).then_some(child));
        broken == Some(child)
    });
    (totals, broken)
}

#[test]
fn broken_child_costs_no_record_while_calls_overlap() {
    let backlogs = all_traffic().filter(|traffic| traffic.concurrency > 1 && traffic.gap == 0);
    // A backlog of few calls can be used up before the trial is over.
    let backlogs = backlogs.map(|traffic| Traffic {
        records: traffic.records * traffic.batch as u64,
        ..traffic
    });
    let steady = [(2, 70), (16, 20), (16, 70), (200, 5)]
        .map(|(concurrency, gap)| steady(concurrency, 2_000, gap));
    for traffic in backlogs.chain(steady).chain([after_a_burst(70)]) {
        let (totals, broken) = with_broken_child(Policy::Balancer, traffic, 150);
        assert_eq!(totals.given_up, 0, "{traffic:?}");
        let is_broken = |child: &u32| broken == Some(*child);
        assert!(
            totals.throttled.iter().all(is_broken),
            "{traffic:?}: {totals:?}"
        );
    }
}

#[test]
fn broken_child_costs_no_more_than_in_a_plain_pool() {
    for traffic in all_traffic() {
        // A short backlog of batches gives no evidence in time. Then chance decides which pool loses a few more, so three runs are summed.
        let [ours, plain] = [Policy::Balancer, Policy::Lifo].map(|policy| {
            let given_up = |first| with_broken_child(policy, traffic, first).0.given_up;
            let runs = [9, traffic.records / 10, traffic.records / 5].map(given_up);
            runs.iter().sum::<u64>()
        });
        assert!(ours <= plain, "{traffic:?}: {ours}, {plain}");
    }
}

#[test]
fn outages_start_and_throttle_no_child() {
    for traffic in all_traffic() {
        for (length, period) in [(500, 7_000), (10_000, MINUTE), (5 * MINUTE, u64::MAX)] {
            let [ours, plain] = [Policy::Balancer, Policy::Lifo]
                .map(|policy| simulate_with(policy, traffic, |_, _, time| time % period < length));
            assert_eq!(ours, plain, "{traffic:?}, {length}");
        }
    }
}

#[test]
fn bad_records_start_and_throttle_no_child() {
    for traffic in all_traffic() {
        for (bad, period) in [(1, 100), (1, 10), (1, 2), (400, 800)] {
            let [ours, plain] = [Policy::Balancer, Policy::Lifo]
                .map(|policy| simulate_with(policy, traffic, |_, record, _| record % period < bad));
            assert_eq!(ours, plain, "{traffic:?}, {bad} of {period}");
        }
    }
}

const MOMENT: Duration = Duration::from_millis(1);
fn failure() -> [Outcome; 1] {
    [Outcome::Failed("again".into())]
}

/// Returns a child that has succeeded once.
fn working_child(balancer: &mut Balancer, now: Instant) -> Health {
    let mut child = Health::new(now);
    balancer.record(&mut child, &[RecordId(0)], &[Outcome::Done], now);
    child
}

/// A child fails beside another's successes, which take `success_time`. Then it fails once more, after `pause`. Returns that failure's delay.
fn delay(success_time: Duration, pause: Duration) -> Option<Duration> {
    let (mut balancer, mut now, ids) = (Balancer::default(), Instant::now(), [RecordId(2)]);
    let [mut failing, mut other] = after_an_outage(&mut balancer, now);
    for _ in 0..CALLS_TO_RECONNECT {
        balancer.begin_call(&mut failing, &ids, now);
        balancer.begin_call(&mut other, &[], now);
        balancer.record(&mut failing, &ids, &failure(), now);
        balancer.begin_call(&mut failing, &ids, now);
        now += success_time;
        balancer.record(&mut other, &[RecordId(0)], &[Outcome::Done], now);
        balancer.record(&mut failing, &ids, &failure(), now);
    }
    now += pause;
    balancer.begin_call(&mut failing, &ids, now);
    let throttle = balancer.record(&mut failing, &ids, &failure(), now)?;
    balancer.record(&mut failing, &ids, &[Outcome::Done], throttle.until);
    assert!(!failing.is_broken());
    Some(throttle.until - now)
}

#[test]
fn delay_follows_the_successes_up_to_a_limit() {
    let delays = [1, 50, 30_000].map(|time| delay(time * MOMENT, Duration::ZERO));
    assert_eq!(delays, [10 * MOMENT, 500 * MOMENT, MAX_THROTTLE].map(Some));
}

#[test]
fn throttling_outlasts_idleness() {
    assert_eq!(delay(50 * MOMENT, 60 * DORMANT_AFTER), Some(500 * MOMENT));
}

/// Returns a child that has failed 20 records, and another that has then handled the first of them.
fn after_an_outage(balancer: &mut Balancer, now: Instant) -> [Health; 2] {
    let [mut failing, mut other] = [(); 2].map(|()| working_child(balancer, now));
    for record in 1..=20 {
        balancer.record(&mut failing, &[RecordId(record)], &failure(), now);
    }
    balancer.record(&mut other, &[RecordId(1)], &[Outcome::Done], now);
    [failing, other]
}

/// After an outage and a pause, the child keeps failing `record`, while another succeeds `successes` times. Returns its calls until it is throttled.
fn calls_until_throttled(pause: Duration, record: u64, successes: u32) -> Option<u32> {
    let (mut balancer, start, ids) = (Balancer::default(), Instant::now(), [RecordId(record)]);
    let [mut failing, mut other] = after_an_outage(&mut balancer, start);
    (1..100).find(|call| {
        let now = start + pause + *call * MOMENT;
        balancer.begin_call(&mut failing, &ids, now);
        let throttle = balancer.record(&mut failing, &ids, &failure(), now);
        if *call <= successes {
            balancer.begin_call(&mut other, &[], now);
            balancer.record(&mut other, &[RecordId(0)], &[Outcome::Done], now + MOMENT);
        }
        throttle.is_some()
    })
}

#[test]
fn outage_that_returns_throttles_no_child() {
    let calls = [0, 1, 2].map(|successes| calls_until_throttled(MOMENT, 2, successes));
    assert_eq!(calls, [None, None, Some(3)]);
}

/// The child fails in each outage, and is idle while another succeeds between them.
#[test]
fn successes_while_idle_throttle_no_child() {
    let (mut balancer, mut now) = (Balancer::default(), Instant::now());
    let [mut failing, mut other] = after_an_outage(&mut balancer, now);
    for call in 0..100 {
        now += MOMENT;
        let (child, ids, outcome) = match call % 5 {
            0 => (&mut other, [RecordId(0)], &[Outcome::Done]),
            _ => (&mut failing, [RecordId(2)], &failure()),
        };
        balancer.begin_call(child, &ids, now);
        let throttle = balancer.record(child, &ids, outcome, now + MOMENT / 2);
        assert!(throttle.is_none(), "{call}");
    }
}

#[test]
fn only_its_own_records_continue_a_dormant_streak() {
    let calls = [2, 99].map(|record| calls_until_throttled(DORMANT_AFTER, record, u32::MAX));
    assert_eq!(calls, [Some(10), None]);
}

/// A child that has worked may never reconnect, while one from the outage has yet to connect.
#[test]
fn success_before_an_outage_attracts_no_retry() {
    let (mut balancer, now, ids) = (Balancer::default(), Instant::now(), [RecordId(1)]);
    let mut children = [working_child(&mut balancer, now), Health::new(now)];
    for child in &mut children {
        balancer.record(child, &ids, &failure(), now);
    }
    let idle = children.iter().enumerate().rev();
    assert_eq!(balancer.choose(idle, &ids, now), Some(1));
}

#[test]
fn few_failures_wake_no_dormant_child() {
    let (mut balancer, start) = (Balancer::default(), Instant::now());
    let [dormant, mut flaky, mut other] = [(); 3].map(|()| working_child(&mut balancer, start));
    let failures_until_dormant = (1..100).find(|call| {
        let (ids, now) = (
            [RecordId(*call)],
            start + 2 * DORMANT_AFTER + Duration::from_millis(10 * call),
        );
        balancer.begin_call(&mut flaky, &ids, now);
        balancer.record(&mut flaky, &ids, &failure(), now);
        balancer.begin_call(&mut other, &[], now);
        balancer.record(&mut other, &ids, &[Outcome::Done], now + MOMENT);
        balancer.choose([&flaky, &dormant].into_iter().enumerate(), &ids, now) == Some(1)
    });
    assert_eq!(failures_until_dormant, Some(10));
}

#[test]
fn deliberate_responses_neither_start_nor_end_a_streak() {
    let (mut balancer, now) = (Balancer::default(), Instant::now());
    let outcomes = [
        Outcome::Failed(Failure::overloaded("busy")),
        Outcome::Postpone(Duration::ZERO),
        Outcome::Failed(Failure::dead_letter("invalid")),
        Outcome::Skip,
    ];
    let mut child = Health::new(now);
    for calls in [None, Some(1)] {
        balancer.record(&mut child, &[0, 1, 2, 3].map(RecordId), &outcomes, now);
        assert_eq!(child.recent_failures().map(|recent| recent.calls), calls);
        balancer.record(&mut child, &[RecordId(4)], &failure(), now);
    }
}

#[test]
fn healthy_part_of_a_failed_batch_is_no_evidence() {
    let (mut balancer, now) = (Balancer::default(), Instant::now());
    let [mut child, mut other] = [(); 2].map(|()| Health::new(now));
    let failures = [(); 2].map(|()| Outcome::Failed("again".into()));
    balancer.record(&mut child, &[0, 1].map(RecordId), &failures, now);
    let evidence = child.streak.expect("a streak").evidence;
    for (record, expected) in [(0, false), (1, true)] {
        balancer.record(&mut other, &[RecordId(record)], &[Outcome::Done], now);
        assert_eq!(evidence.is_set(), expected);
    }
}

#[test]
fn delayed_retry_counts_against_a_child() {
    let (mut balancer, now) = (Balancer::default(), Instant::now());
    let (mut child, after) = (Health::new(now), Duration::from_secs(1));
    let outcomes = [Failure::retry_after(after, "again").into()];
    balancer.record(&mut child, &[RecordId(0)], &outcomes, now);
    assert_eq!(child.recent_failures().map(|recent| recent.calls), Some(1));
}
