//! Tests the whole engine against a real Apache Kafka, and therefore on the wall clock. Several engines in this process
//! act as the members of a group.
//!
//! There is one module per subject. A [`keyway_tests::world::World`] logs all events, and its checker verifies the
//! delivery guarantees against that log. All tests share one cluster, except those that disrupt it or need their own
//! broker settings.

// check: consumer-protocol
// check: overlap
mod aborts;
mod acls;
mod avro;
mod behaviour;
mod blockages;
mod causal;
mod causal_backlog;
mod cluster_switch;
mod codecs;
// check: overlap
mod commit_sizes;
// check: consumer-protocol
mod commits;
mod compact_format;
mod config_check;
mod dead_letter_filters;
mod dead_letters;
mod deferred_keys;
// check: consumer-protocol
mod deploys;
// check: consumer-protocol
mod embedding;
mod empty_broker_list;
mod exit;
mod fetch_size;
mod footprint;
mod foreign_metadata;
// check: consumer-protocol
mod group;
mod group_sender;
mod harness;
// check: consumer-protocol
mod holes;
// check: consumer-protocol
mod hooks;
mod identity;
mod idle;
mod incidents;
mod keep_alive;
// check: overlap
mod keyed_state;
mod lag;
mod leader_epochs;
// check: consumer-protocol
// check: overlap
mod lease;
mod ledger;
mod log_gaps;
mod logins;
mod members;
mod metadata_limit;
mod metadata_loss;
mod new_partitions;
// check: consumer-protocol
// check: overlap
mod non_member;
mod oauth;
mod outputs;
// check: consumer-protocol
mod overlap;
mod ownership;
// check: consumer-protocol
mod park;
mod partial_failure;
mod passwords;
mod patterns;
// check: consumer-protocol
// check: overlap
mod producer_replacement;
mod reader;
mod readme;
mod replay_identity;
mod requests;
// check: consumer-protocol
mod required_topics;
// check: consumer-protocol
mod reset;
mod retention;
// check: consumer-protocol
mod rider_states;
// check: consumer-protocol
mod riders;
mod rollouts;
// check: consumer-protocol
mod shutdown;
mod slow_broker;
mod spare_members;
mod stages;
// check: consumer-protocol
mod start_offsets;
mod static_members;
mod status_page;
mod tenants;
mod testcontainers_example;
mod tls;
mod topics;
mod transaction_rejections;
// check: consumer-protocol
// check: overlap
mod transactional_ids;
// check: consumer-protocol
// check: overlap
mod transactions;
mod truncation;
mod unreachable_broker;
mod unread;
mod upgrade;

use std::time::Duration;

use keyway::CommitMode;

/// The timeout for one operation of a healthy engine.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

const COMMIT_MODES: [CommitMode; 2] = [
    CommitMode::Periodic(Duration::from_millis(50)),
    CommitMode::Transactional(Duration::from_millis(50)),
];

/// Runs the cases of a test at once, since each mostly waits for the broker.
fn in_parallel<T: Send>(cases: impl IntoIterator<Item = T>, test: impl Fn(T) + Sync) {
    std::thread::scope(|scope| {
        for case in cases {
            scope.spawn(|| test(case));
        }
    });
}

/// Returns true for half of all offsets. The choice is deterministic, and has no pattern that would compress.
fn pseudo_random_bit(offset: i64) -> bool {
    let mixed = (offset as u64)
        .wrapping_add(0x9e37_79b9_7f4a_7c15)
        .wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (mixed >> 40) & 1 == 1
}
