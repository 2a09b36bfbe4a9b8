//! The problems listed in `Status::troubles`: each kind appears with its details, and disappears on recovery.

use keyway::{Circuit, CommitMode, DeadLetters, Exhausted, Failure, Outcome, Record, Retry};
use serde_json::json;

use super::status_helpers::{
    MINUTE, assert_json_contains, feed, json_of, problem_kinds, scripted_builder,
};
use super::world::{SECOND, base_builder, echo, engine};

#[test]
fn failing_key_is_listed_until_complete() {
    let retry = Retry::every(MINUTE).attempts(3, Exhausted::DeadLetter);
    let mut engine = engine(
        scripted_builder()
            .retry(retry)
            .dead_letters(DeadLetters::headers("dead"))
            .log_keys(true),
    );
    feed(
        &mut engine,
        &[
            ("bob", ""),
            ("ann", "fail"),
            ("bob", ""),
            ("ann", ""),
            ("bob", ""),
        ],
    );
    let status = json_of(engine.advance(21 * SECOND), "/status");
    assert_json_contains(
        &status["troubles"][0],
        json!({
            "kind": "key_fails", "level": "warn", "topic": "t", "partition": 0, "offset": 1, "key": "ann",
            "attempt": 1, "attempts": 3, "since_s": 20.0, "next_attempt_s": 40.0, "then": "dead_letter",
            "then_in_s": 100.0, "behind": 1, "error": "no address", "runbook": "a-key-fails",
        }),
    );
    assert_json_contains(
        &status["partitions"][0],
        json!({"committed": 1, "remaining": 2, "committed_lag": 4, "late_s": 0.0, "window": "fdwd"}),
    );
    // The record's next attempt is now in flight.
    let status = json_of(engine.advance(40 * SECOND + SECOND / 2), "/status");
    assert_json_contains(
        &status["troubles"][0],
        json!({"level": "bad", "key": "ann", "error": "no address", "next_attempt_s": null, "behind": 1}),
    );
    // The lane continues with the next record.
    assert_eq!(problem_kinds(engine.advance(62 * SECOND)), [""; 0]);
    assert_eq!((engine.dead_letters().len(), engine.running()), (1, 1));
}

#[test]
fn keys_are_opt_in_truncated_and_escaped() {
    let key = [b"secret\n\xff", &[b'x'; 200][..]].concat();
    for is_shown in [false, true] {
        let mut engine = engine(scripted_builder().log_keys(is_shown));
        let status = engine.feed("t", 0, &key, "fail").advance(MINUTE).status();
        let shown = format!("secret\\n\\xff{}..", "x".repeat(120));
        assert_eq!(
            status.troubles[0].key.as_deref(),
            is_shown.then_some(&*shown)
        );
        assert_eq!(format!("{status:?}").contains("secret"), is_shown);
        assert_eq!(
            engine.answer("GET", "/status").body.contains("secret"),
            is_shown
        );
        assert!(!engine.answer("GET", "/metrics").body.contains("secret"));
    }
}

#[test]
fn held_record_is_listed_until_revoke() {
    let mut engine =
        engine(scripted_builder().retry(Retry::every(SECOND).attempts(1, Exhausted::Hold)));
    feed(&mut engine, &[("ann", "fail")]);
    assert_eq!(problem_kinds(engine.advance(2 * SECOND)), ["on_hold"]);
    assert_eq!(
        problem_kinds(engine.revoke("t", 0).assign("t", 0).run()),
        [""; 0]
    );
}

#[test]
fn stuck_call_is_listed_and_not_time_lag() {
    let mut engine = engine(scripted_builder().defaults(|route| route.stuck_after(MINUTE)));
    feed(&mut engine, &[("ann", "hang"), ("ann", ""), ("bob", "")]);
    assert_eq!(engine.advance(5 * SECOND).status().late(), Some(5 * SECOND));
    feed(engine.advance(MINUTE), &[("bob", "")]);
    let status = json_of(engine.advance(SECOND / 2), "/status");
    assert_json_contains(
        &status["troubles"][0],
        json!({"kind": "call_hangs", "offset": 0, "behind": 1, "since_s": 65.5}),
    );
    assert_json_contains(
        &status["partitions"][0],
        json!({"late_s": 0.5, "window": "fwdr"}),
    );
}

#[test]
fn rejected_writes_are_listed() {
    for mode in [CommitMode::default(), CommitMode::Transactional(SECOND)] {
        let retry = Retry::every(10 * SECOND).attempts(3, Exhausted::DeadLetter);
        let builder = base_builder().commit_mode(mode).retry(retry).handler(echo);
        let mut engine = engine(builder.dead_letters(DeadLetters::headers("dead")));
        engine.refuse_outputs(true).refuse_dead_letters(true);
        engine.feed("t", 0, "ann", "").advance(16 * SECOND);
        assert_eq!(
            problem_kinds(&mut engine),
            ["outputs_refused", "key_fails"],
            "{mode:?}"
        );
        assert!(
            engine.status().troubles[1].lasting >= 14 * SECOND,
            "{mode:?}"
        );
        assert_eq!(
            problem_kinds(engine.advance(MINUTE)),
            ["dead_letters_blocked", "outputs_refused"],
            "{mode:?}"
        );
        engine.refuse_outputs(false).refuse_dead_letters(false);
        assert_eq!(
            problem_kinds(engine.feed("t", 0, "ann", "").advance(MINUTE)),
            [""; 0],
            "{mode:?}"
        );
    }
}

