//! Backward compatibility: the command accepts the command lines, JSON and files of earlier releases, and gives the
//! same results.
//!
//! The fixtures are in `compat/stored/`, which `compat/README.md` describes. A response may gain fields, but nothing else
//! may change.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::thread;
use std::time::Duration;

use keyway::ClientConfig;
use keyway::rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use keyway::rdkafka::message::{Header, OwnedHeaders};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::rdkafka::{Offset, TopicPartitionList};
use keyway::testing::MockBroker;
use keyway_records::RecordReader;
use serde_json::{Value, json};

use crate::common::topic::finish;
use crate::common::{Run, keyway, output, run_json, run_lines, temp_file, unresponsive_port};
use crate::http::{OK, Server};

/// The timeout for any single step on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

fn fixture_path(name: &str) -> PathBuf {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../compat/stored");
    Path::new(folder).join(name)
}

fn read_jsonl_fixture(name: &str) -> Vec<Value> {
    let text = fs::read_to_string(fixture_path(name)).unwrap();
    let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
    lines.collect()
}

/// Fields whose values depend on the version of librdkafka's mock broker. Only their names are checked.
const BROKER_DEPENDENT: [&str; 4] = ["state", "members", "live", "leader_epoch"];

/// The field that says why a lineage is ignored. Only its name is checked, since the texts of errors are not promised.
const ERROR_TEXT: &str = "ignored";

