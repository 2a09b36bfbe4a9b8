//! "External offsets".

use keyway::causality::TopicId;
use keyway::hooks::Preparation;
use keyway::{Builder, Reason, Record, StopReason};
use keyway_tests::wait;

use super::{Fixture, start};
use crate::TIMEOUT;

include!("snippets/start_of.rs");

/// The store has two records.
#[expect(clippy::unnecessary_wraps, reason = "a real store can fail")]
fn stored_offset(_topic: Option<TopicId>, _partition: i32) -> Result<Option<i64>, Reason> {
    Ok(Some(2))
}

/// Writes a transaction of two records and then two others, and deletes the offsets below `log_start`. The group's commit is behind
/// the marker.
fn run_after_retention(log_start: i64) -> Result<u64, StopReason> {
    let fixture = Fixture::new();
    let Fixture { cluster, name } = &fixture;
    cluster.produce_transaction(name, [(Some(0), Some("key"), "stored"); 2], true);
    cluster
        .commit_as_other_program(name, name, 0, 3, b"")
        .expect("a commit");
    fixture.produce(&["a", "b"]);
    cluster.delete_records(name, 0, log_start);
    let engine = start(
        service(fixture.builder())
            .handler(|_: &Record| ())
            .record_limit(2),
    );
    wait::until_ended(&engine, TIMEOUT).map(|report| report.records)
}

#[test]
fn deleted_marker_stops_nothing() {
    for log_start in [1, 3] {
        assert_eq!(run_after_retention(log_start).expect("no stop"), 2);
    }
}

#[test]
fn deleted_record_is_an_error() {
    let error = run_after_retention(4).expect_err("a lost record");
    assert!(error.to_string().contains("outside the log"), "{error}");
}
