//! Lookups: the cache, outages, credentials and schema id headers.

use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use keyway::decode::{Decode, Encode, Part};
use keyway::testing::{TestEngine, TestRecord};
use keyway::{ClientConfig, DeadLetters, Exhausted, Failure, Keyway, Record, Retry};
use keyway_registry::{Registry, VALUE_SCHEMA_ID_HEADER};
use serde_json::{Value, json};

use crate::avro::record;
use crate::server::Server;
use crate::{block_on, count, framed, received, to_json};

fn numbers() -> Server {
    let server = Server::start();
    server
        .register(1, "AVRO", json!("int"), &[])
        .register(2, "AVRO", json!("int"), &[]);
    server
}

#[track_caller]
pub(crate) fn until(mut condition: impl FnMut() -> bool) {
    let mut timeout = count::Timeout::start(Duration::from_secs(60));
    while !timeout.poll(&mut condition) {
        assert!(!timeout.is_expired());
        thread::sleep(Duration::from_millis(10));
    }
}

/// Returns an engine that decodes each value, and dead-letters a record at its first failure.
fn engine(registry: &Registry) -> TestEngine {
    let codec = registry.avro::<i32>();
    let builder = Keyway::builder(ClientConfig::new())
        .group("g")
        .topics(["t"])
        .retry(Retry::default().attempts(1, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"))
        .handler(move |record: &Record| -> Result<(), Failure> {
            assert_eq!(record.value_as(codec.clone())?, 21);
            Ok(())
        });
    let mut engine = TestEngine::new(builder).unwrap();
    engine.assign("t", 0);
    engine
}

fn committed(engine: &mut TestEngine) -> Option<i64> {
    engine
        .advance(Duration::from_secs(2))
        .committed("t", 0)
        .map(|commit| commit.offset)
}

#[test]
fn waiting_callers_share_one_request() {
    let server = numbers();
    let codec = server.client().avro::<i32>();
    thread::scope(|scope| {
        for _ in 0..50 {
            scope.spawn(|| until(|| codec.decode(&framed(1, &[42])) == Ok(21)));
        }
    });
    assert_eq!(server.state().requests.len(), 1);
}

#[test]
fn outage_costs_no_dead_letter() {
    for outage in [
        (503, ""),
        (401, r#"{"error_code":401}"#),
        (404, "<html>"),
        (404, r#"{"error_code":404}"#),
        (200, "<html>"),
    ] {
        let server = numbers();
        let mut engine = engine(&server.client());
        engine.feed("t", 0, "cached", framed(1, &[42]));
        until(|| committed(&mut engine) == Some(1));

        server.state().outage = Some(outage);
        engine.feed("t", 0, "new", framed(2, &[42]));
        // Other records keep succeeding, which would make an overloaded record use its attempts.
        for _ in 0..60 {
            engine.feed_all(
                "t",
                0,
                (0..20).map(|key| (key.to_string(), framed(1, &[42]))),
            );
            engine.advance(Duration::from_secs(1));
        }
        assert_eq!(
            (committed(&mut engine), engine.buffered()),
            (Some(1), 1),
            "{outage:?}"
        );

        server.state().outage = None;
        until(|| count::exactly(committed(&mut engine), 1_202));
        assert!(engine.dead_letters().is_empty());
    }
}

#[test]
fn oversized_schema_fails_its_record() {
    let server = Server::start();
    let schema = |doc_bytes: usize| json!({"type": "int", "doc": "x".repeat(doc_bytes)});
    server
        .register(1, "AVRO", schema(8 << 20), &[])
        .register(2, "AVRO", json!("int"), &[("large", 1)])
        .register(3, "AVRO", schema((8 << 20) - 1_024), &[]);
    let codec = server.client().avro::<i32>();
    for id in [1, 2] {
        until(|| {
            let error = codec.decode(&framed(id, &[42])).unwrap_err();
            !error.is_unavailable() && error.as_str().contains("limit of 8 MiB")
        });
    }
    until(|| codec.decode(&framed(3, &[42])) == Ok(21));
}

#[test]
fn oversized_error_page_is_an_outage() {
    for (status, start, cause) in [(200, "<", "not a schema"), (503, "{", "503 Service")] {
        let server = numbers();
        let page: &'static str = start.repeat(9 << 20).leak();
        server.state().outage = Some((status, page));
        let codec = server.client().avro::<i32>();
        until(|| {
            let error = codec.decode(&framed(1, &[42])).unwrap_err();
            assert!(error.is_unavailable(), "{error}");
            error.as_str().contains(cause)
        });
    }
}

#[test]
fn lagging_node_costs_no_dead_letter() {
    for is_reference in [false, true] {
        let server = Server::start();
        if is_reference {
            server.register(8, "AVRO", json!("int"), &[("unused", 7)]);
        }
        let mut engine = engine(&server.client());
        let id = 7 + u8::from(is_reference);
        engine.feed_all(
            "t",
            0,
            (0..50).map(|key| (key.to_string(), framed(id, &[42]))),
        );
        until(|| {
            assert_eq!(committed(&mut engine).unwrap_or(0), 0);
            count::at_least(server.state().requests.len(), 4)
        });
        server.register(7, "AVRO", json!("int"), &[]);
        until(|| count::exactly(committed(&mut engine), 50));
        assert!(engine.dead_letters().is_empty());
    }
}

#[test]
fn every_node_is_asked() {
    let (lagging, down, current) = (Server::start(), Server::start(), numbers());
    down.state().outage = Some((503, ""));
    let registry = Registry::new(&[&*lagging.url, &down.url, &current.url].join(",")).unwrap();
    let codec = registry.avro::<i32>();
    until(|| codec.decode(&framed(1, &[42])) == Ok(21));
    // A node that is down for good must not make a damaged value wait for good.
    until(|| {
        codec
            .decode(&framed(9, &[42]))
            .unwrap_err()
            .as_str()
            .contains("has no schema id 9")
    });
}

#[test]
fn missing_subject_is_unavailable() {
    let error = Server::start()
        .client()
        .avro()
        .subject("s7")
        .encode(&1)
        .unwrap_err();
    assert!(error.is_unavailable(), "{error}");
}

#[test]
fn negative_id_is_damage() {
    let server = Server::start();
    assert!(
        to_json(&server.client(), &[0, 0x80, 0, 0, 0, 2])
            .unwrap_err()
            .contains("negative")
    );
    assert!(server.state().requests.is_empty());
}

#[test]
fn contexts_may_share_an_id() {
    let server = Server::start();
    for (query, field) in [
        ("", "default"),
        ("?subject=a-key", "id"),
        ("?subject=a-value", "cents"),
        ("?subject=b-value", "user"),
    ] {
        server.respond(
            &format!("/schemas/ids/1{query}"),
            json!({"schema": record("R", &[(field, json!("int"))]).to_string()}),
        );
    }
    let codec = server.client().avro::<Value>();
    let read = |topic, part| {
        let record = received(
            TestRecord::new(topic, 0)
                .key(framed(1, &[2]))
                .value(framed(1, &[2])),
        );
        let mut result = None;
        until(|| {
            result = codec.decode_in(&framed(1, &[2]), &record, part).ok();
            result.is_some()
        });
        result.unwrap()
    };
    for _ in 0..2 {
        assert_eq!(read("a", Part::Value), json!({"cents": 1}));
        assert_eq!(read("b", Part::Value), json!({"user": 1}));
        assert_eq!(read("a", Part::Key), json!({"id": 1}));
    }
    assert_eq!(server.state().requests.len(), 3);
}

#[test]
fn subject_need_not_be_named_after_the_topic() {
    let server = numbers();
    server.respond("/schemas/ids/1?subject=t-value", Value::Null);
    let mut engine = engine(&server.client());
    engine.feed("t", 0, "k", framed(1, &[42]));
    until(|| committed(&mut engine) == Some(1));
    assert!(engine.dead_letters().is_empty());
}

#[test]
fn tombstone_is_none() {
    let codec = numbers().client().avro::<i32>();
    assert_eq!(
        block_on(codec.value_or_null(&received(TestRecord::new("t", 0).key("k")))),
        Ok(None)
    );
    let record = received(TestRecord::new("t", 0).value(framed(1, &[42])));
    until(|| block_on(codec.value_or_null(&record)) == Ok(Some(21)));
}

#[test]
fn silent_registry_blocks_only_the_first_call() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let codec = Registry::new(&format!("http://{}", silent.local_addr().unwrap()))
        .unwrap()
        .avro::<i32>();
    // If each call waited for its own deadline, this would take hours.
    for _ in 0..10_000 {
        assert!(
            codec
                .decode(&framed(1, &[42]))
                .unwrap_err()
                .is_unavailable()
        );
    }
}

#[test]
fn id_may_be_in_a_header() {
    let server = numbers();
    server.respond(
        "/schemas/guids/00010203-0405-0607-0809-0a0b0c0d0e0f",
        json!({"schema": "\"int\""}),
    );
    let mut engine = engine(&server.client());
    for id in [framed(1, &[]), [1].into_iter().chain(0..16).collect()] {
        engine.feed_record(
            TestRecord::new("t", 0)
                .value([42])
                .header(VALUE_SCHEMA_ID_HEADER, id),
        );
    }
    until(|| count::exactly(committed(&mut engine), 2));
    assert!(engine.dead_letters().is_empty());
}

#[test]
fn credentials_are_sent_and_never_shown() {
    let (down, up) = (Server::start(), numbers());
    down.state().outage = Some((500, ""));
    let with_user = |server: &Server| server.url.replace("//", "//ann:hunter%32@");
    let basic = "authorization: basic yw5uomh1bnrlcji=";
    for (url, properties, expected) in [
        (
            format!("{}, {}/", with_user(&down), with_user(&up)),
            &[][..],
            basic,
        ),
        (
            up.url.clone(),
            &[("basic.auth.user.info", "ann:hunter2")],
            basic,
        ),
        (
            up.url.clone(),
            &[
                ("basic.auth.credentials.source", "SASL_INHERIT"),
                ("sasl.username", "ann"),
                ("sasl.password", "hunter2"),
            ],
            basic,
        ),
        (
            up.url.clone(),
            &[("bearer.auth.token", "hunter2")],
            "authorization: bearer hunter2",
        ),
        (
            up.url.clone(),
            &[
                ("bearer.auth.token", "t"),
                ("bearer.auth.logical.cluster", "lsrc-1"),
                ("bearer.auth.identity.pool.id", "pool-1"),
            ],
            "target-sr-cluster: lsrc-1\nconfluent-identity-pool-id: pool-1",
        ),
    ] {
        let mut config = ClientConfig::from_iter(
            properties
                .iter()
                .map(|(name, value)| (name.to_string(), value.to_string())),
        );
        let registry = Registry::from_properties(config.set("schema.registry.url", url)).unwrap();
        assert_eq!(to_json(&registry, &framed(1, &[42])).unwrap(), "21");
        assert!(up.state().requests.pop().unwrap().contains(expected));
    }
    let outage = Registry::new(&with_user(&down))
        .unwrap()
        .avro::<i32>()
        .decode(&framed(1, &[42]))
        .unwrap_err();
    let malformed = Registry::new("ann:hunter2@registry").unwrap_err();
    assert!(!format!("{outage} {malformed} {malformed:?}").contains("hunter"));
}
