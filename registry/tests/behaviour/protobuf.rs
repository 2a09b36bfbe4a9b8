//! Protobuf: `.proto` text, imports, message indexes and limits.

use keyway::decode::{Decode, Encode};
use prost::encoding::encode_varint;

use crate::server::Server;
use crate::{block_on, framed, to_json};

const SCHEMA: &str = r#"
    syntax = "proto3";
    package shop;
    import "google/protobuf/any.proto";
    import "google/protobuf/timestamp.proto";
    import "confluent/meta.proto";
    import "crm/customer.proto";
    message Tree { repeated Tree children = 1; google.protobuf.Any any = 2; }
    message Order {
      message Line { int64 unit_price = 1 [(confluent.field_meta) = { doc: "cents" }]; }
      google.protobuf.Timestamp at = 1;
      crm.Customer customer = 2;
      int32 count = 3;
    }"#;

#[derive(PartialEq, prost::Message)]
struct Line {
    #[prost(int64, tag = "1")]
    unit_price: i64,
}

fn server() -> Server {
    let server = Server::start();
    server.register(
        1,
        "PROTOBUF",
        "syntax = 'proto3'; package crm; message Customer { string name = 1; }",
        &[],
    );
    server.register(2, "PROTOBUF", SCHEMA, &[("crm/customer.proto", 1)]);
    server
}

fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut field = vec![number << 3 | 2];
    encode_varint(bytes.len() as u64, &mut field);
    [&field, bytes].concat()
}

#[test]
fn json_has_field_names_and_defaults() {
    let order = [
        &[2, 2][..],
        &field(1, &[8, 60]),
        &field(2, &field(1, b"ann")),
    ]
    .concat();
    let json = to_json(&server().client(), &framed(2, &order)).unwrap();
    assert_eq!(
        json,
        r#"{"at":"1970-01-01T00:01:00Z","customer":{"name":"ann"},"count":0}"#
    );
}

#[test]
fn indexes_select_a_nested_message() {
    let registry = server().client();
    let codec = registry.protobuf().subject("s2").message("shop.Order.Line");
    let bytes = codec.encode(&Line { unit_price: 5 }).unwrap().unwrap();
    assert_eq!(bytes, framed(2, &[4, 2, 0, 8, 5]));
    assert_eq!(codec.decode(&bytes), Ok(Line { unit_price: 5 }));
    assert!(
        codec
            .decode(&framed(2, &[0]))
            .unwrap_err()
            .as_str()
            .contains("it is a shop.Tree")
    );
    assert!(
        to_json(&registry, &framed(2, &[2, 8]))
            .unwrap_err()
            .contains("name no message")
    );
    // With the id in a header, the indexes are there too.
    assert_eq!(
        block_on(registry.to_json(&[8, 5], Some(&bytes[..8]))).unwrap(),
        r#"{"unit_price":"5"}"#
    );
}

#[test]
fn depth_and_size_are_bounded() {
    let registry = server().client();
    let error = |payload: Vec<u8>| {
        to_json(&registry, &framed(2, &[vec![0], payload].concat())).unwrap_err()
    };
    let deep = (0..1_000).fold(Vec::new(), |inner, _| field(1, &inner));
    assert!(error(deep).contains("nested deeper"));
    let packed = |inner: Vec<u8>, _| {
        field(
            2,
            &[field(1, b"type.googleapis.com/shop.Tree"), field(2, &inner)].concat(),
        )
    };
    assert!(error((0..1_000).fold(Vec::new(), packed)).contains("nested deeper"));
    assert!(error(field(1, &[]).repeat(400_000)).contains("larger than"));
    // The same, hidden in an `Any`. Its JSON alone would be within the limit.
    assert!(error(packed(field(1, &[]).repeat(400_000), 0)).contains("larger than"));
    assert!(error(vec![10, 200]).contains("truncated or damaged"));
}
