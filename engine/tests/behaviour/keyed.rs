//! Per-key state, whose changes take effect only when the record completes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use keyway::decode::Utf8;
use keyway::testing::TestRecord;
use keyway::{
    BuildError, Builder, CommitMode, DeadLetters, Exhausted, Failure, Ordering, Outcome, Output,
    Record, Retry,
};

use super::world::{SECOND, base_builder, engine, output_values};

const COMMIT_MODES: [CommitMode; 2] = [
    CommitMode::Periodic(SECOND),
    CommitMode::Transactional(SECOND),
];

/// Appends the record's offset to the key's state and sends the state as an output. The record's value can select
/// another outcome.
fn append(seen: &mut String, record: &Record) -> Result<Outcome, Failure> {
    *seen += &record.offset().to_string();
    Ok(match (&*record.value_as(Utf8)?, record.attempt()) {
        ("fail", 1) => return Err("once".into()),
        ("panic", 1) => panic!("once"),
        ("skip", _) => Outcome::Skip,
        ("dead", _) => Outcome::Failed(Failure::dead_letter("no")),
        ("quiet", _) => Outcome::Done,
        (kind, _) => Output::to("out").value(&**seen).header("kind", kind).into(),
    })
}

fn appending_builder(mode: CommitMode) -> Builder {
    let builder = base_builder().commit_mode(mode).retry_delay(SECOND);
    let builder = builder.dead_letters(DeadLetters::headers("dead"));
    builder.keyed(|_| Ok(String::new()), append)
}

fn records_of_one_key(values: &str) -> impl Iterator<Item = (&str, &str)> {
    values.split(' ').map(|value| ("k", value))
}

#[test]
fn only_done_records_change_state() {
    for mode in COMMIT_MODES {
        let mut engine = engine(appending_builder(mode));
        engine.feed_all(
            "t",
            0,
            records_of_one_key("fail panic skip dead quiet send"),
        );
        engine.advance(9 * SECOND).feed("t", 0, "other", "");
        assert_eq!(
            output_values(engine.advance(2 * SECOND)),
            ["0", "01", "0145", "6"]
        );
    }
}

#[test]
fn rejected_output_updates_state_once() {
    for mode in COMMIT_MODES {
        let mut engine = engine(appending_builder(mode));
        engine.feed_all("t", 0, records_of_one_key("quiet send quiet send"));
        engine.refuse_outputs(true).advance(9 * SECOND);
        engine.refuse_outputs(false).advance(60 * SECOND);
        assert_eq!(output_values(&engine), ["01", "0123"], "{mode:?}");
    }
}

#[test]
fn exhausted_record_leaves_state_unchanged() {
    for mode in COMMIT_MODES {
        for then in [Exhausted::DeadLetter, Exhausted::Skip] {
            let mut engine =
                engine(appending_builder(mode).retry(Retry::every(SECOND).attempts(2, then)));
            engine.refuse_outputs_where(|output| output.header("kind") == Some("refused"));
            engine.feed_all("t", 0, records_of_one_key("send refused quiet send"));
            assert_eq!(
                output_values(engine.advance(60 * SECOND)),
                ["0", "023"],
                "{mode:?}"
            );
        }
    }
}

#[test]
fn aborted_transactions_count_nothing_twice() {
    let mut engine = engine(appending_builder(COMMIT_MODES[1]));
    engine.abort_transactions(3);
    for _ in 0..2 {
        engine
            .feed_all("t", 0, records_of_one_key("quiet send"))
            .advance(SECOND);
    }
    assert_eq!(output_values(engine.advance(60 * SECOND)), ["01", "0123"]);
}

#[test]
fn state_is_dropped_with_its_assignment() {
    let mut engine = engine(appending_builder(COMMIT_MODES[0]));
    engine
        .feed("t", 0, "k", "")
        .run()
        .feed("t", 1, "k", "")
        .run();
    engine
        .revoke("t", 0)
        .assign("t", 0)
        .feed("t", 0, "k", "")
        .run();
    engine.feed("t", 1, "k", "").advance(2 * SECOND);
    engine
        .lose("t", 1)
        .run()
        .assign("t", 1)
        .feed("t", 1, "k", "");
    engine
        .advance(2 * SECOND)
        .crash()
        .feed("t", 0, "k", "")
        .run();
    assert_eq!(output_values(&engine), ["0", "0", "1", "01", "2", "2"]);
}

#[test]
fn old_versions_are_dropped() {
    for (mode, uncommitted) in COMMIT_MODES.into_iter().zip([1, 100]) {
        let state = Arc::new(());
        let (weak, copies) = (Arc::downgrade(&state), || Arc::strong_count(&state) - 1);
        let builder = base_builder().keyed(move |_| Ok(weak.upgrade()), |_, _| ());
        let mut engine = engine(builder.commit_mode(mode));
        engine.feed_all("t", 0, [("k", ""); 100]).run();
        assert!(copies() <= 1 + uncommitted, "{}", copies());
        engine.advance(2 * SECOND);
        assert_eq!(copies(), 1);
        engine.revoke("t", 0);
        assert_eq!(copies(), 0);
    }
}

#[test]
fn load_is_retried_and_needs_a_key() {
    let loads = AtomicUsize::new(0);
    let load = move |_: &Record| match loads.fetch_add(1, Relaxed) {
        0 => Err("no store".into()),
        number => Ok(format!("load {number}: ")),
    };
    let mut engine = engine(base_builder().keyed(load, append));
    engine.feed_all("t", 0, records_of_one_key("skip send"));
    engine.feed_record(TestRecord::new("t", 0).value(""));
    assert_eq!(output_values(engine.advance(9 * SECOND)), ["load 1: 1"]);
    assert_eq!(
        format!("{:?}", engine.outcomes())
            .matches("has no key")
            .count(),
        1
    );
}

#[test]
fn orderings_with_key_overlap_are_rejected() {
    let unordered =
        appending_builder(COMMIT_MODES[0]).defaults(|all| all.ordering(Ordering::Unordered));
    for builder in [
        unordered,
        appending_builder(COMMIT_MODES[0]).lane_by(Record::offset),
    ] {
        assert_eq!(builder.build().err(), Some(BuildError::KeyedWithoutOrder));
    }
    engine(appending_builder(COMMIT_MODES[0]).ordering(Ordering::Partition));
}
