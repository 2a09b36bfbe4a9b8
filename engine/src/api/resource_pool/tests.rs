//! Calls that overlap. `tests/behaviour/pooled_values.rs` has those that don't.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use keyway_core::{Epoch, LaneIndex, TaskRef};
use keyway_offsets::Offset;

use super::selection::{DORMANT_AFTER, MAX_EJECTION, MAX_FAILED_RECORDS, MAX_WAIT, MIN_EJECTION};
use super::*;
use crate::api::context::Shared;
use crate::base::panics::caught;
use crate::kafka::{NativeRecord, RecordParts};
use crate::workers::testing::wait_until;

/// A pool at its concurrency, on a manual clock. Values are numbered from 0.
struct Fixture {
    pool: ResourcePool<u64>,
    shared: Arc<Shared>,
    nanos: Arc<AtomicU64>,
}

impl Fixture {
    /// The first `idle` values are idle. Also returns the others, as if they were in calls.
    fn new(concurrency: u32, idle: usize) -> (Self, VecDeque<Box<Entry<u64>>>) {
        let (created, nanos) = (AtomicU64::new(0), Arc::new(AtomicU64::new(1)));
        let init = move || Ok(created.fetch_add(1, Ordering::Relaxed));
        let shared = Arc::new(Shared::with_clock(
            Arc::default(),
            Clock::manual(Arc::clone(&nanos)),
        ));
        shared.leases().grant(PartitionSlot(0), Epoch(1));
        let pool = ResourcePool::new(Arc::new(init));
        let take = |_| pool.take(&[], shared.clock()).expect("a value");
        let mut in_use = VecDeque::from_iter((0..concurrency).map(take));
        let fixture = Self {
            pool,
            shared,
            nanos,
        };
        in_use
            .drain(..idle)
            .for_each(|entry| fixture.succeed(entry));
        (fixture, in_use)
    }

    fn record(&self, offset: i64) -> Record {
        let at = TaskRef {
            offset: Offset::new(offset).expect("not negative"),
            epoch: Epoch(1),
            slot: PartitionSlot(0),
            lane: LaneIndex(0),
            bytes: 0,
            attempt: 1,
        };
        let native = NativeRecord::synthetic(RecordParts::new(Arc::<str>::from("t"), 0, offset));
        Record::new(native.into(), &at, 0, Arc::clone(&self.shared))
    }

    fn advance(&self, time: Duration) {
        self.nanos
            .fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
    }

    fn succeed(&self, entry: Box<Entry<u64>>) {
        self.pool
            .put(entry, Evidence::Success, [], self.shared.clock());
    }

    /// Fails the record on an idle value. Returns false if it would have to wait for one.
    fn try_fail(&self, offset: i64) -> bool {
        let (records, clock) = ([self.record(offset)], self.shared.clock());
        let choice = self.pool.lock().choose(&records, clock.now(), clock.now());
        match choice {
            Choice::Idle(entry) => {
                self.pool
                    .put(entry, Evidence::Failure, [records[0].position()], clock);
            }
            Choice::Wait => return false,
            Choice::New => panic!("more values than the concurrency"),
        }
        true
    }

    /// Fails three records, and runs `event` while a retry waits. Returns the retry's value and outcome.
    fn retry_during(&self, event: impl FnOnce()) -> (Option<u64>, Outcome) {
        assert!((0..3).all(|offset| self.try_fail(offset)));
        let mut used = None;
        let outcome = thread::scope(|scope| {
            let retry = scope.spawn(|| {
                self.pool.call(&self.record(0), |value| {
                    used = Some(*value);
                    Outcome::Failed("again".into())
                })
            });
            wait_until("the retry waits", || {
                self.pool.lock().waiting_calls == 1 || retry.is_finished()
            });
            event();
            retry.join().expect("no panic")
        });
        (used, outcome)
    }
}

#[test]
fn retry_gets_the_next_returned_value() {
    let (fixture, mut in_use) = Fixture::new(2, 1);
    let (used, _) = fixture.retry_during(|| {
        fixture.succeed(in_use.pop_front().expect("a value"));
        assert!(fixture.pool.lock().healthy.is_empty(), "it is reserved");
    });
    assert_eq!(used, Some(1));
}

#[test]
fn wait_for_a_hanging_call_is_bounded() {
    let (fixture, mut in_use) = Fixture::new(2, 1);
    assert_eq!(
        fixture.retry_during(|| fixture.advance(MAX_WAIT)).0,
        Some(0)
    );
    assert!((0..10).all(|_| fixture.try_fail(0)), "only one call waits");
    fixture.succeed(in_use.pop_front().expect("a value"));
    let _in_use = fixture.pool.take(&[], fixture.shared.clock());
    assert!(!fixture.try_fail(0), "the hang is over");
}

