//! Record values as the Schema Registry codecs wrote them.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread;

use keyway::decode::{Decode, Encode};
use keyway_registry::Registry;
use serde_json::{Value, json};

use super::{store, stored};
use crate::v0_1_1::{hex, unhex};

/// Returns the client of a fake registry that responds to every request with this schema.
fn registry(line: &Value) -> Registry {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let body = json!({"id": 1, "schemaType": line["type"], "schema": line["schema"]}).to_string();
    let length = body.len();
    let response =
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = BufReader::new(&stream).lines().map_while(Result::ok);
            head.take_while(|line| !line.is_empty()).for_each(drop);
            let _ = stream.write_all(response.as_bytes());
        }
    });
    if let Some(framing) = line["framing"].as_str() {
        let mut config = keyway::ClientConfig::new();
        config.set("schema.registry.url", &url);
        config.set("schema.registry.avro.decimal.framing", framing);
        return Registry::from_properties(&config).expect("valid properties");
    }
    Registry::new(&url).expect("a valid URL")
}

/// Returns what the typed codec reads, and the JSON that a handler of the command gets.
pub fn read(line: &Value, bytes: &[u8]) -> (Value, Value) {
    let registry = registry(line);
    let typed = match line["type"].as_str() {
        Some("AVRO") if line["written"].is_string() => {
            registry.avro::<String>().decode(bytes).map(Value::from)
        }
        Some("AVRO") => registry.avro().decode(bytes),
        Some("JSON") => registry.json_schema().decode(bytes),
        _ => registry.protobuf::<String>().decode(bytes).map(Value::from),
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let text = runtime.block_on(registry.to_json(bytes, None));
    match (typed, text) {
        (Ok(typed), Ok(text)) => (typed, serde_json::from_str(&text).expect("JSON")),
        results => panic!("{line}: {results:?}"),
    }
}

#[test]
fn stored_values_still_read() {
    let lines = stored("values.jsonl");
    assert_eq!(lines.len(), values().len());
    for line in lines {
        let (typed, json) = read(&line, &unhex(&line["hex"]).expect("bytes"));
        assert_eq!((&typed, &json), (&line["typed"], &line["json"]), "{line}");
    }
}

/// Returns schema types and schemas, each with a value to write.
fn values() -> Vec<Value> {
    let avro = |schema: &Value, value| json!({"type": "AVRO", "schema": schema.to_string(), "written": value});
    let decimal = |precision, scale| json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale});
    let fixed = json!({"type": "fixed", "name": "Cents", "size": 4, "logicalType": "decimal", "precision": 9, "scale": 2});
    let order = json!({"type": "record", "name": "Order", "fields": [
        {"name": "id", "type": {"type": "string", "logicalType": "uuid"}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "total", "type": decimal(9, 2)},
        {"name": "unit", "type": {"type": "enum", "name": "Unit", "symbols": ["EUR", "USD"]}},
        {"name": "note", "type": ["null", "string"], "default": null},
        {"name": "weights", "type": {"type": "array", "items": "double"}},
        {"name": "counts", "type": {"type": "map", "values": "int"}},
    ]});
    let an_order = json!({
        "id": "00112233-4455-6677-8899-aabbccddeeff", "at": 1_700_000_000_000_i64, "total": "19.90", "unit": "USD",
        "note": "gift", "weights": [0.5, 2.25], "counts": {"book": 2},
    });
    let nested = "syntax = 'proto3'; message Order { map<string, int32> counts = 1; message Note { string text = 1; } }";
    vec![
        // With its length this is `02 05`, which is 517 without one.
        avro(&decimal(9, 0), json!("5")),
        avro(&decimal(9, 0), json!("517")),
        avro(&decimal(9, 2), json!("0.00")),
        avro(&decimal(9, 2), json!("-123.45")),
        avro(
            &decimal(38, 4),
            json!("1234567890123456789012345678901234.5678"),
        ),
        // This exceeds the precision.
        avro(&decimal(4, 2), json!("123456.78")),
        avro(&json!(["null", decimal(9, 2)]), json!("123.45")),
        avro(&fixed, json!("-1.50")),
        avro(
            &json!({"type": "bytes", "logicalType": "big-decimal"}),
            json!("1.5"),
        ),
        avro(&json!("bytes"), json!("plain")),
        avro(&json!("string"), json!("plain")),
        avro(&order, an_order),
        json!({"type": "JSON", "schema": r#"{"type": "object"}"#, "written": {"cents": 1990}}),
        json!({"type": "PROTOBUF", "schema": nested, "message": "Order.Note", "written": "gift"}),
    ]
}

pub fn write(line: &Value) -> Vec<u8> {
    let (registry, value) = (registry(line), &line["written"]);
    let text = |name: &str| line[name].as_str().expect("a text").to_owned();
    let bytes = match line["type"].as_str() {
        Some("AVRO") => registry.avro().subject("orders").encode(value),
        Some("JSON") => registry.json_schema().subject("orders").encode(value),
        // To prost, a string is a message with one field.
        _ => {
            let codec = registry.protobuf().subject("orders");
            codec.message(&text("message")).encode(&text("written"))
        }
    };
    let bytes = bytes.unwrap_or_else(|error| panic!("{line}: {error}"));
    bytes.expect("no tombstone")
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
