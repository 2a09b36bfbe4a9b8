//! Tests the additions of the release at commit `6c1cb27` for a running member, with the answers that its library gave.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use keyway::offsets::{HoleMap, Offset, OffsetRange};
use keyway::testing::{MockBroker, TestEngine};
use keyway::{
    Builder, ClientConfig, DeadLetters, Exhausted, Intervention, InterventionError, Keyway, Record,
    RecordId, StartAt, TroubleKind, Window,
};
use keyway_compat::on_call::{self, Config, Row, Ticket};
use serde_json::Value;

use crate::stored::{file, text_of};

const MINUTE: Duration = Duration::from_secs(60);
const ANSWERS: [(&str, &str); 2] = [
    ("/status?partition=payments-0", "status.json"),
    ("/metrics", "metrics.txt"),
];

fn service(brokers: &str) -> Builder {
    let config: Config = serde_json::from_slice(&file("settings.json")).expect("settings");
    let builder = Keyway::builder(ClientConfig::new())
        .property("bootstrap.servers", brokers)
        .group("billing")
        .topics(["payments"])
        .start_at(StartAt::Earliest)
        .metric_label("engine", "on-call")
        .dead_letters(DeadLetters::headers("payments.dead"))
        .handler(|record: &Record| match record.value() {
            Some(b"declined") => Err("the card is declined"),
            _ => Ok(()),
        });
    config.apply(builder)
}

/// Returns an engine in which Ann's first record failed two minutes ago.
fn stuck() -> TestEngine {
    let mut engine = TestEngine::new(service("127.0.0.1:1")).expect("a configuration");
    engine.feed_all(
        "payments",
        0,
        [("ann", "declined"), ("ann", "book"), ("bob", "pen")],
    );
    engine.run().advance(2 * MINUTE);
    engine
}

#[test]
fn a_failing_key_is_a_trouble_with_the_delays_of_the_settings() {
    let status = stuck().status();
    assert_eq!(status.troubles[0].kind, TroubleKind::KeyFails);
    let ticket = Ticket {
        urgent: true,
        lasting: 2 * MINUTE,
        place: (Some("payments".into()), vec![0]),
        key: Some("ann".into()),
        error: Some("the card is declined".into()),
        behind: (Some(1), None),
        attempt: Some((1, 3)),
        next: Some(8 * MINUTE),
        then: Some((Exhausted::DeadLetter, 28 * MINUTE)),
    };
    assert_eq!(Ticket::from(status.troubles[0].clone()), ticket);
    let row = Row::from(&status.partitions[0]);
    assert_eq!((row.committed, row.kafkas_lag), (Some(0), Some(3)));
    assert_eq!((row.counts, &*row.cells), ([0, 1, 1], "fwd"));
    assert!(on_call::own_metrics(&status).contains("billing_open{what=\"keys\"} 1"));

    let map =
        HoleMap::new(Offset::ZERO, 1, vec![OffsetRange::single(Offset::ZERO)]).expect("a map");
    assert_eq!(Window::new(&map, 2).incomplete().next(), Some(0..1));
}

#[test]
fn a_record_is_retried_and_given_up() {
    let mut engine = stuck();
    let record = on_call::record_of(&engine.status().troubles[0]).expect("a record");
    assert_eq!(engine.retry_now(&record), Ok(Intervention::Retried));
    assert_eq!(engine.run().order_of("ann"), [0, 0]);
    assert_eq!(engine.give_up(&record), Ok(Intervention::DeadLetter));
    assert_eq!(engine.advance(MINUTE).order_of("ann"), [0, 0, 1]);
    assert_eq!(engine.dead_letters().len(), 1);
    assert_eq!(engine.give_up(&record), Err(InterventionError::NotFailing));
    let elsewhere = RecordId {
        partition: 9,
        ..record
    };
    assert_eq!(
        engine.retry_now(&elsewhere),
        Err(InterventionError::NotAssigned)
    );
}