#[test]
fn only_a_broken_value_is_worth_a_long_wait() {
    for (recovered, waited, waits) in [
        (9, MAX_WAIT, false),
        (1, MAX_WAIT, true),
        (1, MAX_EJECTION, false),
    ] {
        let (fixture, mut in_use) = Fixture::new(2, 1);
        let (pool, clock) = (&fixture.pool, fixture.shared.clock());
        assert!((0..3).all(|offset| fixture.try_fail(offset)));
        let other = in_use.pop_front().expect("a value");
        pool.put(
            other,
            Evidence::Success,
            [fixture.record(recovered).position()],
            clock,
        );
        let _in_use = pool.take(&[], clock);
        let choice =
            pool.lock()
                .choose(&[fixture.record(0)], clock.now(), clock.now().after(waited));
        assert_eq!(
            matches!(choice, Choice::Wait),
            waits,
            "{recovered}, {waited:?}"
        );
    }
}

#[test]
fn cancelled_record_does_not_start() {
    let (fixture, _in_use) = Fixture::new(2, 1);
    let ended = fixture.retry_during(|| fixture.shared.leases().end(PartitionSlot(0)));
    assert_eq!(ended, (None, Outcome::Postpone(Duration::ZERO)));
}

#[test]
fn outlier_is_tried_with_backoff() {
    let (fixture, _in_use) = Fixture::new(16, 1);
    // Five minutes of backlog.
    let offsets = (0..30_000).inspect(|_| fixture.advance(Duration::from_millis(10)));
    assert_eq!(
        offsets.filter(|offset| fixture.try_fail(*offset)).count(),
        26
    );
    fixture.advance(MAX_EJECTION);
    assert!(!fixture.try_fail(0), "its own retry does not try it");
    assert_eq!(
        fixture
            .pool
            .call(&fixture.record(30_000), |_| Outcome::Done),
        Outcome::Done
    );
    assert!(
        fixture.try_fail(30_001) && fixture.try_fail(30_002),
        "it has recovered"
    );
}

/// After an outage, every waiting record has failed once.
#[test]
fn expired_ejection_admits_the_retry_of_another_value() {
    for concurrency in [2, 4, 16] {
        let (fixture, mut in_use) = Fixture::new(concurrency, 1);
        let (pool, clock) = (&fixture.pool, fixture.shared.clock());
        let retry = [fixture.record(9)];
        let mut state = pool.lock();
        state.record_failure(
            &mut in_use[0],
            Evidence::Failure,
            [retry[0].position()],
            clock.now(),
        );
        state.record_success(&mut in_use[0], []);
        drop(state);
        assert!((0..3).all(|offset| fixture.try_fail(offset)));
        let waits = || {
            matches!(
                pool.lock().choose(&retry, clock.now(), clock.now()),
                Choice::Wait
            )
        };
        assert!(waits());
        fixture.advance(MIN_EJECTION);
        assert!(!waits(), "{concurrency}");
    }
}

#[test]
fn bad_records_do_not_wait_for_a_slow_call() {
    let (fixture, _in_use) = Fixture::new(16, 15);
    assert!((0..25_000).all(|offset| fixture.try_fail(offset)));
    assert!(fixture.pool.lock().failed_on.len() <= MAX_FAILED_RECORDS);
}

#[test]
fn panic_frees_the_place_of_a_failing_value() {
    let (fixture, _in_use) = Fixture::new(2, 1);
    assert!((0..3).all(|offset| fixture.try_fail(offset)));
    fixture.advance(MIN_EJECTION);
    assert!(caught(|| fixture.pool.call(&fixture.record(3), |_| panic!("a bug"))).is_err());
    let state = fixture.pool.lock();
    assert_eq!((state.values, state.failing_values), (1, 0));
}

#[test]
fn retry_prefers_its_own_value_to_an_ejected_one() {
    let (fixture, mut in_use) = Fixture::new(2, 1);
    assert!((0..3).all(|offset| fixture.try_fail(offset)));
    fixture.succeed(in_use.pop_front().expect("a value"));
    fixture.advance(MIN_EJECTION);
    // These fail on value 1.
    assert!(fixture.try_fail(3) && fixture.try_fail(4));
    let taken = fixture
        .pool
        .take(&[fixture.record(3)], fixture.shared.clock());
    assert_eq!(taken.map(|entry| entry.value), Ok(1));
}

