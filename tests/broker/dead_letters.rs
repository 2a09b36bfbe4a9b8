//! Dead letters on a real broker: a missing dead-letter topic, and `keyway dead-letters list`, `show` and `replay`.

use std::time::Duration;

use keyway::{
    ClientError, DeadLetters, DeniedWhat, Engine, Exhausted, Failure, Keyway, NotReady, Outcome,
    Record, Retry, StartAt, Status,
};
use keyway_tests::cluster::{Cluster, Received, Record as Written};
use keyway_tests::command::{self, JsonOutput, Running, run_json};
use keyway_tests::{count, wait};
use serde_json::{Value, json};

use crate::STEP_TIMEOUT;

/// Returns the error that denies access to a topic or group, if any.
fn access_error(status: &Status) -> Option<&ClientError> {
    status.health.not_ready.iter().find_map(|why| match why {
        NotReady::Denied { error, .. } => Some(error),
        _ => None,
    })
}

/// A record is complete only once its dead letter is written (mutant `LetterNotAwaited`), and a failed write is retried
/// (mutant `FailedLetterForgotten`). With either mutant, this test times out with all three records complete.
#[test]
fn missing_dlq_blocks_key_until_created() {
    let cluster = Cluster::strict();
    let (topic, group) = (cluster.unique("orders"), cluster.unique("g"));
    let dead = format!("{topic}.dead");
    cluster.create_topic(&topic, 1, &[]);
    let headers: [(&str, Option<&[u8]>); 5] = [
        ("trace", Some(b"1")),
        ("a", Some(b"")),
        ("trace", None),
        ("keyway.dlq.topic", Some(b"from an earlier life")),
        ("trace", Some(b"\xff\x00")),
    ];
    let bad = headers.iter().fold(
        Written::from((Some(0), Some("bad"), "no order")),
        |record, (name, value)| record.header(name, *value),
    );
    cluster.produce(&topic, [bad]);
    cluster.produce(
        &topic,
        [(Some(0), Some("good"), "1"), (Some(0), Some("bad"), "2")],
    );

    let engine = Keyway::builder(cluster.client())
        .group(&group)
        .topics([topic.clone()])
        .start_at(StartAt::Earliest)
        .commit_interval(Duration::from_millis(100))
        .handler(|record: &Record| match record.value() {
            Some(b"no order") => Err("there is no order in it"),
            _ => Ok(()),
        })
        .retry(Retry::every(Duration::from_millis(10)).attempts(2, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers(&dead))
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts");
    let is_blocked = |status: &Status| {
        let is_missing = matches!(
            access_error(status),
            Some(ClientError::Denied { what: DeniedWhat::MissingTopic(missing), .. }) if *missing == dead
        );
        is_missing && status.dead_letters_waiting == 1 && status.completed == 1
    };
    let blocked = wait::try_until(STEP_TIMEOUT, || is_blocked(&engine.status()).then_some(()));
    assert!(blocked.is_some(), "{:?}", engine.status());
    engine.commit(STEP_TIMEOUT).expect("committed");
    let committed = &cluster.committed(&group, &topic)[0];
    assert_eq!(committed.offset, 0, "the record is incomplete");
    assert!(
        !committed.metadata.is_empty(),
        "the next record is complete"
    );

    cluster.create_topic(&dead, 3, &[]);
    let recovered = wait::try_until(STEP_TIMEOUT, || {
        count::exactly(engine.status().completed, 3).then_some(())
    });
    assert!(recovered.is_some(), "{:?}", engine.status());
    wait::until("the error clears", STEP_TIMEOUT, || {
        let status = engine.status();
        (access_error(&status).is_none() && status.dead_letter_error.is_none()).then_some(())
    });
    engine.stop(STEP_TIMEOUT);
    assert!(engine.wait().expect("a graceful shutdown").all_committed);
    assert_eq!(cluster.committed(&group, &topic)[0].offset, 3);

    let letters = cluster.read(&dead);
    assert_eq!(letters.len(), 1);
    let letter = &letters[0];
    assert_eq!(letter.key.as_deref(), Some(&b"bad"[..]));
    assert_eq!(letter.value.as_deref(), Some(&b"no order"[..]));
    let own: Vec<_> = letter.headers[..5]
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_deref()))
        .collect();
    assert_eq!(
        own, headers,
        "headers keep their order, duplicates and nulls"
    );
    let metadata = |name: &str| {
        let found = letter.headers.iter().rev().find(|(found, _)| found == name);
        let value = found.and_then(|(_, value)| value.clone()).expect(name);
        String::from_utf8(value).expect("valid UTF-8")
    };
    assert_eq!(metadata("keyway.dlq.topic"), topic, "the last header wins");
    assert_eq!(metadata("keyway.dlq.offset"), "0");
    assert_eq!(metadata("keyway.dlq.attempts"), "2");
    assert_eq!(metadata("keyway.dlq.error"), "there is no order in it");
    assert_eq!(metadata("keyway.dlq.group"), group);
    assert!(!metadata("keyway.dlq.member").is_empty());
}

