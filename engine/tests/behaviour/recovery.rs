//! Long outages beside the circuit breaker, and the recovery from them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use keyway::testing::TestEngine;
use keyway::{Builder, Circuit, DeadLetters, Exhausted, Failure, Outcome, Record, Retry};

use super::status_helpers::MINUTE;
use super::world::{SECOND, base_builder, engine};

/// Returns an engine with a breaker and five attempts, and whether its service is down. A record's value selects its outcome.
fn start(configure: impl FnOnce(Builder) -> Builder) -> (TestEngine, Arc<AtomicBool>) {
    let is_down = Arc::new(AtomicBool::new(false));
    let service = Arc::clone(&is_down);
    let handler = move |record: &Record| match record.value().unwrap_or_default() {
        b"ignored" => Ok(Outcome::Skip),
        b"invalid" => Err(Failure::give_up("invalid")),
        value if value == b"bad" || service.load(Relaxed) => {
            Err(Failure::http_status(500, None, "error"))
        }
        b"duplicate" => Ok(Outcome::Skip),
        _ => Ok(Outcome::Done),
    };
    let builder = base_builder()
        .handler(handler)
        .circuit(Circuit::default())
        .retry(Retry::exponential(SECOND).attempts(5, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"));
    (engine(configure(builder)), is_down)
}

#[test]
fn skips_hide_no_outage() {
    for (every, is_pipelined) in [(2, false), (10, false), (2, true)] {
        let (mut engine, is_down) = start(|builder| {
            if is_pipelined {
                builder.pipeline_outputs()
            } else {
                builder
            }
        });
        is_down.store(true, Relaxed);
        for key in 0..300 {
            let value = if key % every == 0 { "ignored" } else { "" };
            engine
                .feed("t", 0, key.to_string(), value)
                .advance(SECOND / 5);
        }
        is_down.store(false, Relaxed);
        assert_eq!(engine.advance(MINUTE).buffered(), 0);
        assert_eq!(engine.dead_letters().len(), 0, "{every}, {is_pipelined}");
    }
}

#[test]
fn skipped_retry_closes_the_breaker() {
    let (mut engine, is_down) = start(|builder| builder);
    is_down.store(true, Relaxed);
    engine.feed_all("t", 0, (0..30).map(|key| (key.to_string(), "duplicate")));
    assert!(!engine.advance(MINUTE).status().health.is_ready());
    is_down.store(false, Relaxed);
    assert!(engine.advance(MINUTE).status().health.is_ready());
}
