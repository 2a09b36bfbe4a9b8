//! A key ends on its newest record, in every mode.

use keyway::testing::{TestCluster, TestEngine, TestRecord};
use keyway::{
    Builder, CommitMode, DeadLetters, Exhausted, Failure, Outcome, Output, Record, Retry,
};

use super::world::{EitherHandler, SECOND, base_builder, engine};

fn handle(record: &Record) -> Outcome {
    match record.value() {
        Some(b"create") => Output::to("out").key_of(record).into(),
        Some(b"invalid") => Outcome::Failed(Failure::dead_letter("invalid")),
        _ => Outcome::Done,
    }
}

fn in_each_mode(configure: fn(Builder) -> Builder, test: impl Fn(&mut TestEngine, &str)) {
    for mode in ["waiting", "running ahead", "transactional"] {
        for has_batches in [false, true] {
            let builder = configure(base_builder().retry(Retry::every(2 * SECOND)));
            let builder = if has_batches {
                builder
                    .batch_handler(|records: Vec<Record>| {
                        Vec::from_iter(records.iter().map(handle))
                    })
                    .batch_same_lane(true)
            } else {
                builder.either_handler(handle)
            };
            let builder = match mode {
                "waiting" => builder.prepare(|_, preparation| preparation.ready()),
                "transactional" => builder.commit_mode(CommitMode::Transactional(SECOND / 10)),
                _ => builder,
            };
            let mut engine = engine(builder);
            // Keys run ahead only once their topic has acknowledged an output.
            let first = TestRecord::new("t", 0).key("first").value("create");
            engine
                .feed_record(first.timestamp(TestCluster::new().wall_millis()))
                .advance(SECOND / 4);
            test(&mut engine, &format!("{mode}, batches: {has_batches}"));
        }
    }
}

#[test]
fn success_reruns_behind_a_rejected_output() {
    in_each_mode(
        |builder| builder,
        |engine, mode| {
            engine.refuse_outputs(true);
            engine.feed_all(
                "t",
                0,
                [
                    ("a", "create"),
                    ("a", "update"),
                    ("a", "delete"),
                    ("b", "delete"),
                ],
            );
            assert_eq!(engine.advance(5 * SECOND).status().completed, 2, "{mode}");
            engine.refuse_outputs(false).advance(60 * SECOND);
            assert!(engine.order_of("a").ends_with(&[1, 2, 3]), "{mode}");
            assert_eq!(engine.order_of("b"), [4], "{mode}");
            let status = engine.status();
            assert_eq!((status.completed, status.sent), (5, 2), "{mode}");
        },
    );
}

#[test]
fn nothing_reruns_behind_accepted_outputs() {
    in_each_mode(
        |builder| builder,
        |engine, mode| {
            engine.feed_all(
                "t",
                0,
                ["create", "delete", "create", "delete"].map(|value| ("a", value)),
            );
            let status = engine.advance(5 * SECOND).status();
            assert_eq!((status.completed, status.sent), (5, 3), "{mode}");
            assert_eq!(engine.order_of("a"), [1, 2, 3, 4], "{mode}");
        },
    );
}

#[test]
fn success_waits_for_an_earlier_dead_letter() {
    in_each_mode(
        |builder| builder.dead_letters(DeadLetters::headers("dead")),
        |engine, mode| {
            engine.refuse_dead_letters(true);
            engine.feed_all("t", 0, [("a", "invalid"), ("a", "delete")]);
            assert_eq!(engine.advance(5 * SECOND).status().completed, 1, "{mode}");
            engine.refuse_dead_letters(false).advance(120 * SECOND);
            assert_eq!(engine.status().completed, 3, "{mode}");
        },
    );
}

#[test]
fn rerun_does_not_expire() {
    in_each_mode(
        |builder| builder.expire_after(SECOND, Exhausted::Skip),
        |engine, mode| {
            engine.refuse_outputs(true);
            for value in ["create", "delete"] {
                let record = TestRecord::new("t", 0).key("a").value(value);
                engine.feed_record(record.timestamp(TestCluster::new().wall_millis()));
            }
            engine.advance(60 * SECOND);
            let calls = engine.order_of("a");
            assert!(calls == [1] || calls == [1, 2, 2], "{mode}: {calls:?}");
        },
    );
}

#[test]
fn failed_rerun_expires() {
    in_each_mode(
        |builder| builder.expire_after(SECOND, Exhausted::Skip),
        |engine, mode| {
            engine.refuse_outputs(true);
            for value in ["create", "create"] {
                let record = TestRecord::new("t", 0).key("a").value(value);
                engine.feed_record(record.timestamp(TestCluster::new().wall_millis()));
            }
            engine.advance(60 * SECOND);
            assert_eq!(engine.status().completed, 3, "{mode}");
        },
    );
}
