//! The Avro values that 0.1.4 was the first to write.

use serde_json::{Value, json};

use super::{store, stored};
use crate::v0_1_1::{hex, unhex};
use crate::v0_1_3::values::{read, write};

#[test]
fn values_keep_their_bytes() {
    let lines = stored("values.jsonl");
    assert_eq!(lines.len(), values().len());
    for line in lines {
        let bytes = unhex(&line["hex"]).expect("bytes");
        let (typed, json) = read(&line, &bytes);
        assert_eq!((&typed, &json), (&line["typed"], &line["json"]), "{line}");
        assert_eq!(write(&line), bytes, "{line}");
    }
}

fn values() -> Vec<Value> {
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2});
    let big = json!({"type": "bytes", "logicalType": "big-decimal"});
    let uuid = json!({"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"});
    let defaults = json!({"type": "record", "name": "Order", "fields": [
        {"name": "count", "type": "int", "default": 1},
        {"name": "unit", "type": "string", "default": "EUR"},
    ]});
    let values = [
        // Both are `02 05`.
        (&decimal, Some("confluent"), json!("5.17")),
        (&decimal, Some("avro"), json!("0.05")),
        (&decimal, Some("confluent"), json!("-123.45")),
        (&big, Some("confluent"), json!("1.5")),
        (&uuid, None, json!("00112233-4455-6677-8899-aabbccddeeff")),
        (&defaults, None, json!({})),
        (&json!("float"), None, json!(-5)),
        (&json!(["null", "double"]), None, json!(5)),
    ];
    Vec::from(values.map(|(schema, framing, value)| {
        json!({"type": "AVRO", "schema": schema.to_string(), "framing": framing, "written": value})
    }))
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_values() {
    let lines = values().into_iter().map(|mut line| {
        let bytes = write(&line);
        (line["typed"], line["json"]) = read(&line, &bytes);
        line["hex"] = hex(&bytes).into();
        line
    });
    store("values.jsonl", lines);
}
