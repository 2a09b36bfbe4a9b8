//! Key order while queued records are reclaimed from a slow worker. `engine/tests/behaviour/ordering.rs` tests the
//! ordering modes.
//!
//! Needs the wall clock: the race is between real worker threads.

use std::time::{Duration, Instant};

use keyway::Record;

use crate::world::World;

/// Regression test: if the core got a result before the records that were reclaimed with it, a key would run
/// out of order. If keys were compared by address, one key would run on two threads.
#[test]
fn occasional_slow_attempt_keeps_key_order() {
    const RECORDS: usize = 40_000;
    let world = World::of(1);
    world.produce(RECORDS as u64, 5);
    // Records queued behind a slow attempt are reclaimed while fast ones of the same lanes finish.
    let run = world.start(|builder| {
        builder.concurrency(3).handler(|record: &Record| {
            if record.offset() % 331 == 0 {
                std::thread::sleep(Duration::from_millis(4));
            } else {
                let until = Instant::now() + Duration::from_micros(60);
                while Instant::now() < until {}
            }
        })
    });
    run.until_done(RECORDS);
    let seen = run.seen.clone();
    run.stop();
    seen.assert_each_done_once(RECORDS);
    seen.assert_key_order();
}
