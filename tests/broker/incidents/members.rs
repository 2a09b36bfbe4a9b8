//! The incidents of one member. The engine runs on the test clock, and its last responses are served to the tools.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyway::testing::{TestEngine, TestRecord};
use keyway::{
    Builder, Circuit, ClientConfig, DeadLetters, Exhausted, Failure, Intervention, Keyway, Outcome,
    Record, RecordId, Retry, TopicPartition,
};
use keyway_tests::browser::Browser;
use keyway_tests::http_service;
use serde_json::Value;

use super::{Expected, assert_tools_agree};

const SECOND: Duration = Duration::from_secs(1);

fn engine(configure: impl FnOnce(Builder) -> Builder) -> TestEngine {
    let builder = Keyway::builder(ClientConfig::new())
        .group("billing")
        .topics(["orders"])
        .log_keys(true);
    TestEngine::new(configure(keyway::__private::serve_as_command(
        builder, true,
    )))
    .expect("a valid configuration")
}

/// Feeds one record for each key, with a timestamp of this age.
fn feed(engine: &mut TestEngine, keys: impl IntoIterator<Item = impl ToString>, age: Duration) {
    let timestamp = engine.now().saturating_sub(age).as_millis() as i64 + 1;
    for key in keys {
        engine.feed_record(
            TestRecord::new("orders", 0)
                .key(key.to_string())
                .timestamp(timestamp),
        );
    }
}

fn status(engine: &mut TestEngine) -> Value {
    serde_json::from_str(&engine.answer_with_errors("GET", "/status").body).expect("JSON")
}

#[track_caller]
fn assert_metric(engine: &mut TestEngine, line: &str) {
    let metrics = engine.answer("GET", "/metrics").body;
    assert!(
        metrics.lines().any(|other| other == line),
        "no {line} in {metrics}"
    );
}

#[track_caller]
fn assert_shown(name: &str, engine: &mut TestEngine, expected: &Expected<'_>) -> Browser {
    let status = status(engine);
    let severity = ["good", "warn", "bad"]
        .iter()
        .position(|level| *level == expected.level);
    assert_metric(
        engine,
        &format!("keyway_severity {}", severity.expect("a level")),
    );
    let (page, json) = (engine.answer("GET", "/").body, status.to_string());
    let runbook = engine.answer("GET", "/runbook").body;
    let url = http_service::start_with_body(move |request| match &*request.path {
        "/status" => ("200 OK", json.clone()),
        "/runbook" => ("200 OK\r\ncontent-type: text/html", runbook.clone()),
        _ => ("200 OK\r\ncontent-type: text/html", page.clone()),
    });
    assert_tools_agree(name, &url, &status["verdict"], expected)
}

#[test]
fn every_record_becomes_a_dead_letter() {
    let mut engine = engine(|builder| {
        builder
            .dead_letters(DeadLetters::headers("orders.dead"))
            .handler(|_: &Record| Outcome::Failed(Failure::dead_letter("http: 400 Bad Request")))
    });
    for key in 0..45 {
        feed(&mut engine, [key], Duration::ZERO);
        engine.advance(SECOND);
    }
    assert_metric(&mut engine, "keyway_trouble{kind=\"dead_lettering\"} 1");
    let words = &["In orders", "http: 400 Bad Request"];
    let browser = assert_shown(
        "dead-letters",
        &mut engine,
        &Expected {
            level: "bad",
            cause: "dead_lettering",
            words,
        },
    );
    browser.until_shown("#figures", "1 as dead letters");
    browser.until_shown("#figures .scale", "0 to 1");
    assert_eq!(
        browser.eval("document.querySelector('rect:last-child title').textContent"),
        "1, latest"
    );
}

#[test]
fn dependency_is_unavailable() {
    let mut engine = engine(|builder| {
        builder.handler(|_: &Record| Err::<(), _>(Failure::unavailable("the registry is down")))
    });
    feed(&mut engine, 0..3, Duration::ZERO);
    for _ in 0..60 {
        engine.advance(SECOND / 2);
    }
    let lasting = engine.status().troubles[0].lasting;
    assert!(lasting >= 29 * SECOND, "{lasting:?}");
    let words = &["In orders, for ", " s: the registry is down"];
    assert_shown(
        "unavailable",
        &mut engine,
        &Expected {
            level: "bad",
            cause: "dependency_unavailable",
            words,
        },
    );
}