#[test]
fn open_breaker_fails_only_strict_probe() {
    let mut engine = engine(scripted_builder().circuit(Circuit::default()));
    engine.feed_all("t", 0, (0..50).map(|key| (key.to_string(), "fail")));
    assert_eq!(problem_kinds(engine.advance(3 * SECOND)), ["circuit_open"]);
    let status = json_of(&mut engine, "/status");
    assert_json_contains(
        &status["troubles"][0],
        json!({"error": "no address", "behind": 50}),
    );
    assert_eq!(status["events"][2]["what"], "circuit_opened");
    assert_eq!(engine.answer("GET", "/ready").status, 200);
    let strict = engine.answer("GET", "/ready?strict");
    assert!(
        strict.status == 503 && strict.body.starts_with("circuit_open: "),
        "{strict:?}"
    );
}

#[test]
fn falls_behind_only_while_lag_grows() {
    let mut engine = engine(scripted_builder());
    for _ in 0..110 {
        feed(&mut engine, &[("hot", ""); 3]);
        engine.advance(SECOND);
    }
    let trouble = &json_of(&mut engine, "/status")["troubles"][0];
    assert_json_contains(
        trouble,
        json!({"kind": "falls_behind", "partitions": [0], "behind": 220, "growth_per_s": 2.0}),
    );
    assert_eq!(
        problem_kinds(engine.advance(40 * SECOND)),
        ["falls_behind"],
        "hysteresis"
    );
    let status = json_of(engine.advance(80 * SECOND), "/status");
    assert_eq!(status["troubles"], json!([]));
    assert_json_contains(
        &status["verdict"],
        json!({"level": "warn", "cause": "backlog", "reason": "key_order"}),
    );
    assert_json_contains(
        &status["recent"],
        json!({"growth_per_s": -1.0, "catch_up_s": 100}),
    );
}

#[test]
fn problem_limit_does_not_hide_full_map() {
    let handler = |record: &Record| match (record.offset().pow(2) % 1_009).count_ones() % 2 {
        0 => Err("no"),
        _ => Ok(()),
    };
    let mut engine = engine(
        base_builder()
            .metadata_limit(52)
            .retry(Retry::every(60 * MINUTE))
            .handler(handler),
    );
    engine.feed_all("t", 0, (0..1_000).map(|key| (key.to_string(), "")));
    let status = engine.advance(2 * MINUTE).status();
    assert_eq!(problem_kinds(&mut engine)[98..], ["key_fails", "map_full"]);
    assert_eq!(99 + status.more_troubles, status.keys_failing());
}

#[test]
fn held_keys_do_not_hide_failing_key() {
    for held in [3_usize, 99, 100, 150] {
        let retry = Retry::every(MINUTE).attempts(2, Exhausted::Hold);
        let handler = |_: &Record| Err::<(), _>("no");
        let mut engine = engine(base_builder().retry(retry).handler(handler));
        engine.feed_all("t", 0, (0..held).map(|key| (key.to_string(), "")));
        assert_eq!(
            problem_kinds(engine.advance(5 * MINUTE)),
            vec!["on_hold"; usize::min(held, 100)]
        );
        engine.feed("t", 0, "ann", "").advance(20 * SECOND);
        let kinds = problem_kinds(&mut engine);
        assert_eq!(kinds[usize::min(held, 99)..], ["key_fails"], "{held}");
        assert_eq!(kinds.len() + engine.status().more_troubles, held + 1);
    }
}

#[test]
fn dead_letters_are_a_problem_by_their_share() {
    for mode in [CommitMode::default(), CommitMode::Transactional(SECOND)] {
        let builder = base_builder()
            .commit_mode(mode)
            .dead_letters(DeadLetters::headers("dead"));
        let mut engine = engine(builder.handler(reject_bad));
        let mut feed_minute = |bad_of_ten| {
            for second in 0..60 {
                engine
                    .feed(
                        "t",
                        0,
                        "key",
                        if second % 10 < bad_of_ten { "bad" } else { "" },
                    )
                    .advance(SECOND);
            }
            let troubles = engine.status().troubles.clone();
            troubles
                .first()
                .map(|trouble| (trouble.kind.name(), trouble.error.clone()))
        };
        assert_eq!(feed_minute(3), None, "{mode:?}");
        assert_eq!(
            feed_minute(8),
            Some(("dead_lettering", Some("rejected".to_owned()))),
            "{mode:?}"
        );
        assert_eq!(feed_minute(0), None, "{mode:?}");
    }
}

fn reject_bad(record: &Record) -> Outcome {
    match record.value() {
        Some(b"bad") => Outcome::Failed(Failure::dead_letter("rejected")),
        _ => Outcome::Done,
    }
}

#[test]
fn slow_series_of_dead_letters_stops_the_route() {
    let letters = DeadLetters::headers("dead")
        .at_most(100, MINUTE)
        .at_most_in_a_row(20);
    let mut engine = engine(base_builder().dead_letters(letters).handler(reject_bad));
    for key in 0..30 {
        engine.feed("t", 0, key.to_string(), "bad").advance(SECOND);
    }
    assert_eq!(engine.dead_letters().len(), 20);
    assert_eq!(
        problem_kinds(&mut engine),
        ["circuit_open", "dead_lettering"]
    );

    // One success shows that the records are at fault.
    engine.feed("t", 0, "good", "").advance(2 * MINUTE);
    assert_eq!((engine.dead_letters().len(), engine.buffered()), (30, 0));
}
