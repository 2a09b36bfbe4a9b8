//! A real schema registry, with Confluent's Python serializers as the reference in both directions.

use std::collections::BTreeMap;
use std::fs;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::decode::{Decode, Encode};
use keyway::{Failure, Keyway, Output, Record, StartAt};
use keyway_registry::Registry;
use keyway_tests::cluster::Cluster;
use keyway_tests::command::{Running, run_json};
use keyway_tests::exec_child;
use keyway_tests::schema_registry::SchemaRegistry;
use keyway_tests::world::WAIT_TIMEOUT;
use keyway_tests::{http_service, peers, wait};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Clone, PartialEq, Serialize, Deserialize, prost::Message)]
struct Customer {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Clone, PartialEq, Serialize, Deserialize, prost::Message)]
struct Order {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(int32, tag = "2")]
    cents: i32,
    #[prost(message, required, tag = "3")]
    customer: Customer,
    /// Added by version 2 of each schema.
    #[prost(string, tag = "4")]
    #[serde(default)]
    note: String,
}

/// The values that `serializers.py` writes, with versions 1 and 2.
fn orders() -> [Value; 2] {
    [
        json!({"id": "a", "cents": 100, "customer": {"name": "Zoë"}}),
        json!({"id": "b", "cents": -7, "customer": {"name": "Ann"}, "note": "gift"}),
    ]
}

fn serializers(action: &str, registry: &SchemaRegistry, input: &Value) -> Value {
    let mut child = peers::script("serializers.py")
        .args([action, &registry.url])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("Python is installed");
    serde_json::to_writer(child.stdin.take().expect("a pipe"), input).expect("a short input");
    serde_json::from_slice(&child.wait_with_output().expect("an exit").stdout)
        .expect("JSON; see stderr")
}

/// A registry, and for each format the values that Confluent's serializer wrote.
struct Fixture {
    cluster: &'static Cluster,
    registry: SchemaRegistry,
    values: BTreeMap<String, Vec<Vec<u8>>>,
}

impl Fixture {
    fn topic(&self, values: impl IntoIterator<Item = Vec<u8>>) -> String {
        let topic = self.cluster.unique("framed");
        self.cluster.create_topic(&topic, 1, &[]);
        let keyed = values
            .into_iter()
            .enumerate()
            .map(|(key, value)| (None, Some(key.to_string()), value));
        self.cluster.produce(&topic, keyed);
        topic
    }

    fn all_values(&self) -> Vec<Vec<u8>> {
        self.values.values().flatten().cloned().collect()
    }

    /// Runs a handler that reads each order as a type, and sends it on with a note. Confluent's deserializer reads those.
    fn assert_round_trip(
        &self,
        format: &str,
        codec: impl Decode<Output = Order> + Encode<Input = Order> + Clone,
    ) {
        let (input, output) = (self.topic(self.values[format].clone()), self.topic([]));
        let to = output.clone();
        let handler = move |record: &Record| -> Result<Output, Failure> {
            let mut order = record.value_as(codec.clone())?;
            order.note.push('!');
            Ok(Output::to(&*to).value(codec.encode(&order)?.unwrap_or_default()))
        };
        let builder = Keyway::builder(self.cluster.client())
            .group(self.cluster.unique("group"))
            .topics([input]);
        let builder = builder
            .start_at(StartAt::Earliest)
            .ordering(keyway::Ordering::Partition)
            .record_limit(2);
        let engine = builder
            .handler(handler)
            .build()
            .expect("valid")
            .start()
            .expect("an engine");
        let ended = wait::try_until(WAIT_TIMEOUT, || engine.ended());
        assert!(
            ended.is_some_and(|end| end.is_ok()),
            "{format}: {:?}",
            engine.status().troubles
        );

        let written = self
            .cluster
            .read(&output)
            .into_iter()
            .filter_map(|record| record.value.map(hex::encode));
        let read = serializers(
            "read",
            &self.registry,
            &json!({format: Vec::from_iter(written)}),
        );
        let mut expected = orders();
        (expected[0]["note"], expected[1]["note"]) = (json!("!"), json!("gift!"));
        assert_eq!(read[format], json!(expected), "{format}");
    }