#[test]
fn part_of_a_split_batch_does_not_wait() {
    for (evidence, size, waits) in [
        (Evidence::BatchFailure, 4, true),
        (Evidence::BatchFailure, 2, false),
        (Evidence::Failure, 2, true),
    ] {
        let (fixture, mut in_use) = Fixture::new(2, 0);
        let (pool, clock) = (&fixture.pool, fixture.shared.clock());
        let batch = [0, 1, 2, 3].map(|offset| fixture.record(offset));
        let mut failed = in_use.pop_front().expect("a value");
        failed.streak = FAILING_STREAK - 1;
        pool.put(failed, evidence, batch.iter().map(Record::position), clock);
        fixture.advance(MIN_EJECTION);
        let choice = pool.lock().choose(&batch[..size], clock.now(), clock.now());
        assert_eq!(matches!(choice, Choice::Wait), waits, "{size}");
    }
}

#[test]
fn part_of_a_failed_batch_blames_no_value() {
    let (fixture, mut in_use) = Fixture::new(2, 1);
    assert!((0..2).all(|offset| fixture.try_fail(offset)));
    let batch = [7, 8].map(|offset| fixture.record(offset).position());
    let mut state = fixture.pool.lock();
    let mut failing = state.failed.pop_front().expect("a value");
    state.record_failure(
        &mut failing,
        Evidence::BatchFailure,
        batch,
        fixture.shared.clock().now(),
    );
    state.failed.push_back(failing);
    let is_broken = batch.map(|record| {
        state.record_success(&mut in_use[0], [record]);
        state.failed[0].is_broken
    });
    assert_eq!(is_broken, [false, true]);
}

/// A backlog has created the values 0 to 15, and 15 is used last. Then records arrive one at a time, with 2 s between calls.
/// Returns the values of each record's calls. `fails` gets the record and the value.
fn quiet_topic(
    records: i64,
    attempts: usize,
    mut fails: impl FnMut(i64, u64) -> bool,
) -> Vec<Vec<u64>> {
    let (fixture, _) = Fixture::new(16, 16);
    let run = |offset| {
        let mut values = Vec::new();
        while values.len() < attempts {
            fixture.advance(2 * DORMANT_AFTER);
            let outcome = fixture.pool.call(&fixture.record(offset), |value| {
                values.push(*value);
                if fails(offset, *value) {
                    Outcome::Failed("closed".into())
                } else {
                    Outcome::Done
                }
            });
            if outcome.is_done() {
                break;
            }
        }
        assert_eq!(fixture.pool.lock().values, 16);
        values
    };
    (0..records).map(run).collect()
}

#[test]
fn stale_values_cost_no_more_calls_than_one() {
    for failures_to_reconnect in 1..=3 {
        let mut calls = [0; 16];
        let used = quiet_topic(3, 5, |_, value| {
            calls[value as usize] += 1;
            calls[value as usize] <= failures_to_reconnect
        });
        assert_eq!(
            Vec::from_iter(used.iter().map(Vec::len)),
            [failures_to_reconnect + 1, 1, 1]
        );
    }
}

#[test]
fn retry_stays_after_a_burst() {
    let cases = [0, 500, 5_000]
        .into_iter()
        .flat_map(|idle| [(idle, false), (idle, true)]);
    for (idle_millis, ends_with_a_failure) in cases {
        for backoff_millis in [0, 100, 2_000] {
            let (fixture, _) = Fixture::new(16, 16);
            assert!(!ends_with_a_failure || fixture.try_fail(0));
            fixture.advance(Duration::from_millis(idle_millis));
            let mut reconnected = HashSet::new();
            let succeeds = |_: &u32| {
                let outcome = fixture.pool.call(&fixture.record(1), |value| {
                    if reconnected.insert(*value) {
                        Outcome::Failed("closed".into())
                    } else {
                        Outcome::Done
                    }
                });
                fixture.advance(Duration::from_millis(backoff_millis));
                outcome.is_done()
            };
            // A value that has failed within the last second takes the retry, and needs a call to reconnect too.
            let max = if ends_with_a_failure && idle_millis + backoff_millis <= 1_000 {
                3
            } else {
                2
            };
            assert!(
                (1..=max).find(succeeds).is_some(),
                "{idle_millis}, {ends_with_a_failure}, {backoff_millis}"
            );
        }
    }
}

#[test]
fn bad_records_reach_no_dormant_value() {
    for (attempts, bad, period) in [(1, 2, 3), (1, 30, 40), (5, 1, 4), (5, 3, 4)] {
        let used = quiet_topic(40, attempts, |offset, _| offset % period < bad).concat();
        assert!(
            used.iter().all(|value| *value == 15),
            "{attempts}, {bad}: {used:?}"
        );
    }
}

