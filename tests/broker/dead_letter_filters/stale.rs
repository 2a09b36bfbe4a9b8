//! Replays that would leave a compacted topic or another group on older values.

use std::time::Duration;

use keyway_tests::cluster::{ADMIN, READER, Resource};
use keyway_tests::command::JsonOutput;
use keyway_tests::wait;
use keyway_tests::world::World;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use serde_json::json;

use super::DlqFixture;
use crate::STEP_TIMEOUT;

#[track_caller]
fn assert_rejected(dlq: &DlqFixture, line: &str, name: &str) -> JsonOutput {
    let rejected = dlq.run(line);
    assert_eq!(
        (rejected.code, &rejected.json["error"]["name"]),
        (1, &json!(name)),
        "{line}: {rejected:?}"
    );
    assert!(
        ["--allow-stale", "--to", "receipts"]
            .iter()
            .all(|advice| rejected.stderr.contains(advice)),
        "{rejected:?}"
    );
    assert_eq!(dlq.world.cluster.end_offsets(&dlq.source_topic), [0]);
    assert_eq!(dlq.world.committed(), []);
    rejected
}

#[track_caller]
fn assert_sent(dlq: &DlqFixture, line: &str) -> JsonOutput {
    let sent = dlq.run(line);
    assert_eq!(
        (sent.code, &sent.json["replayed"]),
        (0, &json!(4)),
        "{line}: {sent:?}"
    );
    sent
}

fn commit(dlq: &DlqFixture, name: &str, topic: &str) -> String {
    let group = format!("{}-{name}", dlq.source_topic);
    let committed = dlq
        .world
        .cluster
        .commit_all_as_other_program(&group, topic, &[(0, 0, b"")]);
    committed.expect("a new group");
    group
}

#[test]
fn compacted_topic_needs_the_flag() {
    let dlq = DlqFixture::with_origin(1, 4, |_| true, &[("cleanup.policy", "compact")]);
    assert_rejected(&dlq, "replay --yes", "compacted_topic");
    let other = DlqFixture::new(1, 4, |_| true);
    assert_rejected(
        &other,
        &format!("replay --yes --to {}", dlq.source_topic),
        "compacted_topic",
    );
    let sent = assert_sent(&dlq, "replay --yes --allow-stale");
    assert!(sent.json["warnings"].to_string().contains("is compacted"));
}

#[test]
fn other_group_needs_the_flag() {
    let dlq = DlqFixture::new(1, 4, |_| true);
    let (cluster, orders) = (dlq.world.cluster, &dlq.source_topic);
    commit(&dlq, "failed", orders);
    commit(&dlq, "unrelated", &dlq.world.topic);
    let stopped = commit(&dlq, "stopped", orders);
    let uncommitted = format!("{orders}-uncommitted");
    let member: BaseConsumer = cluster
        .client()
        .set("group.id", &uncommitted)
        .set("enable.auto.commit", "false")
        .create()
        .expect("a consumer");
    member.subscribe(&[orders]).expect("a topic name");
    wait::until("an assignment", STEP_TIMEOUT, || {
        member.poll(Duration::from_millis(50));
        (member.assignment().ok()?.count() > 0).then_some(())
    });
    for line in ["replay --yes", &format!("replay --error 503 --to {orders}")] {
        let rejected = assert_rejected(&dlq, line, "other_groups");
        assert_eq!(rejected.json["other_groups"], json!([stopped, uncommitted]));
    }
    assert_sent(&dlq, "replay --yes --allow-stale");
}

#[test]
fn own_group_needs_no_flag() {
    let dlq = DlqFixture::new(1, 4, |_| true);
    commit(&dlq, "failed", &dlq.source_topic);
    assert_sent(&dlq, "replay --yes");
}

#[test]
fn readers_of_another_topic_need_no_flag() {
    let dlq = DlqFixture::new(1, 4, |_| true);
    let retries = dlq.world.cluster.unique("retries");
    dlq.world.cluster.create_topic(&retries, 1, &[]);
    commit(&dlq, "other", &dlq.source_topic);
    commit(&dlq, "retrying", &retries);
    assert_sent(&dlq, &format!("replay --yes --to {retries}"));
}

/// Without the ACLs, brokers report no settings and no other groups, instead of an error.
#[test]
fn missing_acls_need_the_flag() {
    let dlq = DlqFixture::in_world(World::on(crate::acls::cluster(), 1, &[]), 4, |_| true, &[]);
    let World {
        cluster,
        group,
        topic,
        ..
    } = &dlq.world;
    cluster.grant(Resource::Topic(topic));
    cluster.grant(Resource::Topic(&dlq.source_topic));
    cluster.grant(Resource::Group(group));
    let [reader, admin] = [READER, ADMIN].map(|user| {
        user.map(|(name, value)| format!("-X{name}={value}"))
            .join(" ")
    });
    // Brokers apply a new ACL asynchronously.
    wait::until("the ACLs take effect", STEP_TIMEOUT, || {
        (dlq.run(&format!("replay {reader}")).json["letters"] == 4).then_some(())
    });
    let rejected = assert_rejected(&dlq, &format!("replay --yes {reader}"), "unchecked");
    assert!(
        ["DescribeConfigs ACL", "Describe ACL for all groups"]
            .iter()
            .all(|acl| rejected.stderr.contains(acl)),
        "{rejected:?}"
    );
    assert_eq!(dlq.run(&format!("replay --allow-stale {reader}")).code, 0);
    assert_sent(&dlq, &format!("replay --yes {admin}"));
}
