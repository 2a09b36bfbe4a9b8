//! Aborted transactions: the producer is fenced, the transaction times out, the broker rejects its content, or the
//! member's partitions are revoked.

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use keyway::{Output, Record};
use keyway_tests::checker::outputs::{Moment, verify};
use keyway_tests::cluster::Cluster;
use keyway_tests::member_process::MemberProcess;
use keyway_tests::proxy::{ADD_OFFSETS_TO_TXN, END_TXN, PRODUCE, Proxy, TXN_OFFSET_COMMIT};
use keyway_tests::{count, wait};
use tokio::sync::watch;

use crate::transactions::{Pipeline, assert_each_once, drain_and_wait, start, until_complete};
use crate::{STEP_TIMEOUT, pseudo_random_bit};

/// The number of records before the fault, and again from the fault on.
const BATCH: usize = 1_000;

impl Pipeline<'_> {
    /// Produces the second batch, and keeps its first transaction open by holding back this request.
    fn hold_transaction(&self, proxy: &Proxy, api_key: i16) {
        // This read waits for the markers of the earlier transactions, which look open until then.
        assert_eq!(self.outputs().len(), BATCH);
        let before = self.cluster.end_offsets(&self.out);
        // In the part `overlap`, the offsets can be ahead of the outputs on a connection.
        if matches!(api_key, ADD_OFFSETS_TO_TXN | TXN_OFFSET_COMMIT) {
            proxy.allow_overtaking();
        }
        proxy.hold(Some(api_key));
        self.produce_range(50, BATCH..2 * BATCH);
        wait::until("the held request", STEP_TIMEOUT, || {
            let has_outputs = || self.cluster.end_offsets(&self.out) != before;
            (proxy.has_held() && (api_key == PRODUCE || has_outputs())).then_some(())
        });
    }

    /// Returns the number of aborted outputs, which only a `read_uncommitted` consumer sees.
    fn aborted_outputs(&self) -> usize {
        let committed = self.outputs().len();
        self.cluster.read_uncommitted(&self.out).len() - committed
    }
}

/// A rebalance waits for blocked handlers only for `revoke_wait` (known pain 31). With a `revoke_wait` of a minute, the
/// second member would get its partitions too late for this test.
#[test]
fn rebalance_completes_while_handlers_block() {
    let pipeline = Pipeline::on(Cluster::start(), 4);
    pipeline.produce_range(40, 0..400);
    let held = Arc::new(RwLock::new(()));
    let hold = held.write().expect("an uncontended lock");
    let (to, gate) = (pipeline.out.clone(), Arc::clone(&held));
    let first = pipeline
        .builder()
        .concurrency(8)
        .revoke_wait(Duration::from_secs(1))
        .handler(move |record: &Record| {
            // One key in each partition.
            if matches!(
                record.key(),
                Some(b"key-0" | b"key-1" | b"key-2" | b"key-3")
            ) {
                drop(gate.read());
            }
            Output::copy_of(record, to.as_str())
        });
    let first = start(first);
    wait::until("all unblocked records", STEP_TIMEOUT, || {
        count::exactly(first.status().completed, 360).then_some(())
    });
    assert_each_once(&pipeline.outputs(), 360);

    let second = start(pipeline.copying_builder());
    wait::until(
        "the blocked records of the moved partitions",
        STEP_TIMEOUT,
        || count::exactly(second.status().completed, 20).then_some(()),
    );
    assert_eq!(
        first.status().running,
        4,
        "the first member's handlers still block"
    );
    assert_each_once(&pipeline.outputs(), 380);
    pipeline.produce_range(40, 400..800);
    wait::until("the outputs of the second batch", STEP_TIMEOUT, || {
        let outputs = pipeline.cluster.read_during_transaction(&pipeline.out);
        count::at_least(outputs.len(), 380 + 380).then_some(())
    });

    drop(hold);
    wait::until("all records are committed", STEP_TIMEOUT, || {
        count::exactly(pipeline.committed(), 800).then_some(())
    });
    drain_and_wait(&second);
    drain_and_wait(&first);
    assert_each_once(&pipeline.outputs(), 800);
}

/// A transaction with an unknown result must not count as committed (known pain 30). Otherwise 500 records would be
/// neither committed nor written.
// check: guarantee
#[test]
fn fenced_producer_recovers_without_duplicates() {
    for api_key in [PRODUCE, ADD_OFFSETS_TO_TXN, TXN_OFFSET_COMMIT, END_TXN] {
        let pipeline = Pipeline::on(Cluster::start(), 2);
        let (proxy, id) = (
            Proxy::start(pipeline.cluster),
            pipeline.cluster.unique("id"),
        );
        pipeline.produce_range(50, 0..BATCH);
        let engine = start(
            pipeline
                .copying_builder()
                .property("bootstrap.servers", &proxy.address())
                .property("transactional.id", &id),
        );
        until_complete(&engine, BATCH as u64);

        pipeline.hold_transaction(&proxy, api_key);
        pipeline.cluster.take_over(&id);
        proxy.hold(None);
        until_complete(&engine, 2 * BATCH as u64);
        // The broker rejects a fenced producer's outputs, so only those written earlier are in the log.
        assert!(
            api_key == PRODUCE || pipeline.aborted_outputs() > 0,
            "no output was aborted at request {api_key}"
        );
        assert_eq!(pipeline.committed(), 2 * BATCH as i64, "request {api_key}");
        assert_each_once(&pipeline.outputs(), 2 * BATCH);
        drain_and_wait(&engine);
    }
}

