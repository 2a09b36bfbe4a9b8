//! `keyway group list`, beside one admin client. That is in Python, since rdkafka's safe API can't list a group's offsets.

use std::thread;

use keyway_tests::peers;
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use serde_json::Value;

use super::run::{Round, Run, RunResult, TIMEOUT, run_command, verify_count};

const PEER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/operations/group_list.py");

/// Each has one record that no group has consumed, so this is also each group's lag.
const PARTITIONS: usize = 8;

/// The threads that create groups. Each group needs a new client, which mostly waits.
const THREADS: usize = 10;

pub(super) fn measure(run: &Run<'_>) -> RunResult<Vec<Round>> {
    let topic = run.topic(PARTITIONS, &[]);
    let groups = create_groups(run, &topic.name);
    let verify = |output: &Value| {
        let listed = output["groups"].as_array().into_iter().flatten();
        let correct = listed.filter(|it| {
            groups.iter().any(|group| it["group"] == *group)
                && it["lag"] == PARTITIONS
                && it["members"] == 0
        });
        verify_count("groups with the right lag", correct.count(), groups.len())
    };
    let rounds = run.compare(
        |proxy| {
            let (output, time) = run_command(&format!("group list --brokers {}", proxy.address()))?;
            verify(&output)?;
            Ok(vec![time])
        },
        |proxy| {
            let output: Value = peers::json_of(PEER, &[&proxy.address()]);
            verify(&output)?;
            Ok(vec![
                output["millis"].as_f64().ok_or("the time is missing")?,
            ])
        },
    );
    delete_groups(run, &groups)?;
    rounds
}

fn create_groups(run: &Run<'_>, topic: &str) -> Vec<String> {
    let (cluster, partitions) = (run.cluster, 0..PARTITIONS as i32);
    cluster.produce(
        topic,
        partitions
            .clone()
            .map(|it| (Some(it), Some("key"), "value")),
    );
    let commits = &Vec::from_iter(partitions.map(|it| (it, 0, &b""[..])));
    let groups = Vec::from_iter((0..run.size).map(|_| cluster.unique("listed")));
    thread::scope(|scope| {
        for chunk in groups.chunks(run.size.div_ceil(THREADS)) {
            scope.spawn(move || {
                for group in chunk {
                    let committed = cluster.commit_all_as_other_program(group, topic, commits);
                    committed.expect("the group has no members");
                }
            });
        }
    });
    groups
}

/// Later rows query every group of the cluster.
fn delete_groups(run: &Run<'_>, groups: &[String]) -> RunResult {
    let client = keyway_tests::cluster::client(run.cluster.bootstrap());
    let admin: AdminClient<DefaultClientContext> = client.create()?;
    let names = Vec::from_iter(groups.iter().map(String::as_str));
    let options = AdminOptions::new().request_timeout(Some(TIMEOUT));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let results = runtime.block_on(admin.delete_groups(&names, &options))?;
    verify_count(
        "deleted groups",
        results.iter().flatten().count(),
        groups.len(),
    )
}
