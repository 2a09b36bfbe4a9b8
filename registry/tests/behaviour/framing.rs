//! A schema that is only a decimal, with Avro's length or without.

use keyway::ClientConfig;
use keyway::decode::{Decode, Encode};
use keyway_registry::{Registry, SetupError};
use serde_json::{Value, json};

use crate::avro::{decimal, record};
use crate::server::Server;
use crate::{block_on, framed, to_json};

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
    assert_both(&decimal(10, 0), "avro", &[2, 5], json!("5"));
    for framing in ["", "avro"] {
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
        ("avro", &[0, 200][..]),
        ("avro", &[2, 5, 9]),
        ("avro", &[7]),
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
fn record_waits_until_chosen() {
    let assert_waits = |error: keyway::Reason| {
        assert!(
            error.is_unavailable() && error.to_string().contains(FRAMING),
            "{error}"
        );
    };
    let big = json!({"type": "bytes", "logicalType": "big-decimal"});
    for (schema, payload) in [
        (decimal(9, 2), &[2, 5][..]),
        (decimal(9, 2), &[0, 200]),
        (big, &[2, 15, 2]),
    ] {
        let (registry, bytes) = (client(1, &schema, "").unwrap(), framed(1, payload));
        assert_waits(block_on(registry.to_json(&bytes, None)).unwrap_err());
        assert_waits(registry.avro::<String>().decode(&bytes).unwrap_err());
    }
    let writer = client(1, &decimal(9, 2), "").unwrap().avro().subject("s1");
    assert_waits(writer.encode(&5).unwrap_err());
}
