//! Avro: references, logical types, limits and errors.

use keyway::decode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::server::Server;
use crate::{framed, to_json};

pub(crate) fn record(name: &str, fields: &[(&str, Value)]) -> Value {
    let fields = fields
        .iter()
        .map(|(name, kind)| json!({"name": name, "type": kind}));
    json!({"type": "record", "name": name, "fields": Vec::from_iter(fields)})
}

pub(crate) fn decimal(precision: u32, scale: u32) -> Value {
    json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
}

#[test]
fn references_may_be_shared_nested_and_relative() {
    let server = Server::start();
    let unit = json!({"type": "enum", "name": "Unit", "symbols": ["EUR", "USD"]});
    server.register(1, "AVRO", record("m.Money", &[("unit", unit)]), &[]);
    server.register(
        2,
        "AVRO",
        record("m.Line", &[("price", json!("Money"))]),
        &[("m.Money", 1)],
    );
    let fields = [
        ("unit", json!("m.Unit")),
        ("lines", json!({"type": "array", "items": "m.Line"})),
        ("total", json!(["null", "m.Money"])),
    ];
    server.register(
        3,
        "AVRO",
        record("shop.Order", &fields),
        &[("m.Line", 2), ("m.Money", 1)],
    );
    assert_eq!(
        to_json(&server.client(), &framed(3, &[2, 2, 0, 0, 2, 2])).unwrap(),
        r#"{"unit":"USD","lines":[{"price":{"unit":"EUR"}}],"total":{"unit":"USD"}}"#
    );
}

#[test]
fn bytes_are_base64_and_decimals_are_strings() {
    let server = Server::start();
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2});
    let time = json!({"type": "long", "logicalType": "timestamp-millis"});
    server.register(
        1,
        "AVRO",
        record("R", &[("b", json!("bytes")), ("d", decimal), ("t", time)]),
        &[],
    );
    let json = to_json(&server.client(), &framed(1, &[2, 0xff, 4, 0x30, 0x39, 14]));
    assert_eq!(json.unwrap(), r#"{"b":"/w==","d":"123.45","t":7}"#);
}

fn long(value: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(((value << 1) ^ (value >> 63)) as u64, &mut bytes);
    bytes
}

fn prefixed(bytes: &[u8]) -> Vec<u8> {
    [&long(bytes.len() as i64), bytes].concat()
}

fn json_of(schema: &Value, payload: &[u8]) -> Result<String, String> {
    to_json(
        &Server::start()
            .register(1, "AVRO", schema, &[])
            .avro_framing_client(),
        &framed(1, payload),
    )
}

#[test]
fn decimals_are_exact_at_any_precision() {
    let zeros = |count| "0".repeat(count);
    let cases = [
        (65, 30, format!("0.{}", zeros(30))),
        (65, 30, format!("-0.{}1", zeros(29))),
        (38, 18, format!("80000000000.{}", zeros(18))),
        (39, 0, i128::MIN.to_string()),
        (39, 0, "170141183460469231731687303715884105728".to_owned()),
        (3, 0, "200".to_owned()),
        (
            147_455,
            16_383,
            format!("-{}.{}", "9".repeat(131_072), "8".repeat(16_383)),
        ),
    ];
    for (precision, scale, text) in cases {
        let registry = Server::start()
            .register(1, "AVRO", decimal(precision, scale), &[])
            .avro_framing_client();
        let codec = registry.avro().subject("s1");
        let bytes = codec.encode(&text).unwrap().unwrap();
        assert_eq!(to_json(&registry, &bytes).unwrap(), format!("\"{text}\""));
        assert_eq!(codec.decode(&bytes), Ok(text));
    }
    let registry = Server::start()
        .register(1, "AVRO", decimal(3, 0), &[])
        .avro_framing_client();
    assert_eq!(
        registry.avro().subject("s1").encode(&200),
        Ok(Some(framed(1, &[4, 0, 200])))
    );
    assert!(
        registry
            .avro()
            .subject("s1")
            .encode(&"1e999999999999")
            .is_err()
    );
}

