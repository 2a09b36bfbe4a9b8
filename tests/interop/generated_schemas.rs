//! A differential test with random schemas, which have references. What Confluent's serializers write decodes to the values
//! that went in. What Keyway writes, also for an evolved schema, is the same value to Confluent's deserializer.

use std::collections::BTreeMap;
use std::fs;

use keyway::decode::Encode;
use keyway_registry::Registry;
use keyway_tests::peers;
use keyway_tests::schema_registry::SchemaRegistry;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};

use crate::registry_client::{confluent_client, to_json, when_available};

/// Schemas of each kind: Avro records, top-level decimals and Protobuf. Each gets ten values.
const SCHEMAS: usize = 60;

#[derive(Deserialize)]
struct Case {
    format: String,
    schema: String,
    hex: String,
    json: Value,
    input: Option<Input>,
    /// The subjects for which `input` is written.
    #[serde(default)]
    subjects: Vec<String>,
}

/// A value with the kinds that serde has and JSON lacks.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Input {
    Json(Value),
    Bytes(Vec<u8>),
    Double(String),
    Items(Vec<Self>),
    Entries(BTreeMap<String, Self>),
}

impl Serialize for Input {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Json(value) => value.serialize(serializer),
            Self::Bytes(bytes) => serializer.serialize_bytes(bytes),
            Self::Double(text) => serializer.serialize_f64(text.parse().expect("a number")),
            Self::Items(items) => items.serialize(serializer),
            Self::Entries(entries) => entries.serialize(serializer),
        }
    }
}

#[test]
fn generated_values_match_confluent() {
    let seed = std::env::var("KEYWAY_FUZZ_SEED").unwrap_or("1".to_owned());
    let server = SchemaRegistry::start();
    let url = &server.url;
    let cases: Vec<Case> = peers::json_of(
        "generated_schemas.py",
        &["write", url, &seed, &SCHEMAS.to_string()],
    );
    assert_eq!(cases.len(), SCHEMAS * 30);

    let registry = confluent_client(url);
    let mut pairs = Vec::new();
    for case in &cases {
        let context = format!("seed {seed}: {} with\n{}", case.hex, case.schema);
        assert_reads(&registry, case, &context);
        for subject in &case.subjects {
            let codec = registry.avro().subject(subject);
            let input = case.input.as_ref().expect("an input");
            let written = when_available(|| codec.encode(input));
            let written = written.unwrap_or_else(|error| panic!("{subject}: {error}; {context}"));
            pairs.push(json!({"theirs": case.hex, "ours": written.map(hex::encode)}));
        }
    }
    assert_eq!(pairs.len(), SCHEMAS * 30);

    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&file, json!(pairs).to_string()).expect("a writable file");
    let path = file.path().to_str().expect("UTF-8");
    let different: Vec<Value> = peers::json_of("generated_schemas.py", &["compare", url, path]);
    assert_eq!(
        different.first(),
        None,
        "seed {seed}: {} values differ",
        different.len()
    );
}

fn assert_reads(registry: &Registry, case: &Case, context: &str) {
    let bytes = hex::decode(&case.hex).expect("hex");
    assert_eq!(
        to_json(registry, &bytes).as_ref(),
        Ok(&case.json),
        "{context}"
    );
    // A prefix of a message or of a decimal may be one too. That of an Avro record never is.
    for length in (0..bytes.len()).step_by(1 + bytes.len() / 20) {
        let result = to_json(registry, &bytes[..length]);
        assert!(
            result.is_err() || case.format != "avro",
            "{length} bytes; {context}"
        );
    }
}
