//! Changelogs, wakes, ticks and a store on disk, as release 0.1.1 wrote them.

use std::fs;
use std::path::Path;
use std::time::Duration;

use keyway::{Output, Record, TopicPartition};
use keyway_compat::v0_1_1::site::{
    self, CLICKS, HISTORY, HOUR, IDLE, OPEN, REPORTS, TICKS, VISITS,
};
use keyway_stages::changelog::Entry;
use keyway_stages::store::{Memory, Stores, conformance};
use keyway_stages::{Application, Bytes, Fjall, Harness, Stage, Topic};
use serde_json::{Value, json};

use super::{hex, store, stored, unhex};

const TOPICS: [&str; 6] = [
    CLICKS.name(),
    OPEN.name(),
    VISITS.name(),
    HISTORY.name(),
    TICKS,
    REPORTS.name(),
];

/// The time that the recorded run took.
const ELAPSED: Duration = Duration::from_secs(40 * 60);

/// Ann's visit ends after two clicks. Bob's has one click, and its wake is ten minutes away.
pub fn recorded_run(application: Application) -> Harness {
    let mut test = application.test();
    let click = |name: &str| CLICKS.send(name.into(), "/".into());
    test.send(click("ann")).send(click("ann"));
    test.advance(ELAPSED / 2).send(click("bob"));
    test.advance(ELAPSED / 2);
    test
}

pub fn records(test: &mut Harness) -> Vec<Value> {
    let describe = |record: Record| {
        let headers = record.headers().expect("headers");
        let headers = headers.map(|header| json!([header.name(), header.value().map(hex)]));
        json!({
            "topic": record.topic(),
            "key": record.key().map(hex),
            "value": record.value().map(hex),
            "headers": headers.collect::<Vec<_>>(),
        })
    };
    let all = TOPICS.map(|topic| test.cluster().records(topic));
    all.into_iter().flatten().map(describe).collect()
}

/// Returns a cluster with the stored records, in which each stage's group has committed all its input.
fn after_the_release(stored: Vec<Value>) -> Harness {
    let raw = |name| {
        Topic::new(
            name,
            keyway_stages::OrNull(Bytes),
            keyway_stages::OrNull(Bytes),
        )
    };
    let skipping = |stage, source, own| Stage::named(stage).on(raw(source), |_| ()).sink(raw(own));
    let mut test = Application::named("site")
        .stage(skipping("visits", CLICKS.name(), OPEN.name()))
        .stage(skipping("history", VISITS.name(), HISTORY.name()))
        .stage(skipping("reports", TICKS, REPORTS.name()))
        .test();
    for record in stored {
        let mut output = Output::to(record["topic"].as_str().expect("a topic"));
        output = output.key(unhex(&record["key"]).expect("a key"));
        if let Some(value) = unhex(&record["value"]) {
            output = output.value(value);
        }
        for header in record["headers"].as_array().expect("a list") {
            let name = header[0].as_str().expect("a name");
            output = output.header(name, unhex(&header[1]).expect("a value"));
        }
        test.cluster().send(output);
    }
    test.advance(ELAPSED);
    test
}

#[test]
fn stages_resume_from_stored_changelogs() {
    assert_stages_resume_from(stored("stages.jsonl"));
}

pub fn assert_stages_resume_from(stored: Vec<Value>) {
    let mut test = after_the_release(stored);
    test.redeploy(site::application()).run();
    assert_eq!(test.emissions(&REPORTS).len(), 1, "no second tick");

    // Bob's stored wake fires. Ann's state was cleared, and her history goes on.
    test.send(CLICKS.send("ann".into(), "/".into()));
    test.advance(IDLE / 2);
    assert_eq!(test.state(&HISTORY, "bob"), Some(vec![1]));
    assert_eq!(test.state(&OPEN, "ann"), Some(1));
    test.advance(HOUR / 2);
    assert_eq!(test.state(&HISTORY, "ann"), Some(vec![2, 1]));
    assert_eq!(test.emissions(&REPORTS).len(), 2);
    assert_eq!(test.failures(), []);
}

