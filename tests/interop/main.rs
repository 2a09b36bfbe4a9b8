//! Runs Keyway and Java's Parallel Consumer in one group, over the same broker. Each finishes exactly the records that
//! the other left open.

mod alone;
mod carried;
mod moving;
mod relay;
mod riders;

use keyway_tests::cluster::Cluster;
use keyway_tests::peer::{Peer, Report, Until};
use keyway_tests::wait;
use keyway_tests::world::PATIENCE;

/// Runs the peer until its group has committed the end of each partition. An idle time could pass before its first fetch.
#[track_caller]
fn catch_up(peer: &Peer, cluster: &Cluster, group: &str, topic: &str) -> Report {
    let ends = cluster.end_offsets(topic);
    let mut running = peer.start(Until::Asked);
    running.wait_for(1);
    let reached = wait::try_until(PATIENCE, || {
        let committed = cluster.committed(group, topic);
        committed
            .iter()
            .map(|at| &at.offset)
            .eq(&ends)
            .then_some(())
    });
    let report = running.stop();
    assert!(reached.is_some(), "no commit of {ends:?}: {report:?}");
    report
}
