//! Extra concurrency, which replaces hanging calls for as long as they hang.

use std::collections::BTreeSet;

use crate::support::{Fixture, pinned, pool};
use keyway_core::{RouteId, WorkerIndex};

const ROUTE: RouteId = RouteId(0);

fn set_extra_concurrency(fixture: &mut Fixture, calls: u32) {
    fixture.with(|core, now| core.set_extra_concurrency(ROUTE, calls, now));
}

/// Returns a fixture whose only worker hangs in record 0 of key `a`.
fn with_hanging_call() -> Fixture {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a")]);
    fixture.take_back(&[]);
    fixture
}

/// Without the extra worker, record 2 would not be dispatched.
#[test]
fn extra_worker_runs_other_lanes() {
    let mut fixture = with_hanging_call();
    fixture.arrive(&[(1, "a"), (2, "b"), (3, "c")]);
    assert_eq!(fixture.running(), [0], "record 0 hangs");
    set_extra_concurrency(&mut fixture, 1);
    assert_eq!(fixture.worker_of(2), WorkerIndex(1));
    fixture.done(&[2]);
    fixture.done(&[3]);
    assert_eq!(fixture.running(), [0], "the hanging record's lane waits");
    fixture.done(&[0]);
    fixture.done(&[1]);
    assert!(fixture.running().is_empty());
}

/// If a retired worker got more records (mutant `RetiredGetsMore`), record 2 would be queued there behind record 1.
#[test]
fn extra_worker_retires_when_idle() {
    let mut fixture = with_hanging_call();
    set_extra_concurrency(&mut fixture, 1);
    fixture.arrive(&[(1, "b")]);
    assert_eq!(fixture.worker_of(1), WorkerIndex(1));
    fixture.take_back(&[]);
    fixture.done(&[0]);
    set_extra_concurrency(&mut fixture, 0);
    assert_eq!(
        (&fixture.take_backs[..], &fixture.retired[..]),
        (&[WorkerIndex(1)][..], &[][..])
    );
    fixture.arrive(&[(2, "b"), (3, "c")]);
    assert_eq!(
        fixture.running(),
        [1, 3],
        "record 2 waits for the running record of its lane"
    );
    assert_eq!(fixture.worker_of(3), WorkerIndex(0));
    fixture.done(&[1]);
    assert_eq!(fixture.retired, [WorkerIndex(1)]);
    fixture.done(&[3]);
    assert_eq!(fixture.worker_of(2), WorkerIndex(0));
}

#[test]
fn concurrency_and_extra_are_independent() {
    let mut fixture = with_hanging_call();
    set_extra_concurrency(&mut fixture, 1);
    fixture.with(|core, now| core.set_concurrency(ROUTE, 2, now));
    fixture.arrive(&[(1, "b"), (2, "c"), (3, "d")]);
    let running = fixture.running();
    let workers: BTreeSet<_> = running.iter().map(|at| fixture.worker_of(*at)).collect();
    assert_eq!(workers.len(), 3, "two configured workers and one extra");
    assert_eq!(fixture.core.status().routes[0].concurrency, 2);
    set_extra_concurrency(&mut fixture, 0);
    fixture.with(|core, now| core.set_concurrency(ROUTE, 1, now));
    assert_eq!(fixture.core.status().routes[0].concurrency, 1);
    assert_eq!(fixture.core.status().routes[0].leaving, 2);
}

/// Without the extra concurrency, only record 0 runs.
#[test]
fn pool_gets_extra_concurrency() {
    let mut fixture = Fixture::new(pool(1));
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "c")]);
    assert_eq!(fixture.running(), [0]);
    set_extra_concurrency(&mut fixture, 1);
    assert_eq!(fixture.running(), [0, 1]);
    set_extra_concurrency(&mut fixture, 0);
    fixture.done(&[0]);
    assert_eq!(fixture.running(), [1]);
    fixture.done(&[1]);
    assert_eq!(fixture.running(), [2]);
}
