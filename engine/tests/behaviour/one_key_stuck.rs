//! `keyway_one_key_stuck` suppresses the page for a bad verdict only if one key is all that is wrong.

use keyway::causality::HEADER;
use keyway::testing::TestEngine;
use keyway::{Causal, CommitMode, Exhausted, Ordering, Record, Retry};

use super::status_helpers::{MINUTE, metric, problem_kinds};
use super::world::{SECOND, base_builder, echo, engine};

fn retry_and_hold() -> [Retry; 2] {
    [
        Retry::every(10 * SECOND),
        Retry::every(SECOND).attempts(2, Exhausted::Hold),
    ]
}

/// Asserts that the verdict is bad with one failing key, and returns true if `KeywayMemberUnhealthy` applies.
#[track_caller]
fn pages(engine: &mut TestEngine) -> bool {
    assert_eq!(engine.status().keys_failing(), 1);
    assert_eq!(metric(engine, "keyway_severity"), 2.0);
    metric(engine, "keyway_one_key_stuck") == 0.0
}

#[test]
fn blocked_partition_pages() {
    let handler = |record: &Record| match record.key() {
        Some(b"bad") => Err("500"),
        _ => Ok(()),
    };
    for retry in retry_and_hold() {
        let small = || base_builder().partition_buffer(100);
        for (case, builder, records, is_blocked) in [
            ("key order", small(), 5, false),
            ("deferred key", small(), 2_000, false),
            ("full buffer", small().defer_keys(false), 2_000, true),
            (
                "partition order",
                small().ordering(Ordering::Partition),
                5,
                true,
            ),
        ] {
            let mut engine = engine(builder.retry(retry).handler(handler));
            engine.feed_all("t", 0, (0..records).map(|_| ("bad", "")));
            // The second partition keeps the member from stalling.
            for _ in 0..24 {
                engine.feed("t", 0, "ann", "").feed("t", 1, "bob", "");
                _ = engine.advance(5 * SECOND).status();
            }
            assert_eq!(pages(&mut engine), is_blocked, "{case}, {retry:?}");
        }
    }
}

#[test]
fn one_invalid_output_does_not_page() {
    let with_reserved_header = |record: &Record| echo(record).header(HEADER, "mine");
    for mode in [CommitMode::Synchronous, CommitMode::Transactional(SECOND)] {
        for retry in retry_and_hold() {
            let builder = base_builder().causal(Causal::default()).commit_mode(mode);
            let mut engine = engine(builder.retry(retry).handler(with_reserved_header));
            engine.feed("t", 0, "ann", "").advance(2 * MINUTE);
            assert_eq!(problem_kinds(&mut engine)[0], "outputs_refused");
            assert!(!pages(&mut engine), "{mode:?}, {retry:?}");
        }
    }
}

#[test]
fn missing_output_topic_pages() {
    let mut engine = engine(base_builder().handler(echo));
    engine.refuse_outputs(true).feed("t", 0, "ann", "");
    assert!(pages(engine.advance(2 * MINUTE)));
}