#[test]
fn total_throttle_shows_waits_limit_and_error() {
    const ERROR: &str = "http: 429 <b>Too Many</b> Requests";
    let mut engine = engine(|builder| {
        builder
            .concurrency(64)
            .handler(|_: &Record| Outcome::Failed(Failure::overloaded(ERROR)))
    });
    for second in 0..90 {
        feed(&mut engine, 20 * second..20 * (second + 1), Duration::ZERO);
        engine.advance(SECOND);
    }
    let words = &[
        "Every call is rejected",
        ERROR,
        "The concurrency limit is 0.",
        " of 64",
        "Rejections: 0.",
    ];
    let browser = assert_shown(
        "throttle",
        &mut engine,
        &Expected {
            level: "bad",
            cause: "circuit_open",
            words,
        },
    );
    for (part, words) in [
        ("#waits", "1,800"),
        ("#waits", "an overloaded dependency"),
        ("#waits", ERROR),
        ("#figures", "lowered from 64"),
        ("#figures", "rejections/s"),
    ] {
        browser.until_shown(part, words);
    }
    assert!(!browser.text("main").contains("None"));
    browser.eval("document.querySelector('#waits a').click()");
    browser.until_shown("h2:target", "Overloaded");
    browser.screenshot("runbook-phone");
}

#[test]
fn hot_key_is_named() {
    let mut engine =
        engine(|builder| builder.async_handler(|_: Record| tokio::time::sleep(SECOND)));
    for second in 0..100 {
        feed(&mut engine, ["customer-17"; 6], Duration::ZERO);
        feed(&mut engine, [second], Duration::ZERO);
        engine.advance(SECOND);
    }
    let browser = assert_shown(
        "hot-key",
        &mut engine,
        &Expected {
            level: "warn",
            cause: "falls_behind",
            words: &["grows by 5.0/s"],
        },
    );
    browser.until_shown("#lanes", "orders-0\tcustomer-17");
    assert_eq!(browser.count("#lanes tbody tr"), 1);
}

#[test]
fn keys_with_one_error_are_grouped_and_retried_together() {
    let is_fixed = Arc::new(AtomicBool::new(false));
    let fixed = Arc::clone(&is_fixed);
    let mut engine = engine(|builder| {
        let handler = move |_: &Record| {
            fixed
                .load(Ordering::Relaxed)
                .then_some(())
                .ok_or("no such account")
        };
        builder
            .retry(Retry::every(SECOND).attempts(1, Exhausted::Hold))
            .handler(handler)
    });
    feed(&mut engine, 0..150, Duration::ZERO);
    engine.advance(30 * SECOND);
    let words = &["150 keys are on hold", "no such account"];
    let browser = assert_shown(
        "on-hold",
        &mut engine,
        &Expected {
            level: "bad",
            cause: "on_hold",
            words,
        },
    );
    assert_eq!(browser.count("article"), 1);
    assert!(browser.text(".command code").ends_with("/retry"));

    is_fixed.store(true, Ordering::Relaxed);
    assert_eq!(engine.retry_all(), Ok(150));
    assert_eq!(
        status(engine.advance(SECOND))["verdict"]["cause"],
        "healthy"
    );
}

