//! No output passes an earlier one of its key in its partition, and none is lost. A few hot keys run far ahead of their
//! acknowledgements, and a fault hits their outputs.
//!
//! | module | faults |
//! |---|---|
//! | `rejections` | outputs and topics that the brokers reject, also beside other features |
//! | `brokers` | moving leaders, lost connections, a quota, added partitions, a recreated topic, a killed broker |
//! | `members` | rebalances and SIGKILLs |
//! | `partitioners` | rejections with each partitioner, and where it puts keys |

mod brokers;
mod members;
mod partitioners;
mod rejections;
mod scene;

use std::fmt::Debug;
use std::sync::LazyLock;
use std::thread;

use keyway_tests::cluster::Cluster;

static CLUSTER: LazyLock<&Cluster> = LazyLock::new(Cluster::replicated);

/// Runs the cases at once. A panic's thread names its case.
fn for_each_case<T: Debug + Send>(cases: impl IntoIterator<Item = T>, test: impl Fn(T) + Sync) {
    thread::scope(|scope| {
        for case in cases {
            let named = thread::Builder::new().name(format!("{case:?}"));
            named.spawn_scoped(scope, || test(case)).expect("a thread");
        }
    });
}
