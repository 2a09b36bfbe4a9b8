//! Outputs to another cluster. `examples/embedding` has a test with two real ones.

use keyway::testing::TestCluster;
use keyway::{Builder, Causal, ClientConfig, CommitMode, Output, Record, StopReason};

use super::status_helpers::assert_conflict;
use super::world::{SECOND, base_builder, engine};

fn forwarder() -> Builder {
    let mut other = ClientConfig::new();
    other.set("bootstrap.servers", "other:9092");
    base_builder()
        .write_to(other)
        .handler(|_: &Record| Output::to("t"))
}

#[test]
fn outputs_stay_out_of_the_own_cluster() {
    let mut cluster = TestCluster::new();
    cluster
        .start(forwarder().allow_output_loops())
        .expect("valid settings");
    cluster.send(Output::to("t")).run();
    assert_eq!(
        (
            cluster.records("t").len(),
            cluster.engine("g").outputs().len()
        ),
        (1, 1)
    );
}

#[test]
fn equal_topic_names_need_consent() {
    let ended = engine(forwarder())
        .feed("t", 0, "k", "")
        .advance(SECOND)
        .ended();
    assert!(
        matches!(ended, Some(Err(StopReason::OutputLoop { .. }))),
        "{ended:?}"
    );
}

#[test]
fn conflicts_are_rejected() {
    for builder in [
        forwarder().commit_mode(CommitMode::Transactional(SECOND)),
        forwarder().causal(Causal::default()),
        forwarder().write_to(ClientConfig::new()),
    ] {
        assert_conflict(builder, "write_to");
    }
}
