//! Checks that this command accepts and answers everything that the first release did: command lines, JSON, and files.
//!
//! The examples are in `compat/stored/`, which says how they were made. An answer may get new fields, but nothing else
//! may change.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use keyway::ClientConfig;
use keyway::rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use keyway::rdkafka::message::{Header, OwnedHeaders};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::rdkafka::{Offset, TopicPartitionList};
use keyway::testing::MockBroker;
use keyway_records::RecordReader;
use serde_json::{Value, json};

use crate::common::{Run, answer, answers, keyway, output, silent};

/// The bound for any single step, on a machine that is busy with other work.
const LONG: Duration = Duration::from_secs(60);

fn stored(name: &str) -> PathBuf {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../compat/stored");
    Path::new(folder).join(name)
}

fn lines(name: &str) -> Vec<Value> {
    let text = fs::read_to_string(stored(name)).unwrap();
    let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
    lines.collect()
}

/// Fields whose values depend on the version of librdkafka's mock broker. Only their names are checked.
const OF_THE_BROKER: [&str; 4] = ["state", "members", "live", "leader_epoch"];

/// Asserts that `found` has everything that `said` has, at `place` and below it.
#[track_caller]
fn assert_says(found: &Value, said: &Value, place: &str) {
    match (found, said) {
        (Value::Object(found), Value::Object(said)) => {
            for (name, said) in said {
                let found = found
                    .get(name)
                    .unwrap_or_else(|| panic!("{place}: no {name}"));
                if !OF_THE_BROKER.contains(&name.as_str()) {
                    assert_says(found, said, &format!("{place}.{name}"));
                }
            }
        }
        (Value::Array(found), Value::Array(said)) if found.len() == said.len() => {
            for (index, (found, said)) in found.iter().zip(said).enumerate() {
                assert_says(found, said, &format!("{place}[{index}]"));
            }
        }
        _ => assert_eq!(found, said, "{place}"),
    }
}

// ---- what is typed ----

/// Options are read in order. So `--help` at the end takes effect only if all options before it are known, with valid
/// values.
#[test]
fn every_command_line_is_taken() {
    let help = |line: &str| -> Output { output(&format!("{line} --help")) };
    assert_eq!(help("run --no-such-option").status.code(), Some(2));
    assert_eq!(help("run --handler nonsense").status.code(), Some(2));
    let lines = ["command-lines.txt", "operating-lines.txt"]
        .map(|name| fs::read_to_string(stored(name)).unwrap())
        .concat();
    // Some would write to the brokers that they name, if `--help` did not keep them from it.
    let (_port, address) = silent();
    let lines = ["localhost:9092", "localhost:8080"]
        .iter()
        .fold(lines, |lines, named| lines.replace(named, &address));
    assert!(!lines.contains("localhost"), "{lines}");
    for line in lines.lines() {
        let output = help(line);
        let fault = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{line}: {fault}");
    }
}

#[test]
fn a_file_of_options_means_what_it_meant() {
    let mut show = keyway("config show --json --file keyway.toml");
    let (_, found) = answer(show.current_dir(stored("")));
    assert_says(&found, &lines("shown.json")[0], "config");
}

// ---- codecs ----