    /// Runs the command with an HTTP handler, and with a registry that hangs for the first minute.
    fn assert_command_outlasts_an_outage(&self) {
        let mut values = self.all_values();
        let (damaged, unknown) = (values[0][..7].to_vec(), b"\0\0\0\x30\x39{}".to_vec());
        values.extend([damaged.clone(), unknown.clone()]);
        let (input, output, dead) = (self.topic(values), self.topic([]), self.topic([]));
        let bodies = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&bodies);
        let url = http_service::start(move |request| {
            received
                .lock()
                .expect("not poisoned")
                .push(serde_json::from_str::<Value>(&request.body).expect("JSON"));
            "200 OK"
        });
        let events = tempfile::NamedTempFile::new().expect("a temporary file");
        let (brokers, group) = (self.cluster.bootstrap(), self.cluster.unique("group"));

        self.registry.set_paused(true);
        let command = format!(
            "run -b {brokers} -G {group} -t {input} --handler {url} --schema-registry {} --output {output} --dead-letter {dead} \
             --retry 1 --records 8 --events {}",
            self.registry.url,
            events.path().display()
        );
        let run = Running::start(&Vec::from_iter(command.split(' ')));
        wait::until(
            "a minute of retries",
            WAIT_TIMEOUT + Duration::from_secs(60),
            || {
                let text = fs::read_to_string(&events).ok()?;
                let events = text
                    .lines()
                    .filter_map(|line| serde_json::from_str::<Value>(line).ok());
                let times = Vec::from_iter(
                    events
                        .filter(|event| event["event"] == "failed")
                        .filter_map(|event| event["ns"].as_i64()),
                );
                (times.last()? - times.first()? >= 60_000_000_000).then_some(())
            },
        );
        assert_eq!(self.cluster.end_offsets(&dead), [0]);
        self.registry.set_paused(false);
        // The unknown id gets a minute of grace.
        assert!(run.join(WAIT_TIMEOUT + Duration::from_secs(60)).success());

        let [old, new] = orders();
        let bodies = bodies.lock().expect("not poisoned");
        let count = |order: &Value| bodies.iter().filter(|body| *body == order).count();
        assert_eq!(
            (bodies.len(), count(&old), count(&new)),
            (6, 3, 3),
            "{bodies:?}"
        );

        let sorted_values = |topic| {
            let mut values = Vec::from_iter(
                self.cluster
                    .read(topic)
                    .into_iter()
                    .filter_map(|record| record.value),
            );
            values.sort();
            values
        };
        assert_eq!(
            sorted_values(&output),
            self.all_values(),
            "outputs keep their bytes"
        );
        assert_eq!(sorted_values(&dead), [damaged, unknown]);
        let listed = run_json(&["dead-letters", "list", "-b", brokers, "-t", &dead])
            .json
            .to_string();
        assert!(
            listed.contains("truncated or damaged") && listed.contains("has no schema id 12345"),
            "{listed}"
        );
    }

    fn assert_server_gets_type_and_key(&self) {
        let (key, value) = (&self.values["json"][0], &self.values["avro"][1]);
        let input = self.topic([]);
        self.cluster
            .produce(&input, [(None, Some(key.clone()), value.clone())]);
        let (sender, requests) = std::sync::mpsc::channel();
        let url = http_service::start(move |request| {
            let headers = ["keyway-schema-id", "keyway-type-name", "keyway-key"]
                .map(|name| request.headers.get(name).cloned());
            sender.send(headers).expect("a receiver");
            "200 OK"
        });
        let (brokers, group) = (self.cluster.bootstrap(), self.cluster.unique("group"));
        let command = format!(
            "run -b {brokers} -G {group} -t {input} --handler {url} --schema-registry {} --decode-keys --records 1",
            self.registry.url
        );
        let run = run_json(&Vec::from_iter(command.split(' ')));
        assert_eq!(run.code, 0, "{run:?}");
        let [id, name, key] = requests
            .try_recv()
            .expect("a request")
            .map(Option::unwrap_or_default);
        assert_eq!((id, name.as_str()), (value[4].to_string(), "shop.Order"));
        assert!(key.contains("cents"), "{key}");
    }

    fn assert_child_and_show_get_json(&self) {
        let (input, dead) = (
            self.topic([self.values["protobuf"][1].clone()]),
            self.topic([]),
        );
        let (brokers, group) = (self.cluster.bootstrap(), self.cluster.unique("group"));
        let seen = tempfile::NamedTempFile::new().expect("a temporary file");
        let child = exec_child::handler(&format!(
            r#"while read -r line; do echo "$line" > {}; respond dead-letter; done"#,
            seen.path().display()
        ));
        let property = format!("-Xschema.registry.url={}", self.registry.url);
        let run = run_json(&[
            "run",
            "-b",
            brokers,
            "-G",
            &group,
            "-t",
            &input,
            "--handler",
            &child,
            &property,
            "--schema-registry",
            "--dead-letter",
            &dead,
            "--records",
            "1",
        ]);
        assert_eq!(run.code, 0, "{run:?}");
        let line: Value =
            serde_json::from_slice(&fs::read(&seen).expect("the file")).expect("JSON");
        assert_eq!(line["value"], orders()[1]);
        let id = u32::from_be_bytes(
            self.values["protobuf"][1][1..5]
                .try_into()
                .expect("a frame"),
        );
        assert_eq!(
            (&line["schema_id"], &line["type_name"]),
            (&json!(id), &json!("shop.Order"))
        );

        let shown = run_json(&[
            "dead-letters",
            "show",
            "-b",
            brokers,
            "-t",
            &dead,
            "--partition",
            "0",
            "--offset",
            "0",
            "--schema-registry",
            &self.registry.url,
        ]);
        assert_eq!(shown.json["decoded"], orders()[1], "{shown:?}");
    }
}

