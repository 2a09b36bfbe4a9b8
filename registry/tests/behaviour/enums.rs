//! Which variant of a Rust enum an Avro value selects. With `#[serde(other)]`, a wrong choice is no error.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::avro::record;
use crate::released::{assert_both, assert_reads};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Status {
    Open,
    Paid,
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Null,
    Paid {
        id: i32,
    },
    Status(Status),
    String(String),
    #[serde(other)]
    Unknown,
}

fn symbols(name: &str) -> Value {
    json!({"type": "enum", "name": name, "symbols": ["Late", "Paid", "Open"]})
}

fn event(name: &str) -> Value {
    record(name, &[("id", json!("int"))])
}

#[test]
fn symbol_matches_in_a_union() {
    for name in ["Status", "shop.Status", "Open", "shop.Open"] {
        let nullable = json!(["null", symbols(name)]);
        assert_reads(nullable.clone(), &[2, 2], Status::Paid);
        assert_reads(nullable.clone(), &[2, 4], Status::Open);
        assert_reads(nullable, &[2, 0], Status::Unknown);
    }
    assert_reads(
        json!(["null", "long", symbols("E")]),
        &[4, 2],
        Some(Status::Paid),
    );
    assert_reads(json!(["null", symbols("E")]), &[0], Status::Unknown);
}

#[test]
fn nullable_text_or_index_matches() {
    for kind in ["string", "bytes"] {
        assert_reads(json!([kind, "null"]), b"\0\x08Paid", Status::Paid);
        assert_reads(json!([kind, "null"]), b"\0\x08Late", Status::Unknown);
    }
    assert_reads(json!(["null", "int"]), &[2, 2], Status::Paid);
    assert_reads(json!(["null", "long"]), &[2, 0], Status::Open);
}

#[test]
fn short_name_matches() {
    let union = json!([
        "null",
        event("shop.Sent"),
        event("shop.Paid"),
        symbols("shop.Status")
    ]);
    assert_both(union.clone(), &[4, 6], Event::Paid { id: 3 });
    assert_both(union.clone(), &[4, 6], Some(Event::Paid { id: 3 }));
    assert_both(union.clone(), &[6, 2], Event::Status(Status::Paid));
    assert_reads(union, &[2, 6], Event::Unknown);
    assert_both(event("shop.Paid"), &[6], Event::Paid { id: 3 });
    assert_both(
        json!(["null", event("shop.Paid")]),
        &[2, 6],
        Some(Event::Paid { id: 3 }),
    );
}

#[test]
fn value_never_selects_another_branch() {
    assert_reads(
        json!(["null", "string"]),
        b"\x02\x08Null",
        Event::String("Null".to_owned()),
    );
    assert_reads(json!(["null", "int"]), &[2, 0], Event::Unknown);
    let union = json!([
        event("Paid"),
        event("old.Paid"),
        symbols("E"),
        "bytes",
        "int"
    ]);
    for payload in [&[2, 6][..], &[4, 2], b"\x06\x08Paid", &[8, 2]] {
        assert_reads(union.clone(), payload, Event::Unknown);
        assert_reads(union.clone(), payload, Some(Event::Unknown));
    }
}
