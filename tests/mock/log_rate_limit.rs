//! The log rate limit: a dependency that is down is reported without flooding the log.
//!
//! Needs the wall clock, except for one test: the lines come from worker and producer threads.

use std::time::Duration;

use keyway::testing::{MockFault, MockRequest, TestEngine};
use keyway::{ClientConfig, DeadLetters, Exhausted, Failure, Keyway, Output, Record, Retry};
use keyway_tests::{count, telemetry, wait};

use crate::world::{WAIT_TIMEOUT, World};

fn count_log_lines(level: &str, words: &str, topic: &str) -> usize {
    telemetry::logged(&[level, words, topic]).len()
}

/// Regression test: without the log rate limit, each attempt would log a WARN.
#[test]
fn failures_log_ten_times_then_summaries() {
    telemetry::keep();
    let world = World::of(1);
    world.broker.create_topic("flooded", 1).expect("a topic");
    let records = (0..200).map(|n| (0, Some(n.to_string()), n.to_string()));
    world.produce_to("flooded", records);
    let run = world.start(|builder| {
        builder
            .topics(["flooded"])
            .retry(Retry::every(Duration::from_millis(20)))
            .handler(|_: &Record| Err::<(), _>("connection refused by the ledger"))
    });
    let logged_lines = || telemetry::logged(&["WARN", "attempts fail", r#"topic="flooded""#]);
    wait::until("a summary before the stop", WAIT_TIMEOUT, || {
        logged_lines().pop()
    });
    let before = logged_lines().len();
    run.until_status("more failures", {
        let failed = run.status().failed;
        move |status| count::more_than(status.failed, failed + 100)
    });
    let failed = run.status().failed;
    run.stop();
    let attempt = "an attempt has failed";
    assert_eq!(count_log_lines("WARN", attempt, "partition=flooded-0"), 10);
    assert!(count_log_lines("DEBUG", attempt, "partition=flooded-0") as u64 >= failed - 10);
    let summaries = logged_lines();
    assert!(
        summaries.len() > before,
        "suppressed lines are summarized at shutdown"
    );
    let latest = |line: &String| line.contains(r#"latest="connection refused by the ledger""#);
    assert!(summaries.iter().all(latest), "{summaries:?}");
}

/// Triggers every warning that a single record can cause, on the test clock.
#[test]
fn skipped_and_held_records_are_summarized() {
    telemetry::keep();
    let cases = [
        (
            Exhausted::Skip,
            "skipped-many",
            "is skipped: its last attempt",
            "are skipped",
        ),
        (
            Exhausted::Hold,
            "held-many",
            "on hold: it stays",
            "are on hold",
        ),
    ];
    for (then, topic, each, summary) in cases {
        let builder = Keyway::builder(ClientConfig::new())
            .group("g")
            .topics([topic])
            .retry(Retry::every(Duration::from_secs(1)).attempts(1, then))
            .dead_letters(DeadLetters::headers("dead"))
            .handler(|_: &Record| -> Result<(), Failure> { Err("no such account")? });
        let mut engine = TestEngine::new(builder).expect("a valid configuration");
        for number in 0..500 {
            engine.feed(topic, 0, number.to_string(), "v");
        }
        engine.run();
        let logged_lines = |words: &str| telemetry::logged(&[words, topic]);
        let at_debug =
            |lines: &[String]| lines.iter().filter(|line| line.contains("DEBUG")).count();
        for words in [each, "an attempt has failed"] {
            let lines = logged_lines(words);
            assert_eq!((lines.len(), at_debug(&lines)), (500, 490), "{words}");
        }
        assert_eq!(logged_lines(summary).len(), 0);
        engine.advance(Duration::from_secs(11));
        let summaries = logged_lines(summary);
        assert_eq!(summaries.len(), 1);
        assert!(summaries[0].contains("more=490"), "{summaries:?}");
    }
}

/// Regression test: if outputs and dead letters shared one log rate limit per error code, the dead letter's error would
/// be logged ten seconds late.
#[test]
fn output_errors_do_not_suppress_dlq_errors() {
    telemetry::keep();
    let world = World::filled(1);
    for topic in ["unsent", "unsent.dead"] {
        world.broker.create_topic(topic, 1).expect("a topic");
    }
    let faults = [MockFault::TopicDenied; 1_000];
    world.broker.fail_requests(MockRequest::Produce, &faults);
    let run = world.start(|builder| {
        let retry = Retry::every(Duration::from_millis(1)).attempts(1, Exhausted::DeadLetter);
        builder
            .retry(retry)
            .dead_letters(DeadLetters::headers("unsent.dead"))
            .handler(|record: &Record| Output::copy_of(record, "unsent"))
    });
    run.until_status("a rejected dead letter", |status| {
        status.dead_letters_waiting > 0
    });
    run.stop();
    assert_eq!(
        count_log_lines("WARN", "outputs can't be sent", r#""unsent""#),
        1
    );
    assert!(
        count_log_lines(
            "ERROR",
            "a dead letter can't be written",
            r#""unsent.dead""#
        ) > 0
    );
}

#[test]
fn dead_letters_are_summarized_at_shutdown() {
    telemetry::keep();
    let world = World::of(1);
    for topic in ["lettered", "lettered.dead"] {
        world.broker.create_topic(topic, 1).expect("a topic");
    }
    let records = (0..200).map(|n| (0, Some(n.to_string()), n.to_string()));
    world.produce_to("lettered", records);
    let run = world.start(|builder| {
        builder
            .topics(["lettered"])
            .dead_letters(DeadLetters::headers("lettered.dead"))
            .handler(|_: &Record| Err::<(), _>(Failure::dead_letter("no such account")))
    });
    run.until_status("all dead letters", |status| {
        count::exactly(status.dead_letters, 200)
    });
    run.stop();
    let letters = "a dead letter: no further attempt";
    assert_eq!(count_log_lines("WARN", letters, "lettered-0"), 10);
    assert_eq!(count_log_lines("DEBUG", letters, "lettered-0"), 190);
    let logged_lines = telemetry::logged(&["become dead letters", r#"topic="lettered""#]);
    // There are several summaries if writing the dead letters was slow.
    let more = logged_lines.iter().filter_map(|line| {
        let number = line.split_once("more=")?.1.split(' ').next()?;
        number.parse::<u64>().ok()
    });
    assert_eq!(more.sum::<u64>(), 190, "{logged_lines:?}");
}