#[test]
fn retry_waits_only_after_a_streak() {
    let (fixture, _in_use) = Fixture::new(2, 1);
    assert_eq!(
        [(); 4].map(|()| fixture.try_fail(0)),
        [true, true, true, false]
    );
}

/// All 16 values fail, of which the first `working` have succeeded before. Returns the values of a record's next calls.
fn values_after_all_failed(working: u64) -> HashSet<u64> {
    let (fixture, mut in_use) = Fixture::new(16, working as usize);
    let (pool, clock) = (&fixture.pool, fixture.shared.clock());
    for _ in 0..working {
        in_use.push_front(pool.take(&[], clock).expect("a value"));
    }
    for mut entry in in_use {
        entry.streak = FAILING_STREAK - 1;
        pool.put(entry, Evidence::Failure, [], clock);
    }
    let mut used = HashSet::new();
    for _ in 0..20 {
        fixture.advance(DORMANT_AFTER / 10);
        pool.call(&fixture.record(0), |value| {
            used.insert(*value);
            Outcome::Failed("down".into())
        });
    }
    used
}

#[test]
fn start_in_an_outage_stays_on_one_value() {
    assert_eq!(values_after_all_failed(0), HashSet::from([15]));
}

/// A value that has worked may never reconnect, while one from the outage has yet to connect.
#[test]
fn past_success_attracts_no_retry() {
    assert_eq!(values_after_all_failed(1), HashSet::from([15]));
}

/// The value with the latest success was in use when the outage began, so it is the likeliest to stay broken.
#[test]
fn probe_takes_the_value_that_failed_last() {
    let (fixture, in_use) = Fixture::new(2, 0);
    let (pool, clock) = (&fixture.pool, fixture.shared.clock());
    for entry in in_use {
        fixture.advance(MIN_EJECTION);
        fixture.succeed(entry);
    }
    for entry in [(); 2].map(|()| pool.take(&[], clock).expect("a value")) {
        pool.put(entry, Evidence::Failure, [], clock);
    }
    assert_eq!(pool.take(&[], clock).map(|entry| entry.value), Ok(0));
}

#[test]
fn recovery_reaches_no_dormant_value() {
    let (fixture, _) = Fixture::new(16, 16);
    let (pool, clock) = (&fixture.pool, fixture.shared.clock());
    let take_two = || [(); 2].map(|()| pool.take(&[], clock).expect("a value"));
    let position = |entry: &Entry<u64>| [fixture.record(entry.value as i64).position()];
    for _ in 0..10 {
        fixture.advance(2 * DORMANT_AFTER);
        for entry in take_two() {
            let record = position(&entry);
            pool.put(entry, Evidence::Failure, record, clock);
        }
    }
    fixture.advance(DORMANT_AFTER / 2);
    let first = pool.take(&[], clock).expect("a value");
    let record_of_other = position(&pool.lock().failed[0]);
    pool.put(first, Evidence::Success, record_of_other, clock);
    assert_eq!(
        HashSet::from(take_two().map(|entry| entry.value)),
        HashSet::from([14, 15])
    );
}

#[test]
fn few_failures_wake_no_dormant_value() {
    let (fixture, mut in_use) = Fixture::new(3, 2);
    let (pool, clock) = (&fixture.pool, fixture.shared.clock());
    let mut other = in_use.pop_front().expect("a value");
    fixture.advance(2 * DORMANT_AFTER);
    let failures_until_dormant = (0..100).find(|offset| {
        let entry = pool.take(&[], clock).expect("a value");
        if entry.value == 0 {
            return true;
        }
        let record = [fixture.record(*offset).position()];
        pool.put(entry, Evidence::Failure, record, clock);
        pool.lock().record_success(&mut other, record);
        fixture.advance(MAX_EJECTION);
        false
    });
    assert_eq!(failures_until_dormant, Some(10));
}

#[test]
fn new_records_stay_after_a_burst() {
    let (fixture, _) = Fixture::new(16, 16);
    assert!(fixture.try_fail(0));
    let taken = fixture
        .pool
        .take(&[fixture.record(1)], fixture.shared.clock());
    assert_eq!(taken.map(|entry| entry.value), Ok(15));
}

#[test]
fn overlapping_calls_use_dormant_values() {
    let (fixture, _) = Fixture::new(3, 3);
    fixture.advance(2 * DORMANT_AFTER);
    assert!(fixture.try_fail(0));
    let taken = [(); 3].map(|()| {
        fixture
            .pool
            .take(&[], fixture.shared.clock())
            .expect("a value")
    });
    assert_eq!(taken.map(|entry| entry.value), [2, 1, 0]);
}
