//! The rules of `docs/stages.md`, in their order.

use keyway::{Ordering, Output, TopicPartition};
use keyway_stages::store::MAX_KEY_BYTES;
use keyway_stages::{Application, Causal, Fault, Json, Stage, Step, Topic, Utf8, json};

use crate::words::*;

#[test]
fn an_error_and_a_panic_are_final_and_hold_only_their_key() {
    let mut test = alone(joining()).test();
    test.say("a", "x fail y")
        .say("b", "x panic y")
        .say("c", "x y")
        .advance(SECOND * 5);
    let mut reasons = Vec::from_iter(test.failures().into_iter().map(|(_, reason)| reason));
    reasons.sort();
    assert_eq!(reasons, ["it fails", "panicked: it panics"]);
    assert_eq!(["a", "b", "c"].map(|key| test.text(key)), ["x", "x", "xy"]);
}

#[test]
fn with_dead_letters_a_key_goes_on_with_the_state_that_it_had() {
    let mut test = alone(joining().configure(dead_after(9))).test();
    test.say("a", "x fail panic");
    test.cluster()
        .send(Output::to("words").key("a").value([255]));
    assert_eq!(test.say("a", "y").run().text("a"), "xy");
    assert_eq!(test.engine(STAGE).dead_letters().len(), 3);
}

#[test]
fn a_step_whose_emission_can_not_be_encoded_changes_nothing() {
    type NoJson = std::collections::BTreeMap<(u8, u8), u8>;
    const MAPS: Topic<Utf8, Json<NoJson>> = Topic::new("maps", Utf8, json());
    let step = |_, word: Word| Step::to(word.value).send(MAPS.send(word.key, [((1, 2), 3)].into()));
    let mut test = alone(
        Stage::named(STAGE)
            .fold(WORDS, STATE, step)
            .sink(MAPS)
            .configure(dead_after(9)),
    )
    .test();
    assert_eq!(test.say("a", "x").run().changelog(), []);
    assert!(test.failures()[0].1.contains("`maps` can't be encoded"));
}

#[test]
fn a_step_sees_the_earlier_records_of_its_key_in_its_partition() {
    let unordered =
        joining().configure(|engine| engine.ordering(Ordering::Unordered).concurrency(8));
    let mut test = alone(unordered).test_with_partitions(2);
    for (partition, key, word) in [
        (0, "a", "X"),
        (0, "b", "Y"),
        (1, "a", "Z"),
        (0, "a", "W"),
        (0, "a", "fail"),
        (0, "a", "V"),
    ] {
        test.cluster().send(
            Output::to("words")
                .partition(partition)
                .key(key)
                .value(word),
        );
    }
    test.run().crash(STAGE);
    test.cluster()
        .send(Output::to("words").partition(1).key("a").value("U"));
    let mut texts = test.run().texts();
    texts.sort();
    assert_eq!(texts, ["X", "XW", "Y", "Z", "ZU"]);
}

#[test]
fn state_emissions_and_offsets_are_committed_together_or_not_at_all() {
    let mut test = alone(joining()).test();
    test.say("a", "X")
        .run()
        .say("a", "Y")
        .run_uncommitted()
        .crash(STAGE);
    assert_eq!((test.text("a"), test.texts().len()), ("X".into(), 1));
    assert_eq!(test.engine(STAGE).committed("words", 0).unwrap().offset, 1);
    assert_eq!(test.run().texts(), ["X", "XY"]);
    assert_eq!(test.text("a"), "XY");
    assert_eq!(test.engine(STAGE).order_of("a"), [0, 1, 1]);
}

#[test]
fn nothing_starts_before_the_state_is_restored() {
    let mut test = alone(joining()).test();
    for key in 0..5_000 {
        test.say(&key.to_string(), "x");
    }
    test.run().crash(STAGE).say("0", "Y").say("4999", "Y").run();
    assert_eq!(test.texts(), ["xY", "xY"]);
    let restore = &test.restores()[0];
    assert_eq!(
        (restore.entries, restore.position, restore.is_done),
        (5_000, restore.end, true)
    );
    test.engine(STAGE).revoke("words", 0);
    assert_eq!(test.restores(), []);
}

