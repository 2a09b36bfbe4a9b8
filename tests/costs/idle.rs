//! Measures the processor time of a member that has nothing to do.

use std::time::Duration;

use keyway_tests::cluster::Cluster;

use crate::{PATIENCE, backlog, member};

/// The time over which processor time is counted. The kernel's rounding, up to two ticks, is a tenth of the bound.
const WINDOW: Duration = Duration::from_secs(20);

/// Known pain 25. Fails with a share of 1 if a poll never waits.
#[test]
fn an_idle_member_takes_less_than_a_hundredth_of_a_core() {
    let cluster = Cluster::start();
    let topic = backlog::topic(cluster, 12, 100);
    let mut member = member(cluster, &topic, &[]);
    member.until("all of it", PATIENCE, |status| {
        status["completed"] == 1_200 && status["uncommitted"] == 0
    });
    let share = member.share_of_a_core(WINDOW);
    println!("idle on 12 partitions: {:.2} % of a core", share * 100.0);
    assert!(share < 0.01, "{share}");
    member.stop();
}