/// Asserts recursively that `found` contains everything in `expected`. `path` locates the value in messages.
#[track_caller]
fn assert_contains(found: &Value, expected: &Value, path: &str) {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => {
            for (name, expected) in expected {
                let found = found
                    .get(name)
                    .unwrap_or_else(|| panic!("{path}: the field `{name}` is missing"));
                if !BROKER_DEPENDENT.contains(&name.as_str()) && name != ERROR_TEXT {
                    assert_contains(found, expected, &format!("{path}.{name}"));
                }
            }
        }
        (Value::Array(found), Value::Array(expected)) if found.len() == expected.len() => {
            for (index, (found, expected)) in found.iter().zip(expected).enumerate() {
                assert_contains(found, expected, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(found, expected, "{path}"),
    }
}

// ---- command lines ----

/// Returns true if the line has each word of a flag that `compat/breaks.md` lists.
fn has_accepted_break(line: &str) -> bool {
    let rows = include_str!("../../compat/breaks.md").lines();
    let mut flags = rows.filter_map(|row| row.strip_prefix("| flag | `")?.split('`').next());
    flags.any(|flag| {
        flag.split(' ')
            .all(|word| line.split(' ').any(|it| it == word))
    })
}

/// Options are parsed in order, so a trailing `--help` takes effect only if all options before it are known and valid.
#[test]
fn old_command_lines_parse() {
    let help = |line: &str| -> Output { output(&format!("{line} --help")) };
    assert_eq!(help("run --no-such-option").status.code(), Some(2));
    assert_eq!(help("run --handler nonsense").status.code(), Some(2));
    let lines = [
        "command-lines.txt",
        "operating-lines.txt",
        "0.1.1/command-lines.txt",
        "0.1.2/command-lines.txt",
        "0.1.3/command-lines.txt",
        "0.1.4/command-lines.txt",
        "0.1.5/command-lines.txt",
        "0.1.6/command-lines.txt",
        "0.1.7/command-lines.txt",
    ]
    .map(|name| fs::read_to_string(fixture_path(name)).unwrap())
    .concat();
    // Without `--help`, some of these would write to the brokers that they name.
    let (_port, address) = unresponsive_port();
    let lines = ["localhost:9092", "localhost:8080"]
        .iter()
        .fold(lines, |lines, named| lines.replace(named, &address));
    assert!(!lines.contains("localhost"), "{lines}");
    for line in lines.lines().filter(|line| !has_accepted_break(line)) {
        let output = help(line);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{line}: {stderr}");
    }
}

#[test]
fn old_config_file_keeps_its_meaning() {
    let mut show = keyway("config show --json --file");
    show.arg("keyway.toml");
    let (_, found) = run_json(show.current_dir(fixture_path("")));
    assert_contains(&found, &read_jsonl_fixture("shown.json")[0], "config");
}

// ---- codecs ----

/// Replaces a long list of offsets with its length and a checksum (FNV-1a of the list as JSON), as in the fixtures.
fn with_hashed_offsets(mut response: Value) -> Value {
    let Some(ranges) = response["incomplete"]
        .as_array()
        .filter(|ranges| ranges.len() > 100)
    else {
        return response;
    };
    let text = response["incomplete"].to_string();
    let sum = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
        (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    response["incomplete"] = json!({"ranges": ranges.len(), "fnv1a": format!("{sum:016x}")});
    response
}

#[test]
fn codec_responses_are_unchanged() {
    let mut cases: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for file in [
        "commits.jsonl",
        "causes.jsonl",
        "blocks.jsonl",
        "0.1.1/compact.jsonl",
        "0.1.2/key-offsets.jsonl",
        "0.1.3/commits.jsonl",
        "0.1.4/commits.jsonl",
        "0.1.4/lineages.jsonl",
        "0.1.6/commits.jsonl",
        "0.1.7/commits.jsonl",
    ] {
        for line in read_jsonl_fixture(file) {
            let command = line["command"].as_str().unwrap().to_owned();
            cases.entry(command).or_default().push(line);
        }
    }
    assert_eq!(cases.len(), 7);
    for (command, cases) in cases {
        let input: String = cases
            .iter()
            .map(|line| format!("{}\n", line["line"]))
            .collect();
        let responses = run_lines(&format!("{command} --lines"), input.as_bytes());
        assert_eq!(responses.len(), cases.len());
        for (response, case) in responses.into_iter().zip(&cases) {
            let path = format!("{command} {}", case["line"]);
            assert_contains(&with_hashed_offsets(response), &case["answer"], &path);
        }
    }
}

/// A later release may encode a hole map differently. Whether the rider fits must not change, and the text must decode
/// to the same content.
#[test]
fn encoded_metadata_keeps_its_content() {
    let cases = read_jsonl_fixture("written.jsonl");
    let input: String = cases
        .iter()
        .map(|line| format!("{}\n", line["line"]))
        .collect();
    let written = run_lines("metadata encode --lines", input.as_bytes());
    let texts = cases.iter().zip(&written);
    let texts = texts.map(|(case, written)| {
        json!({"committed": case["line"]["committed"], "text": written["text"]}).to_string() + "\n"
    });
    let read = run_lines(
        "metadata decode --lines",
        texts.collect::<String>().as_bytes(),
    );
    assert_eq!((written.len(), read.len()), (cases.len(), cases.len()));
    for ((case, written), read) in cases.iter().zip(&written).zip(&read) {
        let (line, expected) = (&case["line"], &case["answer"]);
        for name in expected.as_object().unwrap().keys() {
            assert!(
                written.get(name).is_some(),
                "{line}: the field `{name}` is missing"
            );
        }
        let rung = written["rung"].as_str().unwrap();
        assert_eq!(
            (&written["rung"], &written["blocked"]),
            (&expected["rung"], &expected["blocked"]),
            "{line}"
        );
        if rung.contains("map") {
            assert_eq!(read["incomplete"], line["incomplete"], "{line}");
        }
        if rung.contains("rider") {
            assert_eq!(read["rider"]["hex"], line["rider_hex"], "{line}");
        }
    }
}

// ---- files ----

#[test]
fn old_record_file_is_read_and_appended() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("records");
    fs::copy(fixture_path("received.records"), &path).unwrap();
    let run = Run::with_args(
        &["--record", path.to_str().unwrap()],
        "--generate 10,10,30 --records 10",
    );
    run.success();
    let output = keyway("record decode --file").arg(&path).output().unwrap();
    assert_eq!(output.status.code(), Some(0));
    let text = String::from_utf8(output.stdout).unwrap();
    let found: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let expected = read_jsonl_fixture("received.jsonl");
    assert_eq!(found.len(), expected.len() + 10);
    for (found, expected) in found.iter().zip(&expected) {
        assert_contains(found, expected, "record");
    }
}

// ---- clusters ----

fn client(broker: &MockBroker, group: &str) -> ClientConfig {
    let mut client = ClientConfig::new();
    client
        .set("bootstrap.servers", broker.bootstrap())
        .set("group.id", group);
    client
}

/// Runs a command against `broker` and returns its JSON output.
fn query_broker(broker: &MockBroker, arguments: &str) -> Value {
    let line = format!("{arguments} --json --brokers {}", broker.bootstrap());
    run_json(&mut keyway(&line)).1
}

/// Inspects a group with these commits, each an offset and its metadata, in the partitions of one topic.
fn inspect(commits: &[Value]) -> Value {
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("orders", commits.len() as i32).unwrap();
    let consumer: BaseConsumer = client(&broker, "billing").create().unwrap();
    let mut list = TopicPartitionList::new();
    for (partition, commit) in commits.iter().enumerate() {
        broker
            .produce_numbered("orders", partition as i32, 0, 10)
            .unwrap();
        let mut entry = list.add_partition("orders", partition as i32);
        entry
            .set_offset(Offset::Offset(commit[0].as_i64().unwrap()))
            .unwrap();
        entry.set_metadata(commit[1].as_str().unwrap());
    }
    consumer.commit(&list, CommitMode::Sync).unwrap();
    query_broker(&broker, "group inspect --group billing")
}

#[test]
fn group_inspect_output_is_unchanged() {
    let fixture = &read_jsonl_fixture("inspected.json")[0];
    let found = inspect(fixture["commits"].as_array().unwrap());
    assert_contains(&found, &fixture["answer"], "group");
}

#[test]
fn group_inspect_shows_state_descriptors() {
    let lines = ["0.1.6/commits.jsonl", "0.1.7/commits.jsonl"]
        .map(read_jsonl_fixture)
        .concat();
    let commit = |it: &Value| json!([it["line"]["committed"], it["line"]["text"]]);
    let found = inspect(&Vec::from_iter(lines.iter().map(commit)));
    for (partition, line) in lines.iter().enumerate() {
        assert_contains(
            &found["partitions"][partition]["rider"]["sections"],
            &line["answer"]["rider"]["sections"],
            &line["name"].to_string(),
        );
    }
}

#[test]
fn run_to_the_end_and_wait_keep_their_results() {
    let broker = MockBroker::start(1).unwrap();
    broker.set_first_rebalance_delay(Duration::ZERO);
    broker.create_topic("orders", 1).unwrap();
    broker.produce_numbered("orders", 0, 0, 10).unwrap();
    for case in read_jsonl_fixture("0.1.7/waits.jsonl") {
        let line = case["line"].as_str().unwrap();
        let mut command = keyway(&format!("{line} --json --brokers {}", broker.bootstrap()));
        let code = case["code"].as_i64().unwrap() as i32;
        assert_contains(&finish(&mut command, code).0, &case["answer"], line);
    }
}

fn broker_with_released_dead_letters() -> MockBroker {
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("dead", 1).unwrap();
    let producer: BaseProducer = client(&broker, "-").create().unwrap();
    let file = fs::read(fixture_path("letters.records")).unwrap();
    let mut blocks = RecordReader::new(&file[..]);
    while let Some(letter) = blocks.read().unwrap() {
        let headers = letter
            .headers
            .iter()
            .fold(OwnedHeaders::new(), |all, header| {
                all.insert(Header {
                    key: header.name,
                    value: header.value,
                })
            });
        let mut record = BaseRecord::<[u8], [u8]>::to("dead")
            .timestamp(letter.timestamp)
            .headers(headers);
        record.key = letter.key;
        record.payload = letter.value;
        producer.send(record).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
    broker
}

#[test]
fn released_dead_letters_keep_their_identity() {
    let broker = broker_with_released_dead_letters();
    broker.create_topic("again", 1).unwrap();
    query_broker(
        &broker,
        "dead-letters replay --topic dead --to again --keep-identity --allow-stale --yes",
    );
    let origin = |record: &keyway::Record| {
        let keyway::RecordOrigin { id, topic_id, .. } = record.origin();
        assert_eq!(topic_id, None);
        serde_json::json!({"topic": id.topic, "partition": id.partition, "offset": id.offset})
    };
    let origins = Vec::from_iter(broker.records("again").unwrap().iter().map(origin));
    let listed = &read_jsonl_fixture("letters.jsonl")[0];
    let letters = listed["letters"].as_array().unwrap();
    assert_eq!(origins.len(), letters.len());
    for letter in letters {
        assert!(origins.contains(&letter["record"]), "{letter}: {origins:?}");
    }
}

#[test]
fn dead_letters_output_is_unchanged() {
    let broker = broker_with_released_dead_letters();
    let expected = read_jsonl_fixture("letters.jsonl");
    let mut cases = vec!["dead-letters list --topic dead".to_owned()];
    cases.extend(
        (0..4).map(|offset| {
            format!("dead-letters show --topic dead --partition 0 --offset {offset}")
        }),
    );
    cases.push("dead-letters replay --topic dead --allow-stale".to_owned());
    assert_eq!(cases.len(), expected.len());
    for (case, expected) in cases.iter().zip(&expected) {
        assert_contains(&query_broker(&broker, case), expected, case);
    }
}

// ---- origins ----

/// Returns a broker with one stored dead letter or replay, and that record's topic.
fn broker_with(record: &Value) -> (MockBroker, &str) {
    let bytes = |text: &Value| hex::decode(text.as_str().unwrap()).unwrap();
    let (broker, topic) = (
        MockBroker::start(1).unwrap(),
        record["topic"].as_str().unwrap(),
    );
    broker.set_first_rebalance_delay(Duration::ZERO);
    broker.create_topic(topic, 1).unwrap();
    let headers = record["headers"].as_array().unwrap().iter();
    let headers = Vec::from_iter(headers.map(|it| (it[0].as_str().unwrap(), bytes(&it[1]))));
    let headers = Vec::from_iter(headers.iter().map(|(name, it)| (*name, Some(&it[..]))));
    broker
        .produce_with_headers(topic, 0, &bytes(&record["value"]), &headers)
        .unwrap();
    (broker, topic)
}

#[test]
fn dead_letters_show_their_topic_id() {
    let files = ["0.1.5/origins.jsonl", "0.1.7/dead-letters.jsonl"];
    for line in files.map(read_jsonl_fixture).concat() {
        let (broker, topic) = broker_with(&line["letter"]);
        let show = format!("dead-letters show --topic {topic} --partition 0 --offset 0");
        assert_contains(
            &query_broker(&broker, &show),
            &line["shown"],
            &line["name"].to_string(),
        );
    }
}

#[test]
fn handlers_get_the_same_identity() {
    let server = Server::start(|_| OK.to_owned());
    for line in read_jsonl_fixture("0.1.5/origins.jsonl") {
        let (broker, topic) = broker_with(&line["replay"]);
        let run = |group: &str, handler: &str| {
            let brokers = broker.bootstrap();
            let run =
                format!("run -b {brokers} -G {group} -t {topic} --records 1 --skip-tombstones");
            let mut run = keyway(&run);
            run.args(["--handler", handler]);
            run.args((group == "http").then_some("--content-type=text/plain"));
            finish(&mut run, 0).0
        };
        let file = temp_file("");
        let path = file.path().display();
        let respond = r#"echo '{"offset":0,"outcome":"done"}'; cat >/dev/null"#;
        let summary = run("exec", &format!("exec:head -n 1 >>{path}; {respond}"));
        for name in line["summary"].as_array().unwrap() {
            assert!(summary.get(name.as_str().unwrap()).is_some(), "{name}");
        }
        let request: Value = serde_json::from_reader(file).unwrap();
        assert_contains(&request, &line["request"], &line["name"].to_string());

        run("http", &server.address);
        let headers = BTreeMap::from_iter(server.requests().remove(0).headers);
        for (header, field) in [
            ("idempotency-key", "idempotency_key"),
            ("keyway-origin-topic-id", "origin_topic_id"),
            ("keyway-topic-id", "topic_id"),
        ] {
            assert_eq!(
                request.get(field),
                Some(&json!(headers.get(header))),
                "{header}"
            );
        }
    }
}

#[test]
fn replays_have_the_same_header() {
    let check = |line: Value| {
        let (broker, topic) = broker_with(&line["letter"]);
        broker.create_topic("payments", 4).unwrap();
        let replay = format!("dead-letters replay --topic {topic} --again --allow-stale --yes");
        assert_eq!(query_broker(&broker, &replay)["other_groups"], json!([]));
        let [replayed] = &broker.records("payments").unwrap()[..] else {
            panic!("not one replay: {}", line["name"]);
        };
        let mut headers = replayed.headers().unwrap();
        let header = headers.find(|it| it.name() == Some("keyway.replay"));
        let expected = line["header"].as_str().map(str::as_bytes);
        assert_eq!(header.unwrap().value(), expected, "{}", line["name"]);
    };
    // Concurrently, since each replay takes seconds on the mock broker.
    thread::scope(|scope| {
        for line in read_jsonl_fixture("0.1.6/replays.jsonl") {
            scope.spawn(move || check(line));
        }
    });
}

#[test]
fn replays_respect_the_marks_of_dead_letters() {
    let check = |line: Value| {
        let (broker, topic) = broker_with(&line["letter"]);
        broker.create_topic("payments", 4).unwrap();
        let brokers = broker.bootstrap();
        let replay = format!(
            "dead-letters replay --topic {topic} --again --allow-stale --yes --json --brokers {brokers}"
        );
        let (code, result) = run_json(&mut keyway(&replay));
        let found = json!({"code": code, "error": result["error"]["name"]});
        assert_eq!(found, line["replayed"], "{}", line["name"]);

        let header_of = |replayed: &keyway::Record| {
            let mut headers = replayed.headers().unwrap();
            let header = headers.find(|it| it.name() == Some("keyway.replay"));
            json!(String::from_utf8_lossy(header.unwrap().value().unwrap()))
        };
        let headers = Vec::from_iter(broker.records("payments").unwrap().iter().map(header_of));
        let expected = Vec::from_iter((code == 0).then(|| line["header"].clone()));
        assert_eq!(headers, expected, "{}", line["name"]);
    };
    thread::scope(|scope| {
        for line in read_jsonl_fixture("0.1.7/dead-letters.jsonl") {
            scope.spawn(move || check(line));
        }
    });
}
