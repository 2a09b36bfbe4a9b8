//! How serde types map to Avro. Topics hold these bytes, so none of the values may change.

use std::collections::BTreeMap;
use std::fmt::Debug;

use keyway::decode::{Decode, Encode};
use keyway_registry::Registry;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::avro::{decimal, record};
use crate::framed;
use crate::server::Server;

fn registry(schema: &Value) -> Registry {
    Server::start()
        .register(1, "AVRO", schema, &[])
        .avro_framing_client()
}

#[track_caller]
pub(crate) fn assert_reads<T: DeserializeOwned + PartialEq + Debug + 'static>(
    schema: Value,
    payload: &[u8],
    value: T,
) {
    assert_eq!(
        registry(&schema).avro().decode(&framed(1, payload)),
        Ok(value),
        "{schema}"
    );
}

#[track_caller]
pub(crate) fn assert_writes<T: Serialize + 'static>(schema: Value, payload: &[u8], value: T) {
    let written = registry(&schema).avro().subject("s1").encode(&value);
    assert_eq!(written, Ok(Some(framed(1, payload))), "{schema}");
}

#[track_caller]
pub(crate) fn assert_both<T>(schema: Value, payload: &[u8], value: T)
where
    T: Serialize + DeserializeOwned + PartialEq + Debug + Clone + 'static,
{
    assert_reads(schema.clone(), payload, value.clone());
    assert_writes(schema, payload, value);
}

fn array(items: Value) -> Value {
    json!({"type": "array", "items": items})
}

fn fixed(size: usize) -> Value {
    json!({"type": "fixed", "name": "F", "size": size})
}

#[test]
fn primitives() {
    assert_both(json!("null"), &[], ());
    assert_both(json!("boolean"), &[1], true);
    assert_both(json!("int"), &[5], -3_i8);
    assert_both(json!("int"), &[6], 3_u64);
    assert_both(json!("long"), &[0x80, 1], 64_i32);
    assert_both(json!("long"), &[2], 1_i128);
    assert_both(json!("float"), &1.5_f32.to_le_bytes(), 1.5_f32);
    assert_both(json!("float"), &1.5_f32.to_le_bytes(), 1.5_f64);
    assert_both(json!("double"), &0.1_f64.to_le_bytes(), 0.1_f64);
    assert_reads(json!("long"), &[4], 2.0_f64);
    assert_both(json!("string"), b"\x02a", 'a');
    assert_both(
        json!({"type": "string", "logicalType": "uuid"}),
        b"\x02a",
        "a".to_owned(),
    );
    assert_both(json!({"type": "int", "logicalType": "date"}), &[2], 1);
    assert_both(json!("int"), &[2], Some(1));
}

#[test]
fn bytes() {
    assert_both(
        array(json!("bytes")),
        b"\x02\x04ab\0",
        vec!["ab".to_owned()],
    );
    assert_both(fixed(2), b"ab", "ab".to_owned());
    assert_both(fixed(2), b"ab", std::ffi::CString::new("ab").unwrap());
    assert_writes(fixed(2), &[1, 2], [1_u8, 2]);
    assert_writes(array(json!("bytes")), &[2, 4, 1, 2, 0], [vec![1_u8, 2]]);
}

#[test]
fn collections() {
    assert_both(array(json!("int")), &[4, 2, 4, 0], vec![1, 2]);
    assert_both(array(json!("int")), &[0], Vec::<i32>::new());
    assert_both(array(json!("int")), &[4, 2, 4, 0], (1, 2));
    assert_reads(array(json!("int")), &[3, 4, 2, 4, 2, 6, 0], vec![1, 2, 3]);
    let map = json!({"type": "map", "values": "int"});
    assert_both(
        map,
        b"\x02\x02a\x04\0",
        BTreeMap::from([("a".to_owned(), 2)]),
    );
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    id: i64,
    note: Option<String>,
}

#[test]
fn fields_match_by_name() {
    let order = Order {
        id: 1,
        note: Some("a".to_owned()),
    };
    let (id, note) = (("id", json!("long")), ("note", json!(["string", "null"])));
    let reversed = record("Other", &[note.clone(), id.clone()]);
    assert_both(reversed.clone(), b"\0\x02a\x02", order.clone());
    assert_both(reversed, b"\0\x02a\x02", json!({"id": 1, "note": "a"}));
    let wider = record(
        "R",
        &[
            ("x", json!(["null", array(json!("string"))])),
            id.clone(),
            note,
        ],
    );
    assert_both(wider.clone(), b"\0\x02\0\x02a", order.clone());
    assert_reads(wider, b"\x02\x02\x02z\0\x02\0\x02a", order);
    assert_reads(record("R", &[id]), &[2], Order { id: 1, note: None });
}