/// Dead-letters every record of `topic` to `dead`.
fn dead_letter_all(cluster: &Cluster, topic: &str, dead: DeadLetters, records: u64) {
    let engine = dead_lettering(cluster, topic, dead);
    let dlq = wait::try_until(4 * STEP_TIMEOUT, || {
        count::exactly(engine.status().completed, records).then_some(())
    });
    assert!(dlq.is_some(), "{:?}", engine.status());
    engine.stop(STEP_TIMEOUT);
    engine.wait().expect("a graceful shutdown");
}

/// Starts an engine that dead-letters every record.
fn dead_lettering(cluster: &Cluster, topic: &str, dead: DeadLetters) -> Engine {
    Keyway::builder(cluster.client())
        .group(cluster.unique("g"))
        .topics([topic.to_owned()])
        .start_at(StartAt::Earliest)
        .handler(|_: &Record| Outcome::Failed(Failure::dead_letter("it is bad")))
        .dead_letters(dead)
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts")
}

fn dead_letters(cluster: &Cluster, verb: &str, topic: &str, more: &[&str]) -> JsonOutput {
    let mut arguments = vec!["dead-letters", verb, "--brokers", cluster.bootstrap()];
    // The default of 10 s is too short for a broker that all tests share.
    arguments.extend(["--topic", topic, "--timeout", "60s"]);
    arguments.extend(more);
    run_json(&arguments)
}

#[test]
fn list_show_and_replay_preserve_records() {
    for form in [DeadLetters::headers, DeadLetters::envelope] {
        assert_list_show_replay(form);
    }
}

