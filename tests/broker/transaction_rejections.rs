//! Transactions beside a topic that is missing, or lacks an ACL.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use keyway::__private::{Rights, topic_rights};
use keyway::group::{Group, OpenTransactions};
use keyway::{Builder, DeadLetters, Exhausted, NotReady, Output, Record, Retry};
use keyway_tests::cluster::{Cluster, READER, Resource};
use keyway_tests::wait;

use crate::transactions::{Pipeline, assert_each_once, drain_and_wait, start, until_complete};
use crate::{STEP_TIMEOUT, acls};

/// Returns a pipeline whose input and group [`READER`] may use, and a builder with that login.
fn protected() -> (Pipeline<'static>, Builder) {
    let pipeline = Pipeline::on(acls::cluster(), 1);
    let cluster = pipeline.cluster;
    cluster.grant(Resource::Group(&pipeline.group));
    cluster.grant(Resource::TransactionalIds(&pipeline.group));
    cluster.grant(Resource::Topic(&pipeline.topic));
    until_rights(&pipeline.topic, |rights| rights.read == Some(true));
    let builder = READER
        .iter()
        .fold(pipeline.builder(), |builder, (name, value)| {
            builder.property(name, value)
        });
    (pipeline, builder)
}

/// Brokers apply a change of ACLs asynchronously.
fn until_rights(topic: &str, condition: impl Fn(&Rights) -> bool) {
    let mut client = acls::cluster().client();
    client.extend(READER.map(|(name, value)| (name.to_owned(), value.to_owned())));
    client.set("group.id", "unused");
    let group = Group::open(&client, STEP_TIMEOUT, OpenTransactions::LookPast).expect("a client");
    wait::until("the ACL takes effect", STEP_TIMEOUT, || {
        topic_rights(&group, topic).ok()?.filter(&condition)
    });
}

fn grant_write(topic: &str) {
    acls::cluster().grant(Resource::OutputTopic(topic));
    until_rights(topic, |rights| rights.write == Some(true));
}

/// The topic `to` rejects the first record until it is given up. The second follows `fix`, while the rejection is remembered.
fn assert_rejections_end_with_their_cause(
    pipeline: &Pipeline<'_>,
    builder: Builder,
    to: &str,
    fix: impl FnOnce(),
) {
    const ATTEMPTS: u32 = 4;
    let calls = Arc::new([AtomicU32::new(0), AtomicU32::new(0)]);
    let (counted, topic) = (Arc::clone(&calls), to.to_owned());
    let retry = Retry::every(Duration::from_millis(700)).attempts(ATTEMPTS, Exhausted::DeadLetter);
    let engine = start(
        builder
            .retry(retry.strict())
            .dead_letters(DeadLetters::headers(&pipeline.out))
            .handler(move |record: &Record| {
                counted[record.offset() as usize].fetch_add(1, Ordering::Relaxed);
                Output::copy_of(record, topic.as_str())
            }),
    );
    pipeline.produce_range(2, 0..1);
    assert_eq!(until_complete(&engine, 1).dead_letters, 1);

    fix();
    pipeline.produce_range(2, 1..2);
    let status = until_complete(&engine, 2);
    drain_and_wait(&engine);
    let calls = calls.each_ref().map(|calls| calls.load(Ordering::Relaxed));
    assert_eq!((calls, status.dead_letters), ([ATTEMPTS, 1], 1));
    assert_each_once(&pipeline.cluster.read(to), 1);
}

#[test]
fn created_topic_rejects_nothing() {
    let pipeline = Pipeline::on(Cluster::start(), 1);
    let late = pipeline.cluster.unique("late");
    assert_rejections_end_with_their_cause(&pipeline, pipeline.builder(), &late, || {
        pipeline.cluster.create_topic(&late, 1, &[]);
    });
}

#[test]
fn granted_topic_rejects_nothing() {
    let (pipeline, builder) = protected();
    let closed = pipeline.cluster.unique("closed");
    pipeline.cluster.create_topic(&closed, 1, &[]);
    grant_write(&pipeline.out);
    assert_rejections_end_with_their_cause(&pipeline, builder, &closed, || grant_write(&closed));
}

/// The coordinator rejects all offsets of a transaction for one topic without the Read ACL.
// check: overlap
#[test]
fn unreadable_topic_stops_no_other() {
    let (pipeline, builder) = protected();
    let cluster = pipeline.cluster;
    let other = cluster.unique("other");
    cluster.create_topic(&other, 1, &[]);
    cluster.grant(Resource::Topic(&other));
    // Write implies Describe, so the topic stays assigned without Read.
    grant_write(&other);
    grant_write(&pipeline.out);
    cluster.produce(&other, [(Some(0), Some("other"), "100")]);

    let is_revoked = Arc::new(AtomicBool::new(false));
    let (may_return, gated, out) = (Arc::clone(&is_revoked), other.clone(), pipeline.out.clone());
    let handler = move |record: &Record| {
        wait::until("the revoked ACL", STEP_TIMEOUT, || {
            (record.topic() != gated || may_return.load(Ordering::Relaxed)).then_some(())
        });
        Output::copy_of(record, out.as_str())
    };
    let engine = start(builder.topics([other.as_str()]).handler(handler));
    wait::until("a call for the other topic", STEP_TIMEOUT, || {
        (engine.status().running == 1).then_some(())
    });
    cluster.revoke(Resource::Topic(&other));
    until_rights(&other, |rights| rights.read == Some(false));
    is_revoked.store(true, Ordering::Relaxed);
    let until_named = || {
        let names_it = |why: &NotReady| {
            matches!(why, NotReady::CommitDenied { partitions }
                if partitions.iter().all(|partition| *partition.topic == *other))
        };
        wait::until("the unreadable topic's name", STEP_TIMEOUT, || {
            let health = engine.health();
            health.not_ready.iter().any(names_it).then_some(())
        });
    };
    until_named();
    for records in 1..=5 {
        pipeline.produce_range(1, records - 1..records);
        until_complete(&engine, records as u64);
    }
    until_named();
    assert_each_once(&pipeline.outputs(), 5);

    cluster.grant(Resource::Topic(&other));
    until_complete(&engine, 6);
    drain_and_wait(&engine);
    assert_each_once(&pipeline.outputs(), 6);
}
