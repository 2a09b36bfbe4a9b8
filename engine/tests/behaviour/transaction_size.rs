//! How much transactions may hold, and how the status shows that this limits the rate.

use keyway::{Builder, CommitMode, Output, Record};

use super::status_helpers::json_of;
use super::world::{SECOND, base_builder, engine};

#[test]
fn status_shows_the_size_limit() {
    for (records, is_limited) in [(2, false), (2_000, true)] {
        let builder = base_builder()
            .memory_budget(16 << 20)
            .commit_mode(CommitMode::Transactional(SECOND / 10));
        let mut engine = engine(builder.handler(|_: &Record| Output::to("out").value([0; 1_000])));
        engine
            .hold_commits(true)
            .feed_all("t", 0, vec![("a", ""); records]);
        let status = json_of(engine.advance(SECOND), "/status");
        assert_eq!(status["limits"]["transaction_limited"], is_limited);
        assert_eq!(
            status["waits"].to_string().contains("memory_budget"),
            is_limited
        );
        let status = json_of(engine.hold_commits(false).advance(5 * SECOND), "/status");
        assert_eq!(status["limits"]["transaction_limited"], false);
    }
}

/// Returns how many records are staged and how many bytes their outputs have, when commits stall after a first backlog.
fn staged_in_a_stall(configure: fn(Builder) -> Builder) -> (usize, usize) {
    let builder = configure(base_builder())
        .memory_budget(16 << 20)
        .commit_mode(CommitMode::Transactional(SECOND / 10));
    let mut engine = engine(builder.handler(|_: &Record| Output::to("out").value([0; 100])));
    for _ in 0..2 {
        engine.hold_commits(false).advance(5 * SECOND);
        assert_eq!(engine.status().staged, 0);
        engine
            .hold_commits(true)
            .feed_all("t", 0, vec![("a", [0; 100]); 6_000])
            .advance(SECOND);
    }
    let status = engine.status();
    (status.staged, status.output_bytes)
}

/// Without the loan, one partition buffers 1.5 MiB, or 2,500 of these records, and outputs have 1 MiB.
#[test]
fn transactions_borrow_the_share_of_large_records() {
    let (records, output_bytes) = staged_in_a_stall(|builder| builder);
    assert!(records > 4_000, "{records}");
    assert!(output_bytes < (3 << 19) + (1 << 16), "{output_bytes}");
}

#[test]
fn lowered_partition_buffer_borrows_nothing() {
    let (records, _) = staged_in_a_stall(|builder| builder.partition_buffer(1_000));
    assert_eq!(records, 1_000);
}
