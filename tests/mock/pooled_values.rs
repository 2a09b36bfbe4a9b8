//! One broken value of `handler_with` while a backlog keeps all workers busy.
//!
//! Needs real threads, since blocking calls don't overlap on the test clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use keyway::{Circuit, Exhausted, Retry};
use keyway_tests::{count, wait};

use crate::world::World;

const CALL_TIME: Duration = Duration::from_millis(10);

/// The first value fails at once.
fn call(value: u32) -> Result<(), &'static str> {
    if value == 0 {
        return Err("the connection is closed");
    }
    std::thread::sleep(CALL_TIME);
    Ok(())
}

#[test]
fn backlog_passes_a_broken_value() {
    for (concurrency, is_batch) in [(16, false), (2, false), (4, true)] {
        let (world, records) = (World::of(1), 40 * u64::from(concurrency));
        world.produce(records, records);
        let created = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&created);
        let init = move || {
            let value = counter.fetch_add(1, Ordering::Relaxed);
            wait::until("calls overlap", Duration::from_secs(60), || {
                (counter.load(Ordering::Relaxed) > 1).then_some(())
            });
            Ok(value)
        };
        let run = world.start(|builder| {
            // The three failures that make a value an outlier may all be of one record.
            let retry = Retry::every(CALL_TIME).attempts(4, Exhausted::Skip);
            let builder = builder.concurrency(concurrency).retry(retry);
            if is_batch {
                builder
                    .batch_handler_with(init, |value, _| call(*value))
                    .batch_max(3)
            } else {
                builder
                    .handler_with(init, |value, _| call(*value))
                    .circuit(Circuit::default())
            }
        });
        run.until_status("all are complete", |status| {
            count::at_least(status.completed, records)
        });
        run.seen.assert_each_done_once(records as usize);
        assert!(!run.seen.failures().is_empty());
        assert!(created.load(Ordering::Relaxed) <= concurrency);
    }
}
