//! Which version of a referenced schema is used, and in which context.

use keyway::decode::Encode;
use serde_json::{Value, json};

use crate::avro::record;
use crate::server::Server;
use crate::{framed, to_json, warnings};

fn money(fields: &[&str]) -> Value {
    let fields = fields.iter().map(|name| (*name, json!("int")));
    record("Money", &Vec::from_iter(fields))
}

fn order() -> Value {
    record("Order", &[("total", json!("Money")), ("id", json!("int"))])
}

const OLD: &str = r#"{"total":{"cents":1},"id":2}"#;
const NEW: &str = r#"{"total":{"cents":1,"tax":2},"id":3}"#;

fn read(server: &Server, id: u8) -> String {
    to_json(&server.client(), &framed(id, &[2, 4, 6])).unwrap()
}

/// Has an old and a new `Money` as ids 1 and 2. `Customer` (3) and, through it, `Account` (4) reference the old one.
fn versions() -> Server {
    let server = Server::start();
    let customer = record("Customer", &[("credit", json!("Money"))]);
    let account = record("Account", &[("owner", json!("Customer"))]);
    server
        .register(1, "AVRO", money(&["cents"]), &[])
        .register(2, "AVRO", money(&["cents", "tax"]), &[])
        .register(3, "AVRO", customer, &[("Money", 1)])
        .register(4, "AVRO", account, &[("Customer", 3)]);
    server
}

#[test]
fn first_of_a_name_wins_depth_first() {
    let server = versions();
    for (references, expected) in [
        ([("Money", 2), ("Customer", 3)], NEW),
        ([("Customer", 3), ("Money", 2)], OLD),
        ([("Money", 2), ("Account", 4)], NEW),
        ([("Account", 4), ("Money", 2)], OLD),
        // Two names for one type.
        ([("new", 2), ("old", 1)], NEW),
    ] {
        server.register(9, "AVRO", order(), &references);
        assert_eq!(read(&server, 9), expected, "{references:?}");
    }
}

#[test]
fn first_import_wins() {
    let server = Server::start();
    let register = |id, text: &str, references: &[(&str, u8)]| {
        server.register(
            id,
            "PROTOBUF",
            format!("syntax = 'proto3'; {text}"),
            references,
        );
    };
    register(1, "message Money { int32 cents = 1; }", &[]);
    register(2, "message Money { int32 cents = 1; int32 tax = 2; }", &[]);
    register(
        3,
        "import 'm.proto'; message Customer { Money credit = 1; }",
        &[("m.proto", 1)],
    );
    for (references, expected) in [
        (
            [("m.proto", 2), ("c.proto", 3)],
            r#"{"total":{"cents":5,"tax":6}}"#,
        ),
        ([("c.proto", 3), ("m.proto", 2)], r#"{"total":{"cents":5}}"#),
    ] {
        register(
            9,
            "import 'm.proto'; import 'c.proto'; message Order { Money total = 1; }",
            &references,
        );
        let value = framed(9, &[0, 10, 4, 8, 5, 16, 6]);
        assert_eq!(to_json(&server.client(), &value).unwrap(), expected);
    }
}

#[test]
fn only_conflicts_are_logged() {
    let server = versions();
    server.register(101, "AVRO", order(), &[("Money", 2), ("Account", 4)]);
    server.register(102, "AVRO", order(), &[("Money", 1), ("Account", 4)]);
    let registry = server.client();
    for id in [101, 102, 101] {
        to_json(&registry, &framed(id, &[2, 4, 6])).unwrap();
    }
    let logged = warnings::with("schema=schema id 101;");
    let versions = "used=version 1 of subject s2;ignored=version 1 of subject s1;";
    assert!(
        matches!(&logged[..], [line] if line.contains(versions)),
        "{logged:?}"
    );
    assert!(warnings::with("schema=schema id 102;").is_empty());
}

#[test]
fn cycle_ends() {
    let server = versions();
    server.register(5, "AVRO", money(&["cents"]), &[("Order", 9)]);
    server.register(9, "AVRO", order(), &[("Money", 5)]);
    assert_eq!(read(&server, 9), OLD);
}

#[test]
fn subject_is_in_its_parents_context() {
    let server = Server::start();
    let response = |schema: Value, reference: Option<(&str, &str)>| {
        let references = reference
            .map(|(name, subject)| [json!({"name": name, "subject": subject, "version": 1})]);
        json!({"id": 9, "schemaType": "AVRO", "schema": schema.to_string(), "references": references})
    };
    let register = |subject: &str, response| {
        server.respond(
            &format!("/subjects/{}/versions/1", subject.replace(':', "%3A")),
            response,
        );
    };
    let customer = || response(record("Customer", &[]), Some(("Money", "money")));
    register("money", response(money(&["cents"]), None));
    register(":.us:money", response(money(&["cents"]), None));
    register(":.eu:money", response(money(&["cents", "tax"]), None));
    register("customer", customer());
    register(":.eu:customer", customer());
    for (parent, reference, expected) in [
        ("orders", ("Money", "money"), OLD),
        (":.eu:orders", ("Money", "money"), NEW),
        (":.eu:orders", ("Money", ":.us:money"), OLD),
        (":.eu:orders", ("Customer", "customer"), NEW),
        (":.us:orders", ("Customer", ":.eu:customer"), NEW),
        ("orders", ("Customer", ":.eu:customer"), NEW),
    ] {
        let mut root = response(order(), Some(reference));
        register(parent, root.clone());
        let codec = server.client().avro().subject_version(parent, 1);
        let value: Value = serde_json::from_str(expected).unwrap();
        assert!(codec.encode(&value).is_ok(), "{parent} {reference:?}");

        root["subject"] = parent.into();
        server.respond("/schemas/ids/9", root);
        assert_eq!(read(&server, 9), expected, "{parent} {reference:?}");
    }
}