/// One test, since the last part pauses the registry.
#[test]
fn confluent_serializers_interoperate() {
    let registry = SchemaRegistry::start();
    let written: BTreeMap<String, Vec<String>> =
        serde_json::from_value(serializers("write", &registry, &Value::Null))
            .expect("hex by format");
    let decode = |values: Vec<String>| {
        values
            .iter()
            .map(|value| hex::decode(value).expect("hex"))
            .collect()
    };
    let values = written
        .into_iter()
        .map(|(format, values)| (format, decode(values)))
        .collect();
    let client = Registry::new(&registry.url).expect("a valid URL");
    let fixture = Fixture {
        cluster: Cluster::start(),
        registry,
        values,
    };

    fixture.assert_round_trip("avro", client.avro().subject("avro-value"));
    fixture.assert_round_trip("json", client.json_schema().subject("json-value"));
    fixture.assert_round_trip(
        "protobuf",
        client
            .protobuf()
            .subject("protobuf-value")
            .message("shop.Order"),
    );
    fixture.assert_child_and_show_get_json();
    fixture.assert_server_gets_type_and_key();
    fixture.assert_command_outlasts_an_outage();
}

#[test]
fn lone_surrogate_reaches_child_and_show() {
    const VALUE: &str = r#"{"text":"hi \ud83d"}"#;
    let cluster = Cluster::start();
    let registry = http_service::start_with_body(|_| {
        (
            "200 OK",
            json!({"schemaType": "JSON", "schema": "{}"}).to_string(),
        )
    });
    let [input, dead, group] = ["input", "dead", "group"].map(|name| cluster.unique(name));
    cluster.create_topic(&input, 1, &[]);
    cluster.create_topic(&dead, 1, &[]);
    cluster.produce(
        &input,
        [(None, Some("k"), format!("\0\0\0\0\x01{VALUE}\n"))],
    );
    let seen = tempfile::NamedTempFile::new().expect("a temporary file");
    let child = exec_child::handler(&format!(
        r#"while read -r line; do printf %s "$line" > {}; respond dead-letter; done"#,
        seen.path().display()
    ));
    let common = format!("-b {} --schema-registry {registry}", cluster.bootstrap());
    let run =
        format!("run {common} -G {group} -t {input} --dead-letter {dead} --records 1 --handler");
    let run = run_json(&Vec::from_iter(run.split(' ').chain([&*child])));
    assert_eq!(run.code, 0, "{run:?}");
    let line = fs::read_to_string(&seen).expect("the file");
    assert!(line.contains(&format!(r#""value":{VALUE}"#)), "{line}");

    let show = format!("dead-letters show {common} -t {dead} --partition 0 --offset 0 --json");
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let show = Running::logged(
        &Vec::from_iter(show.split(' ')),
        log.reopen().expect("the path exists"),
    );
    assert!(show.join(WAIT_TIMEOUT).success());
    let shown = fs::read_to_string(&log).expect("the file");
    assert!(shown.contains(&format!(r#""decoded":{VALUE}"#)), "{shown}");
}