fn assert_list_show_replay(form: fn(String) -> DeadLetters) {
    let cluster = Cluster::start();
    let topic = cluster.unique("orders");
    let dead = format!("{topic}.dead");
    cluster.create_topic(&topic, 2, &[]);
    cluster.create_topic(&dead, 2, &[]);
    let headers: [(&str, Option<&[u8]>); 4] = [
        ("trace", Some(b"1")),
        ("trace", None),
        ("a", Some(b"")),
        ("trace", Some(b"\xff\x00")),
    ];
    let bad = headers.iter().fold(
        Written::from((Some(1), Some("key"), "no order")),
        |record, (name, value)| record.header(name, *value),
    );
    cluster.produce(&topic, [bad]);
    cluster.produce(
        &topic,
        [(Some(0), Some("k2"), "2"), (Some(0), Some("k2"), "3")],
    );
    dead_letter_all(cluster, &topic, form(dead.clone()), 3);
    cluster.produce(&dead, [(Some(0), Some("stranger"), "no letter")]);

    let listed = dead_letters(cluster, "list", &dead, &[]);
    assert_eq!(listed.code, 0, "{listed:?}");
    let letters = listed.json["letters"].as_array().expect("letters");
    assert_eq!((letters.len(), &listed.json["more"]), (3, &json!(false)));
    assert_eq!(listed.json["others"].as_array().map(Vec::len), Some(1));
    let is_bad = |letter: &&Value| letter["key"] == json!("6b6579");
    let letter = letters
        .iter()
        .find(is_bad)
        .expect("the bad record's dead letter");
    let record = json!({"topic": topic, "partition": 1, "offset": 0});
    assert_eq!(
        (&letter["record"], &letter["error"]),
        (&record, &json!("it is bad"))
    );
    assert_eq!(
        letter["record_topic_id"],
        cluster.topic_id(&topic).to_string()
    );
    let few = dead_letters(cluster, "list", &dead, &["--limit", "2"]);
    assert_eq!(few.json["more"], json!(true));

    let place = |name: &str| letter[name].to_string();
    let (partition, offset) = (place("partition"), place("offset"));
    let at = [
        "--partition",
        partition.as_str(),
        "--offset",
        offset.as_str(),
    ];
    let shown = dead_letters(cluster, "show", &dead, &at);
    let own = json!([
        ["trace", "31"],
        ["trace", null],
        ["a", ""],
        ["trace", "ff00"]
    ]);
    assert_eq!(
        shown.json["headers"], own,
        "headers keep their order, duplicates and nulls"
    );
    assert_eq!(shown.json["value"], json!("6e6f206f72646572"));
    let out_of_range = ["--partition", "0", "--offset", "99"];
    assert_eq!(dead_letters(cluster, "show", &dead, &out_of_range).code, 1);

    let dry = dead_letters(cluster, "replay", &dead, &[]);
    assert_eq!((dry.code, &dry.json["letters"]), (0, &json!(3)));
    assert_eq!(cluster.read(&topic).len(), 3, "a dry run sends nothing");
    let replayed = dead_letters(cluster, "replay", &dead, &["--yes"]);
    assert_eq!(
        (replayed.code, &replayed.json["replayed"]),
        (0, &json!(3)),
        "{replayed:?}"
    );
    let all = cluster.read(&topic);
    let (mut before, mut after): (Vec<_>, Vec<_>) = all
        .into_iter()
        .partition(|record| record.offset < if record.partition == 1 { 1 } else { 2 });
    for record in before.iter_mut().chain(&mut after) {
        record.offset = 0;
    }
    let once = Some(("keyway.dlq.replays".to_owned(), Some(b"1".to_vec())));
    for record in &mut after {
        assert_eq!(record.headers.pop().expect("a header").0, "keyway.replay");
        assert_eq!(record.headers.pop(), once);
    }
    assert_eq!(
        after, before,
        "replayed to the same partitions, in order and otherwise unchanged"
    );
    let again = dead_letters(cluster, "replay", &dead, &["--yes"]);
    assert_eq!(
        (&again.json["letters"], &again.json["replayed"]),
        (&json!(0), &json!(0))
    );
    assert_eq!(cluster.read(&topic).len(), 6);
    let missing = dead_letters(cluster, "list", "no-such-topic", &[]);
    assert_eq!(
        (missing.code, &missing.json["error"]["name"]),
        (1, &json!("no_such_topic"))
    );
}

// A replay that ran until idle would never end: each replayed record fails again and adds a new dead letter.
#[test]
fn replay_does_not_loop() {
    for form in [DeadLetters::headers, DeadLetters::envelope] {
        assert_replayed_once(form);
    }
}

fn assert_replayed_once(form: fn(String) -> DeadLetters) {
    const RECORDS: usize = 20;
    let cluster = Cluster::start();
    let topic = cluster.unique("orders");
    let dead = format!("{topic}.dead");
    cluster.create_topic(&topic, 2, &[]);
    cluster.create_topic(&dead, 2, &[]);
    let keys: Vec<String> = (0..RECORDS).map(|number| number.to_string()).collect();
    cluster.produce(
        &topic,
        keys.iter().map(|key| (None, Some(key.as_str()), "v")),
    );
    let dead_lettering = dead_lettering(cluster, &topic, form(dead.clone()));
    let dlq = |records: usize| {
        wait::until("the dead letters", STEP_TIMEOUT, || {
            count::exactly(dead_lettering.status().completed, records).then_some(())
        });
    };
    // Per case: the options, the replay count in the header, the dead letters to send, and those skipped as replayed
    // before.
    let mut sent = RECORDS;
    for (options, replays, letters, skipped) in [
        (&["--yes"][..], "1", RECORDS, 0),
        (&["--yes"], "1", 0, RECORDS),
        (&["--yes", "--again"], "2", RECORDS, 0),
        (&["--yes", "--again"], "3", RECORDS, 0),
        (&["--yes"], "3", 0, RECORDS),
    ] {
        dlq(sent);
        let brokers = ["--brokers", cluster.bootstrap(), "--topic", &dead];
        let replay = [&["dead-letters", "replay"][..], &brokers, options].concat();
        let dry_run =
            run_json(&[&["dead-letters", "replay"][..], &brokers, &options[1..]].concat());
        let counts = (&dry_run.json["letters"], &dry_run.json["replayed_before"]);
        assert_eq!(counts, (&json!(letters), &json!(skipped)), "{dry_run:?}");
        let status = Running::start(&replay).join(2 * STEP_TIMEOUT);
        assert!(status.success(), "{options:?}: {status}");
        sent += letters;
        let all = cluster.read(&topic);
        assert_eq!(all.len(), sent, "{options:?}");
        let count = |value: &str| {
            let header = ("keyway.dlq.replays".to_owned(), Some(value.into()));
            let with = |record: &&Received| matches!(&record.headers[..], [count, (mark, _)] if *count == header && mark == "keyway.replay");
            all.iter().filter(with).count()
        };
        assert_eq!(count(replays), RECORDS, "{options:?}");
    }
    dead_lettering.stop(STEP_TIMEOUT);
    dead_lettering.wait().expect("a graceful shutdown");
}

