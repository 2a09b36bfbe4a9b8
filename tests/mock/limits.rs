//! Changes limits at runtime. `engine/tests/behaviour/limits.rs` tests the rate limiter's logic.
//!
//! Needs the wall clock: real threads are started and retired, and a real timer has to wake the rate-limited loop.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use keyway::{LimitError, Rate, Record};
use keyway_tests::{count, wait};

use crate::world::{Gate, OpenOnDrop, Run, WAIT_TIMEOUT, World};

// Without the rate limit, 2,000 records are done in milliseconds.
#[test]
fn rate_is_enforced_until_removed() {
    let world = World::of(4);
    world.produce(2_000, 100);
    // The time counts from the first record's arrival, which this thread may see late.
    let first_arrival = Arc::new(OnceLock::new());
    let arrival = Arc::clone(&first_arrival);
    let run = world.start(|builder| {
        builder
            .rate(Rate::per_second(500))
            .handler(|_: &Record| ())
            .lane_by(move |record: &Record| {
                arrival.get_or_init(Instant::now);
                record.key().map(<[u8]>::to_vec)
            })
    });
    run.until_done(551);
    // The first 50 are a burst, and each later one waits for the rate limiter.
    let took = first_arrival.get().expect("a record").elapsed();
    assert!(took >= Duration::from_millis(950), "{took:?}");
    run.until_status("the rate limiter to hold records", |status| {
        status.paced || count::more_than(status.completed, 1_500)
    });
    run.engine
        .limits()
        .set_rate(None)
        .expect("the engine is running");
    run.until_done(2_000);
    run.seen.assert_each_done_once(2_000);
    run.seen.assert_key_order();
    run.stop();
}

/// The number of in-flight calls, and its peak.
#[derive(Clone, Default)]
struct InFlight(Arc<(AtomicUsize, AtomicUsize)>);

impl InFlight {
    fn enter(&self) {
        let now = self.0.0.fetch_add(1, Ordering::SeqCst) + 1;
        self.0.1.fetch_max(now, Ordering::SeqCst);
    }

    fn leave(&self) {
        self.0.0.fetch_sub(1, Ordering::SeqCst);
    }

    fn now(&self) -> usize {
        self.0.0.load(Ordering::SeqCst)
    }
}

fn gated_handler(gate: &Gate, in_flight: &InFlight) -> impl Fn(&Record) + Send + Sync + 'static {
    let (gate, in_flight) = (gate.clone(), in_flight.clone());
    move |_: &Record| {
        in_flight.enter();
        gate.pass();
        in_flight.leave();
    }
}

fn until_in_flight(run: &Run, in_flight: &InFlight, calls: usize) {
    let met = wait::try_until(WAIT_TIMEOUT, || {
        count::exactly(in_flight.now(), calls).then_some(())
    });
    assert!(
        met.is_some(),
        "unexpected number of in-flight calls: {}, status {:?}",
        in_flight.now(),
        run.status()
    );
}

#[test]
fn threads_are_added_and_retired_gracefully() {
    let world = World::filled(400);
    let (gate, in_flight) = (Gate::default(), InFlight::default());
    let _open = OpenOnDrop(gate.clone());
    let run = world.start(|builder| {
        builder
            .concurrency(2)
            .handler(gated_handler(&gate, &in_flight))
    });
    until_in_flight(&run, &in_flight, 2);
    let limits = run.engine.limits();
    limits.set_concurrency(12).expect("the engine is running");
    until_in_flight(&run, &in_flight, 12);
    limits.set_concurrency(1).expect("the engine is running");
    run.until_status("extra workers to be retiring", |status| {
        status
            .routes
            .iter()
            .any(|route| count::exactly(route.leaving, 11) && route.concurrency == 1)
    });
    assert_eq!(in_flight.now(), 12, "no call is cancelled");
    gate.open();
    run.until_done(400);
    run.until_status("the extra workers to exit", |status| {
        status.routes.iter().all(|route| route.leaving == 0)
    });
    limits.set_concurrency(5).expect("the engine is running");
    world.produce(400, 400);
    run.until_done(800);
    let report = run.stop();
    assert_eq!(report.left_running, 0);
    assert_eq!(limits.set_concurrency(3), Err(LimitError::Ended));
}

// `core/tests/concurrency.rs` shows that a retired worker returns its queued records and gets no new ones.
#[test]
fn concurrency_changes_keep_key_order() {
    let world = World::of(4);
    let run = world.start(|builder| {
        builder.concurrency(8).handler(|record: &Record| {
            // Some calls are slow enough for others to queue behind them.
            if record.offset() % 97 == 0 {
                std::thread::sleep(Duration::from_millis(3));
            }
        })
    });
    run.until_assigned(4);
    let limits = run.engine.limits();
    let mut produced = 0;
    for calls in [1, 6, 2, 16, 1, 3, 9, 1] {
        world.produce(2_000, 40);
        produced += 2_000;
        limits
            .set_concurrency(calls)
            .expect("the engine is running");
        run.until_done(produced - 1_000);
    }
    run.until_done(produced);
    run.seen.assert_key_order();
    run.stop();
}
