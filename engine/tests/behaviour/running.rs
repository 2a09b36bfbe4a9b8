//! Running handlers: order, batches, and async handlers.

use std::sync::atomic::{AtomicUsize, Ordering as Atomic};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::testing::AttemptOutcome;
use keyway::{Builder, ClientConfig, Keyway, Outcome, Record, Route};

use super::cluster::{TestEngine, TestRecord, topic};
use super::world::{
    Gate, SECOND, attempted_offsets, base_builder, committed_offset, engine, with_handler,
};

// ---- running ----

#[test]
fn nothing_runs_before_run() {
    let mut engine = with_handler(|_: &Record| ());
    engine.feed("t", 0, "k", "v");
    assert!(engine.attempts().is_empty());
    engine.run();
    assert_eq!(attempted_offsets(&engine, 0), [0]);
}

#[cfg(not(on_broker))] // In-memory only: a real broker timestamps every record.
#[test]
fn handler_sees_all_record_fields() {
    let seen: Arc<Mutex<Vec<String>>> = Arc::default();
    let sink = Arc::clone(&seen);
    let mut engine = with_handler(move |record: &Record| {
        let header = record
            .header("trace")
            .expect("readable")
            .and_then(|header| header.value());
        let text =
            |bytes: Option<&[u8]>| bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        sink.lock().expect("lock").push(format!(
            "{} {:?} {:?} {:?} {:?} {}",
            record.id(),
            text(record.key()),
            text(record.value()),
            text(header),
            record.timestamp(),
            record.fence().expect("a fence").get()
        ));
    });
    engine.feed("t", 0, "k", "v");
    engine.feed_record(
        TestRecord::new("t", 1)
            .value("")
            .header("trace", "7f")
            .timestamp(17),
    );
    engine.feed_record(TestRecord::new("t", 1).key("k").null_header("trace"));
    engine.run();
    let mut seen = seen.lock().expect("lock").clone();
    seen.sort();
    assert_eq!(
        seen,
        [
            r#"t/0/0 Some("k") Some("v") None None 1"#,
            r#"t/1/0 None Some("") Some("7f") Some(17) 2"#,
            r#"t/1/1 Some("k") None None None 2"#,
        ]
    );
}

#[cfg(not(on_broker))] // In-memory only: a real broker chooses the id.
#[test]
fn records_and_status_have_the_topic_id() {
    let (lanes, ids) = std::sync::mpsc::channel();
    let calls = lanes.clone();
    let mut engine = engine(
        base_builder()
            .handler(move |record: &Record| calls.send(record.topic_id()).expect("a receiver"))
            .lane_by(move |record| lanes.send(record.topic_id()).is_ok()),
    );
    engine.feed("t", 0, "k", "v").run();
    let id = Some(keyway::testing::topic_id("t"));
    assert_eq!(Vec::from_iter(ids.try_iter()), [id, id]);
    assert_eq!(engine.status().partitions[0].topic_id, id);
}

#[test]
fn all_handlers_keep_key_order() {
    let kinds: [(&str, Builder); 6] = [
        ("threads", base_builder().handler(|_: &Record| ())),
        ("cpu", base_builder().cpu_handler(|_: &Record| ())),
        ("async", base_builder().async_handler(|_: Record| async {})),
        ("batch", base_builder().batch_handler(|_: Vec<Record>| ())),
        (
            "cpu batch",
            base_builder().route(Route::cpu_batch_handler(|_: Vec<Record>| ())),
        ),
        (
            "async batch",
            base_builder().async_batch_handler(|_: Vec<Record>| async {}),
        ),
    ];
    for (kind, builder) in kinds {
        let mut engine = engine(builder);
        engine.feed_all(
            "t",
            0,
            (0..300).map(|n| ((n % 7).to_string(), n.to_string())),
        );
        engine.advance(SECOND);
        for key in 0..7 {
            let order = engine.order_of(key.to_string());
            assert!(order.is_sorted(), "{kind}: {order:?}");
        }
        assert_eq!(engine.outcomes().len(), 300, "{kind}");
        assert_eq!(committed_offset(&engine, 0), Some(300), "{kind}");
    }
}

#[test]
fn each_topic_has_its_own_route() {
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let route = Route::handler(move |_: &Record| {
        counted.fetch_add(1, Atomic::Relaxed);
        Outcome::Skip
    });
    let mut engine = engine(
        base_builder()
            .handler(|_: &Record| ())
            .topic(topic("own"), route),
    );
    engine.feed("t", 0, "k", "v").feed("own", 0, "k", "v").run();
    assert_eq!(calls.load(Atomic::Relaxed), 1);
    let outcomes: Vec<_> = engine
        .outcomes()
        .into_iter()
        .map(|(id, outcome)| (id.topic, outcome))
        .collect();
    assert!(outcomes.contains(&("t".to_owned(), AttemptOutcome::Done)));
    assert!(outcomes.contains(&("own".to_owned(), AttemptOutcome::Skipped)));
}

