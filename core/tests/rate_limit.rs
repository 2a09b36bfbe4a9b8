//! Rate limiting: a delayed record occupies no worker, waits no longer than necessary, and blocks nothing else.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{Fixture, batches, pinned, pool};
use keyway_core::{
    BatchConfig, CommitAnswer, Config, PartitionSlot, RateLimitDecision, RateLimitPolicy,
    RateLimitScope, Shape, TaskRef, Timestamp,
};

const SECOND: Duration = Duration::from_secs(1);

/// A rate limiter with a min interval between starts per `key`, per `partition` and per `member`, checked in that
/// order. It records the attempts that it admits.
#[derive(Debug, Default)]
struct IntervalLimiter {
    /// The keys of the records by offset, one character each.
    keys: &'static str,
    key: Option<Duration>,
    partition: Option<Duration>,
    member: Option<Duration>,
    next_start_at: BTreeMap<(u8, u64), Timestamp>,
    admitted: Arc<Mutex<Vec<(u32, i64, u32)>>>,
}

impl IntervalLimiter {
    fn key_of(&self, offset: u64) -> u64 {
        let key = self.keys.as_bytes().get(offset as usize);
        key.copied().map_or(0, u64::from)
    }

    fn blocked_until(
        &mut self,
        limit: u8,
        of: u64,
        each: Option<Duration>,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let each = each?;
        let next_start_at = self
            .next_start_at
            .entry((limit, of))
            .or_insert(Timestamp::ZERO);
        if *next_start_at > now {
            return Some(*next_start_at);
        }
        *next_start_at = now.after(each);
        None
    }
}

impl RateLimitPolicy<u64> for IntervalLimiter {
    fn turn(
        &mut self,
        at: &TaskRef,
        offset: &u64,
        passed: u8,
        now: Timestamp,
    ) -> RateLimitDecision {
        let limits = [
            (self.key, self.key_of(*offset), RateLimitScope::Lane),
            (
                self.partition,
                u64::from(at.slot.0),
                RateLimitScope::Partition,
            ),
            (self.member, 0, RateLimitScope::Member),
        ];
        for (number, (each, of, whose)) in (0..).zip(limits) {
            if number < passed {
                continue;
            }
            if let Some(until) = self.blocked_until(number, of, each, now) {
                return RateLimitDecision::Wait {
                    until,
                    whose,
                    passed: number,
                };
            }
        }
        let who = (at.slot.0, at.offset.get(), at.attempt);
        self.admitted.lock().expect("no panic").push(who);
        RateLimitDecision::Start
    }
}

fn execution_models() -> [Config<u64>; 3] {
    let batch = BatchConfig {
        max_records: 1,
        ..BatchConfig::default()
    };
    let batch = batches(Shape::Pool { concurrency: 4 }, batch);
    [pool(4), pinned(4), batch]
}

fn with_rate_limiter(config: Config<u64>, partitions: u32, limiter: IntervalLimiter) -> Fixture {
    let mut fixture = Fixture::with_partitions(config, partitions);
    fixture.core.set_rate_limiter(Some(Box::new(limiter)));
    fixture
}

fn per_key_limit(keys: &'static str) -> IntervalLimiter {
    IntervalLimiter {
        keys,
        key: Some(SECOND),
        ..IntervalLimiter::default()
    }
}

/// Returns the records that start in each second. Each succeeds at once.
fn starts_per_second(
    fixture: &mut Fixture,
    partitions: u32,
    seconds: usize,
) -> Vec<Vec<(u32, i64)>> {
    let mut all = Vec::new();
    for _ in 0..seconds {
        let mut started = Vec::new();
        loop {
            let before = started.len();
            for slot in 0..partitions {
                for offset in fixture.running_of(slot) {
                    started.push((slot, offset));
                    fixture.done_at(slot, &[offset]);
                }
            }
            if started.len() == before {
                break;
            }
        }
        all.push(started);
        fixture.advance_clock(SECOND);
    }
    all
}

#[test]
fn key_limit_blocks_no_other_key() {
    for config in execution_models() {
        let mut fixture = with_rate_limiter(config, 1, per_key_limit("aabcdae"));
        fixture.arrive(&[(0, "a"), (1, "a"), (2, "b"), (3, "c"), (4, "d"), (5, "a")]);
        assert_eq!(fixture.running(), [0, 2, 3, 4]);
        fixture.done(&[0]);
        assert_eq!(fixture.running(), [2, 3, 4], "record 1 has to wait");
        assert_eq!(fixture.core.status().partitions[0].lanes_paced, 1);
        fixture.arrive(&[(6, "e")]);
        assert_eq!(
            fixture.running(),
            [2, 3, 4, 6],
            "the delayed record occupies no worker"
        );
        fixture.done(&[2]);
        fixture.advance_clock(SECOND / 2);
        assert_eq!(fixture.running(), [3, 4, 6]);
        fixture.advance_clock(SECOND / 2);
        assert_eq!(
            fixture.running(),
            [1, 3, 4, 6],
            "record 1 starts when its delay ends, and in key order"
        );
        assert_eq!(fixture.core.status().partitions[0].lanes_paced, 0);
    }
}

