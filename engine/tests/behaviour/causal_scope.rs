//! The co-partitioned scope of causal delivery.

mod merge;

use std::time::Duration;

use keyway::causality::{CausalStop, HEADER};
use keyway::testing::TestCluster;
use keyway::{Builder, Causal, CommitMode, StopReason};

use super::causal::{base_builder, encode_causes, handle, output_cause_offset, started_records};
use super::cluster::{TestEngine, TestRecord};
use super::world::{SECOND, engine};

const MODES: [CommitMode; 2] = [
    CommitMode::Periodic(SECOND),
    CommitMode::Transactional(SECOND),
];

fn copartitioned() -> Builder {
    base_builder()
        .causal(Causal::default().copartitioned())
        .handler(handle)
}

/// Starts a member on two topics with two partitions. The first question of partition 0 never completes.
fn with_stuck_question(builder: Builder) -> TestEngine {
    let mut engine = engine(builder);
    engine.feed("questions", 0, "q", "stuck");
    for (topic, partition) in [("questions", 1), ("answers", 0), ("answers", 1)] {
        engine.feed(topic, partition, "k", "v");
    }
    engine.advance(SECOND);
    engine
}

fn answer(partition: i32) -> TestRecord {
    let causes = encode_causes(&[("questions", 0, 0)]);
    TestRecord::new("answers", partition)
        .key("a")
        .header(HEADER, causes)
}

#[test]
fn stuck_cause_blocks_only_its_number() {
    for mode in MODES {
        let mut engine = with_stuck_question(copartitioned().commit_mode(mode));
        engine
            .feed_record(answer(0))
            .feed_record(answer(1))
            .advance(5 * SECOND);
        let committed = |partition| engine.committed("answers", partition).map(|it| it.offset);
        assert_eq!([committed(0), committed(1)], [Some(1), Some(2)], "{mode:?}");
    }
}

#[test]
fn cause_out_of_scope_survives_a_crash() {
    for mode in MODES {
        let mut engine = with_stuck_question(copartitioned().commit_mode(mode));
        engine.revoke("questions", 0).revoke("answers", 0);
        engine.feed_record(answer(1)).advance(2 * SECOND);
        engine
            .crash()
            .feed("answers", 1, "b", "send")
            .advance(2 * SECOND);
        assert_eq!(output_cause_offset(&engine, "questions"), 0, "{mode:?}");
    }
}

#[test]
fn same_number_on_another_member_is_awaited() {
    let mut engine = with_stuck_question(copartitioned());
    engine.revoke("questions", 0);
    engine.feed_record(answer(0)).advance(60 * SECOND);
    assert!(!started_records(&engine).contains(&("answers".to_owned(), 1)));
}

#[test]
fn unequal_partition_counts_stop_the_start() {
    let mut cluster = TestCluster::new();
    cluster
        .create_topic("questions", 1)
        .create_topic("answers", 3);
    let engine = cluster
        .start(copartitioned())
        .expect("a valid configuration")
        .run();
    let Some(Err(StopReason::Causal(CausalStop::NotCopartitioned { topics }))) = engine.ended()
    else {
        panic!("{:?}", engine.ended());
    };
    assert_eq!(
        topics,
        [("questions".to_owned(), 1), ("answers".to_owned(), 3)]
    );
}

#[test]
fn unset_commit_interval_is_100_ms() {
    for (builder, commits) in [
        (copartitioned(), 20),
        (copartitioned().commit_interval(SECOND), 2),
    ] {
        let mut engine = with_stuck_question(builder);
        let mut offsets = Vec::new();
        for _ in 0..100 {
            engine
                .feed("answers", 1, "k", "v")
                .advance(Duration::from_millis(20));
            offsets.push(engine.committed("answers", 1).map(|it| it.offset));
        }
        offsets.dedup();
        assert!(offsets.len().abs_diff(commits) <= 1, "{offsets:?}");
    }
}
