//! Transactional ids on a real coordinator: no two members share one, and a restarted member aborts its own open
//! transaction.

use std::thread;
use std::time::Duration;

use keyway::{Builder, CommitMode, Output, Record};
use keyway_tests::cluster::{Cluster, READER, Resource};
use keyway_tests::wait;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use crate::STEP_TIMEOUT;
use crate::non_member::send_offset;
use crate::transactions::{Pipeline, assert_each_once, drain_and_wait, start, until_complete};

/// A transaction timeout in milliseconds, far longer than a test waits.
const LONG_TIMEOUT_MS: &str = "600000";

/// Leaves a transaction open, as a crashed member with this id would. It contains an output and optionally an offset.
pub(crate) fn leave_transaction_open(
    pipeline: &Pipeline<'_>,
    id: &str,
    offset: Option<i64>,
) -> BaseProducer {
    let producer: BaseProducer = pipeline
        .cluster
        .client()
        .set("transactional.id", id)
        .set("transaction.timeout.ms", LONG_TIMEOUT_MS)
        .create()
        .expect("a producer");
    producer
        .init_transactions(STEP_TIMEOUT)
        .expect("transactions are initialized");
    producer.begin_transaction().expect("a transaction begins");
    let output = BaseRecord::to(&pipeline.out).key("k").payload("left");
    producer.send(output).expect("the record is queued");
    producer.flush(STEP_TIMEOUT).expect("written");
    if let Some(offset) = offset {
        let client = pipeline.cluster.client();
        send_offset(&producer, client, &pipeline.group, &pipeline.topic, offset);
    }
    producer
}

fn static_copying_builder(pipeline: &Pipeline<'_>, instance: &str) -> Builder {
    let copying = pipeline.copying_builder();
    copying.property("group.instance.id", instance)
}

/// If the id were always `{group}-{instance}`, these members would share one and fence each other.
#[test]
fn ambiguous_names_get_distinct_ids() {
    const RECORDS: usize = 2_000;
    let cluster = Cluster::start();
    let [mut one, mut other] = [(); 2].map(|()| Pipeline::on(cluster, 1));
    one.group = cluster.unique("p");
    other.group = format!("{}-retry", one.group);
    let members = [(&one, "retry-0"), (&other, "0")];
    let engines = members.map(|(pipeline, instance)| {
        pipeline.produce_range(10, 0..RECORDS);
        let to = pipeline.out.clone();
        // Back-to-back transactions, so that one is open whenever the member is fenced.
        let busy = static_copying_builder(pipeline, instance)
            .commit_mode(CommitMode::Transactional(Duration::from_millis(1)))
            .concurrency(1)
            .handler(move |record: &Record| {
                thread::sleep(Duration::from_millis(1));
                Output::copy_of(record, to.as_str())
            });
        let engine = start(busy);
        wait::until("the first transaction", STEP_TIMEOUT, || {
            (engine.status().completed > 0).then_some(())
        });
        engine
    });
    for (engine, (pipeline, instance)) in engines.iter().zip(members) {
        until_complete(engine, RECORDS as u64);
        drain_and_wait(engine);
        assert_each_once(&pipeline.outputs(), RECORDS);
        let all = cluster.read_uncommitted(&pipeline.out).len();
        assert_eq!(all, RECORDS, "{instance}: a transaction was aborted");
    }
}

/// Unless the member aborts its open transaction first, the restore waits ten minutes for it.
#[test]
fn restart_aborts_own_open_transaction() {
    for (instance, has_suffix) in [("0", false), ("pod-0", true)] {
        let pipeline = Pipeline::on(Cluster::start(), 1);
        pipeline.produce_range(10, 0..100);
        let mut id = format!("{}-{instance}", pipeline.group);
        if has_suffix {
            id += &format!("/{}", pipeline.group.len());
        }
        let _left = leave_transaction_open(&pipeline, &id, Some(50));
        let engine = start(static_copying_builder(&pipeline, instance));
        until_complete(&engine, 100);
        drain_and_wait(&engine);
        assert_each_once(&pipeline.outputs(), 100);
    }
}

/// `GROUP-INSTANCE` is the whole id only if the instance has no `-`.
#[test]
fn literal_acl_must_match_the_id() {
    for (instance, is_covered) in [("0", true), ("pod-0", false)] {
        let pipeline = Pipeline::on(crate::acls::cluster(), 1);
        let (cluster, group) = (pipeline.cluster, pipeline.group.as_str());
        pipeline.produce_range(10, 0..100);
        cluster.grant(Resource::TransactionalId(&format!("{group}-{instance}")));
        cluster.grant(Resource::Topic(&pipeline.topic));
        cluster.grant(Resource::OutputTopic(&pipeline.out));
        cluster.grant(Resource::Group(group));
        let start_reader = || {
            let mut builder = static_copying_builder(&pipeline, instance);
            // Under the consumer protocol, a member that stops while it joins keeps its instance id for a session.
            if !is_covered {
                builder = builder.property("group.protocol", "classic");
            }
            start(READER.iter().fold(builder, |builder, (name, value)| {
                builder.property(name, value)
            }))
        };
        if !is_covered {
            let engine = start_reader();
            let ended = wait::until("the member stops", STEP_TIMEOUT, || engine.ended());
            let error = ended.expect_err("a stop with an error").to_string();
            assert!(
                error.contains(&format!("with the prefix `{group}`")),
                "{error}"
            );
            cluster.grant(Resource::TransactionalIds(group));
        }
        let engine = start_reader();
        until_complete(&engine, 100);
        drain_and_wait(&engine);
        assert_each_once(&pipeline.outputs(), 100);
    }
}