// If `next_deadline` ignored the rate limiter, no tick would start the record when its delay ends.
#[test]
fn deadline_includes_rate_limit_delay() {
    for (limiter, config) in [
        (per_key_limit("aa"), pool(4)),
        (
            IntervalLimiter {
                partition: Some(SECOND),
                ..IntervalLimiter::default()
            },
            pool(4),
        ),
        (
            IntervalLimiter {
                member: Some(SECOND),
                ..IntervalLimiter::default()
            },
            pinned(4),
        ),
    ] {
        let mut fixture = with_rate_limiter(config, 1, limiter);
        let started_at = fixture.now;
        fixture.arrive(&[(0, "a"), (1, "a")]);
        fixture.done(&[0]);
        fixture.respond(CommitAnswer::Stored);
        assert_eq!(fixture.core.next_deadline(), started_at.after(SECOND));
        assert!(!fixture.core.is_idle(), "a delayed record will still run");
        fixture.advance_clock(SECOND);
        assert_eq!(fixture.running(), [1]);
    }
}

#[test]
fn partition_limits_are_independent() {
    let limiter = IntervalLimiter {
        partition: Some(SECOND),
        ..IntervalLimiter::default()
    };
    let mut fixture = with_rate_limiter(pool(4), 2, limiter);
    fixture.arrive_at(0, &[(0, "a"), (1, "b"), (2, "c")]);
    assert!(fixture.core.status().partitions[0].paced);
    fixture.arrive_at(1, &[(0, "a"), (1, "b")]);
    assert_eq!(
        (fixture.running_of(0), fixture.running_of(1)),
        (vec![0], vec![0])
    );
    let seconds = starts_per_second(&mut fixture, 2, 3);
    assert_eq!(seconds[0], [(0, 0), (1, 0)]);
    assert_eq!(seconds[1], [(0, 1), (1, 1)]);
    assert_eq!(seconds[2], [(0, 2)]);
}

#[test]
fn member_limit_is_shared_round_robin() {
    let mut config = pool(4);
    config.routes.push(config.routes[0].clone());
    let limiter = IntervalLimiter {
        member: Some(SECOND),
        ..IntervalLimiter::default()
    };
    let mut fixture = with_rate_limiter(config, 2, limiter);
    let other = fixture
        .core
        .add_partition(keyway_core::RouteId(1))
        .expect("a slot");
    fixture.epochs.push(keyway_core::Epoch::NONE);
    fixture.assign(other.0, Some(0), None);
    for slot in 0..3 {
        fixture.arrive_at(slot, &[(0, "a"), (1, "b"), (2, "c")]);
    }
    assert!(fixture.core.status().paced);
    // Without round-robin among routes, the second route would get none of the first six starts.
    let order = fixture.core.next_deadline();
    assert!(order > fixture.now);
    let mut in_slot = [0; 3];
    for _ in 0..9 {
        for slot in 0..3 {
            for offset in fixture.running_of(slot) {
                in_slot[slot as usize] += 1;
                let route = u16::from(slot == other.0);
                fixture.done_on_route(route, slot, offset);
            }
        }
        if in_slot.iter().sum::<usize>() == 6 {
            assert!(in_slot.iter().all(|starts| *starts >= 1), "{in_slot:?}");
        }
        fixture.advance_clock(SECOND);
    }
    assert_eq!(in_slot, [3, 3, 3]);
}

// If the core forgot which limits a record has passed, the record would be charged to its key's limit again each time
// the member's limit delays it.
#[test]
fn passed_limit_is_not_charged_twice() {
    let limiter = IntervalLimiter {
        keys: "abc",
        key: Some(10 * SECOND),
        member: Some(SECOND),
        ..IntervalLimiter::default()
    };
    let admitted = Arc::clone(&limiter.admitted);
    let mut fixture = with_rate_limiter(pool(4), 1, limiter);
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "c")]);
    starts_per_second(&mut fixture, 1, 4);
    let order: Vec<_> = admitted.lock().expect("no panic").clone();
    assert_eq!(order, [(0, 0, 1), (0, 1, 1), (0, 2, 1)]);
    assert!(fixture.core.is_empty(), "three records take three seconds");
}

