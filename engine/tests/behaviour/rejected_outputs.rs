//! An output error is reported while a record waits because of it.

use keyway::testing::TestEngine;
use keyway::{CommitMode, DeadLetters, Exhausted, Retry};

use super::status_helpers::problem_kinds;
use super::world::{SECOND, base_builder, echo, engine};

/// Returns an engine for each commit mode, whose only record has had its output rejected.
fn rejecting(then: Exhausted) -> [TestEngine; 2] {
    [CommitMode::default(), CommitMode::Transactional(SECOND)].map(|mode| {
        let builder = base_builder()
            .commit_mode(mode)
            .retry(Retry::every(10 * SECOND).attempts(2, then))
            .dead_letters(DeadLetters::headers("dead"));
        let mut engine = engine(builder.handler(echo));
        engine.refuse_outputs(true).feed("t", 0, "a", "");
        assert_reported(engine.advance(5 * SECOND), true);
        engine
    })
}

#[track_caller]
fn assert_reported(engine: &mut TestEngine, expected: bool) {
    let status = engine.status();
    let is_listed = problem_kinds(engine).contains(&"outputs_refused");
    let reports = [
        is_listed,
        status.send_error.is_some(),
        !status.health.is_ready(),
    ];
    assert_eq!(reports, [expected; 3]);
}

#[test]
fn error_ends_with_its_record() {
    for then in [Exhausted::DeadLetter, Exhausted::Skip] {
        for mut engine in rejecting(then) {
            assert_reported(engine.advance(15 * SECOND), false);
            assert_reported(engine.feed("t", 0, "b", "").advance(5 * SECOND), true);
        }
    }
}

#[test]
fn error_ends_with_its_assignment() {
    for mut engine in rejecting(Exhausted::Hold) {
        engine.assign("t", 1).revoke("t", 0);
        assert_reported(engine.advance(SECOND), false);
    }
}

#[test]
fn error_stays_while_any_record_waits() {
    for mut engine in rejecting(Exhausted::Hold) {
        engine.feed("t", 1, "b", "").advance(30 * SECOND);
        assert_reported(engine.revoke("t", 1).advance(30 * SECOND), true);
    }
}

#[test]
fn error_stays_while_its_key_is_deferred() {
    let builder = base_builder().defer_keys(true).partition_buffer(10);
    let mut engine = engine(builder.retry(Retry::every(100 * SECOND)).handler(echo));
    engine.refuse_outputs(true);
    engine.feed_all("t", 0, (0..500).map(|_| ("a", "")));
    assert_reported(engine.advance(60 * SECOND), true);
    assert!(engine.status().partitions[0].deferred.is_some());
}
