//! The convenience API for writing a service and its tests.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use keyway::decode::{Decode, Utf8};
use keyway::testing::{TestCluster, TestRecord};
use keyway::{BuildError, ConfigError, DeadLetters, Failure, Keyway, Outcome, Output, Record};

use super::world::{
    Gate, SECOND, base_builder, committed_offset, echo, engine, output_values, with_handler,
};

#[test]
fn worker_state_resets_after_panic_or_crash() {
    let mut engine = engine(base_builder().handler_with(
        || Ok(Cell::new(0)),
        |calls, record| {
            calls.set(calls.get() + 1);
            assert!((record.offset(), record.attempt()) != (2, 1));
            Output::to("out").value(calls.get().to_string())
        },
    ));
    engine.feed_all("t", 0, [("k", ""); 4]).advance(5 * SECOND);
    engine.crash().feed("t", 0, "k", "").run();
    assert_eq!(output_values(&engine), ["1", "2", "1", "2", "1"]);
}

#[test]
fn worker_state_error_fails_without_split() {
    let (tries, (sizes, seen)) = (AtomicUsize::new(0), mpsc::channel());
    let alive = Arc::new(());
    let token = Arc::downgrade(&alive);
    let builder = base_builder()
        .concurrency(1)
        .retry_delay(SECOND)
        .batch_handler_with(
            move || match tries.fetch_add(1, Ordering::Relaxed) {
                0 => Err("no database".into()),
                _ => Ok(token.upgrade()),
            },
            move |_, records| sizes.send(records.len()),
        );
    let mut engine = engine(builder);
    engine
        .feed_all("t", 0, [("a", ""), ("b", "")])
        .advance(3 * SECOND);
    assert!(format!("{:?}", engine.outcomes()[0]).contains("no database"));
    assert_eq!(seen.try_iter().collect::<Vec<_>>(), [2]);
    assert_eq!(Arc::strong_count(&alive), 2);
    engine.stop(SECOND).expect("a graceful shutdown");
    assert_eq!(Arc::strong_count(&alive), 1, "dropped with the engine");
}

#[test]
fn batch_handlers_with_state_and_on_cpu_pool() {
    let (sizes, seen) = mpsc::channel();
    let shared = base_builder()
        .async_batch_handler_with(sizes.clone(), |sizes, records| async move {
            sizes.send(records.len())
        });
    for builder in [
        shared,
        base_builder().cpu_batch_handler(move |records| sizes.send(records.len())),
    ] {
        engine(builder)
            .feed_all("t", 0, [("a", ""), ("b", "")])
            .run();
        assert_eq!(seen.try_iter().sum::<usize>(), 2);
    }
}

#[test]
fn record_clone_outlives_call_and_shares_bytes() {
    let (keep, kept) = mpsc::channel();
    let mut engine = with_handler(move |record| keep.send(record.clone()));
    let record = TestRecord::new("t", 3).value("v").timestamp(7);
    let record = record
        .header("a", "1")
        .header("a", "2")
        .header("b", b"\xff");
    engine.feed_record(record).run();
    let clone = kept.try_recv().expect("a record");
    assert_eq!(clone.id().to_string(), "t/3/0");
    assert_eq!(
        (clone.key(), clone.value(), clone.timestamp()),
        (None, Some(&b"v"[..]), Some(7))
    );
    assert_eq!(
        ["a", "b", "c"].map(|name| clone.header_text(name)),
        [Some("2"), None, None]
    );
    let address = |record: &Record| record.value().map(<[u8]>::as_ptr);
    assert_eq!(address(&clone.clone()), address(&clone));
    assert!(!clone.cancelled());
    engine.revoke("t", 3);
    assert!(clone.cancelled());
}

fn build_with_properties(properties: &[(&str, &str)]) -> Result<Keyway, BuildError> {
    let builder = Keyway::connect("localhost:9092").group("g").topics(["t"]);
    let properties: HashMap<_, _> = properties.iter().copied().collect();
    builder.properties(&properties).handler(|_| ()).build()
}

#[test]
fn rdkafka_example_properties_are_accepted() {
    let accepted = build_with_properties(&[
        ("enable.partition.eof", "false"),
        ("session.timeout.ms", "6000"),
        ("enable.auto.commit", "true"),
        ("auto.commit.interval.ms", "5000"),
        ("enable.auto.offset.store", "false"),
        ("message.timeout.ms", "5000"),
        ("queue.buffering.max.ms", "0"),
        ("auto.offset.reset", "smallest"),
    ]);
    assert_eq!(accepted.err(), None);
}

#[test]
fn all_rejected_properties_are_listed_once() {
    let wrong = [
        ("isolation.level", "hunter2"),
        ("offset.store.method", "file"),
        ("auto.offset.reset", "never"),
        ("max.partition.fetch.bytes", "1000"),
        ("fetch.message.max.bytes", "2000"),
        ("sasl.pasword", "hunter2"),
        ("bootstrap.servers", "localhost:port"),
    ];
    let text = build_with_properties(&wrong)
        .expect_err("rejected")
        .to_string();
    for (name, _) in wrong {
        assert_eq!(text.matches(name).count(), 1, "{name}: {text}");
    }
    assert!(!text.contains("hunter2"), "{text}");
    let one = build_with_properties(&[
        wrong[0],
        ("max.poll.records", "9"),
        ("auto.offset.reset", "oldest"),
    ]);
    assert!(matches!(
        one,
        Err(BuildError::Property(ConfigError::Refused { .. }))
    ));
}

