//! `Builder::defaults`: settings shared by several topics that each have their own handler.
//!
//! Runs on the test clock. It is in this crate because it needs the log capture.

use std::time::Duration;

use keyway::testing::TestEngine;
use keyway::{
    BuildError, Builder, ClientConfig, DeadLetters, Exhausted, Keyway, Record, Retry, Route,
};
use keyway_tests::telemetry;

const SECOND: Duration = Duration::from_secs(1);

fn reject(_: &Record) -> Result<(), &'static str> {
    Err("refused")
}

fn base_builder() -> Builder {
    let mut client = ClientConfig::new();
    // A mock broker that librdkafka runs inside the client.
    client.set("test.mock.num.brokers", "1");
    Keyway::builder(client).group("payments")
}

fn retry_then_dead_letter(attempts: u32) -> Retry {
    Retry::every(SECOND).attempts(attempts, Exhausted::DeadLetter)
}

/// Feeds one record to each topic. Returns each record's number of attempts, and whether it was dead-lettered.
fn outcomes(builder: Builder, topics: &[&str]) -> Vec<(usize, bool)> {
    let mut engine = TestEngine::new(builder).expect("a valid configuration");
    for topic in topics {
        engine.feed(topic, 0, topic, "v");
    }
    engine.advance(30 * SECOND);
    let outcome = |topic: &&str| {
        let mut letters = engine.dead_letters().iter();
        let is_dead = letters.any(|letter| letter.key.as_deref() == Some(topic.as_bytes()));
        (engine.order_of(topic).len(), is_dead)
    };
    topics.iter().map(outcome).collect()
}

/// With the builder's own `retry` and `dead_letters` instead of `defaults`, the records of the two routed topics would
/// be retried forever.
#[test]
fn route_settings_override_defaults() {
    let builder = base_builder()
        .topic("orders", Route::handler(reject))
        .topic(
            "refunds",
            Route::handler(reject).retry(retry_then_dead_letter(2)),
        )
        .defaults(|route| route.retry(retry_then_dead_letter(5)))
        .topics(["rest"])
        .handler(reject)
        .retry(retry_then_dead_letter(3))
        .defaults(|route| route.dead_letters(DeadLetters::headers("payments.dead")));
    let expected = [(5, true), (2, true), (3, true)];
    assert_eq!(outcomes(builder, &["orders", "refunds", "rest"]), expected);
}

#[test]
fn default_applies_only_where_supported() {
    let builder = base_builder()
        .defaults(|route| {
            route
                .timeout(SECOND)
                .batch_max(10)
                .retry(retry_then_dead_letter(1))
        })
        .defaults(|route| route.dead_letters(DeadLetters::headers("payments.dead")))
        .topic("on-a-thread", Route::handler(reject))
        .topic(
            "async",
            Route::async_handler(|_| std::future::pending::<()>()),
        );
    let expected = [(1, true), (1, true)];
    assert_eq!(outcomes(builder, &["on-a-thread", "async"]), expected);
}

#[test]
fn handler_in_defaults_is_rejected() {
    let builder = base_builder()
        .topics(["t"])
        .defaults(|_| Route::handler(reject));
    assert_eq!(builder.build().err(), Some(BuildError::HandlerInDefaults));
}

#[test]
fn hazards_of_tenants_log_warnings() {
    telemetry::keep();
    let warnings = || {
        ["48 lanes", "blocks other keys of its tenant"]
            .map(|text| telemetry::logged(&["WARN", text]).len())
    };
    let build = |lanes, route: Route| {
        let route = route.tenants(keyway::Tenants::by(keyway::KeySelector::Key).lanes(lanes));
        let _ = base_builder()
            .topic("t", route)
            .build()
            .expect("a valid configuration");
    };
    let expiring =
        || Route::handler(reject).expire_after(Duration::from_secs(60), keyway::Exhausted::Skip);
    build(48, expiring());
    assert_eq!(warnings(), [0, 0]);
    build(49, expiring());
    assert_eq!(warnings(), [1, 0]);
    build(16, Route::handler(reject));
    assert_eq!(warnings(), [1, 1]);
}

#[test]
fn latest_wins_in_a_sequence_logs_a_warning() {
    telemetry::keep();
    let warnings_after = |builder: Builder| {
        let _ = builder.build().expect("a valid configuration");
        telemetry::logged(&["WARN", "add `parallel_keys`"]).len()
    };
    let builder = || {
        base_builder()
            .topics(["t"])
            .handler(reject)
            .latest_wins()
            .commit_mode(keyway::CommitMode::Transactional(SECOND))
    };
    assert_eq!(warnings_after(builder()), 0);
    assert_eq!(
        warnings_after(keyway::__private::sequence(builder(), Default::default())),
        1
    );
}

/// The warning is the only sign that these settings have no effect.
#[test]
fn unused_setting_logs_a_warning() {
    telemetry::keep();
    let route = || Route::handler(reject);
    let logged_lines = |settings: &str| {
        telemetry::logged(&["WARN", "no effect", "Builder::defaults", settings]).len()
    };
    let builder = base_builder()
        .replace_stuck(3)
        .batch_max(7)
        .topic("orders", route());
    let _ = builder.build().expect("a valid configuration");
    assert_eq!(logged_lines(r#"settings="batch_max, replace_stuck""#), 1);
    let builder = base_builder()
        .handler(reject)
        .topic("orders", route())
        .key_rate(keyway::Rate::per_second(5));
    let _ = builder.build().expect("a valid configuration");
    assert_eq!(logged_lines(r#"settings="key_rate, handler""#), 1);
    // A setting that applies to a topic causes no warning.
    let builder = base_builder()
        .handler(reject)
        .topic("orders", route())
        .concurrency(5)
        .topics(["t"]);
    let _ = builder.build().expect("a valid configuration");
    assert_eq!(logged_lines("concurrency"), 0);
}
