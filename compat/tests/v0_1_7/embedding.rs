//! The pipeline's parts, on the test clock and on mock brokers.

use std::pin::pin;
use std::sync::mpsc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use keyway::testing::{TestCluster, TestEngine, topic_id};
use keyway::{Ack, Output, Record, RecordId, RecordStream, StopReason};
use keyway_compat::v0_1_7::pipeline::{self, COPY, SOURCE, Table};
use serde_json::Value;

use super::{BROKERS, SECOND, TIMEOUT, broker_with, client, id_on_broker, open};

fn poll<F: Future>(future: F) -> Poll<F::Output> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

fn gather(records: &mut RecordStream) -> Vec<(Record, Ack)> {
    let next = || match poll(records.recv()) {
        Poll::Ready(row) => row,
        Poll::Pending => None,
    };
    std::iter::from_fn(next).collect()
}

/// Returns an engine that has read three values of one key, and its stream.
fn with_three_versions() -> (TestEngine, RecordStream) {
    let (builder, records) = pipeline::member(BROKERS).ordered_stream();
    let mut engine = TestEngine::new(builder).expect("valid");
    let versions = ["old", "newer", "newest"].map(|value| ("ann", value));
    engine.feed_all(SOURCE, 0, versions).run();
    (engine, records)
}

fn committed(engine: &mut TestEngine) -> i64 {
    let commit = engine.commit().committed(SOURCE, 0);
    commit.expect("a commit").offset
}

#[test]
fn key_ends_on_its_newest_value() {
    let ((mut engine, mut records), mut table) = (with_three_versions(), Table::default());
    let rows = gather(&mut records);
    assert_eq!(
        Vec::from_iter(rows.iter().map(|it| it.0.offset())),
        [0, 1, 2]
    );
    table.flush(rows, |record| record.offset() == 1);
    assert_eq!(committed(&mut engine), 1);
    for _ in 0..10 {
        engine.advance(SECOND);
        table.flush(gather(&mut records), |_| false);
    }
    assert_eq!((&*table.0["ann"], committed(&mut engine)), ("newest", 3));
}

#[test]
fn losing_a_partition_cancels_its_records() {
    let (mut engine, mut records) = with_three_versions();
    let rows = gather(&mut records);
    assert!(poll(rows[0].0.until_cancelled()).is_pending());
    engine.lose(SOURCE, 0).run();
    assert!(poll(rows[0].0.until_cancelled()).is_ready());
}

#[test]
fn checkpoint_overrides_the_commit() {
    for (topic, repeated) in [(SOURCE, &[1, 2][..]), ("recreated", &[0, 1, 2])] {
        let member = || pipeline::member(BROKERS).handler(pipeline::copy);
        let mut engine = TestEngine::new(member()).expect("valid");
        engine.feed_all(SOURCE, 0, [("ann", "order"); 3]).run();
        assert_eq!(committed(&mut engine), 3);
        let member = pipeline::from_checkpoint(member(), (topic_id(topic), 1));
        engine.restart_as(member).expect("valid").run();
        assert_eq!(engine.order_of("ann")[3..], *repeated, "{topic}");
    }
}

#[test]
fn missing_offset_stops_a_strict_member() {
    let mut cluster = TestCluster::new();
    cluster.create_topic(SOURCE, 1).send(Output::to(SOURCE));
    let member = pipeline::member(BROKERS).property("auto.offset.reset", "error");
    let engine = cluster
        .start(member.handler(pipeline::copy))
        .expect("valid");
    let ended = engine.advance(5 * SECOND).ended();
    assert!(
        matches!(
            ended,
            Some(Err(StopReason::NoOffset {
                committed: None,
                ..
            }))
        ),
        "{ended:?}"
    );
}

#[test]
fn job_copies_from_its_checkpoint_to_the_end() {
    let (source, target) = (broker_with(&[SOURCE, COPY]), broker_with(&[COPY, "dead"]));
    for value in ["copied before", "first", "invalid", "last"] {
        let produced = source.produce(SOURCE, 0, b"ann", value.as_bytes());
        produced.expect("produced");
    }
    let client = client(&source.bootstrap(), "pipeline");
    let (group, topic) = (open(&client), SOURCE.to_owned());
    let last = RecordId {
        topic,
        partition: 0,
        offset: 3,
    };
    let error = group.wait_for_record(&last, Duration::ZERO);
    assert_eq!(pipeline::behind(&error.expect_err("nothing has run")), [0]);

    let (reports, statistics) = mpsc::channel();
    let job = pipeline::member(&source.bootstrap())
        .property("statistics.interval.ms", "100")
        .on_statistics(move |json| drop(reports.send(json.parse::<Value>())));
    let job = pipeline::from_checkpoint(job, (id_on_broker(&client, SOURCE), 1));
    let job = pipeline::mirror(job, &target.bootstrap());
    let engine = job.build().expect("valid").start().expect("started");
    pipeline::wait_for_end(&group, TIMEOUT).expect("the end");
    group.wait_for_record(&last, Duration::ZERO).expect("done");

    let values = |records: Vec<Record>| {
        Vec::from_iter(
            records
                .iter()
                .map(|it| it.value().expect("a value").to_vec()),
        )
    };
    let (copies, dead) = (target.records(COPY), target.records("dead"));
    assert_eq!(values(copies.expect("read")), [&b"first"[..], b"last"]);
    assert_eq!(values(dead.expect("read")), [b"invalid"]);
    assert!(source.records(COPY).expect("read").is_empty());
    let report = statistics.recv_timeout(TIMEOUT).expect("statistics");
    assert_eq!(report.expect("JSON")["type"], "consumer");
    engine.stop(TIMEOUT);
    engine.wait().expect("an orderly end");
}
