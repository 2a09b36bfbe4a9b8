//! Tests the whole engine on a real Apache Kafka. Several engines of this process are the members of a group.
//!
//! There is one module for each subject. The world keeps a log of all events, which the judge reads
//! ([`keyway_tests::world`]). All tests share one cluster, except those that break it or need settings of their own.

mod aborts;
mod appearing;
mod behaviour;
mod causal;
mod causal_backlog;
mod chosen_letters;
mod codecs;
mod commits;
mod compact;
mod config_check;
mod cut_off;
mod dead_letters;
mod deploys;
mod ending;
mod foreign;
mod group;
mod harness;
mod holes;
mod hooks;
mod identity;
mod keyed;
mod left;
mod limit;
mod logs;
mod members;
mod outputs;
mod page;
mod park;
mod patterns;
mod reading;
mod reset;
mod riders;
mod rights;
mod sizes;
mod stages;
mod start;
mod stranger;
mod succession;
mod tls;
mod tokens;
mod topics;
mod transactions;

use std::time::Duration;

/// The bound for one call of a healthy engine.
const SOON: Duration = Duration::from_secs(30);

/// Returns true for half of all offsets. The choice is the same in every run, and has no pattern that would compress.
fn coin(offset: i64) -> bool {
    let mixed = (offset as u64)
        .wrapping_add(0x9e37_79b9_7f4a_7c15)
        .wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (mixed >> 40) & 1 == 1
}
