//! A schema that is only a decimal, with Avro's length or without.

use keyway::ClientConfig;
use keyway::decode::{Decode, Encode};
use keyway_registry::{Registry, SetupError};
use serde_json::{Value, json};

use crate::avro::{decimal, record};
use crate::server::Server;
use crate::{framed, to_json, warnings};

const FRAMING: &str = "schema.registry.avro.decimal.framing";

/// An empty `framing` is not set.
fn client(id: u8, schema: &Value, framing: &str) -> Result<Registry, SetupError> {
    let server = Server::start();
    server.register(id, "AVRO", schema, &[]);
    let mut config = ClientConfig::new();
    Registry::from_properties(
        config
            .set("schema.registry.url", &server.url)
            .set(FRAMING, framing),
    )
}

#[track_caller]
fn assert_both(schema: &Value, framing: &str, payload: &[u8], value: Value) {
    let (registry, bytes) = (client(1, schema, framing).unwrap(), framed(1, payload));
    assert_eq!(
        to_json(&registry, &bytes),
        Ok(value.to_string()),
        "{framing}"
    );
    let codec = registry.avro().subject("s1");
    assert_eq!(codec.encode(&value), Ok(Some(bytes.clone())), "{framing}");
    assert_eq!(codec.decode(&bytes), Ok(value), "{framing}");
}

#[test]
fn setting_decides_the_length() {
    let big = json!({"type": "bytes", "logicalType": "big-decimal"});
    assert_both(&decimal(10, 0), "confluent", &[2, 5], json!("517"));
    assert_both(&decimal(10, 1), "CONFLUENT", &[0xf9], json!("-0.7"));
    assert_both(&big, "confluent", &[2, 15, 2], json!("1.5"));
    for framing in ["", "avro"] {
        assert_both(&decimal(10, 0), framing, &[2, 5], json!("5"));
        assert_both(&big, framing, &[6, 2, 15, 2], json!("1.5"));
    }
}

#[test]
fn other_decimals_are_unaffected() {
    let fixed =
        json!({"type": "fixed", "name": "F", "size": 2, "logicalType": "decimal", "precision": 4});
    for framing in ["", "avro", "confluent"] {
        assert_both(
            &record("R", &[("v", decimal(4, 0))]),
            framing,
            &[2, 5],
            json!({"v": "5"}),
        );
        assert_both(
            &json!(["null", decimal(4, 0)]),
            framing,
            &[2, 2, 5],
            json!("5"),
        );
        assert_both(&fixed, framing, &[2, 5], json!("517"));
    }
}

#[test]
fn wrong_length_names_the_setting() {
    for (framing, payload) in [
        ("", &[0, 200][..]),
        ("", &[2, 5, 9]),
        ("", &[7]),
        ("avro", &[0, 200]),
        ("confluent", &[]),
    ] {
        let (registry, bytes) = (
            client(1, &decimal(10, 0), framing).unwrap(),
            framed(1, payload),
        );
        let error = to_json(&registry, &bytes).unwrap_err();
        assert!(error.contains(FRAMING), "{error}");
        assert_eq!(registry.avro::<String>().decode(&bytes), Err(error.into()));
    }
    let error = client(1, &decimal(10, 0), "guess").unwrap_err().to_string();
    assert!(error.contains(FRAMING), "{error}");
}

#[test]
fn warns_once_until_chosen() {
    let count = |id| warnings::with(&format!("schema_id={id};")).len();
    for (id, schema, framing, expected) in [
        (111, decimal(4, 0), "", 1),
        (112, decimal(4, 0), "avro", 0),
        (113, decimal(4, 0), "confluent", 0),
        (114, json!("bytes"), "", 0),
    ] {
        let registry = client(id, &schema, framing).unwrap();
        for _ in 0..3 {
            to_json(&registry, &framed(id, &[2, 5])).unwrap();
        }
        assert_eq!(count(id), expected, "{id}");
    }
    let writer = client(115, &decimal(4, 0), "")
        .unwrap()
        .avro()
        .subject("s115");
    writer.encode(&5).unwrap();
    assert_eq!(count(115), 1);
}
