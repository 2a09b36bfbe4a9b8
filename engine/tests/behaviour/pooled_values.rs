//! The values of `handler_with` after failures. Calls don't overlap here, as on a quiet topic.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use keyway::{Builder, Circuit, DeadLetters, Exhausted, Failure, Outcome, Record, Retry};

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

fn first_is_broken(value: usize, record: &Record) -> Result<(), Failure> {
    match record.value() {
        Some(b"unavailable") if value == 0 => Err(Failure::unavailable("closed")),
        _ if value == 0 => Err("closed".into()),
        Some(b"bad") => Err("a bad record".into()),
        _ => Ok(()),
    }
}

#[test]
fn broken_value_loses_no_record() {
    for (is_batch, has_breaker) in [(false, false), (false, true), (true, false), (true, true)] {
        for (at_once, value) in [(1, ""), (1, "unavailable"), (100, "")] {
            let inits = Inits::default();
            let builder = pooled(&inits, is_batch, first_is_broken);
            let mut engine = engine(if has_breaker {
                builder.circuit(Circuit::default())
            } else {
                builder
            });
            for _ in 0..3 {
                engine
                    .feed_all("t", 0, (0..at_once).map(|key| (key.to_string(), value)))
                    .advance(5 * SECOND);
            }
            let found = (
                engine.buffered(),
                engine.dead_letters().len(),
                inits.load(Relaxed),
            );
            assert_eq!(
                found,
                (0, 0, 2),
                "{is_batch}, {has_breaker}, {at_once}, {value}"
            );
        }
    }
}

#[test]
fn retry_avoids_its_value_among_bad_records() {
    let inits = Inits::default();
    let mut engine = engine(pooled(&inits, false, first_is_broken));
    let (mut random, mut bad) = (fastrand::Rng::with_seed(1), 0);
    for key in 0..300 {
        let is_bad = random.bool();
        bad += usize::from(is_bad);
        engine.feed("t", 0, key.to_string(), if is_bad { "bad" } else { "" });
        engine.advance(SECOND / random.u32(1..8));
    }
    engine.advance(5 * SECOND);
    assert_eq!((engine.buffered(), engine.dead_letters().len()), (0, bad));
}

#[test]
fn outage_adds_one_value_and_drops_none() {
    for (is_batch, concurrency, values) in
        [(false, 16, 2), (true, 16, 2), (false, 1, 1), (true, 1, 1)]
    {
        let inits = Inits::default();
        let builder = pooled(&inits, is_batch, |_, _| Err("down".into()));
        let mut engine = engine(builder.concurrency(concurrency).retry(Retry::every(SECOND)));
        engine
            .feed_all("t", 0, (0..10).map(|key| (key.to_string(), "")))
            .advance(40 * SECOND);
        assert!(engine.attempts().len() > 300);
        assert_eq!(
            (inits.load(Relaxed), Arc::strong_count(&inits) - 1),
            (values, values)
        );
    }
}

#[test]
fn rejections_add_no_value() {
    let inits = Inits::default();
    let mut engine = engine(pooled(&inits, false, |_, record| match record.offset() {
        0..5 => Err(Failure::dead_letter("declined")),
        5..10 => Err(Failure::give_up("malformed")),
        _ => Err(Failure::overloaded("busy")),
    }));
    engine
        .feed_all("t", 0, [("k", ""); 11])
        .advance(10 * SECOND);
    assert_eq!((engine.dead_letters().len(), inits.load(Relaxed)), (10, 1));
}

#[test]
fn failing_spare_costs_no_attempt() {
    let inits = Inits::default();
    let counter = Arc::clone(&inits);
    let mut engine = engine(
        base_builder()
            .retry(Retry::every(SECOND / 10))
            .handler_with(
                move || match counter.fetch_add(1, Relaxed) {
                    0 => Ok(0),
                    1 => panic!("there is only one"),
                    _ => Err(Failure::stop("there is only one")),
                },
                |calls, _| {
                    *calls += 1;
                    if *calls < 50 {
                        Outcome::Failed("down".into())
                    } else {
                        Outcome::Done
                    }
                },
            ),
    );
    engine.feed("t", 0, "k", "").advance(10 * SECOND);
    assert_eq!((engine.buffered(), engine.attempts().len()), (0, 50));
    assert_eq!(inits.load(Relaxed), 1 + 5, "once a second");
}
