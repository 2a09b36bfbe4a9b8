//! Measures the CPU time of an idle member.

use std::time::Duration;

use keyway_tests::cluster::Cluster;
use keyway_tests::count;

use crate::{WAIT_TIMEOUT, backlog, member};

/// The measurement window. The kernel's rounding error, up to two ticks, is then a tenth of the limit.
const WINDOW: Duration = Duration::from_secs(20);

/// The max share of a core. Ten fetches a second make up most of it, and an unoptimised build takes about 1 %.
const MAX_SHARE: f64 = if cfg!(debug_assertions) { 0.015 } else { 0.01 };

/// An idle member must block while it polls (known pain 25). Busy polling would use a whole core.
#[test]
fn idle_member_uses_little_cpu() {
    let cluster = Cluster::start();
    let topic = backlog::topic(cluster, 12, 100);
    let mut member = member(cluster, &topic, &[]);
    member.until("all records are committed", WAIT_TIMEOUT, |status| {
        count::exactly(&status["completed"], 1_200) && status["uncommitted"] == 0
    });
    let share = member.cpu_utilization(WINDOW);
    println!("idle on 12 partitions: {:.2} % of a core", share * 100.0);
    assert!(share < MAX_SHARE, "{share}");
    member.stop();
}