/// An aborted transaction must not count as committed (known pain 30, mutant `AbortIsStored`). Otherwise 468 committed
/// records would have no outputs.
#[test]
fn timed_out_transaction_is_redone_once() {
    let cluster = Cluster::strict();
    for api_key in [ADD_OFFSETS_TO_TXN, END_TXN] {
        let (pipeline, proxy) = (Pipeline::on(cluster, 2), Proxy::start(cluster));
        pipeline.produce_range(50, 0..BATCH);
        let mut member = MemberProcess::start(&[
            format!("brokers={}", proxy.address()),
            format!("group={}", pipeline.group),
            format!("topic={}", pipeline.topic),
            format!("output={}", pipeline.out),
            "transactional=true".to_owned(),
            "interval=1".to_owned(),
            "work=1000".to_owned(),
            "concurrency=2".to_owned(),
            "property.transaction.timeout.ms=5000".to_owned(),
            // The session must outlast the pause.
            "property.session.timeout.ms=60000".to_owned(),
        ]);
        let completed = |member: &mut MemberProcess, records: usize| {
            member.until("all records are committed", STEP_TIMEOUT, |status| {
                count::exactly(&status["completed"], records) && status["uncommitted"] == 0
            });
        };
        completed(&mut member, BATCH);

        pipeline.hold_transaction(&proxy, api_key);
        member.pause();
        wait::until("the transaction times out", STEP_TIMEOUT, || {
            (!cluster.is_in_a_transaction(&pipeline.out)).then_some(())
        });
        proxy.hold(None);
        member.resume();
        completed(&mut member, 2 * BATCH);
        member.stop();
        assert!(
            pipeline.aborted_outputs() > 0,
            "no output was aborted at request {api_key}"
        );
        assert_exactly_once(&pipeline, 2 * BATCH);
    }
}

/// Asserts that each output exists once, in key order, and is covered by a commit. Each output names its input record.
fn assert_exactly_once(pipeline: &Pipeline<'_>, records: usize) {
    let (cluster, topic) = (pipeline.cluster, &pipeline.topic);
    let inputs: BTreeMap<_, _> = cluster
        .read(topic)
        .into_iter()
        .map(|input| {
            (
                (input.partition, input.offset),
                input.key.unwrap_or_default(),
            )
        })
        .collect();
    assert_eq!(inputs.len(), records);
    let committed = cluster.committed(&pipeline.group, topic);
    verify(&inputs, &pipeline.outputs(), &committed, Moment::End)
        .unwrap_or_else(|violations| panic!("{violations}"));
}

/// The engine probes the broker's offset metadata limit with empty transactions (known pain 34). Otherwise outputs
/// would be written eleven times.
#[test]
fn oversized_hole_map_aborts_only_once() {
    const RECORDS: usize = 12_000;
    let cluster = Cluster::strict();
    let pipeline = Pipeline::on(cluster, 1);
    pipeline.produce_range(RECORDS, 0..RECORDS);
    let (below, open) = watch::channel(0);
    let to = pipeline.out.clone();
    let engine = start(pipeline.builder().concurrency(8_000).async_handler(
        move |record: Record| {
            let (mut open, to) = (open.clone(), to.clone());
            async move {
                let offset = record.offset();
                if pseudo_random_bit(offset) {
                    let is_open = |below: &i64| offset < *below;
                    open.wait_for(is_open)
                        .await
                        .expect("the test holds the sender");
                }
                Output::copy_of(&record, to)
            }
        },
    ));
    wait::until("a lower metadata limit", STEP_TIMEOUT, || {
        let limit = engine.status().metadata_limit;
        (1..4_096).contains(&limit).then_some(())
    });
    for next in [3_000, 6_000, 9_000, RECORDS as i64] {
        below.send_replace(next);
        wait::until("the released records are committed", STEP_TIMEOUT, || {
            count::at_least(pipeline.committed(), next).then_some(())
        });
        let committed = cluster.committed(&pipeline.group, &pipeline.topic);
        let chars = String::from_utf8_lossy(&committed[0].metadata)
            .chars()
            .count();
        assert!(chars <= 512, "{chars} characters");
    }
    drain_and_wait(&engine);
    assert_each_once(&pipeline.outputs(), RECORDS);
    // The outputs of a rejected transaction are in the log twice, once aborted.
    let mut written = BTreeMap::<_, usize>::new();
    for output in cluster.read_uncommitted(&pipeline.out) {
        *written.entry(output.value).or_default() += 1;
    }
    let max_copies = written.values().max();
    assert_eq!(max_copies, Some(&2), "exactly one transaction was rejected");
}
