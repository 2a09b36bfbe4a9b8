//! Schema references, top-level decimals and defaults, against what Confluent's Java serializer wrote.
//!
//! That serializer is not on Maven Central, so its payloads are recorded, by `java/confluent/Recorder.java`.

use std::collections::BTreeMap;

use keyway::decode::Encode;
use keyway_tests::cluster::Cluster;
use keyway_tests::command::run_json;
use keyway_tests::http_service;
use keyway_tests::schema_registry::SchemaRegistry;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::registry_client::{confluent_client, to_json, when_available};

#[derive(Deserialize)]
struct Case {
    subject: String,
    schema: Value,
    #[serde(default)]
    references: Vec<Value>,
    value: Option<Value>,
}

/// Apicurio has no contexts, and so doesn't report that of an id.
const IN_CONTEXT: &str = ":.eu:orders-value";

/// Its value is empty, and its payload has only defaults.
const DEFAULTS: &str = "defaults-value";

#[test]
fn payloads_match_java() {
    let cases: Vec<Case> =
        serde_json::from_str(include_str!("../java/confluent/cases.json")).expect("JSON");
    let mut recorded: BTreeMap<String, String> =
        serde_json::from_str(include_str!("../java/confluent/recorded.json")).expect("JSON");
    let server = SchemaRegistry::shared();
    let registry = confluent_client(&server.url);
    for Case {
        subject,
        schema,
        references,
        value,
    } in cases
    {
        let id = server
            .register(&subject, &schema, &references)
            .expect("a valid schema");
        let Some(value) = value else { continue };
        let payload = hex::decode(recorded.remove(&subject).expect("a payload")).expect("hex");
        let java = [&[0], &id.to_be_bytes()[..], &payload].concat();
        if ![IN_CONTEXT, DEFAULTS].contains(&&*subject) {
            assert_eq!(to_json(&registry, &java).as_ref(), Ok(&value), "{subject}");
        }
        let codec = registry.avro().subject(&subject);
        assert_eq!(
            when_available(|| codec.encode(&value)),
            Ok(Some(java)),
            "{subject}"
        );
    }
    assert!(recorded.is_empty(), "{recorded:?}");
}

#[test]
fn command_takes_the_decimal_framing() {
    let (server, cluster) = (SchemaRegistry::shared(), Cluster::start());
    let (topic, group) = (cluster.unique("decimals"), cluster.unique("group"));
    let schema = json!({"type": "bytes", "logicalType": "decimal", "precision": 7, "scale": 1});
    let id = server
        .register(&format!("{topic}-value"), &schema, &[])
        .expect("a valid schema");
    cluster.create_topic(&topic, 1, &[]);
    cluster.produce(
        &topic,
        [(
            None,
            Some("k"),
            [&[0], &id.to_be_bytes()[..], &[2, 5]].concat(),
        )],
    );
    let (sender, bodies) = std::sync::mpsc::channel();
    let url = http_service::start(move |request| {
        sender.send(request.body.clone()).expect("a receiver");
        "200 OK"
    });
    let command = format!(
        "run -b {} -G {group} -t {topic} --handler {url} --records 1 --schema-registry {} \
         -X schema.registry.avro.decimal.framing=confluent",
        cluster.bootstrap(),
        server.url
    );
    let run = run_json(&Vec::from_iter(command.split(' ')));
    assert_eq!(run.code, 0, "{run:?}");
    assert_eq!(bodies.try_recv().as_deref(), Ok(r#""51.7""#));
}
