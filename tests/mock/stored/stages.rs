//! Changelogs, wakes, ticks and a store on disk.

use std::fs;
use std::time::Duration;

use keyway::{Output, Record, TopicPartition};
use keyway_stages::changelog::Entry;
use keyway_stages::store::Stores;
use keyway_stages::{
    Application, Bytes, Emission, Fjall, Harness, Json, Message, Reason, Stage, State, Step, Tick,
    Topic, Utf8, Wake, json,
};
use serde_json::{Value, json};

use super::{lines, list, unhex};

// ---- the application that wrote them: a fold with wakes, a fold with an upgraded schema, and ticks ----

const CLICKS: Topic<Utf8, Utf8> = Topic::new("clicks", Utf8, Utf8);
const VISITS: Topic<Utf8, Json<u64>> = Topic::new("visits", Utf8, json());
const REPORTS: Topic<Utf8, Utf8> = Topic::new("reports", Utf8, Utf8);
const TICKS: &str = "reports.ticks";

/// The clicks of each open visit.
const OPEN: State<Json<u64>> = State::new("visits.state", json());

/// The clicks of each finished visit. Schema 1 kept only their sum.
const HISTORY: State<Json<Vec<u64>>> = State::new("history.state", json()).schema(2, upgrade);

/// The idle time that ends a visit.
const IDLE: Duration = Duration::from_secs(30 * 60);
const HOUR: Duration = Duration::from_secs(60 * 60);

fn upgrade(_schema: u16, sum: &[u8]) -> Result<Vec<u64>, Reason> {
    Ok(vec![serde_json::from_slice(sum).map_err(Reason::of)?])
}

fn count(clicks: u64, click: Message<String, String>) -> Step<u64> {
    Step::to(clicks + 1).wake_at(click.time + IDLE)
}

fn end_visit(clicks: u64, wake: Wake<String>) -> Step<u64> {
    Step::clear().send(VISITS.send(wake.key, clicks).header("ended", "idle"))
}

fn append(mut history: Vec<u64>, visit: Message<String, u64>) -> Result<Step<Vec<u64>>, Reason> {
    history.push(visit.value);
    Ok(Step::to(history))
}

fn report(tick: Tick) -> Emission {
    REPORTS.send(tick.number.to_string(), "hourly".into())
}

fn application() -> Application {
    let visits = Stage::named("visits")
        .fold_with_wakes(CLICKS, OPEN, count, end_visit)
        .owns_source(CLICKS);
    let reports = Stage::named("reports").ticks(TICKS, HOUR, report);
    Application::named("site")
        .stage(visits.sink(VISITS))
        .stage(Stage::named("history").fold(VISITS, HISTORY, append))
        .stage(reports.sink(REPORTS))
}

// ---- its records ----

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

/// The second release's changelogs have the source's partition count in a header.
fn stored_runs() -> [Vec<Value>; 2] {
    [
        lines("0.1.1/stages.jsonl", 11),
        lines("0.1.2/stages.jsonl", 11),
    ]
}

/// Ann's visit ends after two clicks. Bob's has one click, and its wake is ten minutes away.
fn recorded_run(application: Application) -> Harness {
    let mut test = application.test();
    let click = |name: &str| CLICKS.send(name.into(), "/".into());
    test.send(click("ann")).send(click("ann"));
    test.advance(ELAPSED / 2).send(click("bob"));
    test.advance(ELAPSED / 2);
    test
}

fn records(test: &mut Harness) -> Vec<Value> {
    let describe = |record: Record| {
        let headers = record.headers().expect("headers");
        let headers = headers.map(|header| json!([header.name(), header.value().map(hex::encode)]));
        json!({
            "topic": record.topic(),
            "key": record.key().map(hex::encode),
            "value": record.value().map(hex::encode),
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
fn stages_resume_from_changelogs() {
    stored_runs()
        .into_iter()
        .for_each(assert_stages_resume_from);
}

fn assert_stages_resume_from(stored: Vec<Value>) {
    let mut test = after_the_release(stored);
    test.redeploy(application()).run();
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

/// So the members of those releases can read them. Headers may be added.
#[test]
fn stages_write_the_same_records() {
    let written = records(&mut recorded_run(application()));
    for stored in stored_runs() {
        assert_eq!(written.len(), stored.len());
        for (written, stored) in written.iter().zip(&stored) {
            for field in ["topic", "key", "value"] {
                assert_eq!(written[field], stored[field], "{stored}");
            }
            for header in list(&stored["headers"]) {
                assert!(
                    list(&written["headers"]).contains(header),
                    "{written}: {header}"
                );
            }
        }
    }
}

#[test]
fn changelog_entries_decode() {
    let [records, _] = stored_runs();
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
    for file in lines("0.1.1/fjall.jsonl", 19) {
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
