//! Runs Keyway and Java's Parallel Consumer in turn in one group. Each finishes exactly the records that the other left
//! incomplete. Also tests a failover with MirrorMaker 2, a schema registry with Confluent's serializers, and web services.
//!
//! The Java programs are real processes, so these tests need a real broker and the wall clock.

mod axum_service;
mod cdc;
mod cloud_events;
mod commit_fields;
mod generated_schemas;
mod handover;
mod java_only;
mod java_serializer;
mod migration;
mod mirror;
mod references;
mod registry_client;
mod riders;
mod schema_registry;
mod web_services;

use keyway_tests::cluster::Cluster;
use keyway_tests::command::{JsonOutput, run_json};
use keyway_tests::peer::{Peer, Report, Until};
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

/// Runs `keyway group <verb>` for this world's group.
fn group(world: &World<'_>, verb: &str, more: &[&str]) -> JsonOutput {
    let brokers = world.cluster.bootstrap();
    let target = ["group", verb, "--brokers", brokers, "--group", &world.group];
    // The default timeout of 10 s is too short for a busy machine.
    run_json(&[&target, more, &["--timeout", "60s"]].concat())
}

/// Runs the peer until its group has committed every log end offset. An idle timeout could expire before the first
/// fetch.
#[track_caller]
fn catch_up(peer: &Peer, cluster: &Cluster, group: &str, topic: &str) -> Report {
    let ends = cluster.end_offsets(topic);
    let mut running = peer.start(Until::StopRequested);
    running.wait_for(1);
    let reached = wait::try_until(WAIT_TIMEOUT, || {
        let committed = cluster.committed(group, topic);
        count::each_exactly(committed.iter().map(|at| at.offset), &ends).then_some(())
    });
    let report = running.stop();
    assert!(
        reached.is_some(),
        "{ends:?} was never committed: {report:?}"
    );
    report
}
