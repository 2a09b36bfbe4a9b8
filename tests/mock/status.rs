//! The status, the log and operator interventions.
//!
//! Needs the wall clock, except for one test: worker threads report their own calls and timings.

use std::time::Duration;

use keyway::testing::{MockFault, MockRequest, TestEngine};
use keyway::{
    Builder, ClientConfig, DeadLetters, Intervention, InterventionError, Keyway, Record, RecordId,
    Retry, TroubleKind,
};
use keyway_tests::{count, telemetry, wait};

use crate::world::{Gate, WAIT_TIMEOUT, World};

const HOUR: Duration = Duration::from_secs(3600);

fn fail_first_record(record: &Record) -> Result<(), &'static str> {
    (record.offset() > 0).then_some(()).ok_or("no address")
}

#[test]
fn interventions_and_timings_on_all_workers() {
    let kinds: [fn(Builder) -> Builder; 3] = [
        |builder| builder.handler(fail_first_record),
        |builder| builder.cpu_handler(fail_first_record),
        |builder| builder.async_handler(|record: Record| async move { fail_first_record(&record) }),
    ];
    let first = RecordId {
        topic: "t".into(),
        partition: 0,
        offset: 0,
    };
    for kind in kinds {
        let world = World::of(1);
        world.broker.create_topic("dead", 1).expect("a topic");
        world.produce(1_000, 10);
        let run = world.start(|builder| {
            kind(builder)
                .retry(Retry::every(HOUR))
                .dead_letters(DeadLetters::headers("dead"))
        });
        run.until_status("the other keys", |status| {
            count::exactly(status.completed, 900) && status.failed == 1 && status.running == 0
        });
        assert_eq!(run.status().troubles[0].behind, Some(99));
        assert_eq!(run.status().late(), Some(Duration::ZERO));
        assert_eq!(run.engine.retry_now(&first), Ok(Intervention::Retried));
        run.until_status("another attempt", |status| {
            count::exactly(status.troubles[0].attempt, 2) && status.running == 0
        });
        assert_eq!(run.engine.give_up(&first), Ok(Intervention::DeadLetter));
        world.until_committed(1_000);
        wait::until("the times of all calls and records", WAIT_TIMEOUT, || {
            let text = run.engine.answer("GET", "/metrics").body;
            let lines = [
                "attempt_duration_seconds_count{topic=\"t\"} 1001\n",
                "record_age_seconds_count{topic=\"t\"} 1000\n",
            ];
            lines.iter().all(|line| text.contains(line)).then_some(())
        });
        run.engine.stop(WAIT_TIMEOUT);
        run.end().expect("a requested stop");
        assert_eq!(run.status().troubles, []);
        assert_eq!(run.engine.give_up(&first), Err(InterventionError::Ended));
    }
}

#[test]
fn time_lag_excludes_stuck_calls() {
    for (stuck_after, window) in [(HOUR, "rww"), (Duration::from_millis(100), "fww")] {
        let (world, gate) = (World::of(1), Gate::default());
        world.produce(3, 1);
        let run = world.start(|builder| {
            let gate = gate.clone();
            builder
                .defaults(|route| route.stuck_after(stuck_after))
                .handler(move |_: &Record| gate.pass())
        });
        run.until_status(window, |status| {
            let is_late = status.late() > Some(Duration::ZERO);
            is_late == (stuck_after == HOUR)
                && status
                    .partitions
                    .iter()
                    .any(|part| part.window.cells() == window)
        });
        gate.open();
        run.stop();
    }
}

#[test]
fn commit_acl_error_fails_readiness() {
    let world = World::filled(1);
    world
        .broker
        .fail_requests(MockRequest::OffsetCommit, &[MockFault::TopicDenied; 1_000]);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    run.until_status("an authorization error", |status| {
        status
            .troubles
            .iter()
            .any(|trouble| trouble.kind == TroubleKind::Denied)
    });
    let answer = run.engine.answer("GET", "/ready");
    assert!(
        answer.status == 503 && answer.body.contains("commit-denied"),
        "{answer:?}"
    );
}

#[test]
fn ongoing_failure_logs_every_five_minutes() {
    telemetry::keep();
    for (topic, shows_keys) in [("lasts-with-key", true), ("lasts-without", false)] {
        let builder = Keyway::builder(ClientConfig::new())
            .group("g")
            .topics([topic])
            .log_keys(shows_keys);
        let builder = builder
            .retry(Retry::every(HOUR))
            .dead_letters(DeadLetters::headers("dead"));
        let mut engine =
            TestEngine::new(builder.handler(fail_first_record)).expect("a valid configuration");
        engine.feed(topic, 0, "customer-17", "");
        for _ in 0..12 {
            engine.advance(HOUR / 60);
        }
        let first = RecordId {
            topic: topic.into(),
            partition: 0,
            offset: 0,
        };
        engine.give_up(&first).expect("the record is failing");
        engine.run();
        let key = if shows_keys {
            "key=\"customer-17\""
        } else {
            ""
        };
        let fields = format!("topic=\"{topic}\" partition={topic}-0 offset=0 {key}");
        for (words, anchor, lines) in [
            ("an attempt has failed", "a-key-fails", 1),
            ("ongoing problem: a key is failing", "a-key-fails", 2),
            ("became a dead letter", "dead-letters", 1),
        ] {
            let logged_lines =
                telemetry::logged(&["WARN", words, &fields, &format!("runbook=\"{anchor}\"")]);
            assert_eq!(
                logged_lines.len(),
                lines,
                "{:#?}",
                telemetry::logged(&[topic])
            );
        }
        assert_eq!(
            telemetry::logged(&[topic, "customer-17"]).is_empty(),
            !shows_keys
        );
    }
}
