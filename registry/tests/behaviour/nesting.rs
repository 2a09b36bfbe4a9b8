//! A value may have 64 levels, although its schema then has several times as many in JSON.

use keyway::decode::{Decode, Encode, Part};
use keyway::testing::TestRecord;
use serde_json::Value;

use crate::server::Server;
use crate::{block_on, framed, received, to_json};

/// Returns `levels` records inside each other, each in a nullable field, and there between `open` and `close`.
fn nested(levels: usize, [open, close]: [&str; 2]) -> String {
    (0..levels).fold(r#""int""#.to_owned(), |inner, level| {
        format!(r#"{{"type":"record","name":"R{level}","fields":[{{"name":"v","type":["null",{open}{inner}{close}]}}]}}"#)
    })
}

const LIST: [&str; 2] = [r#"{"type":"array","items":"#, "}"];

#[test]
fn value_has_64_levels() {
    for (schema, payload) in [
        (nested(64, ["", ""]), [vec![2; 64], vec![14]].concat()),
        (
            nested(32, LIST),
            [vec![2; 64], vec![14], vec![0; 32]].concat(),
        ),
    ] {
        let server = Server::start();
        server.register(1, "AVRO", schema, &[]);
        server.register(2, "AVRO", r#""R31""#, &[("R31", 1)]);
        let (registry, bytes) = (server.client(), framed(1, &payload));
        let codec = registry.avro::<Value>().subject("s1");
        let value = codec.decode(&bytes).unwrap();
        assert_eq!(to_json(&registry, &bytes), Ok(value.to_string()));
        assert_eq!(codec.encode(&value), Ok(Some(bytes)));
        assert_eq!(
            to_json(&registry, &framed(2, &[0])).unwrap(),
            r#"{"v":null}"#
        );
    }
}

#[test]
fn schema_depth_is_bounded() {
    let read = |schema: String| {
        to_json(
            &Server::start().register(1, "AVRO", schema, &[]).client(),
            &framed(1, &[0]),
        )
    };
    let arrays = |depth| format!(r#"{}"int"{}"#, LIST[0].repeat(depth), LIST[1].repeat(depth));
    assert_eq!(read(nested(200, LIST)).unwrap(), r#"{"v":null}"#);
    assert_eq!(read(arrays(1_000)).unwrap(), "[]");
    for schema in [arrays(1_001), "[".repeat(100_000)] {
        assert!(
            read(schema)
                .unwrap_err()
                .contains("deeper than 1000 levels")
        );
    }
}

#[test]
fn deep_json_schema_has_a_title() {
    let schema = format!(
        r#"{{"items":{}{{}}{},"title":"Deep"}}"#,
        r#"{"items":"#.repeat(200),
        "}".repeat(200)
    );
    let registry = Server::start().register(1, "JSON", schema, &[]).client();
    let record = received(TestRecord::new("t", 0).value(framed(1, b"[]")));
    let decoded = block_on(registry.decode(&record, Part::Value))
        .unwrap()
        .unwrap();
    assert_eq!(decoded.type_name.as_deref(), Some("Deep"));
}
