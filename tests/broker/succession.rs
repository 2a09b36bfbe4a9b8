//! The transactional ids of members: no two members share one, and a member that comes back ends its own open
//! transaction.

use std::thread;
use std::time::Duration;

use keyway::{Builder, CommitMode, Output, Record};
use keyway_tests::cluster::Cluster;
use keyway_tests::wait;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use crate::SOON;
use crate::stranger::send_offset;
use crate::transactions::{Pipeline, assert_each_once, end, start, until_complete};

/// A transaction timeout in milliseconds, far longer than a test waits.
const FOREVER: &str = "600000";

/// Leaves an open transaction behind, as a member with this id would. It has an output, and optionally the offset of
/// its record.
pub(crate) fn left_open(pipeline: &Pipeline<'_>, id: &str, offset: Option<i64>) -> BaseProducer {
    let producer: BaseProducer = pipeline
        .cluster
        .client()
        .set("transactional.id", id)
        .set("transaction.timeout.ms", FOREVER)
        .create()
        .expect("a producer");
    producer.init_transactions(SOON).expect("it takes the id");
    producer.begin_transaction().expect("it is initialised");
    let output = BaseRecord::to(&pipeline.out).key("k").payload("left");
    producer.send(output).expect("taken");
    producer.flush(SOON).expect("written");
    if let Some(offset) = offset {
        let client = pipeline.cluster.client();
        send_offset(&producer, client, &pipeline.group, &pipeline.topic, offset);
    }
    producer
}

fn copying_as(pipeline: &Pipeline<'_>, instance: &str) -> Builder {
    let copying = pipeline.copying();
    copying.property("group.instance.id", instance)
}

/// Fails if both ids are `{group}-{instance}`: the members then share one id, and end each other's transactions.
#[test]
fn two_groups_whose_names_and_instances_read_alike_do_not_disturb_each_other() {
    const RECORDS: usize = 2_000;
    let cluster = Cluster::start();
    let [mut one, mut other] = [(); 2].map(|()| Pipeline::on(cluster, 1));
    one.group = cluster.unique("p");
    other.group = format!("{}-retry", one.group);
    // The first start with an id ends what may be open under the former one, which is the other member's by right. So it is
    // over before that one starts.
    let members = [(&one, "retry-0"), (&other, "0")];
    let engines = members.map(|(pipeline, instance)| {
        pipeline.add(10, 0..RECORDS);
        let to = pipeline.out.clone();
        // One transaction after the other, so that one is open whenever it is disturbed.
        let busy = copying_as(pipeline, instance)
            .commit_mode(CommitMode::Transactional(Duration::from_millis(1)))
            .concurrency(1)
            .handler(move |record: &Record| {
                thread::sleep(Duration::from_millis(1));
                Output::copy_of(record, to.as_str())
            });
        let engine = start(busy);
        wait::until("its first transaction", SOON, || {
            (engine.status().completed > 0).then_some(())
        });
        engine
    });
    for (engine, (pipeline, instance)) in engines.iter().zip(members) {
        until_complete(engine, RECORDS as u64);
        end(engine);
        assert_each_once(&pipeline.settled_outputs(), RECORDS);
        let all = cluster.read_uncommitted(&pipeline.out).len();
        assert_eq!(all, RECORDS, "{instance}: a transaction was aborted");
    }
}

/// Fails if the member ignores its former id: its partition is restored only when that transaction ends, in ten
/// minutes. Fails at the last commit if it ends the former id's transaction at every start.
#[test]
fn who_has_another_id_than_before_ends_once_what_it_had_left_open() {
    let pipeline = Pipeline::on(Cluster::start(), 1);
    let former = format!("{}-retry-0", pipeline.group);
    pipeline.add(10, 0..100);
    let _left = left_open(&pipeline, &former, Some(50));
    let engine = start(copying_as(&pipeline, "retry-0"));
    until_complete(&engine, 100);
    end(&engine);
    assert_each_once(&pipeline.settled_outputs(), 100);

    // By now somebody else has that id by right: the instance `0` of a group of another name.
    let other = Pipeline::on(pipeline.cluster, 1);
    let rightful = left_open(&other, &former, None);
    pipeline.add(10, 100..200);
    let engine = start(copying_as(&pipeline, "retry-0"));
    wait::until("the rest", SOON, || {
        (engine.status().completed == 100).then_some(())
    });
    end(&engine);
    rightful
        .commit_transaction(SOON)
        .expect("nobody has taken its id over");
}

/// Fails if the member does not end its open transaction before it restores the partition, which then waits for ten
/// minutes.
#[test]
fn a_member_that_comes_back_does_not_wait_for_what_it_had_left_open() {
    let pipeline = Pipeline::on(Cluster::start(), 1);
    pipeline.add(10, 0..100);
    let id = format!("{}-0", pipeline.group);
    let _left = left_open(&pipeline, &id, Some(50));
    let engine = start(copying_as(&pipeline, "0"));
    until_complete(&engine, 100);
    end(&engine);
    assert_each_once(&pipeline.settled_outputs(), 100);
}