#[test]
fn a_running_engine_answers_requests() -> Result<(), Box<dyn std::error::Error>> {
    let broker = MockBroker::start(1)?;
    broker.create_topic("payments", 1)?;
    broker.create_topic("payments.dead", 1)?;
    broker.produce("payments", 0, b"ann", b"declined")?;
    let engine = service(&broker.bootstrap()).build()?.start()?;
    let began = Instant::now();
    while engine.status().keys_failing() == 0 {
        assert!(began.elapsed() < MINUTE, "waited for the failure");
        std::thread::sleep(Duration::from_millis(5));
    }
    for (method, path, status, content_type) in [
        ("GET", "/", 200, "text/html"),
        ("GET", "/index.html", 200, "text/html"),
        ("GET", "/live", 200, "text/plain"),
        ("GET", "/ready?strict", 200, "text/plain"),
        ("GET", "/own-metrics", 200, "text/plain"),
        ("GET", "/status", 200, "application/json"),
        ("GET", "/advice", 200, "application/json"),
        ("GET", "/status?partition=payments-9", 404, ""),
        ("DELETE", "/status", 405, ""),
        ("POST", "/give-up", 202, "text/plain"),
    ] {
        let answer = on_call::serve(&engine, method, path);
        assert!(
            answer.0 == status && answer.1.starts_with(content_type),
            "{path}: {answer:?}"
        );
    }
    engine.drain(MINUTE);
    assert_eq!(engine.wait()?.left_open, 0);
    assert_eq!(engine.answer("GET", "/live").status, 503);
    Ok(())
}

/// Returns the path of each field, and with its type too unless it is null.
fn fields(value: &Value, path: &str) -> BTreeSet<String> {
    let mut all = match value {
        Value::Object(object) => object
            .iter()
            .flat_map(|(name, value)| fields(value, &format!("{path}.{name}")))
            .collect(),
        Value::Array(array) => array
            .iter()
            .flat_map(|value| fields(value, &format!("{path}[]")))
            .collect(),
        Value::Null => BTreeSet::new(),
        Value::Bool(_) => [format!("{path}: switch")].into(),
        Value::Number(_) => [format!("{path}: number")].into(),
        Value::String(_) => [format!("{path}: text")].into(),
    };
    all.insert(path.to_owned());
    all
}

/// Returns what dashboards rely on in an answer: the fields of JSON, or the types and series of metrics.
fn names(answer: &str) -> BTreeSet<String> {
    if let Ok(json) = serde_json::from_str(answer) {
        return fields(&json, "");
    }
    let lines = answer
        .lines()
        .filter(|line| !line.starts_with("# HELP") && !line.contains("version="));
    let name = |line: &str| match line.rsplit_once(' ') {
        Some((series, _)) if !line.starts_with('#') => series.to_owned(),
        _ => line.to_owned(),
    };
    lines.map(name).collect()
}

#[test]
fn the_status_and_the_metrics_have_all_that_they_had() {
    let mut engine = stuck();
    for (path, stored) in ANSWERS {
        let (had, has) = (
            names(&text_of(&file(stored))),
            names(&engine.answer("GET", path).body),
        );
        assert!(had.len() > 100, "{stored}: {had:?}");
        assert_eq!(&had - &has, BTreeSet::new(), "{path}");
    }
    for (kind, name, runbook) in on_call::KINDS {
        assert_eq!((kind.name(), kind.runbook()), (name, runbook), "{kind}");
    }
    for (constant, name) in on_call::METRICS {
        assert_eq!(constant, name);
    }
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_the_answers() -> std::io::Result<()> {
    let folder = std::env::var("KEYWAY_STORED").expect("a folder to write to");
    std::fs::create_dir_all(&folder)?;
    let mut engine = stuck();
    for (path, stored) in ANSWERS {
        std::fs::write(
            Path::new(&folder).join(stored),
            engine.answer("GET", path).body,
        )?;
    }
    Ok(())
}