/// Programs match on the error's variant, so a second invalid property must not change the variant.
#[test]
fn first_config_error_wins() {
    let error =
        |properties: &[_]| match build_with_properties(&[properties, &[("no.such", "x")]].concat())
        {
            Err(BuildError::Property(error)) => error,
            other => panic!("{:?}", other.err()),
        };
    let rejected = ("auto.offset.reset", "never");
    assert!(
        matches!(error(&[rejected]), ConfigError::Refused { property, .. } if property == rejected.0)
    );
    let twice = [
        ("fetch.max.wait.ms", "1"),
        ("fetch.wait.max.ms", "2"),
        rejected,
    ];
    assert!(matches!(error(&twice), ConfigError::TwoValues { .. }));
    let variable = [("group.id", "${GROUP}"), rejected];
    assert!(matches!(error(&variable), ConfigError::Variable { .. }));
}

#[cfg(feature = "serde")]
#[test]
fn status_and_health_serialize_like_endpoint() {
    use serde_json::{Value, json};

    let mut engine = engine(Gate::default().builder().stuck_after(SECOND));
    for is_ready in [false, true] {
        let status = engine.status();
        let page = engine.answer("GET", "/status").body;
        assert_eq!(serde_json::to_string(&*status).expect("JSON"), page);
        let page: Value = serde_json::from_str(&page).expect("JSON");
        let health = json!(status.health);
        for name in ["live", "ready", "not_ready"] {
            assert_eq!(health[name], page[name]);
        }
        assert_eq!(
            (&page["group"], &health["ready"]),
            (&json!("g"), &json!(is_ready))
        );
        engine.feed("t", 0, "k", "").advance(2 * SECOND);
    }
    assert_eq!(json!(engine.status().health)["stuck"][0]["offset"], 0);
    let report = json!(engine.stop(SECOND).expect("a graceful shutdown"));
    assert_eq!(report["left_open"], 2);
}

#[test]
fn settle_waits_without_advancing_clock() {
    let work = || std::thread::sleep(Duration::from_millis(20));
    let builder = base_builder().timeout(Duration::from_millis(1));
    let mut engine = engine(builder.async_handler(move |_| tokio::task::spawn_blocking(work)));
    engine.feed_all("t", 0, [("k", ""); 2]).settle(60 * SECOND);
    assert_eq!((engine.buffered(), engine.now()), (0, Duration::ZERO));
    assert_eq!(committed_offset(engine.advance(2 * SECOND), 0), Some(2));
}

#[test]
#[should_panic = "needs `advance`"]
fn settle_panics_at_timeout() {
    let mut engine = engine(base_builder().async_handler(|_| tokio::time::sleep(SECOND)));
    engine
        .feed("t", 0, "k", "")
        .settle(Duration::from_millis(10));
}

#[test]
fn debug_output_shows_bytes_as_text() {
    let builder = base_builder().dead_letters(DeadLetters::headers("dead"));
    let mut engine = engine(builder.handler(|record| match record.offset() {
        0 => echo(record).into(),
        _ => Outcome::Failed(Failure::dead_letter("no")),
    }));
    engine.feed_all("t", 0, [("zoë", b"a\xff"); 2]).run();
    let output = Output::to("t").key("zoë");
    let all = (
        output,
        engine.outputs(),
        engine.dead_letters(),
        engine.attempts(),
    );
    let text = format!("{all:?}");
    assert_eq!(text.matches(r#"key: Some("zoë")"#).count(), 5, "{text}");
    assert!(text.contains(r#"Some(b"a\xff")"#), "{text}");
    assert!(text.contains(r#""keyway.dlq.error": Some("no")"#), "{text}");
}

#[test]
fn batch_handler_returns_a_result_for_each_record() {
    let check = |record: &Record| match record.offset() {
        1 => Err(Failure::dead_letter("bad")),
        _ => Ok(()),
    };
    let builder = base_builder().dead_letters(DeadLetters::headers("dead"));
    let mut engine =
        engine(builder.batch_handler(move |records| Vec::from_iter(records.iter().map(check))));
    engine
        .feed_all("t", 0, [("a", ""), ("b", ""), ("c", "")])
        .advance(2 * SECOND);
    assert_eq!(
        (
            engine.attempts().len(),
            engine.dead_letters().len(),
            committed_offset(&engine, 0)
        ),
        (3, 1, Some(3))
    );
}

#[test]
fn group_takes_any_text() {
    let (owned, slice) = (String::from("g"), Arc::<str>::from("g"));
    let builder = || base_builder().handler(|_| ());
    for builder in [
        builder().group("g"),
        builder().group(&owned),
        builder().group(owned),
        builder().group(slice),
    ] {
        assert!(
            TestCluster::new()
                .create_topic("t", 1)
                .start(builder)
                .is_ok()
        );
    }
}

#[test]
fn framed_value_is_recognized() {
    let error = |bytes| Utf8.decode(bytes).expect_err("invalid UTF-8").to_string();
    assert!(error(b"\0\0\0\0\x07\x80").contains("keyway-registry"));
    assert!(!error(b"text\x80").contains("keyway-registry"));
}
