//! Tests of the guarantees in `docs/stages.md`, in the order of that page.

use keyway::{Ordering, Output, TopicPartition};
use keyway_stages::store::MAX_KEY_BYTES;
use keyway_stages::{Application, Causal, Fault, Json, Stage, Step, Topic, Utf8, json};

use crate::words::*;

#[test]
fn error_or_panic_holds_only_its_key() {
    let mut test = application_of(joining_stage()).test();
    test.send_words("a", "x fail y")
        .send_words("b", "x panic y")
        .send_words("c", "x y")
        .advance(SECOND * 5);
    let mut reasons = Vec::from_iter(test.failures().into_iter().map(|(_, reason)| reason));
    reasons.sort();
    assert_eq!(reasons, ["it fails", "panicked: it panics"]);
    assert_eq!(
        ["a", "b", "c"].map(|key| test.state_of(key)),
        ["x", "x", "xy"]
    );
}

#[test]
fn key_continues_after_dead_letters() {
    let mut test = application_of(joining_stage().configure(dead_letter_after(9))).test();
    test.send_words("a", "x fail panic");
    test.cluster()
        .send(Output::to("words").key("a").value([255]));
    assert_eq!(test.send_words("a", "y").run().state_of("a"), "xy");
    assert_eq!(test.engine(STAGE).dead_letters().len(), 3);
}

#[test]
fn unencodable_emission_changes_nothing() {
    type NoJson = std::collections::BTreeMap<(u8, u8), u8>;
    const MAPS: Topic<Utf8, Json<NoJson>> = Topic::new("maps", Utf8, json());
    let step = |_, word: Word| Step::to(word.value).send(MAPS.send(word.key, [((1, 2), 3)].into()));
    let mut test = application_of(
        Stage::named(STAGE)
            .fold(WORDS, STATE, step)
            .sink(MAPS)
            .configure(dead_letter_after(9)),
    )
    .test();
    assert_eq!(test.send_words("a", "x").run().changelog(), []);
    assert!(test.failures()[0].1.contains("`maps` can't be encoded"));
}

#[test]
fn state_is_per_key_and_partition() {
    let unordered =
        joining_stage().configure(|engine| engine.ordering(Ordering::Unordered).concurrency(8));
    let mut test = application_of(unordered).test_with_partitions(2);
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
    let mut texts = test.run().emitted_texts();
    texts.sort();
    assert_eq!(texts, ["X", "XW", "Y", "Z", "ZU"]);
}

#[test]
fn state_outputs_and_offsets_are_atomic() {
    let mut test = application_of(joining_stage()).test();
    test.send_words("a", "X")
        .run()
        .send_words("a", "Y")
        .run_uncommitted()
        .crash(STAGE);
    assert_eq!(
        (test.state_of("a"), test.emitted_texts().len()),
        ("X".into(), 1)
    );
    assert_eq!(test.engine(STAGE).committed("words", 0).unwrap().offset, 1);
    assert_eq!(test.run().emitted_texts(), ["X", "XY"]);
    assert_eq!(test.state_of("a"), "XY");
    assert_eq!(test.engine(STAGE).order_of("a"), [0, 1, 1]);
}

#[test]
fn records_wait_for_restore() {
    let mut test = application_of(joining_stage()).test();
    for key in 0..5_000 {
        test.send_words(&key.to_string(), "x");
    }
    test.run()
        .crash(STAGE)
        .send_words("0", "Y")
        .send_words("4999", "Y")
        .run();
    assert_eq!(test.emitted_texts(), ["xY", "xY"]);
    let restore = &test.restores()[0];
    assert_eq!(
        (restore.entries, restore.position, restore.is_done),
        (5_000, restore.end, true)
    );
    test.engine(STAGE).revoke("words", 0);
    assert_eq!(test.restores(), []);
}

#[test]
fn undeclared_sink_stops_only_its_stage() {
    let copying = Stage::named("copying")
        .on(WORDS, |word| TEXTS.send(word.key, "copy".into()))
        .sink(TEXTS);
    let mut test = application_of(Stage::named(STAGE).fold(WORDS, STATE, join))
        .stage(copying)
        .test();
    let error = test.send_words("a", "X").try_run().unwrap_err();
    assert!(matches!(error.fault(), Fault::UndeclaredSink("texts")));
    assert_eq!(error.group(), "test.joining");
    assert_eq!(
        (test.changelog(), test.emitted_texts()),
        (vec![], vec!["copy".into()])
    );
    assert_eq!(
        test.redeploy(application_of(joining_stage()))
            .run()
            .state_of("a"),
        "X"
    );
}

