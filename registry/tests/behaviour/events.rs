//! What tells event types apart: type names, tagged unions, and bytes that a schema leaves over.

use keyway::decode::{Decode, Part};
use keyway::testing::TestRecord;
use keyway_registry::__private::decode_key;
use keyway_registry::SchemaId;
use serde_json::{Value, json};

use crate::avro::record;
use crate::server::Server;
use crate::{block_on, framed, received, to_json};

fn event(name: &str) -> Value {
    record(name, &[("order", json!("int"))])
}

#[test]
fn result_names_schema_and_type() {
    let server = Server::start();
    server.register(1, "AVRO", event("shop.Paid"), &[]);
    server.register(
        2,
        "AVRO",
        json!([event("shop.Paid"), event("shop.Refunded"), "int"]),
        &[],
    );
    server.register(
        3,
        "PROTOBUF",
        "syntax = 'proto3'; package shop; message Paid {} message Refunded {}",
        &[],
    );
    server.register(4, "JSON", json!({"title": "Paid"}), &[]);
    let registry = server.client();
    for (id, payload, name) in [
        (1, &[14][..], Some("shop.Paid")),
        (2, &[2, 14], Some("shop.Refunded")),
        (2, &[4, 14], None),
        (3, &[2, 2], Some("shop.Refunded")),
        (4, b"{}", Some("Paid")),
    ] {
        let record = received(TestRecord::new("t", 0).key(framed(id, payload)));
        let decoded = block_on(registry.decode(&record, Part::Key))
            .unwrap()
            .unwrap();
        assert_eq!(
            (decoded.schema_id, decoded.type_name.as_deref()),
            (SchemaId::Number(id.into()), name)
        );
        assert!(
            block_on(registry.decode(&record, Part::Value))
                .unwrap()
                .is_none()
        );
    }
}

#[test]
fn only_unions_of_several_records_are_tagged() {
    let fields = [
        (
            "event",
            json!(["null", event("shop.Paid"), event("shop.Refunded")]),
        ),
        ("before", json!(["null", "shop.Paid"])),
    ];
    let registry = Server::start()
        .register(1, "AVRO", record("R", &fields), &[])
        .client();
    let (refunded, neither) = (framed(1, &[4, 14, 2, 12]), framed(1, &[0, 0]));
    assert_eq!(
        to_json(&registry.clone().tagged_unions(false), &refunded).unwrap(),
        r#"{"event":{"order":7},"before":{"order":6}}"#
    );
    let tagged = registry.tagged_unions(true);
    assert_eq!(
        to_json(&tagged, &refunded).unwrap(),
        r#"{"event":{"shop.Refunded":{"order":7}},"before":{"order":6}}"#
    );
    assert_eq!(
        to_json(&tagged, &neither).unwrap(),
        r#"{"event":null,"before":null}"#
    );
}

#[test]
fn only_ambiguous_value_waits() {
    let pair = |name, [a, b]: [&str; 2]| record(name, &[(a, json!("int")), (b, json!("int"))]);
    let union = json!([
        "null",
        pair("Sent", ["from", "to"]),
        pair("Got", ["to", "from"]),
        pair("Lost", ["from", "at"])
    ]);
    let server = Server::start();
    server.register(1, "AVRO", record("R", &[("event", union.clone())]), &[]);
    server.register(2, "AVRO", union, &[]);
    let registry = server.client();
    // `to_json` reports no type name, so there a top-level union is ambiguous too.
    for (id, branch) in [(1, 2), (1, 4), (2, 2)] {
        let error = block_on(registry.to_json(&framed(id, &[branch, 2, 4]), None)).unwrap_err();
        assert!(error.is_unavailable(), "{error}");
        let names = ["Sent", "Got", "--avro-unions", "tagged_unions"];
        assert!(
            names.iter().all(|name| error.to_string().contains(name)),
            "{error}"
        );
    }
    // Nor does the command report that of a key.
    let keyed = received(TestRecord::new("t", 0).key(framed(2, &[2, 2, 4])));
    assert!(
        block_on(decode_key(&registry, &keyed))
            .unwrap_err()
            .is_unavailable()
    );
    assert!(block_on(registry.decode(&keyed, Part::Key)).is_ok());
    for (payload, json) in [
        (&[0][..], r#"{"event":null}"#),
        (&[6, 2, 4], r#"{"event":{"from":1,"at":2}}"#),
    ] {
        assert_eq!(to_json(&registry, &framed(1, payload)).unwrap(), json);
    }
}

#[test]
fn trailing_bytes_are_counted() {
    let registry = Server::start()
        .register(1, "AVRO", json!("int"), &[])
        .client();
    for payload in [&[42][..], &[42, 0]] {
        assert_eq!(to_json(&registry, &framed(1, payload)).unwrap(), "21");
        assert_eq!(registry.avro().decode(&framed(1, payload)), Ok(21));
    }
    assert_eq!(registry.values_with_trailing_bytes(), 2);
}