/// So members of 0.1.1 can share a group with today's. Headers may be added.
#[test]
fn stages_write_the_same_records() {
    assert_stages_write(stored("stages.jsonl"));
}

pub fn assert_stages_write(stored: Vec<Value>) {
    let written = records(&mut recorded_run(site::application()));
    assert_eq!(written.len(), stored.len());
    for (written, stored) in written.iter().zip(&stored) {
        for field in ["topic", "key", "value"] {
            assert_eq!(written[field], stored[field], "{stored}");
        }
        let headers = |record: &Value| record["headers"].as_array().expect("a list").clone();
        for header in headers(stored) {
            assert!(headers(written).contains(&header), "{written}: {header}");
        }
    }
}

#[test]
fn changelog_entries_decode() {
    let records = stored("stages.jsonl");
    let last = |topic: &str| {
        let last = records
            .iter()
            .rfind(|record| record["topic"] == topic && !record["value"].is_null());
        unhex(&last.expect("an entry")["value"]).expect("a value")
    };
    // The harness starts at 2026-01-01, and Bob's wake is 50 minutes later.
    let with_wake = Entry {
        schema: 1,
        offset: 2,
        wake: Some(1_767_225_600_000 + 50 * 60_000),
        state: b"1",
    };
    let plain = Entry {
        schema: 2,
        offset: 0,
        wake: None,
        state: b"[2]",
    };
    for (topic, format, entry) in [(OPEN.name(), 2, with_wake), (HISTORY.name(), 1, plain)] {
        let bytes = last(topic);
        assert_eq!((bytes[0], Entry::read(&bytes)), (format, Ok(entry)));
        assert_eq!(entry.to_bytes(), bytes);
    }
    assert_eq!(HISTORY.read(&with_wake), Ok(vec![1]), "an upgrade");
}

/// A store's files are no format: a release may discard them and read the changelog. It must not open them half-way.
#[test]
fn fjall_store_opens_whole_or_empty() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for file in stored("fjall.jsonl") {
        let path = folder.path().join(file["path"].as_str().expect("a path"));
        match unhex(&file["hex"]) {
            Some(bytes) => fs::write(path, bytes),
            None => fs::create_dir(path),
        }
        .expect("a writable folder");
    }
    let stores = Fjall::open(folder.path()).expect("it opens");
    let open = stores.open(&TopicPartition::new(OPEN.name(), 0));
    let open = open.expect("it opens");
    let bob = open.get(b"bob").expect("readable");
    let clicks = bob.map(|entry| OPEN.read(&Entry::read(&entry).expect("an entry")));
    let found = (clicks, open.wakes().expect("readable").len());
    match open.checkpoint().expect("readable") {
        Some(_) => assert_eq!(found, (Some(Ok(1)), 1)),
        None => assert_eq!(found, (None, 0)),
    }
}

#[test]
fn memory_store_conforms() {
    conformance(|| Ok(Memory)).expect("it conforms");
}

/// Lists folders before their files.
fn files(root: &Path, folder: &Path) -> Vec<Value> {
    let entries = fs::read_dir(folder).expect("a folder");
    let mut paths: Vec<_> = entries
        .map(|entry| entry.expect("an entry").path())
        .collect();
    paths.sort();
    let describe = |path: &std::path::PathBuf| {
        let name = path.strip_prefix(root).expect("below the root");
        match path.is_dir() {
            true => [vec![json!({"path": name})], files(root, path)].concat(),
            false => vec![json!({"path": name, "hex": hex(&fs::read(path).expect("a file"))})],
        }
    };
    paths.iter().flat_map(describe).collect()
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_stages() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let fjall = || Fjall::open(folder.path()).expect("it opens");
    let mut test = recorded_run(site::application().stores(fjall()));
    store("stages.jsonl", records(&mut test));
    drop(test);
    // Recovery truncates the preallocated journal.
    drop(fjall());
    store("fjall.jsonl", files(folder.path(), folder.path()));
}
