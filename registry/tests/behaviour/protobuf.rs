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

fn json_of(schema: &str, payload: &[u8]) -> Result<String, String> {
    to_json(
        &Server::start()
            .register(1, "PROTOBUF", schema, &[])
            .client(),
        &framed(1, payload),
    )
}

#[test]
fn custom_options_need_no_import() {
    let schema = r#"
        syntax = "proto2";
        option (file) = 1;
        option a_newer_option = true;
        message Value {
          option (message) = { doc: "a" };
          optional int32 qty = 1 [(confluent.field_meta) = { params: [{ key: "connect.type", value: "int16" }] }, default = 3];
          repeated E e = 2 [packed = true, (validate.rules).repeated.min_items = 1];
          oneof choice { option (choice) = true; int32 a = 3; }
          extensions 10 to 20 [(range) = 1];
          enum E { option allow_alias = true; option (e) = 1; A = 0 [(value) = 1]; B = 0; }
        }
        extend Value { optional int32 more = 10 [(extension) = 1]; }
        service S { rpc Call(Value) returns (Value) { option (google.api.http) = { get: "/" }; } }"#;
    assert_eq!(json_of(schema, &[0, 8, 7]).unwrap(), r#"{"qty":7,"e":[]}"#);
}

#[test]
fn built_in_imports_need_no_reference() {
    let google = "CalendarPeriod:calendar_period Color:color Date:date DateTime:datetime DayOfWeek:dayofweek Decimal:decimal Expr:expr \
                  Fraction:fraction Interval:interval LatLng:latlng Money:money Month:month PhoneNumber:phone_number \
                  PostalAddress:postal_address Quaternion:quaternion TimeOfDay:timeofday";
    let google = google
        .split(' ')
        .filter_map(|pair| pair.split_once(':'))
        .map(|(name, file)| ("google/type", name, file));
    let confluent = [
        ("confluent", "Meta", "meta"),
        ("confluent/type", "Decimal", "decimal"),
        ("confluent/type", "Variant", "variant"),
    ];
    let (mut imports, mut fields) = (String::new(), String::new());
    for (number, (folder, name, file)) in (1..).zip(google.chain(confluent)) {
        imports += &format!("import '{folder}/{file}.proto';");
        fields += &format!(
            "optional {}.{name} f{number} = {number};",
            folder.replace('/', ".")
        );
    }
    let schema = format!("syntax = 'proto3'; {imports} message All {{ {fields} }}");
    assert_eq!(
        json_of(&schema, &[0, 12 << 3, 3]).unwrap(),
        r#"{"f12":"MARCH"}"#
    );
}

#[test]
fn indexes_count_declared_messages() {
    let line = "message Line { int64 unit_price = 1; }";
    let implicit = format!("syntax = 'proto3'; message O {{ map<string, int32> m = 1; {line} }}");
    let entry = "message MEntry { option map_entry = true; string key = 1; int32 value = 2; }";
    let explicit =
        format!("syntax = 'proto3'; message O {{ repeated MEntry m = 1; {entry} {line} }}");
    let expected = Ok(r#"{"unit_price":"5"}"#.to_owned());
    for (schema, index) in [(&implicit, 0), (&explicit, 2)] {
        let payload = [4, 0, index, 8, 5];
        assert_eq!(json_of(schema, &payload), expected);
        let codec = Server::start()
            .register(1, "PROTOBUF", schema, &[])
            .client()
            .protobuf()
            .subject("s1")
            .message("O.Line");
        assert_eq!(
            codec.encode(&Line { unit_price: 5 }),
            Ok(Some(framed(1, &payload)))
        );
    }
    // As Python writes it.
    assert_eq!(json_of(&implicit, &[4, 0, 2, 8, 5]), expected);
    assert!(
        json_of(&explicit, &[4, 0, 0])
            .unwrap_err()
            .contains("name no message")
    );
}

#[test]
fn any_of_an_unknown_type_keeps_its_bytes() {
    let any =
        |url: &str, value: &[u8]| field(2, &[field(1, url.as_bytes()), field(2, value)].concat());
    let unknown = any("x/shop.Paid", &[8, 7]);
    let json = r#"{"@type":"x/shop.Paid","value":"CAc="}"#;
    for (payload, expected) in [
        (
            unknown.clone(),
            format!(r#"{{"children":[],"any":{json}}}"#),
        ),
        (
            field(1, &unknown),
            format!(r#"{{"children":[{{"children":[],"any":{json}}}]}}"#),
        ),
        (
            any("x/shop.Tree", &unknown),
            format!(
                r#"{{"children":[],"any":{{"@type":"x/shop.Tree","children":[],"any":{json}}}}}"#
            ),
        ),
        (
            any("", &[]),
            r#"{"children":[],"any":{"@type":"","value":""}}"#.to_owned(),
        ),
    ] {
        assert_eq!(
            to_json(&server().client(), &framed(2, &[vec![0], payload].concat())),
            Ok(expected)
        );
    }
}

#[test]
fn edition_is_named_in_the_error() {
    let error = json_of("// A comment.\nedition = \"2023\"; message M {}", &[0]).unwrap_err();
    assert!(
        error.starts_with("schema id 1 can't be parsed") && error.contains("editions"),
        "{error}"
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

const PROTO2: &str = r#"
    syntax = "proto2";
    import "google/protobuf/any.proto";
    message Node {
      optional Node next = 1;
      optional google.protobuf.Any any = 2;
      repeated int32 numbers = 3;
      map<int32, Node> by_id = 4;
      repeated group Part = 5 { optional Node node = 5; }
      extensions 10 to 12;
    }
    extend Node {
      optional Node extra = 10;
      repeated int32 more = 11;
      optional group Addition = 12 { optional Node node = 1; }
    }"#;

fn group(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&[number << 3 | 3][..], bytes, &[number << 3 | 4]].concat()
}

/// Decodes a `Node` with a limit of 20,000 bytes.
fn node_json(node: &[u8]) -> Result<String, String> {
    let server = Server::start();
    server.register(1, "PROTOBUF", PROTO2, &[]);
    let registry = server.client().max_decoded_bytes(20_000);
    to_json(&registry, &framed(1, &[&[0][..], node].concat()))
}

/// Asserts that packed numbers count by their decoded size. Their bytes and their JSON are within the limit.
#[track_caller]
fn assert_counted(node_with: impl Fn(&[u8]) -> Vec<u8>) {
    for count in [2, 400] {
        let json = node_json(&node_with(&vec![7; count])).unwrap();
        assert_eq!(json.matches('7').count(), count, "{json}");
    }
    for count in [700, 3_000] {
        let error = node_json(&node_with(&vec![7; count])).unwrap_err();
        assert!(error.contains("larger than"), "{error}");
    }
}

#[test]
fn extensions_are_bounded() {
    assert_counted(|numbers| field(11, numbers));
    assert_counted(|numbers| field(10, &field(3, numbers)));
    assert_counted(|numbers| group(12, &field(1, &field(3, numbers))));
    let nested = |levels: usize| {
        let node = (1..levels).fold(Vec::new(), |inner, _| field(10, &inner));
        json_of(PROTO2, &[vec![0], node].concat())
    };
    nested(30).unwrap();
    for levels in [65, 1_000] {
        assert!(nested(levels).unwrap_err().contains("nested deeper"));
    }
}

#[test]
fn groups_and_unknown_fields_are_bounded() {
    assert_counted(|numbers| group(5, &field(5, &field(3, numbers))));
    for unknown in [vec![15 << 3, 1], field(15, b"a"), group(15, &[])] {
        node_json(&unknown.repeat(10)).unwrap();
        let error = node_json(&unknown.repeat(700)).unwrap_err();
        assert!(error.contains("larger than"), "{error}");
    }
    let deep = (0..64).fold(Vec::new(), |inner, _| group(15, &inner));
    let error = json_of(PROTO2, &[vec![0], deep].concat()).unwrap_err();
    assert!(error.contains("nested deeper"), "{error}");
}

#[test]
fn merged_any_is_bounded() {
    let url = || field(2, &field(1, b"x/Node"));
    let value = |numbers: &[u8]| field(2, &field(2, &field(3, numbers)));
    let both = |numbers: &[u8]| [value(numbers), url()].concat();
    assert_counted(both);
    assert_counted(|numbers| [field(1, &url()), field(1, &value(numbers))].concat());
    assert_counted(|numbers| field(10, &both(numbers)));
    assert_counted(|numbers| field(4, &field(2, &both(numbers))));
    assert_counted(|numbers| group(5, &field(5, &both(numbers))));
    assert_counted(|numbers| [url(), field(2, &field(2, &both(numbers)))].concat());
}

#[test]
fn map_with_another_wire_type_is_rejected() {
    let mut node = field(4, &field(2, &field(3, &[7; 3_000])));
    // A varint, and the end of a group.
    for wire_type in [0, 4] {
        node[0] = 4 << 3 | wire_type;
        let error = node_json(&node).unwrap_err();
        assert!(error.contains("truncated or damaged"), "{error}");
    }
}