#[test]
fn state_ahead_of_group_stops_stage() {
    let mut test = application_of(joining_stage()).test();
    test.send_words("a", "X")
        .run()
        .redeploy(Application::named("renamed").stage(joining_stage()));
    let error = test.try_run().unwrap_err();
    assert!(
        matches!(error.fault(), Fault::Parted { offset: 0, .. }),
        "{error}"
    );
    assert_eq!(test.engine(STAGE).attempts(), []);
}

#[test]
fn state_above_a_hole_is_accepted() {
    let mut test = application_of(joining_stage()).test();
    test.send_words("a", "fail")
        .send_words("b", "x")
        .run()
        .crash(STAGE);
    assert_eq!(test.send_words("b", "y").run().state_of("b"), "xy");
}

#[test]
fn unchanged_skips_and_clear_tombstones() {
    let mut test = application_of(joining_stage()).test();
    for word in ["keep", "x", "keep", "clear"] {
        test.send_words("a", word).run();
    }
    assert_eq!(test.changelog(), [Some(1), None]);
    assert_eq!(test.state(&STATE, "a"), None);
    test.crash(STAGE)
        .send_words("a", "Y")
        .run()
        .send_words("a", "clear Z")
        .run();
    assert_eq!(test.emitted_texts(), ["Y", "Z"]);
}

#[test]
fn one_entry_per_key_and_transaction() {
    let mut test = application_of(joining_stage()).test();
    test.send_words("a", "X y Z keep").run_uncommitted().run();
    assert_eq!(test.changelog(), [Some(2)]);
}

#[test]
fn fold_needs_keys_and_allows_empty_one() {
    let mut test = application_of(joining_stage()).test();
    test.cluster().send(Output::to("words").value("x"));
    test.send_words(&"k".repeat(MAX_KEY_BYTES + 1), "x")
        .send_words("", "x")
        .run();
    let failures = test.failures();
    assert!(
        failures[0].1.contains("needs keys") && failures[1].1.contains("at most"),
        "{failures:?}"
    );
    assert_eq!(
        test.crash(STAGE).send_words("", "y").run().state_of(""),
        "xy"
    );
}

#[test]
fn stages_choose_their_lineages() {
    let emit = |text: &str| TEXTS.send("a".into(), text.into());
    let stateless = Stage::named("stateless").on(WORDS, move |_| emit("stateless"));
    let ticking = Stage::named("ticking").ticks("ticks", SECOND, move |_| emit("tick"));
    // The fold's own settings can't narrow its lineages.
    let writes = || Causal::default().write_lineage();
    let mut test = application_of(joining_stage().configure(move |engine| engine.causal(writes())))
        .stage(stateless.sink(TEXTS))
        .stage(ticking.sink(TEXTS))
        .causal(Causal::default())
        .test();
    test.send_words("a", "X Y").advance(SECOND);
    let mut seen = std::collections::BTreeSet::new();
    for record in test.cluster().records("texts") {
        let headers = || {
            record
                .headers()
                .unwrap()
                .map(|it| (it.name_bytes(), it.value()))
        };
        let stamp = keyway_causal::find_causes(headers()).unwrap().unwrap();
        let lineage = keyway_causal::Lineage::find(headers(), &stamp).unwrap();
        seen.insert((
            String::from_utf8_lossy(record.value().unwrap()).into_owned(),
            lineage.map(|it| it.ancestors().count()),
        ));
    }
    let expected = [
        ("X", Some(1)),
        ("XY", Some(2)),
        ("stateless", Some(1)),
        ("tick", None),
    ];
    assert_eq!(
        Vec::from_iter(seen),
        expected.map(|(text, has)| (text.to_owned(), has))
    );
    assert!(
        test.emissions(&TEXTS).contains(&emit("stateless")),
        "the header is the engine's"
    );
}

#[test]
fn causal_emission_waits_for_its_cause() {
    let reading = Stage::named("reading").on(WORDS, |_| ()).on(TEXTS, |_| ());
    let mut test = application_of(joining_stage())
        .stage(reading)
        .causal(Causal::default())
        .test();
    let words = [TopicPartition::new("words", 0)];
    test.engine("reading").pause(&words);
    test.run().send_words("a", "X").advance(SECOND);
    assert_eq!(test.emissions(&TEXTS), [TEXTS.send("a".into(), "X".into())]);
    assert_eq!(test.engine("reading").attempts(), []);
    test.engine("reading").resume(&words);
    let read = test.advance(SECOND).engine("reading").outcomes();
    assert_eq!(
        Vec::from_iter(read.iter().map(|(record, _)| &record.topic)),
        ["words", "texts"]
    );
    assert_eq!(
        test.crash(STAGE)
            .send_words("a", "Y")
            .advance(SECOND)
            .state_of("a"),
        "XY"
    );
}
