//! Opens what each release has stored, which is in `compat/stored/`, and checks its content.
//!
//! Most files also have what the release's command made of the bytes, as `answer`. Members resume from stored commits on the mock
//! broker, since the test kit's log takes no foreign commit.

mod causes;
mod commit;
mod dead_letters;
mod descriptors;
mod hole_maps;
mod isolation;
mod stages;
mod values;

use std::fs;
use std::time::Duration;

use keyway::testing::{MockBroker, TestEngine, TestRecord};
use keyway::{Builder, ClientConfig, DeadLetters, Exhausted, Keyway, Record, Settings};
use keyway_records::RecordReader;
use keyway_tests::released::{files_below, workspace};
use serde_json::{Value, json};

const FOLDER: &str = "compat/stored";

/// The tests that open stored files.
const READERS: [&str; 3] = ["tests/mock/stored", "cli/tests", "examples/postgres/tests"];

/// The test kit contacts no broker.
const NO_BROKERS: &str = "127.0.0.1:1";
const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(120);

type Headers = Vec<(Vec<u8>, Option<Vec<u8>>)>;

fn file(name: &str) -> Vec<u8> {
    fs::read(workspace().join(FOLDER).join(name)).expect(name)
}

/// Returns the JSON values of a file, and asserts their number.
#[track_caller]
fn lines(name: &str, count: usize) -> Vec<Value> {
    let bytes = file(name);
    let values = serde_json::Deserializer::from_slice(&bytes).into_iter();
    let values = Vec::from_iter(values.map(|value| value.expect("JSON")));
    assert_eq!(values.len(), count, "{name}");
    values
}

fn named(lines: Vec<Value>, name: &str) -> Value {
    lines.into_iter().find(|it| it["name"] == name).expect(name)
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

/// Returns `None` for null.
fn unhex(value: &Value) -> Option<Vec<u8>> {
    Some(hex::decode(value.as_str()?).expect("hex"))
}

/// Parses a list of names with hexadecimal values.
fn headers(stored: &Value) -> Headers {
    let header = |it: &Value| (text(&it[0]).into(), unhex(&it[1]));
    list(stored).iter().map(header).collect()
}

fn with_headers(record: TestRecord, headers: &Headers) -> TestRecord {
    headers
        .iter()
        .fold(record, |record, (name, value)| match value {
            Some(value) => record.header(name, value),
            None => record.null_header(name),
        })
}

fn member(brokers: &str, group: &str, topics: &[&str]) -> Builder {
    let builder = Keyway::connect(brokers).group(group);
    builder.topics(topics.iter().copied()).retry_delay(SECOND)
}

/// Returns a broker on which each of these topics has one partition, and a client of the group.
fn broker_with(topics: &[&str], group: &str) -> (MockBroker, ClientConfig) {
    let broker = MockBroker::start(1).expect("a broker");
    broker.set_first_rebalance_delay(Duration::ZERO);
    for topic in topics {
        broker.create_topic(topic, 1).expect("a topic");
    }
    let mut client = ClientConfig::new();
    client
        .set("bootstrap.servers", broker.bootstrap())
        .set("group.id", group);
    (broker, client)
}

/// A test names a file by its whole path within the folder, in one string literal.
#[test]
fn each_file_is_opened_by_a_test() {
    let readers = READERS
        .iter()
        .flat_map(|it| files_below(&workspace().join(it)));
    let readers = readers.filter(|file| file.extension().is_some_and(|it| it == "rs"));
    let sources =
        String::from_iter(readers.map(|file| fs::read_to_string(file).expect("a source")));
    let code = String::from_iter(
        sources
            .lines()
            .filter(|line| !line.trim_start().starts_with("//")),
    );
    let folder = workspace().join(FOLDER);
    let mut unopened = files_below(&folder);
    assert!(!unopened.is_empty());
    unopened.retain(|file| {
        let name = file.strip_prefix(&folder).expect("a stored file").display();
        !code.contains(&format!("\"{name}\"")) && !code.contains(&format!("{FOLDER}/{name}\""))
    });
    assert!(unopened.is_empty(), "no test opens {unopened:?}");
}

#[test]
fn record_file_opens() {
    let file = file("received.records");
    let mut blocks = RecordReader::new(&file[..]);
    for expected in lines("received.jsonl", 4) {
        let block = blocks.read().expect("an intact file").expect("a record");
        let headers = block
            .headers
            .iter()
            .map(|it| json!([it.name, it.value.map(hex::encode)]));
        let found = json!({
            "ok": true, "timestamp": block.timestamp, "headers": Value::from_iter(headers),
            "key": block.key.map(hex::encode), "value": block.value.map(hex::encode),
        });
        assert_eq!(found, expected);
    }
    assert_eq!(blocks.read().expect("an intact file"), None);
}

#[test]
fn settings_keep_their_meaning() {
    let stored = lines("settings.json", 1).remove(0)["keyway"].take();
    let settings: Settings = serde_json::from_value(stored).expect("valid settings");
    let builder = member(NO_BROKERS, "billing", &["payments"])
        .dead_letters(DeadLetters::headers("dead"))
        .handler(|_: &Record| Err::<(), _>("the card is declined"))
        .settings(&settings);
    let mut engine = TestEngine::new(builder).expect("valid");
    engine.feed("payments", 0, "ann", "").advance(120 * SECOND);
    let trouble = engine.status().troubles[0].clone();
    // The delays are 10 and 20 minutes.
    assert_eq!(
        (
            trouble.attempts,
            trouble.next_attempt,
            trouble.then,
            trouble.then_in
        ),
        (
            Some(3),
            Some(480 * SECOND),
            Some(Exhausted::DeadLetter),
            Some(1_680 * SECOND)
        )
    );
}