/// Replaces a long list of offsets by its length and a checksum (FNV-1a of the list as JSON), as in the stored answers.
fn shortened(mut answer: Value) -> Value {
    let Some(ranges) = answer["incomplete"]
        .as_array()
        .filter(|ranges| ranges.len() > 100)
    else {
        return answer;
    };
    let text = answer["incomplete"].to_string();
    let sum = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
        (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    answer["incomplete"] = json!({"ranges": ranges.len(), "fnv1a": format!("{sum:016x}")});
    answer
}

#[test]
fn every_codec_answers_as_it_did() {
    let mut asked: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for file in ["commits.jsonl", "causes.jsonl", "blocks.jsonl"] {
        for line in lines(file) {
            let command = line["command"].as_str().unwrap().to_owned();
            asked.entry(command).or_default().push(line);
        }
    }
    assert_eq!(asked.len(), 7);
    for (command, asked) in asked {
        let input: String = asked
            .iter()
            .map(|line| format!("{}\n", line["line"]))
            .collect();
        let answers = answers(&format!("{command} --lines"), input.as_bytes());
        assert_eq!(answers.len(), asked.len());
        for (answer, asked) in answers.into_iter().zip(&asked) {
            let place = format!("{command} {}", asked["line"]);
            assert_says(&shortened(answer), &asked["answer"], &place);
        }
    }
}

/// A later release may write a map in another form. The answer about the rider has to stay, and the text has to decode
/// to the same content.
#[test]
fn what_is_written_carries_as_much_as_it_did() {
    let asked = lines("written.jsonl");
    let input: String = asked
        .iter()
        .map(|line| format!("{}\n", line["line"]))
        .collect();
    let written = answers("metadata encode --lines", input.as_bytes());
    let texts = asked.iter().zip(&written);
    let texts = texts.map(|(asked, written)| {
        json!({"committed": asked["line"]["committed"], "text": written["text"]}).to_string() + "\n"
    });
    let read = answers(
        "metadata decode --lines",
        texts.collect::<String>().as_bytes(),
    );
    assert_eq!((written.len(), read.len()), (asked.len(), asked.len()));
    for ((asked, written), read) in asked.iter().zip(&written).zip(&read) {
        let (line, said) = (&asked["line"], &asked["answer"]);
        for name in said.as_object().unwrap().keys() {
            assert!(written.get(name).is_some(), "{line}: no {name}");
        }
        let rung = written["rung"].as_str().unwrap();
        assert_eq!(
            (&written["rung"], &written["blocked"]),
            (&said["rung"], &said["blocked"]),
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
fn a_recorded_file_is_read_and_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("records");
    fs::copy(stored("received.records"), &path).unwrap();
    let run = Run::with(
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
    let said = lines("received.jsonl");
    assert_eq!(found.len(), said.len() + 10);
    for (found, said) in found.iter().zip(&said) {
        assert_says(found, said, "record");
    }
}

/// Checks the names of the fields in the closing line and in the event log.
#[test]
fn a_run_tells_what_it_told() {
    let run = Run::start("--handler fail:0.5 --retry 1ms,1,1ms,0 --generate 20,5,30 --records 20");
    let (summary, events) = run.success();
    let said = &lines("run.json")[0];
    let names =
        |value: &Value| -> Vec<String> { value.as_object().unwrap().keys().cloned().collect() };
    for name in said["summary"].as_array().unwrap() {
        assert!(names(&summary).iter().any(|found| found == name), "{name}");
    }
    for (kind, said) in said["events"].as_object().unwrap() {
        let event = events.iter().find(|event| event.is(kind));
        let found = names(&event.unwrap_or_else(|| panic!("no {kind}")).0);
        for name in said.as_array().unwrap() {
            assert!(found.iter().any(|found| found == name), "{kind}: {name}");
        }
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

/// Returns the answer of a command that looks into a cluster.
fn ask(broker: &MockBroker, arguments: &str) -> Value {
    let line = format!("{arguments} --json --brokers {}", broker.bootstrap());
    answer(&mut keyway(&line)).1
}

#[test]
fn a_group_is_shown_as_it_was() {
    let whole = &lines("inspected.json")[0];
    let commits = whole["commits"].as_array().unwrap();
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("orders", commits.len() as i32).unwrap();
    let stranger: BaseConsumer = client(&broker, "billing").create().unwrap();
    let mut list = TopicPartitionList::new();
    for (partition, commit) in commits.iter().enumerate() {
        broker
            .produce_numbered("orders", partition as i32, 0, 10)
            .unwrap();
        let mut place = list.add_partition("orders", partition as i32);
        place
            .set_offset(Offset::Offset(commit[0].as_i64().unwrap()))
            .unwrap();
        place.set_metadata(commit[1].as_str().unwrap());
    }
    stranger.commit(&list, CommitMode::Sync).unwrap();
    let found = ask(&broker, "group inspect --group billing");
    assert_says(&found, &whole["answer"], "group");
}

#[test]
fn dead_letters_are_listed_shown_and_counted_as_they_were() {
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("dead", 1).unwrap();
    let producer: BaseProducer = client(&broker, "-").create().unwrap();
    let file = fs::read(stored("letters.records")).unwrap();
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
    producer.flush(LONG).unwrap();
    let said = lines("letters.jsonl");
    let mut asked = vec!["dead-letters list --topic dead".to_owned()];
    asked.extend(
        (0..4).map(|offset| {
            format!("dead-letters show --topic dead --partition 0 --offset {offset}")
        }),
    );
    asked.push("dead-letters replay --topic dead".to_owned());
    assert_eq!(asked.len(), said.len());
    for (asked, said) in asked.iter().zip(&said) {
        assert_says(&ask(&broker, asked), said, asked);
    }
}
