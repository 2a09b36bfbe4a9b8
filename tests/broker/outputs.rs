//! Outputs on a real broker: their content, a missing output topic, and batches that the broker rejects.

mod order;
mod quota;

use std::time::Duration;

use keyway::{
    ClientError, CommitMode, DeadLetters, DeniedWhat, Exhausted, Keyway, NotReady, Outcome, Output,
    Record, Report, Retry, StartAt, Status,
};
use keyway_tests::cluster::{Cluster, Record as Written, read_topic};
use keyway_tests::{count, wait};

use crate::STEP_TIMEOUT;

fn is_denied(status: &Status, topic: &str) -> bool {
    let is_missing_topic = |error: &ClientError| matches!(error, ClientError::Denied { what: DeniedWhat::MissingTopic(name), .. } if name == topic);
    let mut not_ready = status.health.not_ready.iter();
    not_ready.any(|why| matches!(why, NotReady::Denied { error, .. } if is_missing_topic(error)))
        && status.send_error.as_ref().is_some_and(is_missing_topic)
}

#[test]
fn missing_topic_blocks_key_until_created() {
    let cluster = Cluster::strict();
    let (topic, group) = (cluster.unique("orders"), cluster.unique("g"));
    let out = format!("{topic}.out");
    cluster.create_topic(&topic, 1, &[]);
    let headers: [(&str, Option<&[u8]>); 4] = [
        ("trace", Some(b"1")),
        ("a", Some(b"")),
        ("trace", None),
        ("trace", Some(b"\xff\x00")),
    ];
    let record = |value| {
        headers.iter().fold(
            Written::from((Some(0), Some("key"), value)),
            |record, (name, value)| record.header(name, *value),
        )
    };
    cluster.produce(&topic, [record("0"), record("1")]);

    let to = out.clone();
    let engine = Keyway::builder(cluster.client())
        .group(&group)
        .topics([topic])
        .start_at(StartAt::Earliest)
        .commit_interval(Duration::from_millis(100))
        .property("topic.metadata.propagation.max.ms", "500")
        .retry(Retry::every(Duration::from_millis(100)))
        .handler(move |record: &Record| {
            Output::copy_of(record, to.as_str()).map(|copy| vec![copy.timestamp(1_700_000_000_000)])
        })
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts");
    wait::until("the missing topic is reported", STEP_TIMEOUT, || {
        is_denied(&engine.status(), &out).then_some(())
    });
    assert_eq!(engine.status().completed, 0, "the key is blocked");
    cluster.create_topic(&out, 3, &[]);
    wait::until("both outputs", STEP_TIMEOUT, || {
        let status = engine.status();
        (count::exactly(status.sent, 2) && status.send_error.is_none()).then_some(())
    });
    engine.drain(STEP_TIMEOUT);
    engine.wait().expect("a graceful shutdown");

    let outputs = read_topic(cluster.client(), &out, 3);
    let values: Vec<_> = outputs.iter().map(|output| output.value.clone()).collect();
    assert_eq!(values, [Some(b"0".to_vec()), Some(b"1".to_vec())]);
    for output in &outputs {
        assert_eq!(output.key.as_deref(), Some(b"key".as_slice()));
        assert_eq!(output.timestamp, Some(1_700_000_000_000));
        let found: Vec<(&str, Option<&[u8]>)> = output
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_deref()))
            .collect();
        assert_eq!(found, headers);
    }
}

/// The number of records in the tests below, enough for outputs to share batches.
const RECORDS: u64 = 2_000;

const MODES: [CommitMode; 2] = [
    CommitMode::Periodic(Duration::from_millis(200)),
    CommitMode::Transactional(Duration::from_millis(200)),
];

/// Copies all records to a topic with these properties. Returns the engine's report, the number of outputs, the number
/// of dead letters, and the output topic's log end offset.
fn run_pipeline(
    mode: CommitMode,
    properties: &[(&str, &str)],
    output: impl Fn(&Record, Output) -> Output + Send + Sync + 'static,
) -> (Report, usize, usize, u64) {
    let cluster = Cluster::start();
    let (topic, group) = (cluster.unique("orders"), cluster.unique("g"));
    let (out, dead) = (format!("{topic}.out"), format!("{topic}.dead"));
    cluster.create_topic(&topic, 1, &[]);
    cluster.create_topic(&out, 1, properties);
    cluster.create_topic(&dead, 1, &[]);
    let record = |n: u64| (Some(0), Some(format!("key-{n}")), "x".repeat(100));
    cluster.produce(&topic, (0..RECORDS).map(record));

    let to = out.clone();
    let engine = Keyway::builder(cluster.client())
        .group(&group)
        .topics([topic])
        .start_at(StartAt::Earliest)
        .commit_mode(mode)
        .property("linger.ms", "20")
        // With compression, few batches would exceed a small `max.message.bytes`.
        .property("compression.type", "none")
        .retry(Retry::every(Duration::ZERO).attempts(1, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers(dead.as_str()))
        .handler(move |record: &Record| {
            let copy = Output::to(to.as_str()).value(record.value().unwrap_or_default());
            Outcome::Send(vec![output(record, copy)])
        })
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts");
    // A rejected batch is bisected to isolate the bad record, and each half costs a round trip.
    wait::until("all records", 4 * STEP_TIMEOUT, || {
        count::exactly(engine.status().completed, RECORDS).then_some(())
    });
    engine.drain(STEP_TIMEOUT);
    let report = engine.wait().expect("a graceful shutdown");
    let written = |topic: &str| cluster.read(topic).len();
    let offsets = cluster.end_offsets(&out)[0] as u64;
    (report, written(&out), written(&dead), offsets)
}

/// If a batch's error were attributed to all its messages, four bad records would dead-letter hundreds of others.
#[test]
fn invalid_output_fails_only_its_record() {
    for mode in MODES {
        let is_bad = |record: &Record| record.offset() % 500 == 7;
        let (report, sent, dead, _) = run_pipeline(
            mode,
            &[("cleanup.policy", "compact")],
            move |record, output| {
                if is_bad(record) {
                    output
                } else {
                    output.key(record.key().unwrap_or_default())
                }
            },
        );
        assert_eq!(
            (report.failed, sent, dead),
            (4, RECORDS as usize - 4, 4),
            "{mode:?}"
        );
    }
}

/// If a batch's error were attributed to all its messages, nearly all records would become dead letters, although each
/// is far below the limit.
#[test]
fn batches_shrink_to_topic_limit() {
    for mode in MODES {
        let limit = [("max.message.bytes", "1000")];
        let (report, sent, dead, _) = run_pipeline(mode, &limit, |_, output| output);
        assert_eq!(
            (report.failed, sent, dead),
            (0, RECORDS as usize, 0),
            "{mode:?}"
        );
    }
}

/// Transactions must shrink while the bad record is isolated. Otherwise each would rewrite all records before it.
#[test]
fn bisection_commits_the_good_prefix() {
    let compacted = [("cleanup.policy", "compact")];
    let mode = CommitMode::Transactional(Duration::from_secs(1));
    let (_, sent, dead, offsets) =
        run_pipeline(mode, &compacted, |record, output| match record.offset() {
            1_900 => output,
            _ => output.key_of(record),
        });
    assert_eq!((sent, dead), (RECORDS as usize - 1, 1));
    assert!(
        offsets < 4 * RECORDS,
        "{offsets} offsets, including aborted records"
    );
}
