//! The values in an engine's own Prometheus text.

use keyway::{Circuit, CommitMode, DeadLetters, Exhausted, Outcome, Record, Retry};

use super::cluster::TestEngine;
use super::operator::{MINUTE, feed, obedient};
use super::world::{SECOND, echo, engine, wish};

/// Asserts that the text has these lines, which are given without `keyway_` and without quotes.
#[track_caller]
fn assert_shows(engine: &mut TestEngine, lines: &[&str]) {
    let text = engine.answer("GET", "/metrics").body.replace('"', "");
    for line in lines {
        let name = line.split(['{', ' ']).next().unwrap_or_default();
        let its: Vec<_> = text.lines().filter(|its| its.contains(name)).collect();
        assert!(
            its.contains(&&*format!("keyway_{line}")),
            "{line}: {its:#?}"
        );
    }
}

#[test]
fn counters_are_there_before_anything_has_happened() {
    assert_shows(
        &mut engine(obedient()),
        &[
            "dead_letters_total 0",
            "client_errors_total{kind=fatal} 0",
            "attempts_total{topic=t,outcome=panicked} 0",
            "commit_duration_seconds_count 0",
        ],
    );
}

#[test]
fn attempts_are_counted_and_timed_by_their_topic_and_outcome() {
    let mut engine = engine(
        obedient()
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
    assert_shows(
        engine.feed("u", 0, "a", "").advance(SECOND / 2),
        &[
            "calls_running{topic=t} 4",
            "lag_seconds{topic=t,partition=0} 0.5",
        ],
    );
    assert_shows(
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
fn failures_under_an_open_circuit_are_forgiven() {
    let mut engine = engine(
        obedient()
            .concurrency(30)
            .circuit(Circuit::default().of_last(10).at_least(10)),
    );
    engine.feed_all("t", 0, (0..30).map(|key| (key.to_string(), "fail")));
    assert_shows(
        engine.advance(2 * SECOND),
        &[
            "attempts_total{topic=t,outcome=forgiven} 21",
            "circuit_open{topic=t} 1",
            "calls_limit{topic=t} 30",
        ],
    );
}

#[test]
fn each_record_is_finished_in_one_way() {
    let handler = |record: &Record| match record.offset() {
        0 => Outcome::Skip,
        1 => Outcome::Failed("panicked: says the handler".into()),
        2 => Outcome::DeadLetter("no".into()),
        3..6 => echo(record).into(),
        _ => Outcome::Done,
    };
    for mode in [CommitMode::default(), CommitMode::Transactional(SECOND)] {
        let builder = wish()
            .commit_mode(mode)
            .retry(Retry::every(SECOND).attempts(1, Exhausted::Skip));
        let mut engine = engine(
            builder
                .dead_letters(DeadLetters::headers("dead"))
                .handler(handler),
        );
        engine.feed_all("t", 0, [("k", ""); 10]).run().status();
        assert_shows(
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
fn series_go_with_their_partition_and_later_with_a_matched_topic() {
    let mut engine = engine(wish().topic_pattern("^day.*").handler(|_: &Record| ()));
    let has =
        |engine: &mut TestEngine, label| engine.answer("GET", "/metrics").body.contains(label);
    assert!(has(engine.assign("day1", 7), "partition=\"7\""));
    // The next partition gets the slot, and must not get its counts.
    engine
        .feed("day1", 7, "k", "")
        .run()
        .revoke("day1", 7)
        .assign("t", 0);
    assert!(!has(&mut engine, "partition=\"7\""));
    assert_shows(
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
