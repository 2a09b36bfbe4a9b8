//! Long outages beside the circuit breaker, and the recovery from them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use keyway::testing::TestEngine;
use keyway::{
    Builder, Circuit, DeadLetters, Exhausted, Failure, KeySelector, Outcome, Record, Retry, Tenants,
};

use super::status_helpers::{MINUTE, json_of};
use super::world::{SECOND, base_builder, engine};

/// Returns an engine with a breaker and five attempts, and whether its service is down. A record's value selects its outcome.
fn start(configure: impl FnOnce(Builder) -> Builder) -> (TestEngine, Arc<AtomicBool>) {
    let is_down = Arc::new(AtomicBool::new(false));
    let service = Arc::clone(&is_down);
    let handler = move |record: &Record| match record.value().unwrap_or_default() {
        b"ignored" => Ok(Outcome::Skip),
        b"503" => Err(Failure::http_status(503, None, "error")),
        b"invalid" => Err(Failure::give_up("invalid")),
        value if value == b"bad" || service.load(Relaxed) => {
            Err(Failure::http_status(500, None, "error"))
        }
        b"duplicate" => Ok(Outcome::Skip),
        b"send" => Ok(super::world::echo(record).into()),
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
        let (mut engine, is_down) = start(|builder| builder);
        // Skips keep their payload once a key has run ahead.
        for _ in 0..if is_pipelined { 2 } else { 0 } {
            engine.feed("t", 0, "sender", "send").advance(SECOND / 5);
        }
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

fn explanation(engine: &mut TestEngine) -> String {
    json_of(engine, "/status")["verdict"]["explanation"].to_string()
}

#[test]
fn quiet_outage_gives_up_three() {
    for (keys, value) in [(1, ""), (12, ""), (4, "bad"), (4, "503")] {
        // One tenant is down, beside another that succeeds.
        let has_tenants = !value.is_empty();
        let (mut engine, is_down) = start(|builder| {
            if has_tenants {
                builder.tenants(Tenants::by(KeySelector::KeyPrefix("/".into())))
            } else {
                builder
            }
        });
        is_down.store(!has_tenants, Relaxed);
        for number in 0..12 {
            engine.feed("t", 0, format!("down/{}", number % keys), value);
            for _ in 0..25 {
                engine
                    .feed_all("t", 0, has_tenants.then_some(("up/0", "")))
                    .advance(SECOND);
            }
        }
        let explanation = explanation(&mut engine);
        assert!(
            explanation.contains("only a few records are given up"),
            "{explanation}"
        );
        is_down.store(false, Relaxed);
        assert_eq!(
            engine.advance(30 * SECOND).dead_letters().len(),
            3,
            "{keys} keys"
        );
        assert_eq!(
            json_of(&mut engine, "/status")["routes"][0]["give_ups_rationed"],
            has_tenants
        );
    }
}

#[test]
fn rationing_has_exceptions() {
    let dead_letters = |value: &str, configure: fn(Builder) -> Builder| {
        let (mut engine, _) = start(configure);
        engine
            .feed_all("t", 0, [("key", value); 3])
            .advance(50 * SECOND)
            .dead_letters()
            .len()
    };
    assert_eq!(dead_letters("bad", |builder| builder), 1);
    assert_eq!(dead_letters("invalid", |builder| builder), 3);
    assert_eq!(dead_letters("bad", keyway::__private::until_idle), 3);
    assert_eq!(dead_letters("bad", |builder| builder.record_limit(10)), 3);
    let once =
        |builder: Builder| builder.retry(Retry::every(SECOND).attempts(1, Exhausted::DeadLetter));
    assert_eq!(dead_letters("bad", once), 3);
}

#[test]
fn blocked_lanes_are_named() {
    let (mut engine, _) =
        start(|builder| builder.retry(Retry::default().attempts(5, Exhausted::Skip)));
    for value in ["bad", "", ""] {
        engine.feed_all("t", 0, (0..6).map(|key| (key.to_string(), value)));
    }
    engine.advance(2 * MINUTE);
    for _ in 0..10 {
        let explanation = explanation(engine.advance(SECOND));
        assert!(
            explanation.contains("give them up, beginning with t-0 at offset"),
            "{explanation}"
        );
    }
}
