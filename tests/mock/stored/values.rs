//! Record values as the Schema Registry codecs wrote them.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread;

use keyway::ClientConfig;
use keyway::decode::{Decode, Encode};
use keyway_registry::Registry;
use serde_json::{Value, json};

use super::{lines, unhex};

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
    // Without the property, the releases wrote Avro's own framing.
    let framing = line["framing"].as_str().unwrap_or("avro");
    let mut config = ClientConfig::new();
    config.set("schema.registry.url", &url);
    config.set("schema.registry.avro.decimal.framing", framing);
    Registry::from_properties(&config).expect("valid properties")
}

/// Returns what the typed codec reads, and the JSON that a handler of the command gets.
fn read(line: &Value, bytes: &[u8]) -> (Value, Value) {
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
fn values_open() {
    for line in [
        lines("0.1.3/values.jsonl", 14),
        lines("0.1.4/values.jsonl", 8),
    ]
    .concat()
    {
        let (typed, json) = read(&line, &unhex(&line["hex"]).expect("bytes"));
        assert_eq!((&typed, &json), (&line["typed"], &line["json"]), "{line}");
    }
}

#[test]
fn avro_values_keep_their_bytes() {
    for line in lines("0.1.4/values.jsonl", 8) {
        let written = registry(&line)
            .avro()
            .subject("orders")
            .encode(&line["written"]);
        assert_eq!(
            written.expect("a valid value"),
            unhex(&line["hex"]),
            "{line}"
        );
    }
}