#[test]
fn an_undeclared_sink_stops_its_stage_and_no_other() {
    let copying = Stage::named("copying")
        .on(WORDS, |word| TEXTS.send(word.key, "copy".into()))
        .sink(TEXTS);
    let mut test = alone(Stage::named(STAGE).fold(WORDS, STATE, join))
        .stage(copying)
        .test();
    let error = test.say("a", "X").try_run().unwrap_err();
    assert!(matches!(error.fault(), Fault::UndeclaredSink("texts")));
    assert_eq!(error.group(), "test.joining");
    assert_eq!(
        (test.changelog(), test.texts()),
        (vec![], vec!["copy".into()])
    );
    assert_eq!(test.redeploy(alone(joining())).run().text("a"), "X");
}

#[test]
fn a_state_that_is_ahead_of_its_group_stops_the_stage_before_any_record() {
    let mut test = alone(joining()).test();
    test.say("a", "X")
        .run()
        .redeploy(Application::named("renamed").stage(joining()));
    let error = test.try_run().unwrap_err();
    assert!(
        matches!(error.fault(), Fault::Parted { offset: 0, .. }),
        "{error}"
    );
    assert_eq!(test.engine(STAGE).attempts(), []);
}

#[test]
fn a_state_above_a_hole_is_not_ahead_of_its_group() {
    let mut test = alone(joining()).test();
    test.say("a", "fail").say("b", "x").run().crash(STAGE);
    assert_eq!(test.say("b", "y").run().text("b"), "xy");
}

#[test]
fn unchanged_writes_nothing_and_clear_a_tombstone() {
    let mut test = alone(joining()).test();
    for word in ["keep", "x", "keep", "clear"] {
        test.say("a", word).run();
    }
    assert_eq!(test.changelog(), [Some(1), None]);
    assert_eq!(test.state(&STATE, "a"), None);
    test.crash(STAGE)
        .say("a", "Y")
        .run()
        .say("a", "clear Z")
        .run();
    assert_eq!(test.texts(), ["Y", "Z"]);
}

#[test]
fn a_state_is_written_once_for_each_key_and_transaction() {
    let mut test = alone(joining()).test();
    test.say("a", "X y Z keep").run_uncommitted().run();
    assert_eq!(test.changelog(), [Some(2)]);
}

#[test]
fn a_fold_needs_keys_and_the_empty_one_is_a_key() {
    let mut test = alone(joining()).test();
    test.cluster().send(Output::to("words").value("x"));
    test.say(&"k".repeat(MAX_KEY_BYTES + 1), "x")
        .say("", "x")
        .run();
    let failures = test.failures();
    assert!(
        failures[0].1.contains("needs keys") && failures[1].1.contains("at most"),
        "{failures:?}"
    );
    assert_eq!(test.crash(STAGE).say("", "y").run().text(""), "xy");
}

#[test]
fn in_causal_mode_the_emission_of_a_fold_waits_for_its_cause() {
    let reading = Stage::named("reading").on(WORDS, |_| ()).on(TEXTS, |_| ());
    let mut test = alone(joining())
        .stage(reading)
        .causal(Causal::default())
        .test();
    let words = [TopicPartition::new("words", 0)];
    test.engine("reading").pause(&words);
    test.run().say("a", "X").advance(SECOND);
    assert_eq!(test.emissions(&TEXTS), [TEXTS.send("a".into(), "X".into())]);
    assert_eq!(test.engine("reading").attempts(), []);
    test.engine("reading").resume(&words);
    let read = test.advance(SECOND).engine("reading").outcomes();
    assert_eq!(
        Vec::from_iter(read.iter().map(|(record, _)| &record.topic)),
        ["words", "texts"]
    );
    assert_eq!(
        test.crash(STAGE).say("a", "Y").advance(SECOND).text("a"),
        "XY"
    );
}
