//! Outputs on a real broker: what their reader finds, and an output topic that is created late.

use std::time::Duration;

use keyway::{
    ClientError, CommitMode, DeadLetters, DeniedWhat, Exhausted, Keyway, NotReady, Outcome, Output,
    Record, Report, Retry, StartAt, Status,
};
use keyway_tests::cluster::{Cluster, Record as Written, read_topic};
use keyway_tests::wait;

use crate::SOON;
use crate::transactions::read_settled;

fn is_denied(status: &Status, topic: &str) -> bool {
    let is_it = |error: &ClientError| matches!(error, ClientError::Denied { what: DeniedWhat::MissingTopic(name), .. } if name == topic);
    let mut not_ready = status.health.not_ready.iter();
    not_ready.any(|why| matches!(why, NotReady::Denied { error, .. } if is_it(error)))
        && status.send_error.as_ref().is_some_and(is_it)
}

#[test]
fn a_missing_topic_holds_the_key_up_visibly_and_gets_the_outputs_when_it_is_made() {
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
        .expect("a configuration")
        .start()
        .expect("started");
    wait::until("the missing topic", SOON, || {
        is_denied(&engine.status(), &out).then_some(())
    });
    assert_eq!(engine.status().completed, 0, "its key waits");
    cluster.create_topic(&out, 3, &[]);
    wait::until("both outputs", SOON, || {
        let status = engine.status();
        (status.sent == 2 && status.send_error.is_none()).then_some(())
    });
    engine.drain(Duration::from_secs(10));
    engine.wait().expect("an orderly end");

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

/// Records of the tests below. There are enough of them to share batches.
const RECORDS: u64 = 2_000;

const MODES: [CommitMode; 2] = [
    CommitMode::Periodic(Duration::from_millis(200)),
    CommitMode::Transactional(Duration::from_millis(200)),
];

/// Copies all records to a topic with these properties. Returns the end of the engine, with the numbers of outputs, of dead
/// letters, and of offsets in the outputs' log.
fn pipeline(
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
        .retry(Retry::every(Duration::ZERO).attempts(1, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers(dead.as_str()))
        .handler(move |record: &Record| {
            let copy = Output::to(to.as_str()).value(record.value().unwrap_or_default());
            Outcome::Send(vec![output(record, copy)])
        })
        .build()
        .expect("a configuration")
        .start()
        .expect("started");
    // A refused batch is halved until the bad record stands alone, and each half waits for the broker's answer.
    wait::until("all records", 4 * SOON, || {
        (engine.status().completed == RECORDS).then_some(())
    });
    engine.drain(Duration::from_secs(10));
    let report = engine.wait().expect("an orderly end");
    let written = |topic: &str| read_settled(cluster, topic).len();
    let offsets = cluster.end_offsets(&out)[0] as u64;
    (report, written(&out), written(&dead), offsets)
}

/// Fails if every message of a refused batch is blamed: four bad records then turn hundreds of others into dead
/// letters.
#[test]
fn records_that_break_a_topics_rules_cost_no_others_an_attempt() {
    for mode in MODES {
        let is_bad = |record: &Record| record.offset() % 500 == 7;
        let (report, sent, dead, _) = pipeline(
            mode,
            &[("cleanup.policy", "compact")],
            move |record, output| match is_bad(record) {
                true => output,
                false => output.key(record.key().unwrap_or_default()),
            },
        );
        assert_eq!(
            (report.failed, sent, dead),
            (4, RECORDS as usize - 4, 4),
            "{mode:?}"
        );
    }
}

/// Fails if every message of a refused batch is blamed: nearly all records become dead letters, though each is far
/// below the limit.
#[test]
fn a_topic_that_takes_only_small_batches_gets_small_ones() {
    for mode in MODES {
        let limit = [("max.message.bytes", "1000")];
        let (report, sent, dead, _) = pipeline(mode, &limit, |_, output| output);
        assert_eq!(
            (report.failed, sent, dead),
            (0, RECORDS as usize, 0),
            "{mode:?}"
        );
    }
}

/// Fails if transactions keep their size while the bad record is looked for: each one writes all records before it again.
#[test]
fn the_records_before_a_single_bad_one_are_committed_while_it_is_looked_for() {
    let compacted = [("cleanup.policy", "compact")];
    let mode = CommitMode::Transactional(Duration::from_secs(1));
    let (_, sent, dead, offsets) =
        pipeline(mode, &compacted, |record, output| match record.offset() {
            1_900 => output,
            _ => output.key_of(record),
        });
    assert_eq!((sent, dead), (RECORDS as usize - 1, 1));
    assert!(offsets < 4 * RECORDS, "{offsets} with the aborted ones");
}
