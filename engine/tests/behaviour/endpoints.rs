//! The HTTP endpoints: liveness and readiness probes, and the status as JSON.

use std::collections::BTreeSet;

use keyway::{Answer, Circuit, Failure, KeySelector, Outcome, Record, Tenants};
use serde_json::{Value, json};

use super::status_helpers::{MINUTE, assert_json_contains, feed, json_of, scripted_builder};
use super::world::{SECOND, base_builder, engine};

#[test]
fn probes_track_member_lifecycle() {
    let mut engine = engine(scripted_builder());
    let probes = ["/live", "/ready", "/status"];
    assert_eq!(
        probes.map(|path| engine.answer("GET", path).status),
        [200, 503, 200]
    );
    engine.feed("t", 0, "ann", "fail").advance(MINUTE / 2);
    assert_eq!(
        probes.map(|path| engine.answer("GET", path).status),
        [200; 3]
    );
    engine.stop(SECOND).expect("a requested stop");
    assert_eq!(
        probes.map(|path| engine.answer("GET", path).status),
        [503, 503, 200]
    );
    assert_eq!(engine.status().lag(), 1);
}

#[test]
fn routes_variants_and_rejects_bad_requests() {
    let mut engine = engine(scripted_builder());
    engine.assign("t", 0);
    assert_eq!(engine.answer("GET", "/?theme=dark"), Answer::page());
    for (method, path, status) in [
        ("HEAD", "/ready/", 200),
        ("get", "metrics", 200),
        ("GET", "/status?x&partition=t%2F0", 200),
        ("GET", "/status?partition=t:0", 200),
        ("GET", "/status?partition=t-1", 404),
        ("GET", "/status?partition=é", 400),
        ("GET", "/status?partition=t-99999999999", 400),
        ("GET", "/give-up/t/0/0", 404),
        ("POST", "/status", 405),
    ] {
        assert_eq!(
            engine.answer(method, path).status,
            status,
            "{method} {path}"
        );
    }
}

#[test]
fn window_cell_shows_worst_state() {
    let mut engine = engine(scripted_builder().concurrency(100));
    let records = (0..1_200).map(|offset| match offset {
        0 | 605 | 606 => ("ann".to_owned(), "fail"),
        _ => (offset.to_string(), ""),
    });
    engine
        .feed_all("t", 0, records)
        .advance(50 * SECOND)
        .feed("t", 0, "unfetched", "");
    let window = format!("f{}w{}u", "d".repeat(59), "d".repeat(58));
    assert_json_contains(
        &json_of(&mut engine, "/status?partition=t-0")["partitions"][0],
        json!({"window": window, "remaining": 4, "incomplete": [[0, 0], [605, 606], [1200, 1200]]}),
    );
}

#[test]
fn history_keeps_ten_minutes_and_fifty_events() {
    let mut engine = engine(scripted_builder());
    feed(
        &mut engine,
        &[("ann", "fail once"), ("bob", ""), ("cat", "")],
    );
    let status = json_of(engine.advance(10 * SECOND).advance(5 * SECOND), "/status");
    assert_json_contains(
        &status["history"],
        json!({"done": [0.2], "failed": [1], "remaining": [1]}),
    );
    assert_json_contains(
        &status["recent"],
        json!({"failed_last_minute": 1, "attempt_p99_s": 1.0}),
    );
    let status = json_of(engine.advance(11 * MINUTE), "/status");
    assert_eq!(status["history"]["failed"], json!(vec![0; 60]));
    assert_json_contains(
        &status["recent"],
        json!({"failed_last_minute": 0, "attempt_p99_s": null}),
    );
    let events = status["events"].as_array().expect("a list").iter();
    let events: Vec<_> = events.map(|event| &event["what"]).collect();
    assert_eq!(
        events,
        ["started", "assigned", "trouble_began", "trouble_ended"]
    );
    for partition in 1..=60 {
        engine.assign("t", partition);
    }
    assert_json_contains(
        &json_of(&mut engine, "/status")["events"][49],
        json!({"at": "00:11:15", "text": "t-60 is assigned"}),
    );
}

/// Returns the dotted paths of all fields in a JSON value.
fn field_paths(value: &Value, path: &str) -> BTreeSet<String> {
    match value {
        Value::Object(object) => object
            .iter()
            .flat_map(|(name, value)| field_paths(value, &format!("{path}.{name}")))
            .collect(),
        Value::Array(list) => field_paths(list.first().unwrap_or(&Value::Null), path),
        _ => [path.to_owned()].into(),
    }
}

#[test]
fn documented_example_matches_status_fields() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/status.md");
    let page = std::fs::read_to_string(page).expect("the page");
    let example = page
        .split("```")
        .find_map(|block| block.strip_prefix("json"));
    let example = serde_json::from_str(example.expect("an example")).expect("JSON");
    let mut engine = engine(scripted_builder());
    for _ in 0..20 {
        engine.feed("t", 0, "hot", "");
    }
    engine.feed("t", 0, "ann", "fail").advance(5 * SECOND);
    engine.stop(SECOND).expect("a requested stop");
    assert_eq!(
        field_paths(&json_of(&mut engine, "/status"), ""),
        field_paths(&example, "")
    );
}

#[test]
fn handler_errors_are_hidden_by_default() {
    const CARD: &str = "4000-1111";
    let outcomes: [fn() -> Outcome; 4] = [
        || Outcome::Failed(CARD.into()),
        || Outcome::Failed(Failure::give_up(CARD)),
        || Outcome::Failed(Failure::unavailable(CARD)),
        || Outcome::Failed(Failure::overloaded(CARD)),
    ];
    for outcome in outcomes {
        for has_tenants in [false, true] {
            let mut builder = base_builder().circuit(Circuit::default());
            if has_tenants {
                builder = builder.tenants(Tenants::by(KeySelector::KeyPrefix("/".into())));
            }
            let mut engine = engine(builder.handler(move |_: &Record| outcome()));
            for key in 0..40 {
                feed(&mut engine, &[(&format!("a/{key}"), "")]);
            }
            let mut is_shown = false;
            for _ in 0..4 {
                engine.advance(4 * SECOND);
                is_shown |= engine
                    .answer_with_errors("GET", "/status")
                    .body
                    .contains(CARD);
                for path in ["/status", "/metrics", "/ready?strict", "/live"] {
                    let body = engine.answer("GET", path).body;
                    assert!(!body.contains(CARD), "{path}: {body}");
                }
            }
            assert!(is_shown, "{:?}", outcome());
        }
    }
}
