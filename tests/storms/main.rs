//! Rebalance storms with a real coordinator, on the wall clock. Every 0.5 to 3 seconds a member joins or leaves (by
//! drain, stop or crash in turn) while records keep arriving. Every record is handled, each key keeps its order, no
//! partition stalls, and only crashes repeat records.
//!
//! | variable | effect |
//! |---|---|
//! | `KEYWAY_STORM=full` | twelve members, 80 partitions, 500,000 records and 120 membership changes, in place of a small storm |
//! | `KEYWAY_STORM_SEED` | another seed than the test's fixed one. Each storm prints its seed |

use keyway_tests::world::Protocol;

mod stalls;
mod storm;

use storm::{Identity, storm};

#[test]
fn eager() {
    storm(Protocol::Range, Identity::Dynamic);
}

#[test]
fn cooperative() {
    storm(Protocol::Cooperative, Identity::Dynamic);
}

#[test]
fn consumer_protocol() {
    storm(Protocol::Consumer, Identity::Dynamic);
}

#[test]
fn static_membership() {
    storm(Protocol::Range, Identity::Static);
}