#[test]
fn huge_decimal_exceeds_the_budget() {
    let big = json!({"type": "bytes", "logicalType": "big-decimal"});
    let with_scale = |scale| prefixed(&[prefixed(&[15]), long(scale)].concat());
    assert_eq!(json_of(&big, &with_scale(-2)).unwrap(), r#""1500""#);
    for (schema, payload) in [
        (decimal(9, 0), prefixed(&vec![1; 1 << 20])),
        (decimal(u32::MAX, u32::MAX), prefixed(&[1])),
        (big.clone(), with_scale(i64::MAX)),
        (big, with_scale(i64::MIN)),
    ] {
        assert!(
            json_of(&schema, &payload)
                .unwrap_err()
                .contains("larger than"),
            "{schema}"
        );
    }
}

#[test]
fn invalid_logical_type_is_ignored() {
    let decimal_with = |more: Value| {
        let mut schema = json!({"type": "bytes", "logicalType": "decimal"});
        schema
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        record("R", &[("v", schema)])
    };
    assert_eq!(
        json_of(&decimal_with(json!({"precision": 9})), &[2, 42]).unwrap(),
        r#"{"v":"42"}"#
    );
    for invalid in [
        json!({"scale": 2}),
        json!({"precision": 0}),
        json!({"precision": "9"}),
        json!({"precision": 2, "scale": 3}),
        json!({"precision": 2, "scale": -1}),
        json!({"logicalType": "date"}),
        json!({"logicalType": 7}),
    ] {
        assert_eq!(
            json_of(&decimal_with(invalid), &[2, 42]).unwrap(),
            r#"{"v":"Kg=="}"#
        );
    }
    let too_small = decimal_with(json!({"type": "fixed", "name": "F", "size": 1, "precision": 3}));
    assert_eq!(json_of(&too_small, &[42]).unwrap(), r#"{"v":"Kg=="}"#);
}

#[test]
fn non_finite_numbers_are_strings() {
    for (number, json) in [
        (f64::NAN, "NaN"),
        (f64::INFINITY, "Infinity"),
        (f64::NEG_INFINITY, "-Infinity"),
    ] {
        let expected = Ok(format!("\"{json}\""));
        assert_eq!(json_of(&json!("double"), &number.to_le_bytes()), expected);
        assert_eq!(
            json_of(&json!("float"), &(number as f32).to_le_bytes()),
            expected
        );
    }
}

#[test]
fn top_level_bytes_have_no_length() {
    for schema in [json!("bytes"), json!({"type": "bytes"})] {
        assert_eq!(json_of(&schema, b"\x04abcde").unwrap(), r#""BGFiY2Rl""#);
        let codec = Server::start()
            .register(1, "AVRO", schema, &[])
            .client()
            .avro::<Vec<u8>>()
            .subject("s1");
        assert_eq!(codec.encode(&vec![4, 1]), Ok(Some(framed(1, &[4, 1]))));
        assert_eq!(codec.decode(&framed(1, &[4, 1])), Ok(vec![4, 1]));
    }
}

#[test]
fn bad_schema_is_blamed() {
    for schema in [
        json!("Missing"),
        json!([["int"]]),
        json!({"type": "record", "name": "R"}),
        json!(7),
    ] {
        let error = json_of(&schema, &[0]).unwrap_err();
        assert!(error.starts_with("schema id 1 can't be parsed"), "{error}");
    }
}

/// Typed and JSON decoding must reject the same payloads, and never panic.
#[test]
fn random_payloads_never_panic() {
    let unit = json!({"type": "enum", "name": "E", "symbols": ["A", "B"]});
    let branches = json!(["null", "boolean", "int", "string", unit, decimal(4, 2), {"type": "array", "items": "R"}, {"type": "map", "values": "R"}]);
    let registry = Server::start()
        .register(
            1,
            "AVRO",
            record("R", &[("a", branches), ("b", json!("long"))]),
            &[],
        )
        .client();
    let (mut random, mut valid) = (fastrand::Rng::with_seed(1), 0);
    for _ in 0..20_000 {
        let length = random.usize(..24);
        let payload = Vec::from_iter((0..length).map(|_| {
            if random.u8(..8) == 0 {
                random.u8(..)
            } else {
                2 * random.u8(..8)
            }
        }));
        let bytes = framed(1, &payload);
        let json = to_json(&registry, &bytes)
            .ok()
            .map(|json| serde_json::from_str::<Value>(&json).unwrap());
        assert_eq!(registry.avro().decode(&bytes).ok(), json, "{payload:?}");
        valid += usize::from(json.is_some());
    }
    assert!((2_000..18_000).contains(&valid), "{valid}");
}

#[test]
fn every_truncation_is_an_error() {
    let server = Server::start();
    let fields = [
        ("a", json!("string")),
        ("b", json!(["null", "int"])),
        ("c", json!("boolean")),
    ];
    let registry = server
        .register(1, "AVRO", record("R", &fields), &[])
        .client();
    let payload = b"\x06ann\x02\x02\x01";
    assert!(to_json(&registry, &framed(1, payload)).is_ok());
    for length in 0..payload.len() {
        let error = to_json(&registry, &framed(1, &payload[..length])).unwrap_err();
        assert!(error.contains("truncated or damaged"), "{length}: {error}");
    }
}

#[test]
fn depth_and_size_are_bounded() {
    let server = Server::start();
    server.register(
        1,
        "AVRO",
        record("List", &[("next", json!(["null", "List"]))]),
        &[],
    );
    server.register(
        2,
        "AVRO",
        json!({"type": "array", "items": {"type": "array", "items": "null"}}),
        &[],
    );
    server.register(3, "JSON", "{}", &[]);
    let registry = server.client();
    let list = |length| framed(1, &[vec![2; length], vec![0]].concat());
    assert!(to_json(&registry, &list(63)).is_ok());
    // One inner array of 2^40 nulls.
    let nulls = framed(2, &[2, 0x80, 0x80, 0x80, 0x80, 0x80, 0x40, 0, 0]);
    for (bytes, expected) in [
        (list(64), "nested deeper than 64"),
        (list(1_000_000), "nested deeper than 64"),
        (nulls, "larger than 33554432 bytes"),
    ] {
        assert!(to_json(&registry, &bytes).unwrap_err().contains(expected));
        assert!(
            registry
                .avro::<Value>()
                .decode(&bytes)
                .unwrap_err()
                .as_str()
                .contains(expected)
        );
    }
    assert!(
        to_json(&registry, &framed(3, &[b'['; 100_000]))
            .unwrap_err()
            .contains("nested deeper")
    );
    let small = registry.max_decoded_bytes(100);
    assert!(
        to_json(&small, &framed(3, b"[1,2,3,4]"))
            .unwrap_err()
            .contains("larger than 100 bytes")
    );
}

#[test]
fn errors_quote_no_data() {
    #[derive(Debug, Deserialize, Serialize)]
    struct Typed<T> {
        a: T,
    }

    let server = Server::start();
    server.register(1, "AVRO", record("R", &[("a", json!("string"))]), &[]);
    server.register(
        2,
        "AVRO",
        record(
            "R",
            &[("a", json!({"type": "enum", "name": "E", "symbols": ["X"]}))],
        ),
        &[],
    );
    let (registry, value) = (server.client(), framed(1, b"\x0ehunter2"));
    let secret = || Typed {
        a: "hunter2".to_owned(),
    };
    for (error, expected) in [
        (
            registry.avro::<Typed<u32>>().decode(&value).unwrap_err(),
            "expected u32",
        ),
        (
            registry.json_schema::<Value>().decode(&value).unwrap_err(),
            "its schema is Avro",
        ),
        (
            registry.avro::<Value>().decode(b"hunter2").unwrap_err(),
            "it has no schema id",
        ),
        (
            registry.avro().subject("s2").encode(&secret()).unwrap_err(),
            "doesn't fit",
        ),
        (registry.avro().encode(&secret()).unwrap_err(), "no subject"),
    ] {
        assert!(
            error.as_str().contains(expected) && !error.as_str().contains("hunter2"),
            "{error}"
        );
    }
    assert_eq!(
        registry.avro().subject_version("s1", 1).encode(&secret()),
        Ok(Some(value))
    );
}
