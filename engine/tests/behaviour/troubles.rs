//! Troubles: each kind appears with its facts, and goes when it heals.

use keyway::{Circuit, CommitMode, DeadLetters, Exhausted, Record, Retry};
use serde_json::json;

use super::operator::{MINUTE, assert_has, feed, json_of, kinds, obedient};
use super::world::{SECOND, echo, engine, wish};

#[test]
fn a_failing_key_is_listed_with_what_waits_and_what_follows_until_it_is_complete() {
    let retry = Retry::every(MINUTE).attempts(3, Exhausted::DeadLetter);
    let mut engine = engine(
        obedient()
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
    assert_has(
        &status["troubles"][0],
        json!({
            "kind": "key_fails", "level": "warn", "topic": "t", "partition": 0, "offset": 1, "key": "ann",
            "attempt": 1, "attempts": 3, "since_s": 20.0, "next_attempt_s": 40.0, "then": "dead_letter",
            "then_in_s": 100.0, "behind": 1, "error": "no address", "runbook": "a-key-fails",
        }),
    );
    assert_has(
        &status["partitions"][0],
        json!({"committed": 1, "remaining": 2, "committed_lag": 4, "late_s": 0.0, "window": "fdwd"}),
    );
    // The record is at a worker now.
    let status = json_of(engine.advance(40 * SECOND + SECOND / 2), "/status");
    assert_has(
        &status["troubles"][0],
        json!({"level": "bad", "key": "ann", "error": "no address", "next_attempt_s": null, "behind": 1}),
    );
    // Its lane goes on with the next record.
    assert_eq!(kinds(engine.advance(62 * SECOND)), [""; 0]);
    assert_eq!((engine.dead_letters().len(), engine.running()), (1, 1));
}

#[test]
fn keys_are_shown_only_on_request_and_then_short_and_as_text() {
    let key = [b"secret\n\xff", &[b'x'; 200][..]].concat();
    for is_shown in [false, true] {
        let mut engine = engine(obedient().log_keys(is_shown));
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
fn a_record_on_hold_is_listed_until_its_partition_leaves() {
    let mut engine = engine(obedient().retry(Retry::every(SECOND).attempts(1, Exhausted::Hold)));
    feed(&mut engine, &[("ann", "fail")]);
    assert_eq!(kinds(engine.advance(2 * SECOND)), ["on_hold"]);
    assert_eq!(kinds(engine.revoke("t", 0).assign("t", 0).run()), [""; 0]);
}

#[test]
fn a_call_that_hangs_is_listed_and_makes_no_other_key_late() {
    let mut engine = engine(obedient().defaults(|route| route.stuck_after(MINUTE)));
    feed(&mut engine, &[("ann", "hang"), ("ann", ""), ("bob", "")]);
    assert_eq!(engine.advance(5 * SECOND).status().late(), Some(5 * SECOND));
    feed(engine.advance(MINUTE), &[("bob", "")]);
    let status = json_of(engine.advance(SECOND / 2), "/status");
    assert_has(
        &status["troubles"][0],
        json!({"kind": "call_hangs", "offset": 0, "behind": 1, "since_s": 65.5}),
    );
    assert_has(
        &status["partitions"][0],
        json!({"late_s": 0.5, "window": "fwdr"}),
    );
}

#[test]
fn refused_outputs_and_letters_are_listed_while_they_are_refused() {
    for mode in [CommitMode::default(), CommitMode::Transactional(SECOND)] {
        let retry = Retry::every(10 * SECOND).attempts(3, Exhausted::DeadLetter);
        let builder = wish().commit_mode(mode).retry(retry).handler(echo);
        let mut engine = engine(builder.dead_letters(DeadLetters::headers("dead")));
        engine.refuse_outputs(true).refuse_dead_letters(true);
        engine.feed("t", 0, "ann", "").advance(16 * SECOND);
        assert_eq!(
            kinds(&mut engine),
            ["outputs_refused", "key_fails"],
            "{mode:?}"
        );
        assert!(
            engine.status().troubles[1].lasting >= 14 * SECOND,
            "{mode:?}"
        );
        assert_eq!(
            kinds(engine.advance(MINUTE)),
            ["dead_letters_blocked", "outputs_refused"],
            "{mode:?}"
        );
        engine.refuse_outputs(false).refuse_dead_letters(false);
        assert_eq!(
            kinds(engine.feed("t", 0, "ann", "").advance(MINUTE)),
            [""; 0],
            "{mode:?}"
        );
    }
}

#[test]
fn an_open_circuit_stands_for_its_keys_and_fails_only_the_strict_probe() {
    let mut engine = engine(obedient().circuit(Circuit::default()));
    engine.feed_all("t", 0, (0..50).map(|key| (key.to_string(), "fail")));
    assert_eq!(kinds(engine.advance(3 * SECOND)), ["circuit_open"]);
    let status = json_of(&mut engine, "/status");
    assert_has(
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
fn a_partition_falls_behind_while_its_backlog_grows_and_not_while_it_shrinks() {
    let mut engine = engine(obedient());
    for _ in 0..50 {
        feed(&mut engine, &[("hot", ""); 3]);
        engine.advance(SECOND);
    }
    let trouble = &json_of(&mut engine, "/status")["troubles"][0];
    assert_has(
        trouble,
        json!({"kind": "falls_behind", "partitions": [0], "behind": 100, "growth_per_s": 2.0}),
    );
    assert_eq!(kinds(engine.advance(40 * SECOND)), [""; 0]);
    assert_eq!(engine.status().late(), Some(MINUTE));
}

#[test]
fn many_failing_keys_are_cut_to_a_hundred_and_do_not_hide_a_full_map() {
    let handler = |record: &Record| match (record.offset().pow(2) % 1_009).count_ones() % 2 {
        0 => Err("no"),
        _ => Ok(()),
    };
    let mut engine = engine(
        wish()
            .metadata_limit(128)
            .retry(Retry::every(60 * MINUTE))
            .handler(handler),
    );
    engine.feed_all("t", 0, (0..1_000).map(|key| (key.to_string(), "")));
    let status = engine.advance(2 * MINUTE).status();
    assert_eq!(kinds(&mut engine)[98..], ["key_fails", "map_full"]);
    assert_eq!(99 + status.more_troubles, status.keys_failing());
}
