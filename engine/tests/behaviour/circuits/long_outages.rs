//! A breaker that stays open for over ten minutes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use keyway::{Circuit, DeadLetters, Exhausted, Failure, Record, Retry};

use crate::world::{SECOND, base_builder, committed_offset, engine};

/// A bad record uses up the limit on dead letters, and a long outage follows.
#[test]
fn overdue_probe_waits_for_no_dead_letter_period() {
    let is_down = Arc::new(AtomicBool::new(false));
    let set_down = |down| is_down.store(down, Ordering::Relaxed);
    let service = Arc::clone(&is_down);
    let builder = base_builder()
        .retry(Retry::every(SECOND).attempts(5, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead").at_most(1, 3_600 * SECOND))
        .circuit(Circuit::default())
        .handler(move |record: &Record| match record.key() {
            Some(b"bad") => Err(Failure::give_up("bad")),
            _ if service.load(Ordering::Relaxed) => Err("down".into()),
            _ => Ok(()),
        });
    let mut engine = engine(builder);
    let records = || (0..90_u8).map(|number| ([number % 30], ""));
    engine.feed("t", 0, "bad", "").advance(SECOND);
    engine.feed_all("t", 0, records()).advance(SECOND);
    set_down(true);
    engine.feed_all("t", 0, records()).advance(720 * SECOND);
    set_down(false);
    engine.advance(60 * SECOND);
    assert_eq!(
        (committed_offset(&engine, 0), engine.dead_letters().len()),
        (Some(181), 1)
    );
}
