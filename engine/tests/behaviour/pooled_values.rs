//! The values of `handler_with` after failures. Calls don't overlap here, as on a quiet topic.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use keyway::{Builder, DeadLetters, Exhausted, Failure, Record, Retry};

use super::world::{SECOND, base_builder, engine};

/// Counts the calls of `init`. Each live value holds a clone.
type Inits = Arc<AtomicUsize>;

/// `call` gets the number of its value, from 0.
fn pooled(
    inits: &Inits,
    is_batch: bool,
    call: fn(usize, &Record) -> Result<(), Failure>,
) -> Builder {
    let inits = Arc::downgrade(inits);
    let init = move || {
        let inits = inits.upgrade().expect("the test runs");
        Ok((inits.fetch_add(1, Relaxed), inits))
    };
    let builder = base_builder()
        .retry(Retry::every(SECOND).attempts(2, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"));
    if is_batch {
        builder.batch_handler_with(init, move |value, records| {
            records.iter().try_for_each(|record| call(value.0, record))
        })
    } else {
        builder.handler_with(init, move |value, record| call(value.0, record))
    }
}

/// Only the first value can connect, as after a password rotation.
#[test]
fn retry_stays_on_the_only_value() {
    for is_batch in [false, true] {
        let inits = Inits::default();
        let mut engine = engine(pooled(&inits, is_batch, |value, record| {
            if value > 0 || record.attempt() == 1 {
                return Err("closed".into());
            }
            Ok(())
        }));
        for key in 0..20 {
            engine.feed("t", 0, key.to_string(), "").advance(5 * SECOND);
        }
        assert_eq!(
            (engine.attempts().len(), engine.dead_letters().len()),
            (40, 0)
        );
    }
}

#[test]
fn outage_adds_and_drops_no_value() {
    for (is_batch, concurrency) in [(false, 16), (true, 16), (false, 1), (true, 1)] {
        let inits = Inits::default();
        let builder = pooled(&inits, is_batch, |_, _| Err("down".into()));
        let mut engine = engine(builder.concurrency(concurrency).retry(Retry::every(SECOND)));
        engine
            .feed_all("t", 0, (0..10).map(|key| (key.to_string(), "")))
            .advance(40 * SECOND);
        assert!(engine.attempts().len() > 300);
        assert_eq!((inits.load(Relaxed), Arc::strong_count(&inits) - 1), (1, 1));
    }
}
