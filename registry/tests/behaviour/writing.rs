//! Writing Avro for a schema that has evolved past the Rust type.

use keyway::decode::Encode;
use serde_json::{Value, json};

use crate::avro::{decimal, record};
use crate::released::{assert_both, assert_reads, assert_writes};
use crate::server::Server;
use crate::{framed, to_json};

fn with_default(kind: Value, default: Value) -> Value {
    json!({"type": "record", "name": "R", "fields": [{"name": "v", "type": kind, "default": default}]})
}

fn uuid() -> Value {
    json!({"type": "fixed", "name": "U", "size": 16, "logicalType": "uuid"})
}

fn error_of(schema: &Value, value: &Value) -> String {
    let registry = Server::start().register(1, "AVRO", schema, &[]).client();
    registry
        .avro()
        .subject("s1")
        .encode(value)
        .unwrap_err()
        .into()
}

#[test]
fn omitted_field_gets_its_default() {
    let inner = json!({"type": "record", "name": "Inner", "fields": [
        {"name": "a", "type": "int", "default": 1},
        {"name": "b", "type": ["int", "null"], "default": 2},
    ]});
    let duration = json!({"type": "fixed", "name": "D", "size": 12, "logicalType": "duration"});
    for (kind, default, payload) in [
        (json!("string"), json!("é"), &b"\x04\xc3\xa9"[..]),
        (json!("bytes"), json!("é"), b"\x02\xe9"),
        (json!("boolean"), json!(true), &[1]),
        (json!("long"), json!(-2), &[3]),
        (json!("float"), json!(2), &2_f32.to_le_bytes()),
        (
            json!("double"),
            json!("-Infinity"),
            &f64::NEG_INFINITY.to_le_bytes(),
        ),
        (
            json!({"type": "enum", "name": "E", "symbols": ["A", "B"]}),
            json!("B"),
            &[2],
        ),
        (decimal(4, 2), json!("12"), b"\x0412"),
        (uuid(), json!("ÿ".repeat(16)), &[0xff; 16]),
        (duration, json!("\u{1}".repeat(12)), &[1; 12]),
        (
            json!({"type": "array", "items": "int"}),
            json!([1, 2]),
            &[4, 2, 4, 0],
        ),
        (
            json!({"type": "map", "values": "int"}),
            json!({"k": 1}),
            b"\x02\x02k\x02\0",
        ),
        (json!(["long", "int"]), json!(1), &[0, 2]),
        (json!(["double", "string"]), json!("1"), b"\x02\x021"),
        (inner, json!({"a": 3}), &[6, 0, 4]),
    ] {
        assert_writes(with_default(kind, default), payload, json!({}));
    }
}

#[test]
fn default_replaces_no_value_and_no_null() {
    let schema = with_default(json!("int"), json!(7));
    assert_writes(schema.clone(), &[2], json!({"v": 1}));
    assert!(error_of(&schema, &json!({"v": null})).contains("v: expected Int"));
    assert_writes(
        with_default(json!(["int", "null"]), json!(7)),
        &[2],
        json!({}),
    );
    assert!(
        error_of(&record("R", &[("v", json!("int"))]), &json!({})).ends_with("missing field v")
    );
}

#[test]
fn invalid_default_fails_only_its_use() {
    for (kind, default) in [
        (json!("int"), json!("7")),
        (json!("int"), json!(1_i64 << 40)),
        (json!("bytes"), json!("漢")),
        (decimal(4, 2), json!(1.5)),
        (json!("R"), json!({})),
        (json!(["R", record("S", &[("v", json!("R"))])]), json!({})),
    ] {
        let error = error_of(&with_default(kind, default), &json!({}));
        assert!(error.contains("missing field v, whose default"), "{error}");
    }
    assert_both(
        with_default(json!("int"), json!("7")),
        &[2],
        json!({"v": 1}),
    );
}

#[test]
fn integer_is_promoted() {
    let in_union = |index, bytes: &[u8]| [&[index], bytes].concat();
    assert_writes(json!("double"), &5_f64.to_le_bytes(), 5_u64);
    assert_writes(json!("float"), &(-5_f32).to_le_bytes(), -5_i8);
    assert_writes(
        json!(["null", "float", "double"]),
        &in_union(4, &5_f64.to_le_bytes()),
        5,
    );
    assert_writes(
        json!(["int", "double"]),
        &in_union(2, &4e9_f64.to_le_bytes()),
        4_000_000_000_u32,
    );
    assert_writes(json!(["null", decimal(4, 1)]), &[2, 2, 15], 1.5_f32);
    // An exact type is preferred.
    assert_writes(json!(["double", "long"]), &[2, 10], 5);
    assert_writes(json!(["double", decimal(4, 0)]), &[2, 2, 5], 5);
}

#[test]
fn fixed_uuid_is_text() {
    let (text, bytes) = (
        "00010203-0405-0607-0809-0a0b0c0d0eff",
        *b"\0\x01\x02\x03\x04\x05\x06\x07\x08\t\n\x0b\x0c\r\x0e\xff",
    );
    assert_both(uuid(), &bytes, text.to_owned());
    assert_both(
        json!(["null", uuid()]),
        &[&[2], &bytes[..]].concat(),
        Some(text.to_owned()),
    );
    assert_writes(uuid(), &bytes, text.replace('-', "").to_uppercase());
    assert_reads(
        uuid(),
        &[0; 16],
        "00000000-0000-0000-0000-000000000000".to_owned(),
    );
    for invalid in [
        &text[1..],
        &text.replace('f', "g"),
        &text.replacen('0', "+", 1),
    ] {
        assert!(error_of(&uuid(), &json!(invalid)).contains("expected U"));
    }
    assert_both(uuid(), &bytes, bytes);
    let registry = Server::start().register(1, "AVRO", uuid(), &[]).client();
    assert_eq!(
        to_json(&registry, &framed(1, &bytes)).unwrap(),
        r#""AAECAwQFBgcICQoLDA0O/w==""#
    );
}

#[test]
fn decimal_must_fit_scale_and_precision() {
    let fixed = json!({"type": "fixed", "name": "F", "size": 4, "logicalType": "decimal", "precision": 4, "scale": 2});
    for kind in [decimal(4, 2), json!(["null", decimal(4, 2)]), fixed] {
        let schema = record("R", &[("v", kind)]);
        for (number, limit) in [
            (json!("0.001"), "scale of 2"),
            (json!("-1.255"), "scale of 2"),
            (json!("99.995"), "scale of 2"),
            (json!(0.1 + 0.2), "scale of 2"),
            (json!("-100"), "precision 4"),
            (json!(100), "precision 4"),
        ] {
            let error = error_of(&schema, &json!({"v": number}));
            assert!(error.contains("v: ") && error.contains(limit), "{error}");
            assert!(
                !error.contains(number.to_string().trim_matches('"')),
                "{error}"
            );
        }
    }
}

#[test]
fn decimal_at_its_limits_is_written() {
    let schema = || record("R", &[("v", decimal(4, 2))]);
    assert_writes(schema(), &[4, 0xd8, 0xf1], json!({"v": "-99.99"}));
    assert_writes(schema(), &[2, 125], json!({"v": "1.250000"}));
    assert_writes(schema(), &[2, 0], json!({"v": "0.00000"}));
    assert_writes(schema(), &[2, 10], json!({"v": 0.1}));
}