#[test]
fn enums() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(rename_all = "UPPERCASE")]
    enum Unit {
        Usd,
        Eur,
    }

    let unit = json!({"type": "enum", "name": "E", "symbols": ["EUR", "USD"]});
    assert_both(unit.clone(), &[2], Unit::Usd);
    assert_both(unit.clone(), &[2], "USD".to_owned());
    assert_both(unit.clone(), &[2], 1_u64);
    assert_both(json!(["null", unit]), &[2, 0], Some(Unit::Eur));
    assert_both(json!("string"), b"\x06EUR", Unit::Eur);
    assert_reads(json!("int"), &[2], Unit::Eur);
}

#[test]
fn unions() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Branch {
        #[serde(rename = "shop.Refunded")]
        Refunded {
            id: i64,
        },
        Paid(Order),
        Long(i64),
        String(String),
        TimestampMillis(i64),
        Null,
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Number(i64),
        Text(String),
    }

    let id = [("id", json!("long")), ("note", json!(["null", "string"]))];
    let union = json!([
        "null",
        "string",
        "long",
        record("Paid", &id),
        record("shop.Refunded", &id)
    ]);
    assert_both(union.clone(), &[0], None::<Branch>);
    assert_both(union.clone(), b"\x02\x02a", Branch::String("a".to_owned()));
    assert_both(union.clone(), &[4, 2], Some(Branch::Long(1)));
    assert_both(
        union.clone(),
        &[6, 2, 0],
        Branch::Paid(Order { id: 1, note: None }),
    );
    assert_both(union.clone(), &[8, 2, 0], Branch::Refunded { id: 1 });
    assert_both(union.clone(), &[4, 2], Untagged::Number(1));
    assert_both(union.clone(), b"\x02\x02a", Untagged::Text("a".to_owned()));
    assert_reads(union, &[0], Branch::Null);
    let time = json!(["string", {"type": "long", "logicalType": "timestamp-millis"}]);
    assert_both(time, &[2, 2], Branch::TimestampMillis(1));

    // A struct selects the record of its name, and a number the type of its width.
    let records = json!([record("Other", &id), record("shop.Order", &id)]);
    assert_both(records, &[2, 2, 0], Order { id: 1, note: None });
    assert_both(json!(["long", "int"]), &[2, 2], 1_i32);
    assert_both(json!(["int", "long"]), &[2, 2], 1_i64);
    assert_both(json!(["bytes", "string"]), b"\x02\x02a", "a".to_owned());
}

#[test]
fn decimals() {
    assert_both(decimal(9, 2), &[4, 0x30, 0x39], "123.45".to_owned());
    assert_both(decimal(9, 2), &[2, 0xfb], "-0.05".to_owned());
    assert_both(decimal(9, 2), &[2, 0], "0.00".to_owned());
    assert_both(decimal(9, 2), &[4, 0x30, 0x39], 123.45_f64);
    assert_both(decimal(9, 0), &[2, 7], 7_i64);
    assert_both(json!(["null", decimal(9, 0)]), &[2, 2, 7], Some(7_u128));
    assert_writes(decimal(9, 2), &[2, 100], 1);
    let mut in_fixed = decimal(6, 1);
    (in_fixed["type"], in_fixed["name"], in_fixed["size"]) = (json!("fixed"), json!("F"), json!(3));
    assert_both(in_fixed, &[0xff, 0xff, 0xf1], "-1.5".to_owned());
    let big = json!({"type": "bytes", "logicalType": "big-decimal"});
    assert_both(big, &[6, 2, 15, 2], "1.5".to_owned());
}

#[test]
fn durations() {
    let mut duration = fixed(12);
    duration["logicalType"] = json!("duration");
    let payload = [1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0];
    assert_both(duration.clone(), &payload, (1_u32, 2_u32, 3_u32));
    let fields = [("months", 1_u32), ("days", 2), ("milliseconds", 3)];
    assert_both(
        duration,
        &payload,
        BTreeMap::from(fields.map(|(name, number)| (name.to_owned(), number))),
    );
}