#[test]
fn retries_are_limited_but_returns_are_not() {
    let limiter = per_key_limit("a");
    let admitted = Arc::clone(&limiter.admitted);
    let mut fixture = with_rate_limiter(pinned(1), 1, limiter);
    fixture.arrive(&[(0, "a")]);
    fixture.return_unstarted(&[0]);
    assert_eq!(fixture.running(), [0], "the record already has its permit");
    fixture.fail(&[0]);
    fixture.advance_clock(SECOND / 2);
    assert_eq!(
        fixture.running(),
        [0_i64; 0],
        "the retry is due, but the key is rate-limited"
    );
    fixture.advance_clock(SECOND / 2);
    assert_eq!((fixture.running(), fixture.attempt(0)), (vec![0], 2));
    let order: Vec<_> = admitted.lock().expect("no panic").clone();
    assert_eq!(order, [(0, 0, 1), (0, 0, 2)]);
}

#[test]
fn limiter_is_skipped_without_free_worker() {
    for config in [pool(1), pinned(1)] {
        let limiter = per_key_limit("abcd");
        let admitted = Arc::clone(&limiter.admitted);
        let mut fixture = with_rate_limiter(config, 1, limiter);
        fixture.attempt_duration = 2 * keyway_core::SLOW_ATTEMPT;
        fixture.arrive(&[(0, "a")]);
        fixture.done(&[0]);
        fixture.arrive(&[(1, "b"), (2, "c"), (3, "d")]);
        assert_eq!(fixture.running(), [1]);
        assert_eq!(admitted.lock().expect("no panic").len(), 2);
    }
}

#[test]
fn drain_waits_only_for_timely_permits() {
    for limiter in [
        per_key_limit("aa"),
        IntervalLimiter {
            partition: Some(SECOND),
            ..IntervalLimiter::default()
        },
        IntervalLimiter {
            member: Some(SECOND),
            ..IntervalLimiter::default()
        },
    ] {
        let mut fixture = with_rate_limiter(pool(4), 1, limiter);
        fixture.arrive(&[(0, "a"), (1, "a")]);
        fixture.done(&[0]);
        fixture.with(|core, now| core.begin_drain(now));
        assert!(!fixture.core.is_drained(fixture.now.after(SECOND)));
        assert!(fixture.core.is_drained(fixture.now.after(SECOND / 2)));
        fixture.advance_clock(SECOND);
        fixture.done(&[1]);
        assert!(fixture.core.is_drained(fixture.now));
    }
}

#[test]
fn delays_survive_pause_and_revoke() {
    for limiter in [
        per_key_limit("aaa"),
        IntervalLimiter {
            partition: Some(SECOND),
            ..IntervalLimiter::default()
        },
    ] {
        let mut fixture = with_rate_limiter(pool(4), 1, limiter);
        fixture.arrive(&[(0, "a"), (1, "a")]);
        fixture.done(&[0]);
        let slot = PartitionSlot(0);
        fixture.with(|core, _| core.pause_by_user(slot));
        fixture.advance_clock(SECOND);
        assert_eq!(
            fixture.running(),
            [0_i64; 0],
            "the record is due, but its partition is paused"
        );
        fixture.with(|core, now| core.resume_by_user(slot, now));
        assert_eq!(fixture.running(), [1]);
        fixture.arrive(&[(2, "a")]);
        fixture.done(&[1]);
        fixture.core.revoked(slot);
        fixture.assign(0, Some(2), None);
        fixture.arrive(&[(2, "a")]);
        fixture.advance_clock(SECOND);
        assert_eq!(fixture.running(), [2]);
        fixture.done(&[2]);
        assert!(fixture.core.is_empty() && fixture.core.is_idle());
    }
}

#[test]
fn removing_limiter_keeps_current_delays() {
    let mut fixture = with_rate_limiter(pinned(4), 1, per_key_limit("aaabb"));
    fixture.arrive(&[(0, "a"), (1, "a"), (2, "a")]);
    fixture.done(&[0]);
    fixture.core.set_rate_limiter(None);
    fixture.arrive(&[(3, "b"), (4, "b")]);
    assert_eq!(fixture.running(), [3, 4]);
    fixture.advance_clock(SECOND);
    assert_eq!(fixture.running(), [1, 2, 3, 4]);
}

#[test]
fn batch_omits_delayed_records() {
    let config = batches(Shape::Pool { concurrency: 4 }, BatchConfig::default());
    let mut fixture = with_rate_limiter(config, 1, per_key_limit("abacd"));
    fixture.arrive(&[(0, "a"), (1, "b")]);
    fixture.done(&[0, 1]);
    fixture.arrive(&[(2, "a"), (3, "c"), (4, "d")]);
    let last = fixture.dispatched.last().expect("a batch");
    assert_eq!((last.batch, last.offsets.as_slice()), (true, &[3, 4][..]));
    fixture.advance_clock(SECOND);
    assert_eq!(fixture.running(), [2, 3, 4]);
}
