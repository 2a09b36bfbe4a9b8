//! The values in an engine's built-in Prometheus output.

use keyway::{Circuit, CommitMode, DeadLetters, Exhausted, Failure, Outcome, Record, Retry};

use super::cluster::TestEngine;
use super::status_helpers::{MINUTE, feed, scripted_builder};
use super::world::{SECOND, base_builder, echo, engine};

/// Asserts that the `/metrics` response contains `lines`, which are given without the `keyway_` prefix and without
/// quotes.
#[track_caller]
fn assert_metrics_contain(engine: &mut TestEngine, lines: &[&str]) {
    let text = engine.answer("GET", "/metrics").body.replace('"', "");
    for line in lines {
        let name = line.split(['{', ' ']).next().unwrap_or_default();
        let matching: Vec<_> = text
            .lines()
            .filter(|matching| matching.contains(name))
            .collect();
        assert!(
            matching.contains(&&*format!("keyway_{line}")),
            "{line}: {matching:#?}"
        );
    }
}

#[test]
fn counters_start_at_zero() {
    assert_metrics_contain(
        &mut engine(scripted_builder()),
        &[
            "dead_letters_total 0",
            "client_errors_total{kind=fatal} 0",
            "attempts_total{topic=t,outcome=panicked} 0",
            "commit_duration_seconds_count 0",
        ],
    );
}

#[test]
fn attempts_are_counted_by_topic_and_outcome() {
    let mut engine = engine(
        scripted_builder()
            .topics(["u"])
            .defaults(|route| route.timeout(3 * SECOND)),
    );
    feed(
        &mut engine,
        &[
            ("a", ""),
            ("a", ""),
            ("b", "fail"),
            ("b", ""),
            ("c", "hang"),
            ("d", "panic"),
        ],
    );
    assert_metrics_contain(
        engine.feed("u", 0, "a", "").advance(SECOND / 2),
        &[
            "calls_running{topic=t} 4",
            "lag_seconds{topic=t,partition=0} 0.5",
        ],
    );
    assert_metrics_contain(
        engine.advance(10 * SECOND),
        &[
            "attempts_total{topic=t,outcome=done} 2",
            "attempts_total{topic=t,outcome=failed} 1",
            "attempts_total{topic=t,outcome=timed_out} 1",
            "attempts_total{topic=t,outcome=panicked} 1",
            "attempts_total{topic=u,outcome=done} 1",
            "attempt_duration_seconds_bucket{topic=t,le=0.75} 0",
            "attempt_duration_seconds_bucket{topic=t,le=1} 4",
            "attempt_duration_seconds_sum{topic=t} 7",
            "attempt_duration_seconds_count{topic=u} 1",
            "record_age_seconds_sum{topic=t} 3",
            "record_age_seconds_count{topic=u} 0",
            "keys_failing{topic=t} 3",
            "oldest_failure_seconds{topic=t} 9.5",
            "records_behind_failures{topic=t} 1",
            "committed_lag_offsets{topic=t,partition=0} 4",
        ],
    );
}

#[test]
fn open_breaker_failures_are_not_counted() {
    let mut engine = engine(
        scripted_builder()
            .concurrency(30)
            .circuit(Circuit::default().of_last(10).at_least(10)),
    );
    engine.feed_all("t", 0, (0..9).map(|key| (key.to_string(), "fail")));
    engine.advance(SECOND);
    // The first of these opens the breaker.
    engine.feed_all("t", 0, (9..30).map(|key| (key.to_string(), "fail")));
    assert_metrics_contain(
        engine.advance(2 * SECOND),
        &[
            "attempts_total{topic=t,outcome=failed} 9",
            "attempts_total{topic=t,outcome=forgiven} 21",
            "circuit_open{topic=t} 1",
            "calls_limit{topic=t} 30",
        ],
    );
}

#[test]
fn each_record_has_one_finish_label() {
    let handler = |record: &Record| match record.offset() {
        0 => Outcome::Skip,
        1 => Outcome::Failed("panicked: says the handler".into()),
        2 => Outcome::Failed(Failure::dead_letter("no")),
        3..6 => echo(record).into(),
        _ => Outcome::Done,
    };
    for mode in [CommitMode::default(), CommitMode::Transactional(SECOND)] {
        let builder = base_builder()
            .commit_mode(mode)
            .retry(Retry::every(SECOND).attempts(1, Exhausted::Skip));
        let mut engine = engine(
            builder
                .dead_letters(DeadLetters::headers("dead"))
                .handler(handler),
        );
        engine.feed_all("t", 0, [("k", ""); 10]).run().status();
        assert_metrics_contain(
            engine.advance(5 * SECOND),
            &[
                "records_finished_total{topic=t,how=dead_letter} 1",
                "records_finished_total{topic=t,how=skipped} 2",
                "records_finished_total{topic=t,how=sent} 3",
                "records_finished_total{topic=t,how=handled} 4",
                "attempts_total{topic=t,outcome=done} 8",
                "attempts_total{topic=t,outcome=failed} 2",
            ],
        );
    }
}

#[test]
fn series_are_removed_with_partition_or_topic() {
    let mut engine = engine(
        base_builder()
            .topic_pattern("^day.*")
            .handler(|_: &Record| ()),
    );
    let has =
        |engine: &mut TestEngine, label| engine.answer("GET", "/metrics").body.contains(label);
    assert!(has(engine.assign("day1", 7), "partition=\"7\""));
    // The next assigned partition reuses the revoked partition's internal index, and must not inherit its counters.
    engine
        .feed("day1", 7, "k", "")
        .run()
        .revoke("day1", 7)
        .assign("t", 0);
    assert!(!has(&mut engine, "partition=\"7\""));
    assert_metrics_contain(
        &mut engine,
        &[
            "attempts_total{topic=day1,outcome=done} 1",
            "rebalances_total{event=revoked} 1",
            "revoke_duration_seconds_count 1",
        ],
    );
    assert!(!has(engine.revoke("t", 0).advance(11 * MINUTE), "day1"));
    assert!(has(&mut engine, "topic=\"t\""));
}