#[cfg(not(on_broker))] // In-memory only: on a shared broker the pattern would match topics of other tests.
#[test]
fn pattern_subscribes_to_matching_topics() {
    let builder = Keyway::builder(ClientConfig::new())
        .group("g")
        .topic_pattern("order-.*");
    let mut engine = engine(builder.handler(|_: &Record| ()));
    engine.feed("order-eu", 0, "k", "v").run();
    assert_eq!(attempted_offsets(&engine, 0), [0]);
}

#[cfg(not(on_broker))] // In-memory only: on a shared broker the pattern would match topics of other tests.
#[test]
fn pattern_selects_route() {
    let route = Route::handler(|_: &Record| Outcome::Skip);
    let builder = base_builder().topic("^own|mine", route);
    let mut engine = engine(builder.handler(|_: &Record| ()));
    engine.feed("t", 0, "k", "v").feed("own", 0, "k", "v").run();
    let outcomes = engine.outcomes().into_iter();
    let of_own: Vec<_> = outcomes.filter(|(id, _)| id.topic == "own").collect();
    assert_eq!(of_own.len(), 1);
    assert_eq!(of_own[0].1, AttemptOutcome::Skipped);
}

#[cfg(not(on_broker))] // In-memory only: this tests `TestEngine` itself.
#[test]
#[should_panic(expected = "does not subscribe to `__consumer_offsets`")]
fn pattern_excludes_internal_topics() {
    let builder = Keyway::builder(ClientConfig::new()).group("g");
    let builder = builder.topic_pattern(".*").handler(|_: &Record| ());
    engine(builder).feed("__consumer_offsets", 0, "k", "v");
}

#[cfg(not(on_broker))] // In-memory only: this tests `TestEngine` itself.
#[test]
#[should_panic(expected = "does not subscribe to `other`")]
fn feeding_unsubscribed_topic_panics() {
    with_handler(|_: &Record| ()).feed("other", 0, "k", "v");
}

#[cfg(not(on_broker))] // Needs no broker: the test only validates settings.
#[test]
fn invalid_config_is_rejected_as_in_production() {
    let builder = Keyway::builder(ClientConfig::new())
        .topics(["t"])
        .handler(|_: &Record| ());
    let error = TestEngine::new(builder).expect_err("no group");
    assert!(error.to_string().contains("group.id"), "{error}");
}

// ---- async handlers ----

#[cfg(not(on_broker))] // In-memory only: the test inspects pending async handlers.
#[test]
fn async_handler_runs_until_pending() {
    let gate = Gate::default();
    let mut engine = engine(gate.builder());
    engine.feed_all("t", 0, [("a", "v"), ("b", "v")]).run();
    assert_eq!((engine.running(), engine.outcomes().len()), (2, 0));
    gate.open_once();
    engine.run();
    assert_eq!((engine.running(), engine.outcomes().len()), (1, 1));
    assert_eq!(engine.buffered(), 1);
}

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn async_timers_follow_test_clock() {
    let mut engine = engine(base_builder().async_handler(|_: Record| async {
        let sleeper = tokio::spawn(tokio::time::sleep(Duration::from_secs(30)));
        sleeper.await.expect("no panic");
        tokio::time::sleep(Duration::from_secs(30)).await;
    }));
    engine
        .feed("t", 0, "k", "v")
        .advance(Duration::from_secs(59));
    assert_eq!(engine.running(), 1);
    engine.advance(SECOND);
    assert_eq!(
        (engine.running(), engine.now()),
        (0, Duration::from_secs(60))
    );
}

#[cfg(not(on_broker))] // In-memory only: the test inspects pending async handlers.
#[test]
fn concurrency_limits_in_flight_calls() {
    let gate = Gate::default();
    let mut engine = engine(gate.builder().concurrency(3));
    engine
        .feed_all("t", 0, (0..10).map(|n| (n.to_string(), "v")))
        .run();
    assert_eq!(engine.running(), 3);
}

#[cfg(not(on_broker))] // In-memory only: this tests `TestEngine` itself.
#[test]
#[should_panic(expected = "use it in a plain `#[test]`")]
fn test_engine_in_async_context_panics() {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("a runtime");
    runtime.block_on(async { drop(with_handler(|_: &Record| Outcome::Done)) });
}
