//! Sequential dispatch and the timestamp merge, in cases that the simulator can't observe or rarely reaches.

use std::time::Duration;

use keyway_core::{
    CircuitPolicy, CircuitState, Config, MAX_MERGE_WAIT, MergePlace, MergeSettings, PartitionSlot,
};

use crate::support::{Fixture, RETRY_DELAY, pinned};

fn sequential(mut config: Config<u64>, partitions: u32) -> Fixture {
    config.commit.transactional = true;
    config.routes[0].is_sequential = true;
    Fixture::with_partitions(config, partitions)
}

/// Returns a merge of two inputs.
fn merged() -> Fixture {
    let mut config = pinned(1);
    config.routes[0].merge = Some(MergeSettings {
        topics: 2,
        idle_wait: Duration::ZERO,
        with_upstream: Vec::new(),
    });
    let mut fixture = sequential(config, 2);
    for topic in 0..2 {
        fixture.merge_place = Some(MergePlace {
            partition: 0,
            topic,
        });
        fixture.assign(topic as u32, Some(0), None);
    }
    fixture
}

/// The simulator takes records back in the same step. A real worker would start the next one meanwhile.
#[test]
fn lease_resumes_only_after_the_queue_is_taken_back() {
    const LEASE: Duration = Duration::from_secs(10);
    let mut config = pinned(1);
    config.lease = Some(LEASE);
    let mut fixture = sequential(config, 1);
    fixture.with(|core, now| core.renew_lease(now, now));
    fixture.warm_up(0, 20);
    fixture.arrive(&[(20, "a"), (21, "b")]);
    assert_eq!(fixture.running(), [20, 21]);

    // The worker is the first to notice the expiry, and declines record 20.
    fixture.now = fixture.now.after(LEASE);
    assert!(!fixture.leases.is_member_at(fixture.now));
    fixture.with(|core, now| core.renew_lease(now, now));
    assert!(fixture.leases.is_membership_expired() && fixture.core.next_deadline() <= fixture.now);

    fixture.take_back(&[21]);
    fixture.advance_clock(Duration::ZERO);
    assert!(fixture.leases.is_member_at(fixture.now));
    assert_eq!(fixture.running(), [20]);
    fixture.return_unstarted(&[20]);
    assert_eq!(
        fixture.dispatched.last().expect("a dispatch").offsets,
        [20, 21]
    );
}

#[test]
fn unfetched_records_are_awaited_without_limit() {
    let mut fixture = merged();
    // Neither input reaches its log end. Timestamps are equal, so the first input goes first.
    fixture.arrive_at(0, &[(0, "stuck")]);
    fixture.arrive_at(1, &[(0, "other")]);
    for _ in 0..2 {
        assert_eq!(
            (fixture.running(), fixture.running_of(1)),
            (vec![0], vec![])
        );
        fixture.fail(&[0]);
        fixture.advance_clock(MAX_MERGE_WAIT / 2);
    }
    fixture.fail(&[0]);
    assert!(fixture.running_of(1).is_empty());
    let awaited = Vec::from_iter(fixture.core.awaited_merge_inputs());
    let [(PartitionSlot(0), since)] = awaited[..] else {
        panic!("{awaited:?}");
    };
    assert_eq!(fixture.now.since(since), MAX_MERGE_WAIT);

    // The wait for an assignment is a new one.
    fixture.with(|core, _| core.revoked(PartitionSlot(0)));
    fixture.advance_clock(Duration::ZERO);
    assert!(fixture.running_of(1).is_empty());
    assert_eq!(fixture.core.awaited_merge_inputs().count(), 0);
    fixture.advance_clock(MAX_MERGE_WAIT);
    assert_eq!(fixture.running_of(1), [0]);
}

#[test]
fn revoke_of_a_paused_input_bounds_the_wait() {
    let mut fixture = merged();
    fixture.with(|core, _| core.pause_by_user(PartitionSlot(1)));
    fixture.arrive(&[(0, "a")]);
    fixture.with(|core, _| core.revoked(PartitionSlot(1)));
    for _ in 0..2 {
        let deadline = fixture.core.next_deadline();
        assert!(deadline <= fixture.now.after(MAX_MERGE_WAIT));
        fixture.advance_clock(deadline.since(fixture.now));
    }
    assert_eq!(fixture.running(), [0]);
}

const OPEN_FOR: Duration = Duration::from_secs(1);

/// Returns two sequences whose circuit breaker was opened by record 0 of the first. The second has a hanging call.
fn tripped() -> Fixture {
    let mut config = pinned(2);
    config.routes[0].circuit = Some(CircuitPolicy {
        of_last: 1,
        at_least: 1,
        open_for: OPEN_FOR,
        probes: 1,
        ..CircuitPolicy::default()
    });
    let mut fixture = sequential(config, 2);
    fixture.arrive_at(1, &[(0, "hanging"), (1, "queued")]);
    fixture.arrive(&[(0, "bad")]);
    while fixture.circuit_states.is_empty() {
        fixture.fail(&[0]);
        fixture.advance_clock(RETRY_DELAY);
    }
    fixture
}

#[test]
fn probe_is_the_first_record_that_has_not_failed() {
    let mut fixture = tripped();
    fixture.arrive(&[(1, "a"), (2, "b")]);
    fixture.advance_clock(OPEN_FOR);
    assert_eq!(fixture.running(), [1]);
    fixture.done(&[1]);
    assert_eq!(fixture.circuit_states.last(), Some(&CircuitState::Closed));
}

#[test]
fn failed_record_replaces_a_blocked_probe() {
    let mut fixture = tripped();
    fixture.arrive_at(1, &[(2, "a")]);
    fixture.advance_clock(OPEN_FOR);
    assert!(fixture.running().is_empty());
    fixture.advance_clock(OPEN_FOR / 2);
    assert_eq!(fixture.running(), [0]);
}

/// While one key hangs, the retry of the other becomes due, and both have lower offsets than any healthy record.
#[test]
fn hanging_keys_do_not_starve_the_sequence() {
    let mut fixture = sequential(pinned(1), 1);
    fixture.attempt_duration = RETRY_DELAY.max(Duration::from_secs(2));
    for (offset, key) in (0..).zip(["a", "b"]) {
        fixture.arrive(&[(offset, key)]);
        fixture.advance_clock(fixture.attempt_duration);
        fixture.fail(&fixture.running());
    }
    fixture.arrive(&[(2, "healthy")]);
    let has_started = (0..4).any(|_| {
        let running = fixture.running();
        fixture.advance_clock(fixture.attempt_duration);
        fixture.fail(&running);
        running.contains(&2)
    });
    assert!(has_started);
}

/// Calls soon are further apart than the backoff, so a rejected record is always the lowest that is ready.
#[test]
fn rejected_keys_do_not_starve_the_sequence() {
    let mut config = pinned(1);
    config.routes[0].circuit = Some(CircuitPolicy::default());
    let mut fixture = sequential(config, 1);
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "c"), (3, "d")]);
    let starts_healthy_record = |fixture: &mut Fixture| {
        (0..3_000).any(|_| {
            let running = fixture.running();
            running
                .iter()
                .for_each(|offset| fixture.reject_call(*offset));
            fixture.advance_clock(Duration::from_millis(100));
            running.contains(&4)
        })
    };
    starts_healthy_record(&mut fixture);
    fixture.arrive(&[(4, "healthy")]);
    assert!(starts_healthy_record(&mut fixture));
}