// If the replay ignored its group's commits, the second run would send everything again.
#[test]
#[ignore = "brokers"]
fn killed_replay_resumes() {
    const DEAD_LETTER_COUNT: u64 = 30_000;
    let cluster = Cluster::start();
    let topic = cluster.unique("orders");
    let dead = format!("{topic}.dead");
    cluster.create_topic(&topic, 2, &[]);
    cluster.create_topic(&dead, 2, &[]);
    let keys: Vec<String> = (0..DEAD_LETTER_COUNT)
        .map(|number| (number % 100).to_string())
        .collect();
    let values: Vec<String> = (0..DEAD_LETTER_COUNT)
        .map(|number| number.to_string())
        .collect();
    let records = keys.iter().zip(&values);
    cluster.produce(
        &topic,
        records.map(|(key, value)| (None, Some(key.as_str()), value.as_str())),
    );
    dead_letter_all(
        cluster,
        &topic,
        DeadLetters::headers(&dead),
        DEAD_LETTER_COUNT,
    );

    let group = format!("keyway-replay.{dead}");
    // Use a short session timeout, since the second replay waits until the killed replay's session has expired.
    let short = ["--yes", "-X", "session.timeout.ms=6000"];
    command::keyway();
    let mut arguments = vec!["dead-letters", "replay", "--brokers", cluster.bootstrap()];
    arguments.extend(["--topic", &dead]);
    arguments.extend(short);
    // Limit the rate, so that the replay does not finish before it is killed.
    arguments.extend(["--rate", "1000/s"]);
    let replay = Running::start(&arguments);
    let committed = || -> i64 {
        cluster
            .committed(&group, &dead)
            .iter()
            .map(|at| at.offset)
            .sum()
    };
    wait::until("the first commit", STEP_TIMEOUT, || {
        (committed() > 0).then_some(())
    });
    replay.kill();
    let committed_before = committed();
    assert!(
        committed_before < DEAD_LETTER_COUNT as i64,
        "the replay finished before the kill"
    );

    let again = dead_letters(cluster, "replay", &dead, &short);
    let replayed = again.json["replayed"].as_i64().expect("a number");
    assert_eq!(again.code, 0, "{again:?}");
    assert!(
        replayed < DEAD_LETTER_COUNT as i64,
        "replayed {replayed} of {DEAD_LETTER_COUNT} although {committed_before} were committed"
    );
    // At least once: only uncommitted dead letters may be duplicated.
    let mut seen = std::collections::HashSet::new();
    for record in cluster.read(&topic) {
        seen.insert(record.value);
    }
    assert_eq!(seen.len(), DEAD_LETTER_COUNT as usize);
    let all = cluster.read(&topic).len() as i64;
    assert!(
        all >= 2 * DEAD_LETTER_COUNT as i64
            && all <= 2 * DEAD_LETTER_COUNT as i64 + DEAD_LETTER_COUNT as i64 - committed_before
    );
}