#[test]
fn open_breaker_queues_retries_until_it_is_probed() {
    let is_fixed = Arc::new(AtomicBool::new(false));
    let fixed = Arc::clone(&is_fixed);
    let mut engine = engine(|builder| {
        let handler = move |_: &Record| {
            fixed
                .load(Ordering::Relaxed)
                .then_some(())
                .ok_or("connection refused")
        };
        builder
            .circuit(Circuit::default().open_for(3_600 * SECOND))
            .handler(handler)
    });
    assert_eq!(engine.probe_now(), Ok(0));
    feed(&mut engine, 0..50, Duration::ZERO);
    engine.advance(30 * SECOND);
    let browser = assert_shown(
        "breaker",
        &mut engine,
        &Expected {
            level: "bad",
            cause: "circuit_open",
            words: &["connection refused"],
        },
    );
    assert!(browser.text(".command code").ends_with("/probe"));

    is_fixed.store(true, Ordering::Relaxed);
    let first = RecordId {
        topic: "orders".into(),
        partition: 0,
        offset: 0,
    };
    assert_eq!(engine.retry_now(&first), Ok(Intervention::Queued));
    assert_eq!(engine.advance(SECOND).status().completed, 0);
    assert_eq!(engine.probe_now(), Ok(1));
    assert_eq!(engine.advance(5 * SECOND).status().completed, 50);
}

#[test]
fn paused_partition_shows_its_lag() {
    let mut engine = engine(|builder| builder.handler(|_: &Record| ()));
    engine
        .assign("orders", 0)
        .pause(&[TopicPartition::new("orders", 0)])
        .run();
    feed(&mut engine, 0..5_000, Duration::ZERO);
    engine.advance(30 * SECOND);
    assert_shown(
        "paused",
        &mut engine,
        &Expected {
            level: "warn",
            cause: "paused",
            words: &["Remaining: 5,000 records"],
        },
    );
}

#[test]
fn map_that_is_full_by_its_horizon_is_in_the_metric() {
    let mut engine = engine(|builder| {
        let handler = |record: &Record| (record.offset() > 0).then_some(()).ok_or("no address");
        builder
            .max_window(1_000)
            .defer_keys(false)
            .retry(Retry::every(3_600 * SECOND))
            .handler(handler)
    });
    // Nothing is complete, so the map is empty. The other keys lie beyond its window.
    feed(&mut engine, ["stuck"; 1_000], Duration::ZERO);
    feed(&mut engine, 0..10, Duration::ZERO);
    engine.advance(30 * SECOND);
    assert!(!engine.status().partitions[0].blocked_by_map);
    assert_metric(&mut engine, "keyway_partitions_blocked_by_map 1");
    assert_shown(
        "map-full",
        &mut engine,
        &Expected {
            level: "warn",
            cause: "map_full",
            words: &["In orders-0 at offset 0"],
        },
    );
}

#[test]
fn lost_rider_names_its_partition() {
    let mut engine = engine(|builder| {
        builder
            .rider(|_| Some(vec![0; 10_000]))
            .handler(|_: &Record| ())
    });
    engine.feed("orders", 4, "key", "").advance(2 * SECOND);
    let commits = engine.status().commits;
    for kind in ["rider_dropped", "supplier_failed"] {
        assert_metric(
            &mut engine,
            &format!(
                "keyway_metadata_losses_total{{topic=\"orders\",partition=\"4\",kind=\"{kind}\"}} {commits}"
            ),
        );
    }
}

#[test]
#[ignore = "brokers"]
fn hour_with_bursts_and_old_timestamps_raises_no_warning() {
    // The member completes up to 32 records a second, and 5 arrive. A burst takes it 45 s.
    let mut engine =
        engine(|builder| builder.async_handler(|_: Record| tokio::time::sleep(SECOND / 2)));
    engine.assign("orders", 0).advance(600 * SECOND);
    for second in 0..3_600 {
        let records = if second % 293 == 100 { 1_200 } else { 5 };
        feed(
            &mut engine,
            0..records,
            SECOND * if second < 1_800 { 30 } else { 300 },
        );
        let status = engine.advance(SECOND).status();
        let verdict = keyway::__private::Verdict::of_member(&status, &status.health);
        assert_eq!(
            (verdict.level.severity().unwrap_or(0), status.troubles.len()),
            (0, 0),
            "at {second} s: {verdict:?}"
        );
    }
    assert!(
        !status(&mut engine)["events"]
            .to_string()
            .contains("trouble")
    );
    assert_shown(
        "healthy",
        &mut engine,
        &Expected {
            level: "good",
            cause: "healthy",
            words: &["All is well"],
        },
    );
}
