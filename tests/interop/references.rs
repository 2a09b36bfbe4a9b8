//! Keyway and the real registry choose the same one of two versions of a referenced schema.

use keyway_tests::schema_registry::SchemaRegistry;
use serde_json::{Value, json};

use crate::registry_client::{confluent_client, to_json};

fn record(name: &str, field: &str, kind: Value) -> Value {
    json!({"type": "record", "name": name, "fields": [{"name": field, "type": kind}]})
}

fn reference(name: &str, version: u32) -> Value {
    json!({"name": name, "subject": name, "version": version})
}

/// Each version defines a type that the other lacks, so the registry accepts a schema with only the winner's.
#[test]
fn references_resolve_as_in_the_registry() {
    let server = SchemaRegistry::shared();
    for (subject, kind, references) in [
        ("Price", record("Old", "old", json!("int")), vec![]),
        ("Price", record("New", "new", json!("int")), vec![]),
        ("Line", json!("Price"), vec![reference("Price", 1)]),
        ("Cart", json!("Line"), vec![reference("Line", 1)]),
    ] {
        let schema = record(subject, "v", kind);
        server
            .register(subject, &schema, &references)
            .expect("a valid schema");
    }
    let registry = confluent_client(&server.url);
    let (price, line, cart) = (
        reference("Price", 2),
        reference("Line", 1),
        reference("Cart", 1),
    );
    for (case, (references, winner, loser)) in [
        ([&price, &line], "New", "Old"),
        ([&line, &price], "Old", "New"),
        ([&price, &cart], "New", "Old"),
        ([&cart, &price], "Old", "New"),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("Probe{case}");
        let register = |kind| {
            server.register(
                &name,
                &record(&name, "v", json!(kind)),
                &references.map(Value::clone),
            )
        };
        assert_eq!(register(loser), Err(422), "{references:?}");
        let id = register(winner).expect("the type is defined");
        let bytes = [&[0], &id.to_be_bytes()[..], &[14]].concat();
        assert_eq!(
            to_json(&registry, &bytes),
            Ok(json!({"v": {winner.to_lowercase(): 7}})),
            "{references:?}"
        );
    }
}
