//! Distant transactions, whose offsets are sent while their outputs are in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyway::{Builder, Engine, Output, Record};
use keyway_tests::cluster::Cluster;
use keyway_tests::proxy::{INIT_PRODUCER_ID, PRODUCE, Proxy, TXN_OFFSET_COMMIT};
use keyway_tests::random::Random;
use keyway_tests::wait;

use crate::STEP_TIMEOUT;
use crate::transactions::{Pipeline, assert_each_once, drain_and_wait, start, until_complete};

/// Far above the 20 ms from which transactions overlap: librdkafka measures too little if its thread is preempted after a send.
const ROUND_TRIP: Duration = Duration::from_millis(150);

/// Starts a member and lets it commit one record, so that its next transaction may overlap. Then holds this request back.
fn start_and_hold(pipeline: &Pipeline<'_>, builder: Builder, api_key: i16) -> (Engine, Proxy) {
    let proxy = Proxy::with_round_trip(pipeline.cluster, ROUND_TRIP);
    pipeline.produce_range(1, 0..1);
    let engine = start(
        builder
            .property("bootstrap.servers", &proxy.address())
            // The first commit must count as quick, and no held request may time out.
            .property("transaction.timeout.ms", "300000")
            .property("socket.timeout.ms", "290000")
            .property("message.timeout.ms", "290000"),
    );
    until_complete(&engine, 1);
    assert_each_once(&pipeline.outputs(), 1);
    proxy.allow_overtaking();
    proxy.hold(Some(api_key));
    (engine, proxy)
}

#[test]
fn offsets_do_not_wait_for_acks_but_the_commit_does() {
    let pipeline = Pipeline::on(Cluster::start(), 1);
    let builder = pipeline.copying_builder();
    let (engine, proxy) = start_and_hold(&pipeline, builder, PRODUCE);
    let before = proxy.responses(TXN_OFFSET_COMMIT);
    pipeline.produce_range(1, 1..2);
    wait::until("the offsets beside a held output", STEP_TIMEOUT, || {
        (proxy.has_held() && proxy.responses(TXN_OFFSET_COMMIT) > before).then_some(())
    });
    assert_eq!(engine.status().completed, 1);

    proxy.hold(None);
    until_complete(&engine, 2);
    drain_and_wait(&engine);
    assert_eq!(pipeline.committed(), 2);
    assert_each_once(&pipeline.outputs(), 2);
}

/// If the purge's error won, the retry would write all outputs, only to have its offsets rejected again.
#[test]
fn rejected_offsets_win_over_the_outputs_they_purge() {
    let pipeline = Pipeline::on(Cluster::strict(), 1);
    let has_rider = Arc::new(AtomicBool::new(false));
    let (is_due, mut noise) = (Arc::clone(&has_rider), Random::of(1));
    let rider = Vec::from_iter((0..1_500).map(|_| noise.below(0..256) as u8));
    let out = pipeline.out.clone();
    let builder = pipeline
        .builder()
        .handler(move |record: &Record| {
            let numbers = if record.offset() == 0 { 0..1 } else { 1..11 };
            let output = |n: u8| Output::to(out.as_str()).key_of(record).value(n.to_string());
            Vec::from_iter(numbers.map(output))
        })
        .rider(move |_| is_due.load(Ordering::Relaxed).then(|| rider.clone()))
        // While five messages of a partition are in flight, librdkafka queues the others.
        .property("batch.num.messages", "5");
    let (engine, proxy) = start_and_hold(&pipeline, builder, PRODUCE);
    let before = proxy.responses(TXN_OFFSET_COMMIT);
    has_rider.store(true, Ordering::Relaxed);
    pipeline.produce_range(1, 1..2);
    wait::until("the rejected offsets", STEP_TIMEOUT, || {
        (proxy.responses(TXN_OFFSET_COMMIT) > before).then_some(())
    });

    proxy.hold(None);
    let status = until_complete(&engine, 2);
    assert!((1..4_096).contains(&status.metadata_limit));
    assert_eq!(status.failed, 0, "no record is blamed");
    drain_and_wait(&engine);
    assert_each_once(&pipeline.outputs(), 11);
    let written = pipeline.cluster.read_uncommitted(&pipeline.out);
    let copies = written
        .iter()
        .filter(|it| it.value.as_deref() == Some(b"10"));
    assert_eq!(copies.count(), 1, "the first retry commits");
}

/// Early offsets may wait behind the outputs for the whole transaction timeout, but not once those are acknowledged.
#[test]
fn hung_offsets_replace_the_producer_before_the_transaction_timeout() {
    let pipeline = Pipeline::on(Cluster::start(), 1);
    let builder = pipeline.copying_builder();
    let (engine, proxy) = start_and_hold(&pipeline, builder, TXN_OFFSET_COMMIT);
    let before = proxy.responses(INIT_PRODUCER_ID);
    pipeline.produce_range(1, 1..2);
    wait::until("a new producer", 2 * STEP_TIMEOUT, || {
        (proxy.responses(INIT_PRODUCER_ID) > before).then_some(())
    });

    proxy.hold(None);
    until_complete(&engine, 2);
    drain_and_wait(&engine);
    assert_each_once(&pipeline.outputs(), 2);
}
